"""User and group ids of hosts: root on a host is an unprivileged user of this machine, and of no other host.

Each host has a user namespace (user_namespaces(7)) with its own range of ids. The files of an image keep their owners:
a host sees them through a mount that maps the owners into its range (mount_setattr(2)), so all hosts share the same
files, and their pages in memory. Only files that a host writes are owned by ids of its range.
"""

import contextlib
import enum
import os
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

from nomad_testkit.ec2.machines.devices import load_policy
from nomad_testkit.ec2.machines.syscalls import attach_mount, clone_mount, closing_fd, map_owners, open_file_system
from nomad_testkit.ec2.vpc.network import MOST_CLOUDS
from nomad_testkit.errors import Ec2Error, os_errors_as

IDS = 65536
"""The number of ids of a host."""
FIRST_BASE = 0x30000000
"""Within the range that systemd reserves for containers, and outside the ranges in /etc/subuid."""
HOSTS_OF_A_CLOUD = 512
TRUST_REMEDY = (
    "use Linux 6.3 or newer with user namespaces, and cache and state directories on ext4, XFS or Btrfs; or, if you "
    "trust your images with this machine, set nomad_trust_images = true or NOMAD_TESTKIT_TRUST_IMAGES=true"
)


class Isolation(enum.Enum):
    """How strongly this machine is protected from root on a host."""

    FULL = "full"
    """Each host has its own user namespace, only the capabilities that it needs, and no devices."""
    REDUCED = "reduced"
    """Like `FULL`, but without user namespaces: root on a host is root on this machine, with fewer capabilities."""
    NONE = "none"
    """Only pid, mount and network namespaces. Tests use it to prove that they can fail."""


class IdPool:
    """The id ranges of one cloud, one for each host that has a disk.

    >>> pool = IdPool(1)
    >>> pool.take() - FIRST_BASE == HOSTS_OF_A_CLOUD * IDS
    True
    """

    def __init__(self, cloud_index: int) -> None:
        self._first = FIRST_BASE + cloud_index * HOSTS_OF_A_CLOUD * IDS
        self._taken: set[int] = set()
        self._lock = threading.Lock()

    def take(self) -> int:
        """Take a free range and return its first id. Raises Ec2Error if none is free."""
        with self._lock:
            for number in range(HOSTS_OF_A_CLOUD):
                if number not in self._taken:
                    self._taken.add(number)
                    return self._first + number * IDS
        raise Ec2Error(f"a cloud has user ids for {HOSTS_OF_A_CLOUD} hosts, and all are taken: terminate some")

    def give_back(self, base: int) -> None:
        """Free the range that begins at `base`; no file or process may still have its ids."""
        with self._lock:
            self._taken.discard((base - self._first) // IDS)


def untrusted(what: str) -> str:
    """Return why something may not boot on a machine without full isolation."""
    return (
        f"{what} is refused: root on a host can take over this machine, so only the bundled AMI boots; {TRUST_REMEDY}"
    )


def is_of_a_host(number: int) -> bool:
    """Whether a user or group id of this machine belongs to a host."""
    return 0 <= number - FIRST_BASE < MOST_CLOUDS * HOSTS_OF_A_CLOUD * IDS


@contextlib.contextmanager
def user_namespace(base: int, *, first: int = 0) -> Iterator[int]:
    """Open a user namespace whose ids from `first` on are those from `base` on of this machine."""
    with subprocess.Popen(
        ["unshare", "--user", "--", "cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE
    ) as process:
        assert process.stdin is not None and process.stdout is not None and process.stderr is not None  # noqa: PT018
        with contextlib.suppress(BrokenPipeError):
            process.stdin.write(b"\n")
            process.stdin.flush()
        if process.stdout.read(1) != b"\n":  # cat has started, so it is in the namespace
            raise Ec2Error(f"no user namespace: {process.stderr.read().decode(errors='replace').strip()}")
        for kind in ("uid", "gid"):
            Path(f"/proc/{process.pid}/{kind}_map").write_text(f"{first} {base} {IDS}\n")
        namespace = os.open(f"/proc/{process.pid}/ns/user", os.O_RDONLY | os.O_CLOEXEC)
        process.stdin.close()
    with closing_fd(namespace):
        yield namespace


def mount_mapped(layer: Path, folder: Path, namespace: int) -> None:
    """Mount a layer at `folder`, with its owners mapped into a user namespace. Raises Ec2Error."""
    with (
        os_errors_as(Ec2Error, f"the owners of {layer} cannot be mapped into a host's user ids"),
        clone_mount(layer) as mount,
    ):
        map_owners(mount, namespace)
        attach_mount(mount, folder)


@contextlib.contextmanager
def seen_by_host(folder: Path, base: int) -> Iterator[str]:
    """Yield a path to a folder whose files have the owners that a host with the ids at `base` sees. Raises OSError.

    The kernel also converts file capabilities and access control lists.
    """
    with user_namespace(0, first=base) as namespace, clone_mount(folder) as mount:
        map_owners(mount, namespace)
        yield f"/proc/{os.getpid()}/fd/{mount}/."


def missing_isolation(*folders: Path) -> str:
    """Return why this machine cannot give each host its own user ids; empty if it can.

    The file systems of `folders`, which hold the images, must support it too. Needs root; mounts nothing.
    """
    try:
        with user_namespace(FIRST_BASE) as namespace:
            for folder in (None, *folders):
                try:
                    with open_file_system("tmpfs") if folder is None else clone_mount(folder) as mount:
                        map_owners(mount, namespace)
                except OSError as error:
                    where = "a tmpfs (Linux 6.3 can)" if folder is None else f"the file system of {folder}"
                    return f"{where} cannot be mounted with other owners: {error.strerror}"
            if not Path("/sys/fs/cgroup/devices/devices.deny").exists():  # of version 1 of cgroups
                os.close(load_policy())
    except (OSError, Ec2Error) as error:
        return f"{error}"
    return ""
