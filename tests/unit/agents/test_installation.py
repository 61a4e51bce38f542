"""What a survey makes of processes, units and configuration files.

tests/hosts/foreign runs its script on real hosts.
"""

from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit.agents.agent import Agent
from nomad_testkit.agents.configuration import with_settings
from nomad_testkit.agents.installation import SCRIPT, parse
from nomad_testkit.agents.inventory import Inventory
from nomad_testkit.ssh import CommandResult

PACKAGED = "/usr/bin/nomad agent -config /etc/nomad.d"


def process(pid: int, unit: str, command: str = PACKAGED) -> str:
    words = command.split()
    return "\x1f".join(["\x1eprocess", str(pid), f"/system.slice/{unit}", "root", words[0], "/srv", *words, ""])


def units(*rows: tuple[str, int, str, str]) -> str:
    return "\x1eunits\x1f" + "\n".join(
        f"MainPID={pid}\nExecStart={{ path=x ; argv[]={command} ; pid=0 }}\nId={name}\nUnitFileState={state}\n"
        for name, pid, command, state in rows
    )


IN_PATH = "\x1ebinary\x1fnomad\x1f/opt/bin/nomad"
OWN = ("nomad.service", 7, PACKAGED, "enabled")
STOPPED = ("nomad.service", 0, PACKAGED, "enabled")
WRAPPER = ("scheduler.service", 6, "/usr/local/bin/start-nomad", "enabled")
CASES = {
    "packaged": (process(7, "nomad.service") + units(OWN), ("nomad.service", 7, "/usr/bin/nomad", ("/etc/nomad.d",))),
    "stopped": (units(STOPPED), ("nomad.service", 0, "/usr/bin/nomad", ("/etc/nomad.d",))),
    "only in PATH": (IN_PATH, ("", 0, "/opt/bin/nomad", ())),
    "a wrapper beside a disabled unit": (
        process(7, WRAPPER[0], "/a/nomad_1.9 agent -config=c --config /d.hcl")
        + units(WRAPPER, (*STOPPED[:3], "disabled")),
        ("scheduler.service", 7, "/a/nomad_1.9", ("/srv/c", "/d.hcl")),
    ),
    "started by user data": (
        process(7, "cloud-final.service") + units(("cloud-final.service", 3, "/usr/bin/cloud-init modules", "enabled")),
        ("", 7, "/usr/bin/nomad", ("/etc/nomad.d",)),
    ),
    "a stray process hides no stopped unit": (
        process(9, "ssh.service") + units(STOPPED),
        ("nomad.service", 0, "/usr/bin/nomad", ("/etc/nomad.d",)),
    ),
    "a stopped script": (
        units(("nomad.service", 0, "/bin/start $OPTIONS", "disabled")) + IN_PATH,
        ("nomad.service", 0, "/opt/bin/nomad", ()),
    ),
    "the autoscaler": (process(7, "a.service", "/bin/nomad-autoscaler agent"), None),
    "an agent in a task": (process(7, "../nomad.slice/share.slice/a.scope"), None),
    "a backup": (units(("nomad-backup.service", 0, "/usr/bin/nomad operator snapshot save", "static")), None),
}


@pytest.mark.parametrize(("output", "expected"), CASES.values(), ids=CASES)
def test_the_agent_of_a_host(output: str, expected: object) -> None:
    agent = parse(output).agents.get("nomad")
    assert (agent and (agent.unit, agent.pid, agent.binary, agent.config_paths)) == expected


@pytest.mark.parametrize(
    ("files", "arguments", "expected"),
    [
        ({}, (), ("", 8500, 0)),
        ({"/c/a.hcl": 'a = "{"\ndata_dir = "/d"\nserver { data_dir = "/raft" }'}, (), ("/d", 8500, 0)),
        ({"/c/a.json": '{"data_dir": "/d", "ports": {"http": -1, "https": 8501}}'}, (), ("/d", 0, 8501)),
        (
            {"/c/a.hcl": 'data_dir = "/a#b"', "/c/b.hcl": '/* data_dir = "/e" */ // ports { http = 1 }'},
            (),
            ("/a#b", 8500, 0),
        ),
        (
            {"/c/a.hcl": 'data_dir = "/d"', "/c/b.hcl": 'data_dir = "/e"', "/x/c.hcl": 'data_dir = "/x"'},
            (),
            ("/e", 8500, 0),
        ),
        ({"/c/a.hcl": 'data_dir = "/d"\nports = { http = 1 }'}, ("-data-dir=/e", "-http-port", "2"), ("/e", 2, 0)),
        ({"/c/a.hcl": 'addresses { http = "10.0.0.1" }'}, ("-hcl", "ports { https = 3 }"), ("", 8500, 3)),
        ({"/c/a.hcl": 'plugin "x" { config { ports { http = 8080 } } }'}, (), ("", 8500, 0)),
        ({"/c/a.hcl": 'a = <<E\n{ ports { http = 1 }\nE\ndata_dir = "/d"'}, (), ("/d", 8500, 0)),
        ({"/c/a.json": '{"a": "${", "ports": [{"http": 1}], "data_dir": null}'}, (), ("", 1, 0)),
        ({"/c/a.hcl": 'a = ${A} }\n{{ b }}\nc d\ndata_dir = "/d"\nports { http = 1'}, (), ("/d", 1, 0)),
        ({"/c/a.hcl": 'server { a = }\ndata_dir = "/d"\nb = ' + "[" * 2000}, (), ("/d", 8500, 0)),
    ],
)
def test_settings(files: dict[str, str], arguments: tuple[str, ...], expected: object) -> None:
    agent = with_settings(Agent("consul", config_paths=("/c",), arguments=arguments), files)
    assert (agent.data_dir, agent.http_port, agent.https_port) == expected


def shell(output: str) -> Any:
    files = '\x1e/etc/nomad.d/a.hcl\ndata_dir = "/d"\nports { http = 1 }'
    return SimpleNamespace(run=lambda command, **_: CommandResult(0, output if command == SCRIPT else files, ""))


def test_a_stopped_agent_stays_known_in_another_process_and_its_arguments_are_not_stored() -> None:
    first = Inventory()
    first.survey(shell(process(7, WRAPPER[0], f"{PACKAGED} -encrypt SECRET") + units(WRAPPER)))
    stored = first.known["nomad"].describe()
    assert "SECRET" not in f"{stored} {first.known}"
    second = Inventory([Agent.from_description({**stored, "of_a_later_release": 1})])
    second.survey(shell(units((*STOPPED[:3], "disabled")) + IN_PATH))
    agent = second.known["nomad"]
    assert (agent.unit, agent.pid, agent.data_dir, agent.http_port) == ("scheduler.service", 0, "/d", 1)
