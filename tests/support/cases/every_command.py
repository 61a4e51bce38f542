"""Run each command once, and print its exit status and output as JSON: `every_command.py [BEGINNING...]`.

It is for a user without root. With arguments, only the commands that begin with one of them run.
"""

import importlib
import json
import os
import sys
import tempfile
from collections.abc import Iterator

import click

from nomad_testkit.cli import main

AMI = "ami-0123456789abcdef0"
ARGUMENTS = {
    "accept": "--all --reason none",
    "ami bisect": f"{AMI} {AMI[:-1]}1",
    "ami delete": AMI,
    "ami diff": f"{AMI} {AMI[:-1]}1",
    "ami import": "no-such-disk --name mine",
    "cloud run": "true",
    "completion": "bash",
    "connect": "mine",
    "cp": "servers-0:/etc/hostname .",
    "describe": "servers-0",
    "exec": "servers-0 true",
    "image load": "no-such-image.tar",
    "job logs": "no-such-job",
    "job run": "no-such-job.hcl",
    "job stop": "no-such-job",
    "port-forward": "no-such-host 8080",
    "promote": AMI,
    "reach": "servers-0 servers-0:22",
    "ssh": "servers-0 true",
    "up": "nomad-consul-colocated-cluster",
}
"""What the commands need that have required arguments. None changes a cluster, or waits for Ctrl-C."""
REFUSED = "http://127.0.0.1:1"


def commands(group: click.Group, above: str = "") -> Iterator[str]:
    for name, command in sorted(group.commands.items()):
        yield from commands(command, f"{above}{name} ") if isinstance(command, click.Group) else [above + name]


def outcome(command: str) -> tuple[int, str]:
    """Run it in a forked process, which spares it the imports, and in an empty directory."""
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryFile("w+") as output:
        if (child := os.fork()) == 0:
            try:
                os.chdir(folder)
                os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
                os.dup2(output.fileno(), 1)
                os.dup2(output.fileno(), 2)
                main(f"{command} {ARGUMENTS.get(command, '')}".split(), prog_name="nomad-testkit")
            except SystemExit as ended:
                os._exit(int(ended.code or 0))
            finally:
                sys.excepthook(*sys.exc_info())
                os._exit(1)
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        output.seek(0)
        return status, output.read()


def crashes(outcomes: dict[str, tuple[int, str]]) -> dict[str, str]:
    """Return the output of each command that has ended in a traceback, or that needs a row in `ARGUMENTS`."""
    return {name: text for name, (_, text) in outcomes.items() if "Traceback" in text or "Usage:" in text}


if __name__ == "__main__":
    os.environ |= dict.fromkeys(("NOMAD_ADDR", "CONSUL_HTTP_ADDR", "NOMAD_TESTKIT_RELEASES_URL"), REFUSED)
    os.environ["NOMAD_TESTKIT_SOURCE_MIRROR"] = "off"
    for heavy in ("boto3", "paramiko", "nomad_testkit.cluster.cluster", "nomad_testkit.targets.embedded.target"):
        importlib.import_module(heavy)
    chosen = [command for command in commands(main) if command.startswith(tuple(sys.argv[1:]) or "")]
    print(json.dumps({command: outcome(command) for command in chosen}))
