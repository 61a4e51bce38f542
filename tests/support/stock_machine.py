"""Stock Debian machines: mmdebstrap makes their disks, and qemu boots them, with KVM where the processor has it."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from nomad_testkit.ec2.machines.qemu import accelerator

PACKAGES = (
    # What Debian's installer and its cloud images have beside the packages that are "important".
    *("apparmor", "ca-certificates", "dbus", "initramfs-tools", "libpam-systemd", "linux-image-cloud-amd64"),
    *("openssh-server", "python3", "systemd-sysv"),
    "git",  # which the tutorial asks for
)
MEMORY, DISK = "8G", "32G"
KERNEL_OPTIONS = "root=/dev/vda rw console=ttyS0 net.ifnames=0 panic=-1 systemd.wants=job.service"
ENDED = "the job ended with status"
UNIT = f"""\
[Unit]
After=multi-user.target
SuccessAction=poweroff
FailureAction=poweroff

[Service]
Type=oneshot
# A login session, like a user's.
PAMName=login
User=root
WorkingDirectory=~
StandardOutput=journal+console
ExecStart=/bin/bash -eux /root/job.sh
# Written by itself: the journal's last lines may not reach the console any more.
ExecStopPost=/bin/sh -c 'echo "{ENDED} $EXIT_STATUS" >/dev/console'
"""


def install_machine(release: str, folder: Path, *, install: Path, job: str, home: Path) -> None:
    """Install a release of Debian on a disk in `folder`, and the script `job`, which root runs there after the boot.

    The program `install` gets the folder of the machine's files and may use this machine's network. Root's home
    gets the files of `home`.
    """
    root = folder / "root"
    options = ("--mode=root", "--variant=important", f"--include={','.join(PACKAGES)}")
    # In a mount namespace of its own, so that the folder can be removed whatever ends this.
    _run("unshare", "--mount", "mmdebstrap", *options, f'--customize-hook={install} "$1"', release, root)
    (root / "etc/systemd/system/job.service").write_text(UNIT)
    shutil.copytree(home, root / "root", dirs_exist_ok=True)
    (root / "root/job.sh").write_text(job)
    _run("mkfs.ext4", "-q", "-d", root, folder / "disk", DISK)


@contextmanager
def booted(folder: Path) -> Iterator[Iterator[str]]:
    """Boot the machine of a folder, without a network, and yield its console's lines as they come, until it is off."""
    with _child(*_qemu(folder), stdout=subprocess.PIPE) as qemu:
        assert qemu.stdout is not None
        yield map(str.rstrip, qemu.stdout)


def _qemu(folder: Path) -> Iterator[str | Path]:
    (kernel,), (initrd,) = ((folder / "root/boot").glob(f"{name}-*") for name in ("vmlinuz", "initrd.img"))
    options = KERNEL_OPTIONS
    yield "qemu-system-x86_64"
    if accelerator.kvm_works():
        yield from ("-accel", "kvm", "-cpu", "host", "-smp", "2")
    else:
        # 57-bit addresses would make each emulated access to memory longer. A second processor can execute a stale
        # translation of code that the kernel patches, which ends in a panic ("Oops: int3").
        yield from ("-accel", "tcg,tb-size=1024", "-cpu", "max,la57=off", "-smp", "1")
        # The clock counts a nanosecond per instruction, so that the guest's time limits hold on any machine.
        # Consul, for one, exits if its DNS server takes more than a second to start.
        yield from ("-icount", "shift=0", "-rtc", "clock=vm")
        options += " mitigations=off nowatchdog tsc=reliable clocksource=tsc"
        # QEMU has no shorter instruction. A kernel that takes its 1 GHz counter for 8 GHz sees about the speed of two
        # real cores, so the default time limits apply. Its idle waits take eight times as long.
        options += " tsc_early_khz=8000000"
    yield from ("-m", MEMORY, "-no-reboot", "-display", "none", "-serial", "stdio")
    yield from ("-kernel", kernel, "-initrd", initrd, "-append", options)
    yield from ("-drive", f"file={folder / 'disk'},if=virtio,format=raw,cache=unsafe", "-device", "virtio-rng-pci")
    yield from ("-nic", "user,model=virtio-net-pci,restrict=on")


def _run(*command: str | Path) -> None:
    with _child(*command) as process:
        assert process.wait() == 0, f"{command[0]} ended with status {process.returncode}"


@contextmanager
def _child(*command: str | Path, stdout: int | None = None) -> Iterator[subprocess.Popen[str]]:
    """Start a program that is ended with the block, or with this process."""
    bound = ("setpriv", "--pdeathsig", "TERM", *command)
    with subprocess.Popen(bound, stdin=subprocess.DEVNULL, stdout=stdout, text=True, errors="replace") as process:
        try:
            yield process
        finally:
            process.terminate()
