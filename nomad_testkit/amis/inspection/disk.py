"""List every file on an instance's disks, and read the digests of some."""

import io
import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from nomad_testkit.amis import noise
from nomad_testkit.amis.inspection.baked_in import SEARCH_SECONDS
from nomad_testkit.amis.inspection.contents import File, is_below
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import HostError

_OF_ENABLED_UNITS = re.compile(r"/etc/(systemd/system/[^/]+\.(wants|requires)|rc\w\.d)/.*")
"""These links are compared as units."""
NEVER_COMPARED = (*noise.IN_WORDS[:-1], f"{noise.IN_WORDS[-1]}, ACLs and capabilities")
_DISK_TYPES = ("ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "vfat", "overlay")
_KINDS = {"f": "file", "d": "directory", "l": "link"}
_FIELDS = ("%p", "%y%Y", "%m", "%U", "%G", "%s", "%l", "%T@", "%C@")


@dataclass(frozen=True, slots=True)
class Disk:
    """The files of an instance by path, and the mount points that were not searched."""

    files: dict[str, File]
    other_mounts: list[str]


def listing(host: Host, launched: float, of_agents: Sequence[str]) -> Disk:
    """List the local disks and the agents' paths, without reading any file. Raise HostError.

    `launched` is the instance's launch time, in seconds since 1970.
    """
    mounts = _mounts(host)
    roots = ["/", *(path for path, kind in mounts.items() if kind in _DISK_TYPES)]
    roots += [path for path in of_agents if is_below(path, [*noise.REWRITTEN, *mounts])]
    pruned = " -o ".join(f"-path {path}" for path in noise.REWRITTEN)
    caches = " -o ".join(f"-name {name}" for name in noise.CACHES)
    fields = "".join(f"{field}\\0" for field in _FIELDS)
    find = f"find {shlex.join(roots)} -xdev \\( {caches} \\) -prune -o -printf '{fields}' \\( {pruned} \\) -prune"
    result = host.run(f"date +%s; LC_ALL=C {find}", sudo=True, check=False, timeout=SEARCH_SECONDS)
    # A root may be absent, and a file may vanish meanwhile.
    errors = [line for line in result.stderr.splitlines() if line.startswith("find: ") and "No such file" not in line]
    if errors or result.status not in (0, 1) or "\0/etc/passwd\0" not in result.stdout:
        raise HostError(f"{host}: expected to list files with find, found: {result.stderr[-500:]}")
    now, _, listed = result.stdout.partition("\n")
    users, groups = _names(host, "passwd"), _names(host, "group")
    values = iter(listed.split("\0"))
    files = {}
    for path, kinds, mode, user, group, size, link, written, changed in zip(*[values] * len(_FIELDS), strict=False):
        kind = _KINDS.get(kinds[0], "special file")
        if kind == "directory" or not (
            noise.is_passing(path) or noise.is_identity(path) or _OF_ENABLED_UNITS.fullmatch(path)
        ):
            files[path] = File(
                mode,
                f"{users.get(user, user)}:{groups.get(group, group)}",
                int(size) if kind == "file" else 0,
                link,
                # An archive may have given a file of the image a date in the future.
                from_boot=int(launched) <= float(written) <= int(now) + SEARCH_SECONDS,
                kind=kind,
                dangling=kinds[1] in "NL?",
                # Tools that build reproducible disks set every time to the same whole second.
                stamp=f"{written} {changed}" if changed.partition(".")[2].strip("0") else "",
            )
    return Disk(files, [path for path, kind in mounts.items() if kind not in _DISK_TYPES])


def digests(host: Host, paths: Sequence[str]) -> dict[str, str]:
    """Return the digests of those files that can be read in time, beginning with the first. Raise HostError."""
    if not paths:
        return {}
    # A new EBS volume fetches each block from its snapshot, so parallel reads are much faster.
    read = f'LC_ALL=C timeout {SEARCH_SECONDS:.0f} xargs -0 -n 256 -P 8 sha256sum < "$names"'
    # The connection reads no output until all input is sent.
    command = f'names=$(mktemp) && cat > "$names" && {read}; rm -f "$names"'
    names = io.BytesIO("\0".join(paths).encode())
    return _digests(host.ssh.run(command, sudo=True, check=False, timeout=SEARCH_SECONDS + 60, stdin=names).stdout)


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


def _mounts(host: Host) -> dict[str, str]:
    """Return the type of each file system other than the root, outside of the skipped directories."""
    rows = map(str.split, host.run("cat /proc/self/mounts").stdout.splitlines())
    mounts = {re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), row[1]): row[2] for row in rows}
    return {path: kind for path, kind in mounts.items() if path != "/" and not is_below(path, noise.REWRITTEN)}


def _names(host: Host, table: str) -> dict[str, str]:
    """Map the ids of users or groups to their names; find would read the table again for every file."""
    rows = (line.split(":") for line in host.run(f"cut -d: -f1,3 /etc/{table}", sudo=True).stdout.splitlines())
    return {row[-1]: row[0] for row in reversed(list(rows))}
