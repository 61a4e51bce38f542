"""QEMU's arguments for the hardware of a Nitro instance, as far as QEMU has it."""

import hashlib
import uuid
from dataclasses import dataclass

from nomad_testkit.ec2.machines.qemu import accelerator
from nomad_testkit.programs import UEFI_FIRMWARE

SCREEN, SCREEN_PORT = "screen.log", "screen-port"
"""Files in the jail: what the BIOS and GRUB print on the screen, and the number of the serial port that gets it."""
THIRD_SERIAL_PORT = (0x3E8).to_bytes(2, "little")
_ROOT_SLOT, _FIRST_LINK_SLOT, _LAST_SLOT = 4, 5, 31
"""As on Nitro: the first interface is ens5, and further volumes count down from the last slot."""


@dataclass(frozen=True, slots=True)
class Hardware:
    """One virtual machine; its disks and interfaces are descriptors."""

    instance_id: str
    instance_type: str
    memory_mib: int
    processors: int
    kvm: bool
    uefi: bool
    disks: dict[str, int]
    """By their serial numbers, the root first."""
    taps: dict[str, int]
    """By their MAC addresses, the primary one first."""

    def arguments(self, *, monitor: int, command_port: int) -> list[str]:
        """Return QEMU's arguments, with two sockets. Its standard output is the console, and a reboot ends it."""
        words = ["-nodefaults", "-no-user-config", "-display", "none", "-no-reboot", "-machine", "pc"]
        words += accelerator.WITH_KVM if self.kvm else accelerator.EMULATED
        words += ["-smp", str(self.processors), "-m", str(self.memory_mib)]
        words += ["-chardev", f"socket,id=monitor,fd={monitor}", "-mon", "monitor,mode=control"]
        words += ["-chardev", "stdio,id=console,signal=off", "-serial", "chardev:console"]
        words += ["-chardev", f"socket,id=commands,fd={command_port}", "-serial", "chardev:commands"]
        return [*words, *self._firmware(), *self._identity(), *self._disks(), *self._interfaces()]

    def _firmware(self) -> list[str]:
        if self.uefi:  # it prints on every serial port
            return ["-bios", UEFI_FIRMWARE]
        # On the console's port, each character of a GRUB that writes to both would come twice.
        screen = ["-chardev", f"file,id=screen,path=/{SCREEN},append=on", "-serial", "chardev:screen"]
        return [*screen, "-fw_cfg", f"name=etc/sercon-port,file=/{SCREEN_PORT}"]

    def _identity(self) -> list[str]:
        """Return the SMBIOS values by which cloud-init, systemd and AWS's tools recognize EC2."""
        own = uuid.UUID("ec2" + hashlib.sha256(self.instance_id.encode()).hexdigest()[:29])
        tables = (
            "type=0,vendor=Amazon EC2,version=1.0",
            f"type=1,manufacturer=Amazon EC2,product={self.instance_type},serial={own},uuid={own}",
            f"type=2,manufacturer=Amazon EC2,asset={self.instance_id}",
            "type=3,manufacturer=Amazon EC2,asset=Amazon EC2",
        )
        return [word for table in tables for word in ("-smbios", table)]

    def _disks(self) -> list[str]:
        words = []
        for number, (serial, descriptor) in enumerate(self.disks.items()):
            place = f"addr={_ROOT_SLOT:x},bootindex=0" if number == 0 else f"addr={_LAST_SLOT + 1 - number:x}"
            options = "locking=off,discard=unmap,cache.no-flush=on"
            words += ["-add-fd", f"fd={descriptor},set={number}"]
            words += ["-blockdev", f"driver=file,node-name=disk{number},filename=/dev/fdset/{number},{options}"]
            words += ["-device", f"nvme,drive=disk{number},serial={serial},{place}"]
        return words

    def _interfaces(self) -> list[str]:
        words = []
        for number, (mac, descriptor) in enumerate(self.taps.items()):
            words += ["-netdev", f"tap,id=net{number},fd={descriptor}"]
            words += [
                "-device",
                f"virtio-net-pci,netdev=net{number},mac={mac},addr={_FIRST_LINK_SLOT + number:x},romfile=",
            ]
        return words
