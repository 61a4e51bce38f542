"""One host as a container: its overlay, its simulated kernel, and the signals to its init."""

import contextlib
import os
import select
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import IO

from nomad_testkit.ec2.machines import container_storage, old_systemd
from nomad_testkit.ec2.machines.disk.layout import Layout, layout_of
from nomad_testkit.ec2.machines.host_mounts import show_sysfs, unmount
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.isolation import Isolation, mount_mapped, user_namespace
from nomad_testkit.ec2.machines.kernel.host_kernel import HostKernel
from nomad_testkit.ec2.machines.kernel.record import Record
from nomad_testkit.ec2.machines.kernel.tools import install_kernel_tools
from nomad_testkit.ec2.machines.layers import ImageStore, inject, inject_for_old_systemd
from nomad_testkit.ec2.machines.nspawn.attachments import Attachments, unless_ended
from nomad_testkit.ec2.machines.nspawn.boot_tools import describe_disk, install_boot_tools
from nomad_testkit.ec2.machines.nspawn.container import Container
from nomad_testkit.ec2.machines.runtime import REACHABLE_GRACE, SHUTDOWN_GRACE, Cloud, Exit, PowerAction, explain_on
from nomad_testkit.ec2.machines.sizes import HostSize, show_speed
from nomad_testkit.ec2.machines.spec import MachineSpec, Volume
from nomad_testkit.ec2.machines.syscalls import detach_mount, pidfd_open, pidfd_send_signal
from nomad_testkit.ec2.machines.volume_tools import install_tools, link_mount
from nomad_testkit.ec2.machines.volumes import AttachedVolume
from nomad_testkit.ec2.vpc.network import HostLink
from nomad_testkit.errors import MachineError
from nomad_testkit.programs import run
from nomad_testkit.ssh import CommandResult
from nomad_testkit.wait import Deadline

LEFTOVER_GRACE = 5.0
"""Seconds for processes that outlive all units. systemd would wait 90 s for an exec task that ignores SIGTERM."""
_REBOOT = 133  # systemd-nspawn's exit status with --keep-unit if the host wants to reboot
_POWER_OFF = signal.SIGRTMIN + 4  # systemd(1): starts poweroff.target
_REBOOT_SIGNAL = signal.SIGRTMIN + 5
_REPEAT_SECONDS, _SHUTDOWN_LOOK = 5.0, 0.25
"""Seconds between two signals to an init that shuts down, and between two looks at it."""


