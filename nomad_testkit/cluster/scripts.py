"""Run a program on this machine against a cluster, with the environment of `nomad-testkit env`."""

import os
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from pathlib import Path

from nomad_testkit.cluster.shell_environment import process_environment
from nomad_testkit.redaction import redact
from nomad_testkit.targets.base import as_target
lazy from nomad_testkit.cluster.cluster import Cluster

_LAST_LINES, _LAST_BYTES = 5, 1 << 16
# The first line waits for the end of our pipe, which comes however this process exits, and kills the process group.
_WITHOUT_LEFTOVERS = 'exec 3<&0 </dev/null; { read -r _ <&3; kill -s KILL 0; } & exec "$@" 3<&-'


@contextmanager
def environment_of(cluster: Cluster) -> Iterator[dict[str, str]]:
    """Yield this process's environment, pointed at a cluster, and on AWS with the credentials that were checked."""
    environment = process_environment(cluster)
    with as_target(cluster.target).in_place_of_aws() if cluster.target.name == "aws" else nullcontext({}) as aws:
        yield {**environment, **aws}


def script_command(script: Path) -> list[str]:
    """Return the command that runs a script, also one that has lost its permission to execute or names no shell."""
    with script.open("rb") as file:
        first = file.readline(256).removeprefix(b"\xef\xbb\xbf")
    if first.startswith(b"#!"):
        return [*os.fsdecode(first[2:]).strip().split(maxsplit=1), str(script)]
    is_binary = b"\0" in first
    return [str(script)] if is_binary else ["sh", str(script)]


def why_it_fails(command: Sequence[str], environment: Mapping[str, str], *, seconds: float) -> str:
    """Run a command; return how it failed, with its last lines, or nothing. No process of it outlives this call."""
    with (
        tempfile.TemporaryFile() as output,
        subprocess.Popen(
            ["/bin/sh", "-c", _WITHOUT_LEFTOVERS, "sh", *command],
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=subprocess.STDOUT,
            env=environment,
            start_new_session=True,
        ) as process,
    ):
        try:
            status = process.wait(seconds)
        except subprocess.TimeoutExpired:
            how = f"did not end within {seconds:g} s"
        else:
            if status == 0:
                return ""
            how = f"exited with {status}"
        text = os.pread(output.fileno(), _LAST_BYTES, max(0, os.fstat(output.fileno()).st_size - _LAST_BYTES))
    lines = redact(text.decode(errors="replace")).strip().splitlines()
    return f"{how}: {' '.join(lines[-_LAST_LINES:]) or '(no output)'}"
