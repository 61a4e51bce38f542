"""Stock Debian machines: mmdebstrap installs them, and they boot as a container, or in qemu with KVM if that works."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from nomad_testkit.ec2.machines.cgroups import CgroupTree, entering
from nomad_testkit.ec2.machines.qemu import accelerator
from nomad_testkit.wait import Deadline

PACKAGES = (
    # What Debian's installer and its cloud images have beside the packages that are "important".
    *("ca-certificates", "dbus", "libpam-systemd", "openssh-server", "python3", "systemd-sysv"),
    "git",  # which the tutorial asks for
)
LEND_PYTHON = Path(__file__).parents[3] / ".ci/lend-python"
KERNEL_PACKAGES = ("apparmor", "initramfs-tools", "linux-image-cloud-amd64")
MEMORY, DISK = "8G", "32G"
WANTED = "systemd.wants=job.service"
KERNEL_OPTIONS = f"root=/dev/vda rw console=ttyS0 net.ifnames=0 panic=-1 {WANTED}"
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
User={{user}}
WorkingDirectory=~
StandardOutput=journal+console
ExecStart=/bin/bash -eu /opt/job.sh
# Written by itself: the journal's last lines may not reach the console any more.
ExecStopPost=+/bin/sh -c 'echo "{ENDED} $EXIT_STATUS" >/dev/console'
"""
CONTAINER_INIT = """\
for hierarchy in $(findmnt --noheadings --list --types cgroup,cgroup2 --output TARGET); do
    mount -o remount,rw,bind "$hierarchy"
done
# The kernel lets a user namespace mount a sysfs only beside one of which nothing is hidden.
mkdir /run/whole-sysfs
mount -t sysfs sysfs /run/whole-sysfs
exec /sbin/init "$@"
"""
"""The first process of a container gives it the cgroups and the sysfs of a whole machine."""

Console = Iterator[str]


def install_debian(release: str, root: Path, *packages: str, install: Path) -> None:
    """Install a release of Debian in a new folder, with this machine's Python beside its own.

    The program `install` gets that folder, and may use this machine's network.
    """
    options = ["--mode=root", "--variant=important", f"--include={','.join((*PACKAGES, *packages))}"]
    options += ["--dpkgopt=force-unsafe-io"]
    options += [f'--customize-hook={program} "$1"' for program in (LEND_PYTHON, install)]
    # In a mount namespace of its own, so that the folder can be removed whatever ends this.
    _run("unshare", "--mount", "mmdebstrap", *options, release, root)


def add_job(root: Path, job: str, *, user: str = "root") -> None:
    """Add a script that a user runs after the boot. The machine then powers off."""
    (root / "etc/systemd/system/job.service").write_text(UNIT.format(user=user))
    (root / "opt/job.sh").write_text(job)


def passed_job(machine: AbstractContextManager[Console]) -> str:
    """Print a machine's console until it is off, assert that its job has passed, and return the text."""
    lines = []
    with machine as console:
        for line in filter(None, console):
            print(line, flush=True)
            lines.append(line)
    assert [end for line in lines for end in line.split(ENDED)[1:]] == [" 0"]
    return "\n".join(lines)


@contextmanager
def booted(root: Path) -> Iterator[Console]:
    """Boot a disk with these files and their KERNEL_PACKAGES, without a network, and yield its console's lines."""
    _run("mkfs.ext4", "-q", "-d", root, disk := root.with_name("disk"), DISK)
    with _child(*_qemu(root, disk), stdout=subprocess.PIPE) as qemu:
        assert qemu.stdout is not None
        yield map(str.rstrip, qemu.stdout)


