"""The verdicts on a virtual machine's console, and on what it has after its boot. tests/hosts/boot has real ones."""

import subprocess
import sys
from pathlib import Path

import pytest

from nomad_testkit import setup
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.qemu.image import boot_facts
from nomad_testkit.ec2.machines.spec import POWERED_ON
from nomad_testkit.errors import Cause, MachineError, TestkitError
from nomad_testkit.scenarios.boot import client, console, in_effect
from nomad_testkit.scenarios.boot.excuses import excuse
from nomad_testkit.scenarios.boot.observation import Observation, parse
from nomad_testkit.scenarios.boot.progress import NO_ADDRESS

PANIC = "[    2.1] Kernel panic - not syncing: VFS: Unable to mount root fs on unknown-block(0,0)"
ROOT = "PARTUUID=ab / ext4 rw 0 1"
SOUND = {
    "controllers": ["cpuset cpu io memory pids"],
    "fstab": [ROOT],
    "mounts": ["/dev/nvme0n1p1 / ext4 rw 0 0"],
    "swaps": ["Filename Type Size"],
    "file-systems": ["ext4", "nodev tmpfs"],
    "devices": ["/dev/disk/by-partuuid/ab"],
    "ena": ["loads"],
    "root": ["2048", f"{(8 << 21) - 4096}", f"{8 << 21}", "2040000 4096", "2048"],
}


def boots(*texts: str) -> str:
    return "".join(f"\n{POWERED_ON}\n{text}\r\n" for text in texts)


@pytest.mark.parametrize(
    ("serial", "screen", "cause"),
    [
        (boots(""), "Boot failed: not a bootable disk\nNo bootable device.", "the firmware: Boot failed"),
        (boots(""), "error: symbol `grub_calloc' not found.\x1b[9;1Hgrub rescue> ", "GRUB: error: symbol"),
        (boots(f"[    1.0] Initramfs unpacking failed: bad\n{PANIC}"), "", "/boot/initrd.img-6.1"),
        (boots(PANIC, PANIC, ""), "", "the kernel: Kernel panic"),
        (boots("Kernel panic - not syncing: Attempted to kill init!", ""), "", "the kernel: Kernel panic"),
        (boots(PANIC, PANIC), "attempting initrdless boot.", "the kernel: Kernel panic"),
        (boots(PANIC), "attempting initrdless boot.", ""),
        (boots(PANIC, "login:"), "", ""),
        (boots(*[PANIC, "reboot: Restarting system"] * 3), "", ""),
        (boots(*[PANIC, "reboot: Restarting system"] * 6), "", "reboots again and again"),
        (boots("\x1b[1;31mYou are in emergency mode.\x1b[0m"), "", "systemd: You are in emergency mode"),
        (boots(*["reboot: Restarting system"] * 6), "", "reboots again and again"),
        (boots("Initramfs unpacking failed: Decoding failed\n[FAILED] Failed to start a.service"), "", ""),
        (boots(f"GRUB_FORCE_PARTUUID set, attempting initrdless boot.\n{PANIC}", "Linux version"), "", ""),
        (boots("Setting up grub-pc\nreboot: Restarting system", "login:"), "", ""),
    ],
)
def test_only_a_fatal_line_ends_the_wait(serial: str, screen: str, cause: str) -> None:
    found = console.fatal(serial, screen, kernel="6.1")
    assert (found is not None) == bool(cause)
    assert found is None or cause in found.reason


def judged(changes: dict[str, list[str]]) -> list[tuple[str, str]]:
    seen = Observation({**SOUND, **changes})
    found = [*in_effect.findings(seen, needs_ena=True), *in_effect.root_size(seen)]
    return [(one.rule or "not tested", one.subject) for one in found]


def sysctl(line: str, *result: str, file: str = "/etc/sysctl.d/60-a.conf") -> dict[str, list[str]]:
    return {"sysctls": [f"{file}:{line}"], f"sysctl {line.split()[0].lstrip('-')}": list(result)}


