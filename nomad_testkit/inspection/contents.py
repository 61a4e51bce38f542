"""List what an image contains: its agents' versions, packages, enabled units, and the files that configure it."""

from __future__ import annotations

import base64
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import HostError
from nomad_testkit.inspection.baked_in import LIBRARIES, SEARCH_SECONDS
from nomad_testkit.inspection.configuration import config_files, config_paths

_ROOTS = ("/etc", "/opt", "/usr/local", "/var/lib/cloud/scripts", "/var/spool/cron")
_PRUNED = (*LIBRARIES, "__pycache__", "aws-cli", ".git", "log", "logs")
_NOISE = re.compile(
    r"/etc/(machine-id|hostname|mailname|mtab|adjtime|ld\.so\.cache|\.pwd\.lock|\.updated|udev/hwdb\.bin"
    r"|(passwd|group|g?shadow|sub[ug]id)-|ssh/ssh_host_.*|ssl/(certs|private)/ssl-cert-snakeoil\..*"
    r"|(netplan|network/interfaces\.d|sudoers\.d)/\d+-cloud-init.*|lvm/(archive|backup)/.*"
    r"|systemd/system/[^/]+\.(wants|requires)/.*|rc\w\.d/.*)|.*\.(log|pid)"
)
"""Identities, caches and logs, which the build's own boot may have left, and the links of enabled units."""
_AMENDED = ("/etc/passwd", "/etc/group", "/etc/shadow", "/etc/gshadow", "/etc/fstab", "/etc/ssh/sshd_config")
"""cloud-init changes these at boot, in the same way on every host."""
_PACKAGES = r"""
if command -v dpkg-query >/dev/null; then dpkg-query -W -f '${Status}\t${binary:Package}\t${Version}\n' || exit; fi
if command -v rpm >/dev/null; then rpm -qa --qf 'installed\t%{NAME}\t%|EPOCH?{%{EPOCH}:}|%{VERSION}-%{RELEASE}\n'; fi
"""
_BATCH = 200
"""Files a command: Linux limits its length."""


@dataclass(frozen=True, slots=True)
class File:
    """A regular file or a symbolic link."""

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
    for line in host.run(_PACKAGES, sudo=True, timeout=SEARCH_SECONDS).stdout.splitlines():
        status, name, version = line.split("\t")
        if status.split()[-1] not in ("config-files", "not-installed"):
            versions.setdefault(name, []).append(version)
    return {name: ", ".join(sorted(found)) for name, found in versions.items()}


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
    if named := shlex.join(agent.unit for agent in agents if agent.unit):
        shown = host.run(f"systemctl show -p FragmentPath,DropInPaths,EnvironmentFiles {named}").stdout
        paths += re.findall(r"(?<=[= ])/\S+", shown)
        paths += re.findall(r"\bpath=(/\S+)", host.run(f"systemctl show -p ExecStart,ExecStartPre {named}").stdout)
    return [*paths, *(agent.binary for agent in agents if agent.binary)]


def files(host: Host, launched: float, of_agents: Sequence[str]) -> dict[str, File]:
    """List the files in the usual places and at the agents' paths, by path. Raise HostError.

    `launched` is the instance's launch time, in seconds since 1970.
    """
    pruned = " -o ".join(f"-name {shlex.quote(name)}" for name in _PRUNED)
    # A later root wins, so a link among the agents' paths stands for its target.
    find = f"LC_ALL=C find -H {shlex.join([*_ROOTS, *of_agents])} -xdev \\( {pruned} \\) -prune -o"
    listing = f"date +%s; {find} \\( -type f -o -type l \\) -printf '%p\\0%m\\0%u:%g\\0%s\\0%l\\0%T@\\0'"
    now, _, listed = _search(host, listing).partition("\n")
    directories = f"{find} -type d ! -perm -o+x -print0"
    closed = host.run(directories, sudo=True, check=False, timeout=SEARCH_SECONDS).stdout.split("\0")[:-1]
    digests = _digests(_search(host, f"{find} -type f -print0 | LC_ALL=C sort -zu | LC_ALL=C xargs -0 sha256sum"))
    values = iter(listed.split("\0"))
    found = {}
    for path, mode, owner, size, link, changed in zip(*[values] * 6, strict=False):
        if not _NOISE.fullmatch(path):
            # An archive may have given a file of the image a date in the future.
            from_boot = int(launched) <= float(changed) <= int(now) + SEARCH_SECONDS
            found[path] = File(mode, owner, int(size), link, digests.get(path, ""), from_boot, is_below(path, closed))
    return found


def is_below(path: str, roots: Sequence[str]) -> bool:
    """Return whether a path is one of some roots, or in one."""
    return any(path == root or path.startswith(f"{root}/") for root in roots)


def is_amended(path: str, of_agents: Sequence[str]) -> bool:
    """Return whether a file is worth comparing although the boot has written it."""
    return path in _AMENDED or (path in of_agents and path.endswith((".hcl", ".json")))


def texts(host: Host, paths: Sequence[str]) -> dict[str, str]:
    """Read those of some files that are text. They may contain secrets. Raise HostError."""
    found = {}
    for start in range(0, len(paths), _BATCH):
        batch = paths[start : start + _BATCH]
        script = f'for file in {shlex.join(batch)}; do base64 -w0 "$file" || printf AA==; echo; done'
        # The error of a failed command would include its output.
        lines = host.run(script, sudo=True, check=False, timeout=SEARCH_SECONDS).stdout.splitlines()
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


def _search(host: Host, command: str) -> str:
    result = host.run(command, sudo=True, check=False, timeout=SEARCH_SECONDS)
    # A root may be absent, and a file may vanish meanwhile.
    errors = [line for line in result.stderr.splitlines() if re.match("(find|sha256sum): ", line)]
    if "/etc/passwd" not in result.stdout or any("No such file" not in line for line in errors):
        raise HostError(f"{host}: expected to list files with find and sha256sum, found: {result.stderr[-500:]}")
    return result.stdout


def _digests(output: str) -> dict[str, str]:
    r"""Read the output of sha256sum, which escapes odd names.

    >>> _digests("0a  /etc/a b\n\\0b  /etc/a\\nb\n")
    {'/etc/a b': '0a', '/etc/a\nb': '0b'}
    """
    characters = {"n": "\n", "r": "\r"}
    return {
        re.sub(r"\\(.)", lambda found: characters.get(found[1], found[1]), path) if escaped else path: digest
        for escaped, digest, path in re.findall(r"(?m)^(\\?)(\w+)  (.*)$", output)
    }
