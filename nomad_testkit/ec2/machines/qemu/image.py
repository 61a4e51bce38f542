"""The files of an image as one tree, and what they tell about its boot."""

import os
import re
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.ec2.machines.disk import grub_menu
from nomad_testkit.ec2.machines.disk.layout import BOOT, ROOT, Layout, layout_of
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.kernel.modules import find_module

NO_KERNEL = "the AMI has no kernel"
TUN = Path("/dev/net/tun")
_CONVERTIBLE = ("ext2", "ext3", "ext4")
_NOT_FOR_EC2 = ("-kvm", "-generic")
"""The kernels of Ubuntu's cloud images, which stand in for its AMIs. Any other kernel has to boot from NVMe."""


@dataclass(frozen=True, slots=True)
class BootFacts:
    """What is known of an image's boot before it is tried."""

    obstacle: str = ""
    """Why no virtual machine can be made of it; empty if one can."""
    started: str = ""
    """The kernel that GRUB's menu starts."""
    expected: str = ""
    """The kernel that is meant to run."""
    why_expected: str = ""
    """What makes that one the expected kernel, with the file to change."""


def boot_facts(root: ImageRoot) -> BootFacts:
    """Look at the files of an image. Raises ImageError."""
    if obstacle := _obstacle(root, layout_of(root)):
        return BootFacts(obstacle)
    menu = grub_menu.Menu.of(root)
    return BootFacts("", menu.started, *expected_kernel(menu, grub_menu.installed_kernels(root)))


def expected_kernel(menu: grub_menu.Menu, installed: list[str]) -> tuple[str, str]:
    """Return the kernel that is meant to run, and why: the newest one, unless the menu chooses another on purpose."""
    newest = installed[-1] if installed else ""
    if menu.default != "0" and menu.chosen:
        return menu.chosen, f"the default entry of /{grub_menu.MENU} is {menu.default!r}"
    if pinned := re.search(r"\d+\.\d+\.\d+[\w.+~-]*?(?=-advanced|-recovery|[^\w.+~-]|$)", menu.default):
        return pinned[0], f"GRUB_DEFAULT is {menu.default!r}, but /{grub_menu.MENU} has no such entry"
    if not menu.lists(newest):
        return newest, f"it is the newest in /boot, but /{grub_menu.MENU} lacks it: run update-grub"
    # GRUB_TOP_LEVEL and Ubuntu's order of flavours put another kernel first.
    return menu.started, f"it is the first entry of /{grub_menu.MENU}"


def _obstacle(root: ImageRoot, layout: Layout) -> str:
    kernel = grub_menu.booted_kernel(root)
    # An image with GRUB's menu has had a kernel: if a build has removed it, the boot has to show that.
    if not kernel and not root.is_file(grub_menu.MENU):
        return NO_KERNEL
    if (architecture := os.uname().machine) != "x86_64":
        return f"only x86_64 is booted, and this machine is {architecture}"
    for partition in (layout.at(ROOT), layout.at(BOOT)):
        if partition and partition.fs not in _CONVERTIBLE:
            return f"{partition.mount} of the AMI is {partition.fs or 'of an unknown type'}; only ext4 is converted"
    if not layout.is_vendors and not root.is_file("usr/bin/grub-mkimage"):
        return "the AMI has a kernel, but neither a vendor's boot code nor GRUB"
    if root.is_file(f"lib/modules/{kernel}/modules.dep") and not find_module(root, kernel, "virtio_net"):
        return f"the kernel {kernel} lacks virtio_net, which stands in for ENA"
    if kernel.endswith(_NOT_FOR_EC2) and not _mounts_nvme(root, kernel):
        return f"the kernel {kernel} of Ubuntu's generic image cannot mount a root on NVMe; its AMIs have linux-aws"
    if not TUN.exists():
        return f"this machine has no {TUN}"
    return ""


def _mounts_nvme(root: ImageRoot, kernel: str) -> bool:
    """Return whether a kernel has the driver built in, or as a module that an initramfs can load."""
    if "/nvme.ko" in root.text(f"lib/modules/{kernel}/modules.builtin"):
        return True
    return root.is_file(f"boot/initrd.img-{kernel}") and bool(find_module(root, kernel, "nvme"))
