"""A host's units, limits, ports and routes, and what a task sees there, from the output of host.sh."""

import re
import stat
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from nomad_testkit.baseline.record import AT_TIMES, MASKED, Facts, Value
from nomad_testkit.baseline.sources.agents import General
from nomad_testkit.baseline.wording import checksum, safe_key, shown
from nomad_testkit.cluster.container_units import needs_a_machine
from nomad_testkit.files import scripts

Output = Mapping[str, str]
"""The sections that the script has printed."""

UNLIMITED = "unlimited"
INHERITED = " (the host's default)"
"""Follows a limit that nobody has set, and that depends on the machine's memory or kernel."""
ANYWHERE = "any address"
WRITERS_FORMAT = "%u:%U:%g:%G:%a"
_LIMITS = {
    "Max open files": "open files",
    "Max processes": "processes",
    "Max locked memory": "locked memory",
    "Max address space": "address space",
    "Max file size": "file size",
}
_CAPABILITIES = """
    chown dac_override dac_read_search fowner fsetid kill setgid setuid setpcap linux_immutable net_bind_service
    net_broadcast net_admin net_raw ipc_lock ipc_owner sys_module sys_rawio sys_chroot sys_ptrace sys_pacct sys_admin
    sys_boot sys_nice sys_resource sys_time sys_tty_config mknod lease audit_write audit_control setfcap
"""
"""By their bits; newer ones depend on the kernel."""
_OF_NO_USE = re.compile(
    r"MESSAGE|RESPOND|SYSTEMD_\w+|INVOCATION_ID|JOURNAL_STREAM|NOTIFY_SOCKET|MEMORY_PRESSURE_\w+|SUPERVISOR_\w+"
    r"|LOGNAME|SHELL|SHLVL|(OLD)?PWD|_"
)
"""The probe's own variables, and those that a supervisor or a shell has meant for the agent."""
_ONLY_A_NAME = re.compile(r"\s*([#;]|(Description|Documentation|SyslogIdentifier|Alias|Unit)\s*=)")
_FIRST_RANDOM_PORT = 32768
_OF_A_SESSION = re.compile(r"(user|user-runtime-dir|ssh|sshd|getty|serial-getty|systemd-coredump)@.*|run-.*")
_OF_TASKS = re.compile(r"\bdev (nomad|veth|br-|cni|podman|cali)")
"""Links that exist only once a task has needed them."""


def script(agents: Iterable[int], allocations: Mapping[str, str], names: Iterable[str]) -> str:
    """Return the script for a host with these process ids of agents, and these allocations of probes by driver."""
    variables = {
        "agents": " ".join(map(str, agents)),
        "allocations": "\n".join(f"{driver} {allocation}" for driver, allocation in allocations.items()),
        "names": " ".join(names),
    }
    return scripts.with_variables(scripts.script(__file__, "host.sh"), **variables)


@dataclass(frozen=True)
class Unit:
    """A unit of systemd at one moment."""

    name: str
    properties: Mapping[str, str]

    @property
    def is_down(self) -> bool:
        """Whether it has failed, or waits for its restart."""
        return self.properties.get("ActiveState") == "failed" or self.properties.get("SubState") == "auto-restart"

    @property
    def restarts(self) -> int:
        """How often systemd has restarted it."""
        return int(self.properties.get("NRestarts") or 0)

    @property
    def pid(self) -> int:
        """The id of its main process; 0 without one."""
        return int(self.properties.get("MainPID") or 0)

    @property
    def is_wanted(self) -> bool:
        """Whether somebody has asked for it. Static units of the distribution start and stop on demand."""
        is_own = self.properties.get("FragmentPath", "").startswith(("/etc/", "/usr/local/", "/opt/"))
        return is_own or self.properties.get("UnitFileState") in ("enabled", "disabled")

    @property
    def is_on_demand(self) -> bool:
        """Whether only a socket, a timer or a call on D-Bus starts it."""
        has_trigger = self.properties.get("TriggeredBy") or self.properties.get("BusName")
        return bool(has_trigger) and not self.properties.get("WantedBy")


