"""The arguments with which Nomad runs a command in a task."""

from collections.abc import Mapping, Sequence
from typing import Any

from nomad_testkit.errors import AgentApiError
lazy from nomad_testkit.agents.clients.nomad import NomadClient

_SHELL = "/bin/sh"
_IN_CHROOT = ("exec", "java")
"""Asked for a missing program, these drivers never respond, and can no longer stop the task."""
_FINDS_PROGRAM = """
case $1 in */*) test -f "$1" && test -x "$1"; exit; esac
IFS=:
for directory in $PATH; do test -f "$directory/$1" && test -x "$directory/$1" && exit; done
"""


def command_for(
    nomad: NomadClient, allocation: str, task: Mapping[str, Any], command: str | Sequence[str], timeout: float
) -> list[str]:
    """Return the arguments for a command line, or for a list. Raises AgentApiError and TimeoutError."""
    arguments = _in_shell(command, task) if isinstance(command, str) else list(command)
    if task["Driver"] not in _IN_CHROOT:
        return arguments
    name, program = task["Name"], arguments[0]
    if _is_missing(nomad, allocation, f"{name}{_SHELL}"):
        if program.startswith("/") and _is_missing(nomad, allocation, f"{name}{program}"):
            raise AgentApiError("nomad", nomad.address, 400, f"{program}: not found in the task's chroot")
        return arguments
    if program == _SHELL:
        return arguments
    status, _, _ = nomad.execute(allocation, name, [_SHELL, "-c", _FINDS_PROGRAM, "sh", program], timeout=timeout)
    # The shell says what is wrong. It does not start every list, since it drops variables with names such as a-b.
    return arguments if status == 0 else [_SHELL, "-c", 'exec "$@"', "sh", *arguments]


def _in_shell(command: str, task: Mapping[str, Any]) -> list[str]:
    # Older versions of Nomad, such as 1.7, start the command of a raw_exec task in /.
    if task["Driver"] == "raw_exec" and not (task.get("Config") or {}).get("work_dir"):
        command = f'cd "$NOMAD_TASK_DIR/.." || exit; {command}'
    return [_SHELL, "-c", command]


def _is_missing(nomad: NomadClient, allocation: str, path: str) -> bool:
    """Return whether an allocation's directory is known to lack a file; a token may not be allowed to look."""
    try:
        nomad.stat_file(allocation, path)
    except AgentApiError as error:
        return "no such file or directory" in error.message
    return False
