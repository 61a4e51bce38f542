"""The scripts that stand in for modprobe, lsmod, udevadm and a mount of huge pages on a host; no image gets them."""

from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.kernel.modules import REQUESTS
from nomad_testkit.files.scripts import script

REAL_MODPROBE = "usr/lib/embedded-ec2-boot/initramfs/modprobe"
"""A link to kmod, which answers what mkinitramfs asks about a kernel of the image."""
_MARK = "#!/bin/sh\n# Of the embedded EC2: this host shares the kernel of the machine.\n"
"""Each script begins with it; `remove_kernel_tools` recognizes them by it."""
_VARIABLES = f"requests=/sys/module/{REQUESTS}\nreal_modprobe=/{REAL_MODPROBE}\n"
_SCRIPTS = {
    "usr/sbin/modprobe": "modprobe.sh",
    # First in PATH, and still there after the package kmod has been installed.
    "usr/local/sbin/modprobe": "modprobe.sh",
    "usr/local/sbin/lsmod": "lsmod.sh",
    "usr/local/sbin/udevadm": "udevadm.sh",
    "sbin/mount.hugetlbfs": "mount_hugetlbfs.sh",
}


def install_kernel_tools(root: ImageRoot) -> None:
    """Write the scripts to a new disk; of the image's own files, only modprobe is covered. Raises OSError."""
    for name, file in _SCRIPTS.items():
        if file == "udevadm.sh" and not root.is_file("bin/udevadm"):
            continue
        if name == "usr/sbin/modprobe" or not root.is_file(name):
            root.remove(name)
            root.write(name, _MARK + _VARIABLES + script(__file__, file), mode=0o755)


def remove_kernel_tools(layer: ImageRoot) -> None:
    """Remove them from the copy of a host's disk, unless the host has replaced them."""
    for name in (*_SCRIPTS, "usr/sbin/mount.hugetlbfs"):  # the link /sbin is in a lower layer
        if not layer.is_link(name) and layer.start(name, len(_MARK)) == _MARK.encode():
            layer.remove(name)