class NspawnGuest:
    """A container; `runtime.Guest` describes the methods."""

    reachable_grace = REACHABLE_GRACE

    def __init__(self, spec: MachineSpec, layers: tuple[Path, ...], folder: Path, cloud: Cloud) -> None:
        self.spec = spec
        self.layers = layers
        self._cloud = cloud
        self._folder = folder
        self._copying = threading.Lock()
        self._leader: int | None = None
        self._is_first_boot = True
        self._size: HostSize | None = None
        self.disks = {self._folder / "disk"}
        """Its file systems in memory."""
        self.attachments = Attachments()
        self.simulated = Record()
        self._kernel: HostKernel
        self._layout: Layout
        self.base = 0
        """The first id of its range on this machine; 0 without a user namespace."""

    @property
    def disk(self) -> Path:
        """The instance's own disk, which holds its changes to the image."""
        return self._folder / "disk" / "upper"

    @property
    def _storage(self) -> Path:
        return self._folder / "disk" / container_storage.STORAGE

    @property
    def root(self) -> Path:
        """The whole root file system."""
        return self._folder / "root"

    @property
    def leader(self) -> int | None:
        """The pid of its init, while it runs."""
        return self._leader

    def pids(self) -> list[int]:
        """List its processes, including systemd-nspawn."""
        return self._cloud.cgroups.pids(self.spec.instance_id)

    def uses_layers(self) -> bool:
        return self.root.is_mount()

    def snapshot(self, images: ImageStore, image_id: str) -> None:
        with self._still():
            images.add(image_id, self.disk, self.spec.image_id, certificate=self._cloud.ca_pem, base=self.base)

    @contextlib.contextmanager
    def _still(self) -> Iterator[None]:
        """Freeze the host for the block, with all its writes on disk.

        A running host could replace a folder with a link while this machine copies it. A stopped host does not boot
        meanwhile.
        """
        with self._copying, self._cloud.cgroups.frozen(self.spec.instance_id):
            with contextlib.suppress(MachineError):
                run("sync", "-f", self.root, error=MachineError)
            yield

    @property
    def volumes(self) -> list[AttachedVolume]:
        """Its volumes, without the root volume."""
        return [one for one in self.attachments.all() if isinstance(one, AttachedVolume)]

    def plug_volume(self, device: str, volume: Volume, content: Path) -> None:
        """Attach a volume; as an NVMe device it gets the lowest free number."""
        taken = {one.nvme for one in self.volumes}
        number = min(set(range(1, len(taken) + 2)) - taken) if self.spec.nvme else 0
        self.disks.add(content)
        attached = AttachedVolume(volume.volume_id, content, device, number, self.spec.device_nodes)
        self.attachments.attach(device, attached)

    def plug_link(self, link: HostLink) -> None:
        self.attachments.attach(link.name, link)

    def unplug(self, name: str) -> None:
        attachment = self.attachments.detach(name)
        if isinstance(attachment, AttachedVolume):
            self.disks.discard(attachment.content)

    def run(self, script: str, *, timeout: float) -> CommandResult:
        """Run a shell script as the host's root, and wait for its end. Raises MachineError.

        The host's own systemd runs it, so it is confined like everything on the host.
        """
        leader = self._leader
        if leader is None:
            raise MachineError(f"{self.spec.instance_id} does not run")
        if not self.base:  # the program systemd-run of the host would have this process's capabilities
            raise MachineError("commands need hosts with their own user ids, which this machine does not support")
        unit = ["systemd-run", "--quiet", "--pipe", "--wait", "--collect", f"--property=RuntimeMaxSec={timeout:.0f}"]
        done = subprocess.run(  # noqa: TID251 - the output keeps its line ends
            ["nsenter", f"--target={leader}", "--all", *unit, "/bin/sh", "-c", script],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=False,
            env={"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"},
        )
        return CommandResult(done.returncode, *(text.decode(errors="replace") for text in (done.stdout, done.stderr)))

    def power(self, action: PowerAction, *, force: bool) -> None:
        if (leader := self._leader) is None:
            return
        number = _REBOOT_SIGNAL if action is PowerAction.REBOOT else _POWER_OFF
        with contextlib.suppress(ProcessLookupError):
            os.kill(leader, signal.SIGKILL if force else number)
        if not force:
            threading.Thread(target=self._cut_power, args=(leader, number), daemon=True).start()

    def _cut_power(self, leader: int, number: int) -> None:
        """Kill a host if it does not shut down in time. Repeat the signal: an init that has just started drops it."""
        try:
            ended = pidfd_open(leader)
        except ProcessLookupError:
            return
        grace, repeat = Deadline.after(SHUTDOWN_GRACE), Deadline.after(_REPEAT_SECONDS)
        with os.fdopen(ended), contextlib.suppress(ProcessLookupError, FileNotFoundError):
            while not select.select([ended], [], [], _SHUTDOWN_LOOK)[0]:
                if grace.passed or repeat.passed:
                    pidfd_send_signal(ended, signal.SIGKILL if grace.passed else number)
                    repeat = Deadline.after(_REPEAT_SECONDS)
                if Path(f"/proc/{leader}/comm").read_text().startswith("systemd-shutd"):
                    grace = Deadline(min(grace.at, Deadline.after(LEFTOVER_GRACE).at))

    def prepare(self) -> None:
        systemd = old_systemd.systemd_version(self.layers)
        if why := old_systemd.why_unbootable(self.spec.image_id, systemd):
            raise MachineError(f"{why}; {old_systemd.REMEDY}")
        for name in ("disk", "root"):
            (self._folder / name).mkdir()
        size = f"size={self.spec.root_volume_gib}G,mode=755"
        run("mount", "-t", "tmpfs", "-o", size, "disk", self._folder / "disk", error=MachineError)
        for name in ("upper", "work"):
            (self._folder / "disk" / name).mkdir()
        self._storage.mkdir()
        # The lowest layer is in the cache or in the state directory.
        beside, explain = self.layers[-1].parent, partial(explain_on, self._folder / "console.log")
        self._cloud.storage.mount(self._storage, self.spec.root_volume_gib << 30, beside, explain)
        if self._cloud.sizes and self.spec.size:
            self._size = self._cloud.sizes.take(self.spec.size, self._folder, self.disks)
        # Relative names keep the option string short, and need no escaping for overlayfs.
        lower = [f"layer{number}" for number in range(len(self.layers))]
        # With metacopy a hard link or chmod copies only a file's inode. Nomad's exec driver links /usr into each task's
        # root, which would otherwise copy the whole image into memory.
        # No nodev, though devices are denied: with it, the host's root could not remount parts of the disk with other
        # options. runc does so with Nomad's binary for each exec task, or else copies it into the task's memory.
        options = f"metacopy=on,lowerdir={':'.join(lower)},upperdir=disk/upper,workdir=disk/work"
        with self._mounted_layers(lower):
            name = self.spec.instance_id
            run("mount", "-t", "overlay", "-o", options, name, "root", error=MachineError, cwd=self._folder)
            root = ImageRoot(self.root, owner=self.base)
            layers = [self._folder / layer for layer in lower]
            container_storage.create(self._storage, layers, root, owner=self.base)
        cloud = self._cloud
        certificate, domain = cloud.ca_pem, cloud.search_domain
        inject(root, self.spec.hostname, certificate=certificate, search_domain=domain, egress=cloud.egress)
        if old_systemd.needs_cgroups_v1(systemd):
            inject_for_old_systemd(root)
        install_kernel_tools(root)
        install_boot_tools(root)
        link_mount(root)
        self._layout = layout_of(root)
        self._kernel = HostKernel(self._folder, self.base, self.simulated)
        if self._size:
            self._size.swap = lambda: self._kernel.swap.total

    @contextlib.contextmanager
    def _mounted_layers(self, names: list[str]) -> Iterator[None]:
        """Make the image's layers available under these names for the block, in which the root is mounted."""
        if self._cloud.isolation is not Isolation.FULL:
            for name, layer in zip(names, self.layers, strict=True):
                (self._folder / name).symlink_to(layer)
            yield
            return
        self.base = self._cloud.ids.take()
        os.chown(self.disk, self.base, self.base)
        mounted = []
        try:
            with user_namespace(self.base) as namespace:
                for name, layer in zip(names, self.layers, strict=True):
                    (self._folder / name).mkdir()
                    mount_mapped(layer, self._folder / name, namespace)
                    mounted.append(name)
            yield
        finally:
            for name in mounted:
                detach_mount(self._folder / name)

    def boot(self, console: IO[bytes], started: Callable[[], None]) -> Exit:
        # Those of the launch may still be on their way.
        first = self.spec.volumes if self._is_first_boot else ()
        self._is_first_boot = False
        volumes = [*self.volumes, *(AttachedVolume("", Path(), device) for device in first)]
        root = ImageRoot(self.root, owner=self.base)
        with contextlib.suppress(OSError):  # a host with a full disk still boots
            install_tools(root, {volume.links[-1] for volume in volumes})
            describe_disk(root, self._layout)
        with self._kernel.booting():
            process, leader = self._container().start(console, self.spec.link.attach, self._kernel.intercepted)
            if leader is not None:
                self._show(leader)
        if leader is not None:
            self.attachments.booted(leader)
            self._leader = leader
            started()
        status = process.wait()
        self._leader = None
        self.attachments.ended()
        return Exit(status, wants_reboot=status == _REBOOT)

    def has_booted(self) -> bool:
        return os.path.lexists(f"/proc/{self._leader}/root/run/cloud-init/result.json")

    def _show(self, leader: int) -> None:
        """Mount what a host sees of its hardware and kernel."""
        with unless_ended(leader):
            if self.base:
                show_sysfs(leader)
            if self._size:
                self._size.show(leader)
            elif self.spec.size:
                show_speed(leader, self.spec.size, self._folder)
            self._kernel.show(leader)

    def _container(self) -> Container:
        """Make the host's cgroups, and describe the container that runs in them."""
        isolation = self._cloud.isolation
        with self._copying:
            entries = self._cloud.cgroups.add(
                self.spec.instance_id, owner=self.base, devices=isolation is Isolation.NONE
            )
            if self._cloud.sizes and self._size:
                self._cloud.sizes.apply(self._size, [entry.parent for entry in entries])
        self._cloud.cgroups.boots(self.spec.instance_id)
        return Container(
            name=self.spec.instance_id,
            hostname=self.spec.hostname.split(".")[0],
            folder=self._folder,
            base=self.base,
            isolated=isolation is not Isolation.NONE,
            cgroups=entries,
            pids=self.pids,
            only_v2=all(self._cloud.cgroups.parents.values()),
            processors=self._size.processors if self._size else "",
        )

    def destroy(self) -> None:
        self._cloud.storage.remove(self._storage)
        for name in ("root", "disk"):
            unmount(self._folder / name)
        self.spec.link.detach()
        if self.base:
            self._cloud.ids.give_back(self.base)
