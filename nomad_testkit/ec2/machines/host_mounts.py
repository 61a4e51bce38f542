"""Show files and folders of the cloud on a running host."""

import contextlib
import os
import stat
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from nomad_testkit.ec2.machines.syscalls import (
    MOUNT_ATTR_NODEV,
    MOUNT_ATTR_NOEXEC,
    MOUNT_ATTR_NOSUID,
    MOUNT_ATTR_RDONLY,
    attach_mount,
    clone_mount,
    detach_mount,
    enter_mounts,
    enter_network,
    map_owners,
    open_file_system,
)
from nomad_testkit.ec2.machines.volume_tools import link_tools

_NO_DEVICE = os.makedev(0, 1)
"""No driver can have the major number 0, so this node leads to no disk of the machine, whatever the device policy."""
_SYSFS = Path("/run/embedded-ec2-sysfs")
"""In memory, so that no image has it."""


def unmount(folder: Path) -> None:
    """Unmount what the cloud has mounted at a folder, if anything, even if it is in use."""
    if folder.is_mount():
        detach_mount(folder)


def show_files(init: int, files: Mapping[str, Path]) -> None:
    """Mount files of the cloud over those at the given paths of the host whose init has this pid. Raises OSError."""
    with contextlib.ExitStack() as stack:
        mounts = {target: stack.enter_context(clone_mount(source)) for target, source in files.items()}

        def attach() -> None:
            for target, mount in mounts.items():
                attach_mount(mount, Path(target))

        on_host(init, attach)


def show_folder(init: int, source: Path, target: Path, links: tuple[Path, ...], *, node: bool = False) -> None:
    """Mount a volume's folder on a host, and make links to it, or with `node` to the first of them. Raises OSError.

    Its owners are ids of the host, so that it can move to another host.
    """
    root = Path(f"/proc/{init}").stat().st_uid

    def attach() -> None:
        for folder in (target.parent, target):
            if not folder.exists():
                folder.mkdir()
                os.chown(folder, root, root)  # it would be nobody's in an image of the host
        attach_mount(mount, target)
        link_tools(root)
        for link in links:
            link.parent.mkdir(parents=True, exist_ok=True)
            with contextlib.suppress(FileExistsError):
                if node and link == links[0]:
                    os.mknod(link, stat.S_IFBLK | 0o600, _NO_DEVICE)
                else:
                    link.symlink_to(links[0] if node else target)

    with contextlib.ExitStack() as stack:
        mount = stack.enter_context(clone_mount(source))
        users = Path(f"/proc/{init}/ns/user")
        if users.readlink() != Path("/proc/self/ns/user").readlink():
            namespace = os.open(users, os.O_RDONLY | os.O_CLOEXEC)
            stack.callback(os.close, namespace)
            map_owners(mount, namespace)
        on_host(init, attach)


def hide_folder(init: int, target: Path, links: tuple[Path, ...]) -> None:
    """Undo `show_folder`. Raises OSError."""

    def detach() -> None:
        detach_mount(target)
        for link in links:
            if link.is_symlink() or link.is_block_device():
                link.unlink()

    on_host(init, detach)


def show_sysfs(init: int) -> None:
    """Mount a complete sysfs on a host. Raises OSError.

    Where there is none, the kernel lets the root of a user namespace mount none either, as Nomad's exec driver does for
    each task. systemd-nspawn shows parts of it, and since version 254 leaves no other behind.
    """

    def attach() -> None:
        enter_network(Path(f"/proc/{init}/ns/net"))  # a sysfs has the interfaces of the namespace that it is made in
        with open_file_system(
            "sysfs", MOUNT_ATTR_RDONLY | MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | MOUNT_ATTR_NOEXEC
        ) as sysfs:
            enter_mounts(Path(f"/proc/{init}/ns/mnt"))
            _SYSFS.mkdir(exist_ok=True)
            attach_mount(sysfs, _SYSFS)

    _in_thread(attach)


def on_host(init: int, work: Callable[[], object]) -> None:
    """Call `work` in a thread of its own, to which all paths are those of the host."""

    def run() -> None:
        enter_mounts(Path(f"/proc/{init}/ns/mnt"))
        work()

    _in_thread(run)


def _in_thread(work: Callable[[], object]) -> None:
    with ThreadPoolExecutor(1, thread_name_prefix="mounts on a host") as thread:
        thread.submit(work).result()
