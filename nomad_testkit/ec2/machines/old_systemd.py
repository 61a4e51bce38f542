"""Whether this machine can boot an image's systemd in a container, which shares the machine's cgroups."""

import re
from collections.abc import Iterable
from pathlib import Path

from nomad_testkit.ec2.machines.cgroups import CgroupTree
from nomad_testkit.ec2.machines.image_root import ImageRoot

REMEDY = (
    "start this machine with the kernel parameter systemd.unified_cgroup_hierarchy=0, run with --target aws, or map "
    "the image to a newer system in nomad_sources"
)
_FIRST_WITH_CGROUPS_V2 = 230
"""systemd-nspawn gives an older one the hierarchies of version 1."""
_LARGEST_BINARY = 16 * 2**20


def systemd_version(layers: Iterable[Path]) -> int | None:
    """Return the version that an image's systemd logs when it starts; None if its binary does not show it."""
    for layer in filter(Path.is_dir, layers):
        for name in ("usr/lib/systemd/systemd", "lib/systemd/systemd"):
            if binary := ImageRoot(layer).start(name, _LARGEST_BINARY):
                found = re.search(rb"systemd v?(\d{3})\S* running in", binary)
                return int(found[1]) if found else None
    return None


def needs_cgroups_v1(version: int | None) -> bool:
    """Return whether a systemd is known to be too old for cgroups v2."""
    return version is not None and version < _FIRST_WITH_CGROUPS_V2


def has_cgroups_v1() -> bool:
    """Return whether this machine has a hierarchy of version 1."""
    return not all(CgroupTree("").parents.values())


def why_unbootable(title: str, version: int | None) -> str:
    """Return why this machine cannot boot an image; empty if it can."""
    if not needs_cgroups_v1(version) or has_cgroups_v1():
        return ""
    return f"this machine cannot boot {title}: its systemd {version} needs cgroups v1, and the machine has only v2"
