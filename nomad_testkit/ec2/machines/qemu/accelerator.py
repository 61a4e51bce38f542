"""Whether guests run on this machine's processor (KVM), or on one that QEMU emulates."""

import fcntl
import os
import re
from pathlib import Path

from nomad_testkit import programs
from nomad_testkit.ec2.machines.syscalls import closing_fd
from nomad_testkit.errors import TestkitError

QEMU = "qemu-system-x86_64"
PROGRAMS = (QEMU, programs.UEFI_FIRMWARE, "sfdisk", "mkfs.ext4", "mcopy")
"""What a virtual machine needs."""
KVM = Path("/dev/kvm")
_CPUINFO = Path("/proc/cpuinfo")
_CREATE_VM = 0xAE01
_TRIAL_SECONDS = 30.0

WITH_KVM = ("-accel", "kvm", "-cpu", "host")
# Linux knows that Intel's model 54 does not speculate, nor does an emulator. So it leaves out the mitigations that are
# dearest to emulate, without a change of the AMI's command line. Vector extensions are slower than plain code here.
EMULATED = ("-accel", "tcg", "-cpu", "Nehalem,model=54,+rdrand")
EMULATED_SLOWNESS = 6.0
"""The factor of the time limits for an emulated host."""


def has_hardware_virtualization(cpuinfo: str) -> bool:
    """Return whether the processor has Intel's or AMD's extension.

    Some cloud machines have /dev/kvm without one (PVM). There the kernel interprets a stock guest's instructions, many
    times slower than QEMU emulates them, and a sound AMI never finishes its boot.
    """
    return re.search(r"^flags\s*:.*\b(vmx|svm)\b", cpuinfo, re.MULTILINE) is not None


def has_kvm() -> bool:
    """Return whether the kernel creates a virtual machine that the processor runs; this needs no QEMU."""
    if os.uname().machine != "x86_64" or not has_hardware_virtualization(_CPUINFO.read_text()):
        return False
    try:
        with closing_fd(os.open(KVM, os.O_RDWR | os.O_CLOEXEC)) as device:
            os.close(fcntl.ioctl(device, _CREATE_VM, 0))
    except OSError:
        return False
    return True


def runs_firmware(accelerator: tuple[str, ...]) -> bool:
    """Return whether a guest's BIOS runs to its end. Under another hypervisor, KVM may create guests that never do."""
    without_disk = ("-nodefaults", "-display", "none", "-boot", "reboot-timeout=0", "-no-reboot")
    try:
        return programs.complete(QEMU, *accelerator, *without_disk, seconds=_TRIAL_SECONDS).returncode == 0
    except TestkitError:
        return False


def kvm_works() -> bool:
    """Return whether QEMU runs guests with KVM; false without QEMU."""
    return has_kvm() and runs_firmware(WITH_KVM)