def module(*result: str) -> dict[str, list[str]]:
    return {"modules": ["/etc/modules:zfs"], "module zfs": list(result)}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, []),
        (sysctl("vm.a = 1", "in-effect"), []),
        (sysctl("vm.a = 1", "differs", "2"), [("boot-sysctl", "vm.a")]),
        (sysctl("vm.a = 1", "missing"), [("boot-sysctl", "vm.a")]),
        (sysctl("vm.a = 1"), [("boot-sysctl", "vm.a")]),
        (sysctl("-vm.a = 1", "missing"), []),
        (sysctl("vm.a = 1", "missing", file="/etc/sysctl.d/10-ptrace.conf"), []),
        (sysctl("net.ipv4.ip_forward = 0", "read", "1"), [("not tested", "net.ipv4.ip_forward")]),
        (sysctl("net.ipv4.ip_forward = 1", "read", "0"), [("boot-sysctl", "net.ipv4.ip_forward")]),
        (module("loaded"), []),
        (module("not-loaded", "modprobe: FATAL: Module zfs not found"), [("boot-module", "zfs")]),
        (module("not-loaded", "modprobe: ERROR: could not insert 'zfs': No such device"), [("not tested", "zfs")]),
        ({"fstab": [ROOT, "UUID=1 /a ext4 defaults"]}, [("boot-mount", "/a")]),
        ({"fstab": [ROOT, "UUID=1 /a ext4 nofail"]}, [("not tested", "/a")]),
        ({"fstab": [ROOT, "PARTUUID=ab /a ext4 nofail"]}, [("boot-mount", "/a")]),
        ({"fstab": [ROOT, "UUID=1 /a ext4 noauto"]}, []),
        (
            {"fstab": [ROOT, "fs-1:/ /a-b efs tls"], "failed-units": [r"a\x2db.mount:/etc/fstab"]},
            [("not tested", "/a-b")],
        ),
        ({"fstab": ["PARTUUID=ab / ext4 nosuid"]}, [("boot-mount", "/")]),
        ({"mounts": ["/dev/nvme0n1p1 / ext4 ro 0 0"]}, [("boot-mount", "/")]),
        ({"fstab": [ROOT, "/swap none swap sw"]}, [("boot-swap", "/swap")]),
        ({"fstab": [ROOT, "/swap none swap sw"], "swaps": ["Filename", "/swap file 1"]}, []),
        ({"controllers": ["cpuset cpu"]}, [("boot-cgroup", "memory")]),
        ({"ena": []}, [("boot-ena", "")]),
        ({"grub-defaults": ["/etc/default/grub:audit=1"]}, [("boot-kernel-argument", "audit")]),
        ({"grub-defaults": ["/etc/default/grub:audit=1"], "grub-lines": ["linux /vmlinuz audit=1"]}, []),
        ({"grub-defaults": ["/etc/default/grub:quiet", "/etc/default/grub.d/50-cloud.cfg:"]}, []),
        ({"root": ["2048", f"{8 << 21}", f"{50 << 21}", "2040000 4096", "2048"]}, [("boot-root-size", "")]),
        ({"root": ["2048", f"{(8 << 21) - 4096}", f"{8 << 21}", "500000 4096", "2048"]}, [("boot-root-size", "")]),
        ({"root": []}, [("boot-root-size", "")]),
        ({"failed-units": ["auditd.service:/lib/auditd.service", "    why"]}, [("boot-unit", "auditd.service")]),
        (
            {"warnings": ["Job nomad.service/start deleted to break ordering cycle starting with a.target/start"]},
            [("boot-unit", "nomad.service")],
        ),
    ],
)
def test_what_is_in_effect(changes: dict[str, list[str]], expected: list[tuple[str, str]]) -> None:
    assert judged(changes) == expected


def test_a_swap_file_is_reported_once_with_the_error_of_swapon() -> None:
    failed = [r"my\x2dswap.swap:/etc/fstab", "    swapon: it appears to have holes."]
    seen = Observation({**SOUND, "fstab": [ROOT, "/my-swap none swap sw"], "failed-units": failed})
    (finding,) = in_effect.findings(seen, needs_ena=True)
    assert finding.found.endswith("is not active: swapon: it appears to have holes.")


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("PARTUUID=ab /data xfs defaults", "the kernel cannot load xfs"),
        ("/dev/sdf none swap nofail", "whose optional device the host does not have"),
        ("PARTUUID=ab none swap sw", ""),
    ],
)
def test_a_line_of_fstab_that_is_not_in_effect_is_explained(line: str, expected: str) -> None:
    seen = Observation({**SOUND, "fstab": [ROOT, line], "swaps": ["Filename Type Size", "/dev/nvme0n1p2 partition 1"]})
    assert [expected in one.found for one in in_effect.findings(seen, needs_ena=True)] == [True] * bool(expected)