def units_of(output: Output) -> list[Unit]:
    """List the units that belong to the host itself, and can work on its kind of machine."""
    units = []
    for block in output["units"].split("\n\n"):
        properties = scripts.parse_properties(block)
        name = properties.get("Id", "")
        if not name or properties.get("Transient") == "yes" or _OF_A_SESSION.fullmatch(name):
            continue
        if not (output["container"] == "systemd-nspawn" and needs_a_machine(name)):
            units.append(Unit(name, properties))
    return units


def active_units(units: Iterable[Unit], general: General) -> Facts:
    """Return the wanted units that are active."""
    facts: dict[str, Value] = {}
    for unit in units:
        state = unit.properties.get("ActiveState")
        if unit.is_wanted and not unit.is_down and state in ("active", "activating", "reloading"):
            facts[safe_key(general(unit.name))] = True if state == "active" and not unit.is_on_demand else AT_TIMES
    return facts


def definitions(output: Output, units: Iterable[Unit], general: General) -> dict[str, str]:
    """Return a checksum of each of the team's units that a new name does not change, and the masked timers."""
    found = dict.fromkeys(output.get("masked", "").split(), MASKED)
    for unit in units:
        # Two timers with one schedule differ in what they start, and two instances of a template in their names.
        names = [unit.name, *unit.properties.get("Triggers", "").split()]
        lines = [line for name in names for line in output.get(f"definition {name}", "").splitlines()]
        if settings := [line for line in lines if line.strip() and not _ONLY_A_NAME.match(line)]:
            text = "\n".join([unit.name.partition("@")[2], *settings])
            found[safe_key(general(unit.name))] = checksum(general(text), 4)
    return found


def process_limits(output: Output, process: object) -> dict[str, Value]:
    """Return the soft limits of a process, its user and its umask."""
    text, first = output.get(f"process {process}", ""), output["process 1"]
    facts: dict[str, Value] = {}
    for label, name in _LIMITS.items():
        if found := re.search(rf"^{label} +(\w+)", text, re.MULTILINE):
            most = re.search(rf"^{label} +\w+ +(\w+)", first, re.MULTILINE)
            facts[f"limit of {name}"] = _limit(found[1], most[1] if most else "")
    for label, name in (("Umask", "umask"), ("User", "user"), ("OomScoreAdjust", "OOM score")):
        if found := re.search(rf"^{label}:\s+(\S+)", text, re.MULTILINE):
            facts[name] = shown(name, found[1])
    return facts


def unit_limits(output: Output, unit: Unit) -> dict[str, Value]:
    """Return the limits of a unit's control group."""
    return {
        "limit of tasks": _limit(unit.properties.get("TasksMax", ""), output["default-tasks"]),
        "limit of memory": _limit(unit.properties.get("MemoryMax", ""), ""),
    }


def _limit(text: str, default: str) -> Value:
    if not text.isdigit():
        return UNLIMITED
    # Go raises the limit of open files to the hard one, or to one below it.
    is_default = default.isdigit() and int(default) - int(text) in (0, 1)
    return f"{default}{INHERITED}" if is_default else int(text)


def ports(output: Output) -> Facts:
    """Return where the host listens on each port, but for tasks and random ports."""
    tasks = set(output["tasks"].split())
    first_random = min(int(output["ephemeral"].split()[0]), _FIRST_RANDOM_PORT)
    places: dict[tuple[str, int], set[str]] = {}
    for line in output["ports"].splitlines():
        protocol, _, _, _, local, *_ = line.split()
        address, _, port = local.rpartition(":")
        if not (tasks & set(re.findall(r"pid=(\d+)", line)) or '"docker-proxy"' in line):
            places.setdefault((protocol, int(port)), set()).add(_place(address))
    facts: dict[str, Value] = {}
    for (protocol, number), where in places.items():
        # A program that only sends has a UDP port too.
        may_be_a_client = protocol == "udp" and number >= first_random and ("tcp", number) not in places
        if number < _FIRST_RANDOM_PORT and not may_be_a_client:
            facts[f"{protocol} {number}"] = [ANYWHERE] if ANYWHERE in where else sorted(where)
    return facts