@contextmanager
def contained(root: Path) -> Iterator[Console]:
    """Boot these files as a privileged container, without a network, and yield its console's lines.

    Its mounts and cgroups are apart from this machine's, and the kernel's global settings are read-only in it.
    """
    cgroups = CgroupTree(f"stock-machine-{os.getpid()}")
    # These end with this process, and with them the container and the files that nspawn leaves in /run.
    apart = ("unshare", "--mount", "--propagation=private", "--pid", "--fork", "--kill-child", "--mount-proc")
    own_run = ("sh", "-c", 'mount -t tmpfs tmpfs /run && exec "$@"', "sh")
    nspawn = [
        *("env", "SYSTEMD_SECCOMP=0", "SYSTEMD_NSPAWN_TMPFS_TMP=0", "SYSTEMD_NSPAWN_LOCK=0", "systemd-nspawn"),
        *("--quiet", "--register=no", "--keep-unit", "--private-network", "--capability=all", "--bind=/dev/fuse"),
        *("--console=read-only", "--resolv-conf=off", "--timezone=off", "--link-journal=no", f"--directory={root}"),
        *("sh", "-ec", CONTAINER_INIT, "sh", WANTED, "systemd.show_status=error"),
    ]
    cgroups.create()
    try:
        inside = entering(cgroups.add("machine"))
        with _child(*inside, *apart, *own_run, *nspawn, stdout=subprocess.PIPE, ending="KILL") as container:
            assert container.stdout is not None
            yield map(str.rstrip, container.stdout)
    finally:
        cgroups.destroy(Deadline.after(60))


def _qemu(root: Path, disk: Path) -> Iterator[str | Path]:
    (kernel,), (initrd,) = ((root / "boot").glob(f"{name}-*") for name in ("vmlinuz", "initrd.img"))
    options = KERNEL_OPTIONS
    yield "qemu-system-x86_64"
    if accelerator.kvm_works():
        yield from ("-accel", "kvm", "-cpu", "host", "-smp", "2")
    else:
        # 57-bit addresses would make each emulated access to memory longer. A second processor can execute a stale
        # translation of code that the kernel patches, which ends in a panic ("Oops: int3").
        # String and vector instructions are slower than the loops that programs use without them.
        yield from (
            "-accel",
            "tcg,tb-size=1024",
            "-cpu",
            "max,la57=off,erms=off,fsrm=off,avx=off,avx2=off",
            "-smp",
            "1",
        )
        # Code at a new address is translated again, which makes each start of a program six times as long.
        options += " norandmaps init_on_alloc=0"
        # The clock counts a nanosecond per instruction, so that the guest's time limits hold on any machine.
        # Consul, for one, exits if its DNS server takes more than a second to start.
        yield from ("-icount", "shift=0", "-rtc", "clock=vm")
        options += " mitigations=off nowatchdog tsc=reliable clocksource=tsc"
        # QEMU has no shorter instruction. A kernel that takes its 1 GHz counter for 8 GHz sees about the speed of two
        # real cores, so the default time limits apply. Its idle waits take eight times as long.
        options += " tsc_early_khz=8000000"
    yield from ("-m", MEMORY, "-no-reboot", "-display", "none", "-serial", "stdio")
    yield from ("-kernel", kernel, "-initrd", initrd, "-append", options)
    yield from ("-drive", f"file={disk},if=virtio,format=raw,cache=unsafe", "-device", "virtio-rng-pci")
    yield from ("-nic", "user,model=virtio-net-pci,restrict=on")


def _run(*command: str | Path) -> None:
    with _child(*command) as process:
        assert process.wait() == 0, f"{command[0]} ended with status {process.returncode}"


@contextmanager
def _child(*command: str | Path, stdout: int | None = None, ending: str = "TERM") -> Iterator[subprocess.Popen[str]]:
    """Start a program that is ended with the block, or with this process."""
    bound = ("setpriv", "--pdeathsig", ending, *command)
    with subprocess.Popen(bound, stdin=subprocess.DEVNULL, stdout=stdout, text=True, errors="replace") as process:
        try:
            yield process
        finally:
            process.send_signal(signal.Signals[f"SIG{ending}"])