def test_a_password_in_fstab_is_not_shown() -> None:
    seen = Observation({**SOUND, "fstab": ["//files/a /a cifs password=hunter2"]})
    assert [one.found for one in in_effect.mounts(seen)] == [
        "the network file system of /etc/fstab, line 1 (//files/a /a cifs)"
    ]


@pytest.mark.parametrize(
    ("changes", "cause", "expected"),
    [
        ({}, "timeout", "no /dev/sdf"),
        ({"failed-units": ["cloud-final.service:/lib/cloud-final.service"]}, "user-data-failed", "no /dev/sdf"),
        ({"fstab": [ROOT, "/dev/sdf /data ext4 defaults"]}, console.STOPPED, "no /dev/sdf"),
        ({"controllers": ["cpuset cpu"]}, "timeout", ""),
        ({}, NO_ADDRESS, ""),
        ({"ena-only": ["/etc/a.network"]}, NO_ADDRESS, "/etc/a.network configures only interfaces with the driver ena"),
    ],
)
def test_a_missing_volume_excuses_only_what_it_can_cause(
    changes: dict[str, list[str]], cause: str, expected: str
) -> None:
    found = excuse(Observation({**SOUND, **changes}), [Cause(cause)], ["no /dev/sdf"], needs_ena=True)
    assert found.partition(",")[0] == expected


@pytest.mark.parametrize(("is_required", "expected"), [(True, TestkitError), (False, client.NoVirtualMachines)])
def test_qemu_has_to_be_installable_only_if_the_boot_was_asked_for(
    monkeypatch: pytest.MonkeyPatch, is_required: bool, expected: type[TestkitError]
) -> None:
    def refuse(*_: str) -> None:
        raise TestkitError("apt-get has no mirror")

    monkeypatch.setattr(setup, "install_programs", refuse)
    with pytest.raises(TestkitError, match="no mirror") as caught:
        client._install_qemu(is_required=is_required)
    assert caught.type is expected


def test_a_look_that_ends_early_judges_nothing() -> None:
    with pytest.raises(MachineError, match="ended early, in fstab"):
        parse("\036kernel\n6.1\n\036fstab\n")


def test_a_file_without_a_final_newline_hides_no_section() -> None:
    assert parse("\036fstab\na\036mounts\nb\n\036end\n") == {"fstab": ["a"], "mounts": ["b"], "end": []}


def test_a_process_that_only_recovers_can_undo_the_launch() -> None:
    code = "import nomad_testkit.faults.recovery as recovery; print(*recovery.UNDO, sep='\\n')"
    known = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout
    assert {"launch containers", "terminate virtual machines", "restore group size"} <= set(known.splitlines())


@pytest.mark.parametrize(
    ("kernel", "nvme_in", "has_initramfs", "is_skipped"),
    [
        ("5.15.0-1-kvm", "dep", False, True),
        ("5.15.0-1-kvm", "none", True, True),
        ("6.8.0-1-generic", "dep", False, True),
        ("6.8.0-1-generic", "dep", True, False),
        ("6.8.0-1-generic", "builtin", False, False),
        ("6.8.0-1-aws", "dep", False, False),
        ("6.1.0-1-amd64", "dep", False, False),
    ],
)
def test_only_a_stand_in_is_excused_from_nvme(
    tmp_path: Path, kernel: str, nvme_in: str, has_initramfs: bool, is_skipped: bool
) -> None:
    names = [f"boot/vmlinuz-{kernel}", "usr/bin/grub-mkimage", f"lib/modules/{kernel}/modules.{nvme_in}"]
    if has_initramfs:
        names.append(f"boot/initrd.img-{kernel}")
    for name in names:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("kernel/drivers/nvme/host/nvme.ko\nkernel/drivers/net/virtio_net.ko\n")
    assert ("NVMe" in boot_facts(ImageRoot(tmp_path)).obstacle) == is_skipped