def _place(address: str) -> str:
    address = address.partition("%")[0].strip("[]").removeprefix("::ffff:")
    if address in ("*", "0.0.0.0", "::"):  # noqa: S104 - it is only read
        return ANYWHERE
    return "loopback" if address.startswith("127.") or address == "::1" else "an address of the host"


def routes(output: Output, private_ip: str) -> Facts:
    """Return the link of each route. Subnets differ between hosts, so the host's own has a name."""
    facts: dict[str, Value] = {}
    for line in output["routes"].splitlines():
        if " table local " in line or _OF_TASKS.search(line):
            continue
        words = line.split()
        destination = " ".join(words[:2]) if words[0] in ("blackhole", "unreachable", "prohibit") else words[0]
        if f"src {private_ip} " in f"{line} " and destination != "default" and not destination.startswith("169.254."):
            if "proto kernel" not in line:  # DHCP's routes to the gateway and the resolver
                continue
            destination = "the host's subnet"
        link = re.search(r"\bdev (\S+)", line)
        facts[destination] = link[1] if link else True
    return facts


def settings(output: Output, general: General) -> Facts:
    """Return the configured mounts and kernel settings that are in effect, and the names that resolve."""
    facts: dict[str, Value] = {f"mount {safe_key(general(path))}": True for path in output["mounts"].splitlines()}
    for line in output["sysctls"].splitlines():
        name, *words = line.split()
        if words and all(re.fullmatch(r"-?\d+", word) for word in words):
            facts[f"sysctl {name}"] = int(words[0]) if len(words) == 1 else " ".join(words)
    return facts | _lookups(output["resolves"])


def writers(status: str) -> list[str]:
    """List who may write to a directory, from `stat -c` with WRITERS_FORMAT.

    >>> writers("65534:nobody:0:root:755"), writers("0:root:999:UNKNOWN:2775"), writers("0:root:0:root:1777")
    (['nobody', 'root'], ['root', 'the group 999'], ['anyone', 'root'])
    >>> writers("0:root:513:domain users:775")
    ['root', 'the group domain users']
    """
    uid, user, gid, group, octal = status.split(":")
    mode, found = int(octal, 8), {"root"}
    if mode & stat.S_IWOTH:
        return ["anyone", "root"]
    if mode & stat.S_IWUSR:
        found.add(uid if user == "UNKNOWN" else user)
    if mode & stat.S_IWGRP:
        found.add(f"the group {gid if group == 'UNKNOWN' else group}")
    return sorted(found)


def _lookups(text: str) -> dict[str, Value]:
    return {f"resolves {name}": status == "0" for name, status in map(str.split, text.splitlines())}


def task(output: Output, driver: str, general: General) -> Facts | None:
    """Return what a probe task sees; None if its process was not found."""
    if f"process {driver}" not in output:
        return None
    facts = process_limits(output, driver)
    if found := re.search(r"^CapBnd:\s+(\w+)", output[f"process {driver}"], re.MULTILINE):
        facts["capabilities"] = [name for bit, name in enumerate(_CAPABILITIES.split()) if int(found[1], 16) >> bit & 1]
    for line in output[f"variables {driver}"].splitlines():
        name, _, is_set = line.partition("=")
        if is_set and re.fullmatch(r"[A-Za-z_]\w*", name) and not _OF_NO_USE.fullmatch(name):
            facts[f"variable {safe_key(name)}"] = True
    facts |= {f"file {path}": True for path in output[f"files {driver}"].splitlines()}
    if servers := [line.split()[-1] for line in output[f"resolver {driver}"].splitlines()]:
        facts["name servers"] = sorted({shown("server", general(server)) for server in servers})
    return facts | _lookups(output[f"resolves {driver}"])
