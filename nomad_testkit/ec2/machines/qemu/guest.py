"""One host as a virtual machine: its disks, its QEMU process, and its power button."""

import contextlib
import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import IO, Any

from nomad_testkit import programs
from nomad_testkit.ec2.machines import trust
from nomad_testkit.ec2.machines.disk.layout import layout_of
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.kernel.record import Record
from nomad_testkit.ec2.machines.layers import ImageStore, merged
from nomad_testkit.ec2.machines.qemu import accelerator, additions, boot_code, disks, hardware
from nomad_testkit.ec2.machines.qemu.bundled_image import undo_tuning
from nomad_testkit.ec2.machines.qemu.image import boot_facts
from nomad_testkit.ec2.machines.qemu.jail import Jail
from nomad_testkit.ec2.machines.qemu.process import QemuProcess
from nomad_testkit.ec2.machines.qemu.tap import Tap
from nomad_testkit.ec2.machines.runtime import REACHABLE_GRACE, Cloud, Exit, PowerAction, log_end
from nomad_testkit.ec2.machines.spec import POWERED_ON, MachineSpec, Size, Volume
from nomad_testkit.ec2.vpc.network import HostLink
from nomad_testkit.errors import ImageError, MachineError
from nomad_testkit.ssh import CommandResult

_USUAL_SIZE = Size(2048, 2)
_QEMU_BYTES = 3 << 29
"""What QEMU needs besides the guest's memory, most of it for translated code."""
_VOLUME_SECONDS = 120.0
_MOST_LOG_BYTES = 4 << 20


