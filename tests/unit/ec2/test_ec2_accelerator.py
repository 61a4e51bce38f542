"""Which machines count as having KVM."""

import fcntl
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from nomad_testkit.ec2.machines.qemu import accelerator


@pytest.mark.parametrize(
    ("cpuinfo", "expected"),
    [
        ("flags\t\t: fpu vmx hypervisor\nvmx flags\t: vnmi ept\n", True),
        ("flags\t\t: fpu svm npt\n", True),
        ("flags\t\t: fpu hypervisor\n", False),
        ("flags\t\t: fpu svm_lock\n", False),
    ],
)
def test_kvm_needs_hardware_virtualization(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, cpuinfo: str, expected: bool
) -> None:
    """The kernel creates a virtual machine in each case."""
    (file := tmp_path / "cpuinfo").write_text(cpuinfo)
    with monkeypatch.context() as patch:
        patch.setattr(accelerator, "_CPUINFO", file)
        patch.setattr(accelerator, "KVM", file)
        patch.setattr(fcntl, "ioctl", lambda device, *_: os.dup(device))
        patch.setattr(os, "uname", lambda: SimpleNamespace(machine="x86_64"))
        assert accelerator.has_kvm() is expected
