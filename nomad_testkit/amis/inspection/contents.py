"""List what an image contains: its agents' versions, packages, enabled units, and the text of its files."""

import base64
import io
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import batched

from nomad_testkit.amis.inspection.baked_in import SEARCH_SECONDS
from nomad_testkit.amis.inspection.configuration import config_files, config_paths, unit_files
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import HostError
from nomad_testkit.files.scripts import script

_AMENDED = ("/etc/passwd", "/etc/group", "/etc/shadow", "/etc/gshadow", "/etc/fstab", "/etc/ssh/sshd_config")
"""cloud-init changes these at boot, in the same way on every host."""
_BATCH = 200
"""Files a command: Linux limits its length."""


@dataclass(frozen=True, slots=True)
class File:
    """An entry of a directory."""

    mode: str
    owner: str
    size: int
    link: str = ""
    digest: str = field(default="", repr=False)
    """Never shown: a short secret can be guessed from it."""
    from_boot: bool = False
    """Whether the instance wrote it, so that the image has another content or none."""
    enclosed: bool = False
    """Whether a directory above it is closed to other users."""
    kind: str = "file"
    """``file``, ``directory``, ``link`` or ``special file``."""
    dangling: bool = field(default=False, compare=False)
    stamp: str = field(default="", compare=False)
    """Its mtime and ctime, if precise. Only the kernel sets a ctime, so the same stamp means the same origin."""


def agent_versions(host: Host) -> dict[str, str]:
    """Return the version of each installed agent, or why it has none. Raise HostError."""
    versions: dict[str, str] = {}
    for name, agent in host.known_agents.items():
        result = host.run(f"{shlex.quote(agent.binary or name)} version", sudo=True, check=False)
        found = re.search(r"\bv(\d+\.\d+\.\d+\S*)", result.stdout)
        versions[name] = found[1] if found else f"unknown (`{name} version` exits with {result.status})"
    return versions


def packages(host: Host) -> dict[str, str]:
    """Return the versions of the packages of dpkg and rpm; a kernel may have several. Raise HostError."""
    versions: dict[str, list[str]] = {}
    for line in host.run(script(__file__, "packages.sh"), sudo=True, timeout=SEARCH_SECONDS).stdout.splitlines():
        status, name, version = line.split("\t")
        if status.split()[-1] not in ("config-files", "not-installed"):
            versions.setdefault(name, []).append(version)
    return {name: ", ".join(sorted(found)) for name, found in versions.items()}


def package_files(host: Host, names: Sequence[str]) -> set[str]:
    """Return the paths that some packages have installed. Raise HostError."""
    if not names:
        return set()
    command = script(__file__, "package_files.sh")
    listed = io.BytesIO("\n".join(names).encode())
    paths = host.ssh.run(command, sudo=True, check=False, timeout=SEARCH_SECONDS, stdin=listed).stdout.splitlines()
    # A package may name /bin or /lib, which are links to those in /usr.
    return {*paths, *(f"/usr{path}" for path in paths)}


def units(host: Host) -> dict[str, str]:
    """Return the state of each unit that is enabled or masked. Raise HostError."""
    listed = host.run("systemctl list-unit-files --no-legend --no-pager --full", sudo=True, timeout=SEARCH_SECONDS)
    states = {words[0]: words[1] for words in map(str.split, listed.stdout.splitlines()) if words[1:]}
    # systemctl lists a template, but not its enabled instances.
    links = host.run("find /etc/systemd/system -path '*.wants/*' -o -path '*.requires/*'", sudo=True).stdout
    wanted = {link.rpartition("/")[2]: "enabled" for link in links.splitlines()}
    return wanted | {unit: state for unit, state in states.items() if state in ("enabled", "masked")}


def agent_paths(host: Host) -> list[str]:
    """List the agents' configuration, their units, and the files that these read and run. Raise HostError."""
    agents = host.known_agents.values()
    paths = [path for agent in agents for path in (*config_paths(host, agent), *config_files(host, agent))]
    if names := [agent.unit for agent in agents if agent.unit]:
        paths += unit_files(host, names)
        commands = host.run(f"systemctl show -p ExecStart,ExecStartPre {shlex.join(names)}").stdout
        paths += re.findall(r"\bpath=(/\S+)", commands)
    paths += [agent.binary for agent in agents if agent.binary]
    # The listing of the disk follows no link.
    real = host.run(f"realpath -zm -- {shlex.join(paths)}", sudo=True).stdout.split("\0")[:-1] if paths else []
    return [*paths, *real]


def is_below(path: str, roots: Sequence[str]) -> bool:
    """Return whether a path is one of some roots, or in one."""
    return any(path == root or path.startswith(f"{root}/") for root in roots)


def is_amended(path: str, of_agents: Sequence[str]) -> bool:
    """Return whether a file is worth comparing although the boot has written it."""
    return path in _AMENDED or (path in of_agents and path.endswith((".hcl", ".json")))


def texts(host: Host, paths: Sequence[str]) -> dict[str, str]:
    """Read those of some files that are text. They may contain secrets. Raise HostError."""
    found = {}
    for batch in batched(paths, _BATCH, strict=False):
        command = f"set -- {shlex.join(batch)}\n" + script(__file__, "texts.sh")
        # The error of a failed command would include its output.
        lines = host.run(command, sudo=True, check=False, timeout=SEARCH_SECONDS).stdout.splitlines()
        if len(lines) != len(batch):
            raise HostError(f"{host}: expected to read {len(batch)} files as root, found {len(lines)}")
        for path, content in zip(batch, map(base64.b64decode, lines), strict=True):
            if b"\0" not in content:
                found[path] = content.decode(errors="replace")
    return found


def identity(host: Host) -> Mapping[str, str]:
    """Map what differs between two instances of one image to a name for it. Raise HostError."""
    name, _, machine_id = host.run("uname -n; cat /etc/machine-id", check=False).stdout.strip().partition("\n")
    known = {
        host.instance_id: "INSTANCE_ID",
        name: "HOSTNAME",
        host.private_ip: "PRIVATE_IP",
        host.instance.public_ip or "": "PUBLIC_IP",
        machine_id: "MACHINE_ID",
    }
    return {value: f"<{what}>" for value, what in known.items() if value}
