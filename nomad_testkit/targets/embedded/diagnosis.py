"""Why an embedded EC2 fails on a machine that has all packages: its firewall, its cgroups or its file system."""

import errno
import os
import socket
import stat
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from nomad_testkit.downloads.cache import ENVIRONMENT_VARIABLE
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.errors import MISSING, BrokenError, Ec2Error, PreflightError, Requirement
from nomad_testkit.files.disk_space import nearest_existing, writable_folder

PRIVILEGED = "in a container, run it with --privileged and --cgroupns=private"
_MOUNTS = Path("/proc/self/mounts")
_CONNECT_SECONDS = 10.0
"""The kernel accepts a connection at once, however busy the API is."""


def cache_folder(path: Path) -> Requirement:
    """Check that the cache can store a saved image, whose deleted files are whiteouts of overlayfs."""
    folder = writable_folder("cache folder", path, ENVIRONMENT_VARIABLE)
    if folder.state == MISSING or os.geteuid() != 0:
        return folder
    try:
        with tempfile.TemporaryDirectory(prefix=".whiteout-", dir=nearest_existing(path)) as probe:
            os.mknod(Path(probe, "deleted"), stat.S_IFCHR, 0)
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):  # the check of free space reports these
            remedy = (
                f"mount a volume at {path}, or set {ENVIRONMENT_VARIABLE} to a folder on ext4, XFS or Btrfs: "
                "an overlay, such as a container's own file system, cannot store images"
            )
            return Requirement(folder.what, remedy, where=f"{path} refuses special files ({error.strerror})")
    return folder


def require_reachable(cloud: EmbeddedEc2) -> None:
    """Raise PreflightError if this machine cannot connect to the API of a running cloud."""
    api = urlsplit(cloud.endpoint_url)
    try:
        socket.create_connection((str(api.hostname), api.port or 80), _CONNECT_SECONDS).close()
    except OSError as error:
        cloud.stats()  # raises if the cloud itself has failed
        what = f"a connection to the embedded EC2 at {api.hostname} on the link {cloud.link} ({error})"
        remedy = (
            "let this machine's firewall accept 127.0.0.0/8 on the links nomadtk*, for example with "
            "`iptables -I INPUT -i nomadtk+ -j ACCEPT; iptables -I OUTPUT -o nomadtk+ -j ACCEPT`"
        )
        raise PreflightError([Requirement(what, remedy)]) from error


@contextmanager
def cgroups_blamed() -> Iterator[None]:
    """Turn the failure of a cloud or host into a PreflightError if this machine has no usable cgroups."""
    try:
        yield
    except (Ec2Error, BrokenError) as error:
        if missing := _missing_cgroups():
            raise PreflightError([missing]) from error
        raise


def _missing_cgroups() -> Requirement | None:
    mounts = [line.split()[1:4] for line in _MOUNTS.read_text().splitlines()]
    cgroups = [(place, options.split(",")) for place, kind, options in mounts if kind.startswith("cgroup")]
    if not cgroups:
        return Requirement("cgroups", f"mount them: `mount -t cgroup2 none /sys/fs/cgroup`; {PRIVILEGED}")
    if read_only := [place for place, options in cgroups if "ro" in options]:
        found = f"found {', '.join(read_only)} mounted read-only"
        return Requirement(f"cgroups that can be written ({found})", f"mount them writable; {PRIVILEGED}")
    return None
