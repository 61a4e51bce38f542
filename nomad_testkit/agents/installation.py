"""How the agents are installed on a host, read from its processes, its systemd units and its PATH.

No path is guessed: those of a running agent are in /proc, those of a stopped one in its unit. The host needs no Python.
"""

import ipaddress
import posixpath
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from nomad_testkit.agents.agent import AGENTS, Agent, AgentName
from nomad_testkit.agents.configuration import config_paths, read_files, with_settings
from nomad_testkit.errors import CommandFailed
from nomad_testkit.files.scripts import SEPARATOR, parse_properties, script
from nomad_testkit.ssh import COMMAND_TIMEOUT, SshConnection

_FIELD = "\x1f"
"""ASCII's unit separator, which the script prints as \\037."""
SCRIPT = script(__file__, "installation.sh")
_TASK = re.compile(r"/nomad(\.slice)?/|/docker[-/]|/libpod-")
"""The cgroup of a task or a container: an agent that a job runs is not the host's."""
_NOT_AGENTS = re.compile(r"template|autoscaler|driver|exporter|esm|snapshot|terraform|replicate|envconsul|dataplane")
"""Other programs with an agent's name in theirs; some have a subcommand ``agent`` too."""


@dataclass(frozen=True, slots=True)
class Installation:
    """The agents of a host, and the addresses on which it listens, by TCP port."""

    agents: Mapping[AgentName, Agent]
    listeners: Mapping[int, Sequence[str]]
    processes: Sequence[Agent] = ()
    """Every agent that runs, also one that was started by hand beside a stopped unit."""

    def process(self, name: str, unit: str) -> Agent | None:
        """Return the agent that runs in a unit, or else the first one of that name."""
        found = [one for one in self.processes if one.name == name or (unit and one.unit == unit)]
        return min(found, key=lambda one: (not unit or one.unit != unit, one.pid), default=None)


def survey(ssh: SshConnection, *, timeout: float = COMMAND_TIMEOUT) -> Installation:
    """Look at a host, with two commands. Raises HostError."""
    try:
        found = parse(ssh.run(SCRIPT, sudo=True, timeout=timeout).stdout)
    except CommandFailed:  # sudo refuses; any user sees the units and the command lines
        return parse(ssh.run(SCRIPT, timeout=timeout).stdout)
    files = read_files(ssh, [path for agent in found.agents.values() for path in agent.config_paths], timeout=timeout)
    return replace(found, agents={name: with_settings(agent, files) for name, agent in found.agents.items()})


def parse(output: str) -> Installation:
    """Read the output of SCRIPT."""
    records: dict[str, list[list[str]]] = {"process": [], "units": [], "binary": [], "listeners": []}
    for record in output.split(SEPARATOR)[1:]:
        kind, *values = record.split(_FIELD)
        records.setdefault(kind, []).append(values)
    paragraphs = [paragraph for (shown,) in records["units"] for paragraph in shown.split("\n\n")]
    units = {unit["Id"]: unit for unit in map(parse_properties, paragraphs) if "Id" in unit}
    in_path = {record[0]: record[1] for record in records["binary"]}
    agents: dict[AgentName, Agent] = {}
    processes: list[Agent] = []
    for name in AGENTS:
        running = sorted(_running(name, records["process"], units), key=lambda agent: (not agent.unit, agent.pid))
        processes += running
        stopped = sorted(_stopped(name, units), key=lambda agent: (not agent.enabled, agent.unit != f"{name}.service"))
        candidates = [*running, *stopped]
        if name in in_path:
            candidates.append(Agent(name))
        # An agent that somebody started by hand does not stand in for the one of a unit that is enabled.
        candidates.sort(key=lambda agent: not (agent.unit and (agent.pid or agent.enabled)))
        if candidates:
            agents[name] = replace(candidates[0], binary=candidates[0].binary or in_path.get(name, ""))
    return Installation(agents, _listeners("".join(text for (text,) in records["listeners"])), processes)


def _is(name: AgentName, path: str) -> bool:
    """Return whether a binary or a unit is named after an agent."""
    base = posixpath.basename(path)
    return name in base and not _NOT_AGENTS.search(base)


def _running(
    name: AgentName, processes: Sequence[Sequence[str]], units: Mapping[str, Mapping[str, str]]
) -> Iterator[Agent]:
    for pid, cgroup, user, binary, cwd, *words in processes:
        arguments = tuple(words[1:-1])
        if arguments[:1] != ("agent",) or not _is(name, words[0]) or _TASK.search(cgroup):
            continue
        unit = units.get(posixpath.basename(cgroup), {})
        # User data or a supervisor may have started it, whose unit is not the agent's.
        own = unit.get("MainPID") == pid or any(_is(name, word) for word in (unit.get("Id", ""), *_command(unit)))
        yield Agent(
            name,
            unit=unit["Id"] if own else "",
            enabled=own and _is_enabled(unit),
            binary=binary.removesuffix(" (deleted)"),
            arguments=arguments,
            config_paths=config_paths(arguments, cwd),
            user=user,
            pid=int(pid),
        )


def _stopped(name: AgentName, units: Mapping[str, Mapping[str, str]]) -> Iterator[Agent]:
    for unit in units.values():
        words = _command(unit)
        agent = Agent(name, unit=unit["Id"], enabled=_is_enabled(unit), user=unit.get("User") or "root")
        # The command may begin with a wrapper, such as `sh -c` or `env`.
        at = next((at for at, word in enumerate(words) if _is(name, word) and words[at + 1 : at + 2] == ["agent"]), -1)
        if at >= 0:
            arguments = tuple(words[at + 1 :])
            paths = config_paths(arguments, unit.get("WorkingDirectory", "").lstrip("!-") or "/")
            binary = words[at] if words[at].startswith("/") else ""
            yield replace(agent, binary=binary, arguments=arguments, config_paths=paths)
        elif re.fullmatch(rf"{name}([-_](agent|server|client))?\.service", unit["Id"]) and words:
            yield agent  # a script starts it


def _command(unit: Mapping[str, str]) -> list[str]:
    start = re.search(r"argv\[\]=(.*?) ; ", unit.get("ExecStart", ""))
    return start[1].split() if start else []


def _is_enabled(unit: Mapping[str, str]) -> bool:
    return unit.get("UnitFileState") in ("enabled", "enabled-runtime")


def _listeners(table: str) -> dict[int, list[str]]:
    """Read lines of /proc/net/tcp and tcp6.

    >>> _listeners("0: 0100007F:2134 00000000:0000 0A 0")
    {8500: ['127.0.0.1']}
    """
    listeners: dict[int, list[str]] = {}
    for digits, port in re.findall(r"^\s*\d+: ([0-9A-F]{8,32}):([0-9A-F]{4}) \S+ 0A ", table, re.MULTILINE):
        listeners.setdefault(int(port, 16), []).append(str(kernel_address(digits)))
    return listeners


def kernel_address(digits: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    """Read an address as the kernel prints it: in words of 32 bits, little-endian on x86 and ARM."""
    packed = b"".join(bytes.fromhex(digits[at : at + 8])[::-1] for at in range(0, len(digits), 8))
    address = ipaddress.ip_address(packed)
    return getattr(address, "ipv4_mapped", None) or address
