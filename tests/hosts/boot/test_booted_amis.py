"""Sound AMIs pass the suite `boot`, and those that EC2 could not boot fail it with their causes."""

import re
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from support.labs.bootable_disks import Team

DEFECTS = Path(__file__).with_name("defects")
FOREIGN = Path(__file__).parents[1] / "terraform" / "foreign"
STOPPING = {
    "grub-modules-removed": [r"stops in GRUB: error: file .*normal\.mod", "run grub-install"],
    "grub-menu-empty": ["stops in GRUB", "look at /boot/grub/grub.cfg"],
    "grub-password": ["Enter username", "--unrestricted"],
    "grub-waits": ["GRUB waits for a key"],
    "kernel-removed": [r"stops in GRUB: error: file `/boot/vmlinuz-6\.12"],
    "initramfs-cut-short": ["Initramfs unpacking failed", r"look at /boot/initrd\.img-6\.12"],
    "fstab-without-nofail": [r"/etc/fstab, line \d+ \(UUID=0b5e55ed.* /srv/data ext4\).*no `nofail`"],
    "vfat-disabled": ["/boot/efi vfat.*/etc/modprobe.d/hardening.conf has `install vfat"],
    "network-pinned-to-builder": ["has no address", "/etc/netplan/60-primary.yaml"],
    "memory-cgroup-off": ["no memory cgroup controller.*cgroup_disable=memory of /etc/default/grub.d/90-tuning.cfg"],
}
SILENT = {
    "module-not-in-kernel": "boot-module: the module zfs of /etc/modules-load.d/storage.conf is not loaded",
    "swap-with-holes": r"boot-swap: .*\(/swapfile none swap\) is not active: .*holes",
    "sysctl-before-module": "boot-sysctl: net.netfilter.nf_conntrack_max = 1048576 of /etc/sysctl.d/60-nomad.conf",
    "menu-not-updated": r"boot-kernel: it runs the kernel 6\.1\.0.*expected 6\.12",
    "ena-blacklisted": "boot-ena: .*/etc/modprobe.d/no-vendor-drivers.conf",
    "root-does-not-grow": "boot-root-size: .*/etc/growroot-disabled",
    "unit-for-machines-fails": "boot-unit: systemd-random-seed.service",
}
"""These let the host join, so one AMI has them all."""
WITHOUT_JOBS = ("-k", "boots_and_joins or in_effect")


def errors_of(done: subprocess.CompletedProcess[str]) -> str:
    assert done.returncode == 1
    return "\n".join(line for line in done.stdout.splitlines() if line.startswith("E "))


@pytest.mark.parametrize("layout", ["debian", "ubuntu"])
def test_no_stand_in_is_in_the_ami(team: Team, upgraded: Callable[[str], str], layout: str, tmp_path: Path) -> None:
    root = team.root_of(upgraded(layout))
    assert [
        path for name in ("*embedded-ec2*", "*nomad-testkit-*") for path in root.rglob(name) if path.is_file()
    ] == []
    assert list((root / "usr/local/bin").glob("grub*")) == []
    assert (root / "usr/sbin/grub-probe").read_bytes().startswith(b"\x7fELF")
    (initramfs,) = root.glob("boot/initrd.img-6.12*")
    assert b"Of the embedded EC2" not in subprocess.run(["zstdcat", "-f", initramfs], capture_output=True).stdout


@pytest.mark.parametrize("layout", ["debian", "ubuntu"])
def test_a_sound_ami_passes_after_a_kernel_upgrade(team: Team, upgraded: Callable[[str], str], layout: str) -> None:
    done = team.boot(upgraded(layout))
    assert done.returncode == 0
    assert "4 passed" in done.stdout
    assert "bridge network on" not in done.stdout, "it is listed as not tried"


@pytest.mark.parametrize("defect", STOPPING)
def test_a_defect_stops_the_boot(team: Team, upgraded: Callable[[str], str], defect: str) -> None:
    ami = team.baked(upgraded("debian"), [DEFECTS / f"{defect}.sh"])
    errors = errors_of(team.boot(ami, *WITHOUT_JOBS))
    team.run("ami", "delete", ami)
    assert [cause for cause in STOPPING[defect] if not re.search(cause, errors)] == []


def test_settings_that_are_not_in_effect(team: Team, upgraded: Callable[[str], str]) -> None:
    sound = team.folder / "without-sound-twins.sh"
    sound.write_text(
        "swapoff /swapfile\nrm /swapfile /etc/modules-load.d/nomad.conf\nsed -i /^.swapfile/d /etc/fstab\n"
    )
    ami = team.baked(upgraded("debian"), [sound, *(DEFECTS / f"{defect}.sh" for defect in SILENT)])
    errors = errors_of(team.boot(ami, *WITHOUT_JOBS))
    assert [defect for defect, cause in SILENT.items() if not re.search(cause, errors)] == []
    assert "boot-kernel-argument: the kernel lacks the argument audit=1 of /etc/default/grub.d/95-audit.cfg" in errors
    assert "/var/spare" not in errors


def test_a_client_without_a_group_is_copied(team: Team, upgraded: Callable[[str], str], tmp_path: Path) -> None:
    """This team has no key pair, no open port and no Consul, and Nomad's unit has another name."""
    configuration = (FOREIGN / "main.tf").read_text()
    plain = configuration[: configuration.index('resource "aws_instance" "grafana"')]
    (tmp_path / "main.tf").write_text(plain + configuration[configuration.index('output "root_token"') :])
    ami = upgraded("debian")
    done = team.suite(f"--nomad-infrastructure={tmp_path}", f"--nomad-ami={ami}", "--nomad-var=team=a", *WITHOUT_JOBS)
    assert done.returncode == 0
    assert "2 passed" in done.stdout