class QemuGuest:
    """A virtual machine; `runtime.Guest` describes the methods."""

    def __init__(self, spec: MachineSpec, layers: tuple[Path, ...], folder: Path, cloud: Cloud) -> None:
        self._spec, self._layers, self._folder, self._cloud = spec, layers, folder, cloud
        self.simulated = Record()
        self.reachable_grace = REACHABLE_GRACE
        self._contents: dict[str, Path] = {}
        """The directories of the launch's volumes, by their devices."""
        self._plugged = threading.Condition()
        self._unsupported: list[str] = []
        """What it was asked for, and cannot do."""
        self._disks: dict[str, IO[bytes]] = {}
        self._is_prepared = False
        self._kvm = self._uefi = False
        self._jail: Jail | None = None
        self._qemu: QemuProcess | None = None

    def prepare(self) -> None:
        if missing := programs.missing(*accelerator.PROGRAMS):
            raise MachineError(f"a virtual machine needs {', '.join(one.what for one in missing)}")
        self._kvm = accelerator.kvm_works()
        if not self._kvm:
            self.reachable_grace *= accelerator.EMULATED_SLOWNESS
        self._make_root_disk()
        self._is_prepared = True
        self._make_volumes()
        self._jail = Jail(self._folder / "jail", self._cloud.ids.take())
        self._jail.create(kvm=self._kvm)
        self._jail.add_file(hardware.SCREEN, b"")
        self._jail.add_file(hardware.SCREEN_PORT, hardware.THIRD_SERIAL_PORT)

    def _make_root_disk(self) -> None:
        spec, cloud = self._spec, self._cloud
        with merged(self._layers, self._folder) as tree:
            root = ImageRoot(tree)
            if obstacle := boot_facts(root).obstacle:
                raise MachineError(f"{spec.image_id} cannot be booted as a virtual machine: {obstacle}")
            layout = layout_of(root)
            self._uefi = boot_code.uses_uefi(root, layout, preferred=spec.uefi)
            boot_code.install_missing_grub(tree, layout, uefi=self._uefi)
            undo_tuning(root, layout, cloud.search_domain)
            trust.trust(root, cloud.ca_pem)
            additions.add_command_port(root)
            additions.name_devices(root, spec, {device: one.volume_id for device, one in spec.volumes.items()})
            if not self._kvm:
                additions.lift_time_limits(root)
                additions.keep_addresses(root)
            disk = disks.new_disk(spec.root_volume_gib)
            self._disks[additions.serial_of(f"vol{spec.instance_id[1:]}")] = disk
            disks.write_root(tree, self._layers, layout, disk, image_gib=spec.image_gib)

    def _make_volumes(self) -> None:
        with self._plugged:  # those of the launch may still be on their way
            if not self._plugged.wait_for(lambda: self._contents.keys() >= self._spec.volumes.keys(), _VOLUME_SECONDS):
                raise MachineError("the volumes of the launch were not attached")
        for device, volume in self._spec.volumes.items():
            disk = self._disks[additions.serial_of(volume.volume_id)] = disks.new_disk(volume.gib)
            if kind := disks.write_volume(self._contents[device], disk):
                self._unsupported.append(f"the snapshot of {device} is {kind}; only ext4 is converted")

    def boot(self, console: IO[bytes], started: Callable[[], None]) -> Exit:
        assert self._jail is not None
        console.write(f"\n{POWERED_ON}\n".encode())
        console.flush()
        (self._jail.folder / hardware.SCREEN).write_bytes(b"")
        size = self._size()
        cgroups = self._cloud.cgroups.add(self._spec.instance_id)
        self._cloud.cgroups.limit_memory(self._spec.instance_id, (size.memory_mib << 20) + _QEMU_BYTES)
        if not self._kvm:  # its clock runs on while it waits, and user data has time limits of its own
            self._cloud.cgroups.prefer(self._spec.instance_id)
        hostname = self._spec.hostname.split(".")[0]
        with contextlib.ExitStack() as stack:
            taps = {
                link.mac: stack.enter_context(contextlib.closing(Tap(link, hostname, self._cloud.search_domain)))
                for link in (self._spec.link, *self._spec.links)
            }
            devices = hardware.Hardware(
                self._spec.instance_id,
                self._spec.instance_type,
                size.memory_mib,
                size.processors,
                self._kvm,
                self._uefi,
                {serial: disk.fileno() for serial, disk in self._disks.items()},
                {mac: tap.descriptor for mac, tap in taps.items()},
            )
            self._qemu = QemuProcess(devices, self._jail, cgroups, console)
            started()
            return self._qemu.wait()

    def _size(self) -> Size:
        """Return the instance type's size, as far as this machine can spare it."""
        size = self._spec.size or _USUAL_SIZE
        machine_mib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") >> 20
        # A second emulated processor can run a stale translation of code that the kernel patches, and panics.
        processors = min(size.processors, len(os.sched_getaffinity(0))) if self._kvm else 1
        return Size(min(size.memory_mib, machine_mib // 2), processors)

    def has_booted(self) -> bool:
        return False

    def power(self, action: PowerAction, *, force: bool) -> None:
        if self._qemu is not None:
            self._qemu.end(force=force)

    def plug_volume(self, device: str, volume: Volume, content: Path) -> None:
        with self._plugged:
            if self._spec.volumes.get(device) == volume:
                self._contents[device] = content
                self._plugged.notify_all()
            else:
                self._unsupported.append(f"{device} was attached after the launch, which only a container supports")

    def plug_link(self, link: HostLink) -> None:
        if link not in self._spec.links:
            self._unsupported.append(f"{link.name} was attached after the launch, which only a container supports")

    def unplug(self, name: str) -> None:
        """Leave it in place: a virtual machine's volumes have their content in its own disks."""

    def run(self, script: str, *, timeout: float) -> CommandResult:
        if self._qemu is None:
            raise MachineError(f"{self._spec.instance_id} does not run")
        return self._qemu.commands.run(script, timeout=timeout)

    def snapshot(self, images: ImageStore, image_id: str) -> None:
        raise ImageError("no AMI is made of a virtual machine: this machine's kernel would have to mount its disk")

    def uses_layers(self) -> bool:
        return not self._is_prepared

    def describe(self) -> dict[str, Any]:
        """Return what EC2's API does not tell: the whole console, the firmware's screen, and how it runs."""
        return {
            # The screen first: a reboot clears it, and the console must not be that of the boot before.
            "screen": log_end(self._folder / "jail" / hardware.SCREEN, _MOST_LOG_BYTES),
            "console": log_end(self._folder / "console.log", _MOST_LOG_BYTES),
            "kvm": self._kvm,
            "nitro": self._spec.nvme,
            "has_volumes": bool(self._spec.volumes),
            "takes_commands": self._qemu is not None and self._qemu.commands.is_ready,
            "unsupported": list(self._unsupported),
        }

    def destroy(self) -> None:
        self._is_prepared = True
        for disk in self._disks.values():
            disk.close()
        if self._jail is not None:
            self._jail.remove()
            self._cloud.ids.give_back(self._jail.user)
