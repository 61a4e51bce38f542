"""Read the arguments and the environment with which a host's services run, and the files that these come from."""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from nomad_testkit.checks.host_state import units
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import HostError
from nomad_testkit.files.scripts import parse_properties, script, split_sections, with_variables

WRAPPERS = ("sh", "bash", "dash", "busybox", "env", "sudo", "su", "runuser", "flock", "tini", "dumb-init", "envconsul")
"""The programs whose children are the service."""
_TICKS = 100
_LEAST_AGE = 5.0
"""Seconds after which a wrapper's child is taken for a daemon."""


@dataclass(frozen=True)
class Process:
    """A service's main process, or a daemon below a wrapper or supervisord."""

    program: str
    arguments: Sequence[str] = field(repr=False)
    """Beginning with its own name."""
    environment: Mapping[str, str] = field(repr=False)
    pid: int = 0
    started: float = 0.0
    """Seconds since the boot."""

    @property
    def has_title(self) -> bool:
        """Whether it has overwritten its arguments, and perhaps its environment, with a status line."""
        return not self.arguments or bool(re.search(r"[ :]", self.arguments[0])) or [*self.arguments[-2:]] == ["", ""]


@dataclass(frozen=True)
class Source:
    """A unit's file, or one that it leads to."""

    path: str
    text: str = field(repr=False)
    written: float = -1.0
    """Seconds since the boot, rounded up; negative for a file of the image."""


@dataclass(frozen=True)
class Starts:
    """How a host's services were started. It contains secrets, and is never stored."""

    processes: Mapping[tuple[str, str], Process]
    """By their unit and their own name, which is empty for a main process."""
    sources: Mapping[str, Sequence[Source]] = field(default_factory=dict)
    of_manager: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The variables that systemd gives to every unit."""


def read_starts(host: Host, before: Starts | None = None) -> Starts:
    """Look at all daemons, or again at the processes of an earlier look. Raises HostError."""
    if before:
        names = {unit for unit, _ in before.processes}
    else:
        names = {name for name, unit in units(host).items() if unit.is_daemon}
    command = with_variables(
        script(__file__, "starts.sh"),
        units=" ".join(sorted(names)),
        wrappers=" ".join(WRAPPERS),
        with_files=int(not before),
    )
    # Unchecked, since the error of a failed command would quote its output.
    return parse_starts(host.run(command, sudo=True, check=False).stdout, least_age=0.0 if before else _LEAST_AGE)


def parse_starts(output: str, *, least_age: float) -> Starts:
    """Parse the output of starts.sh. Raises HostError."""
    sections = split_sections(output)
    if "end" not in (named := dict(sections)):
        raise HostError("needs root")
    uptime, now = map(float, named["clock"].split())
    found: list[tuple[tuple[str, str], Process]] = []
    sources: dict[str, list[Source]] = {}
    for heading, text in sections:
        match heading.split():
            case ["file", unit, modified, path]:
                sources.setdefault(unit, []).append(Source(path, text, int(modified) + 1 - (now - uptime)))
            case ["process", unit, pid, ticks, above, program]:
                arguments, _, variables = text.partition("\x1d")
                environment = dict(one.split("=", 1) for one in variables.split("\x1f") if re.match(r"\w+=", one))
                process = Process(program, arguments.split("\x1f")[:-1], environment, int(pid), int(ticks) / _TICKS)
                if above == "-":
                    found.append(((unit, ""), process))
                elif uptime - process.started >= least_age:
                    name = f"{environment.get('SUPERVISOR_PROCESS_NAME', '')} {program}".strip()
                    found.append(((unit, name), process))
    counts = Counter(key for key, _ in found)  # of two alike, nothing tells which is which
    return Starts({key: one for key, one in found if counts[key] == 1}, sources, parse_properties(named["manager"]))
