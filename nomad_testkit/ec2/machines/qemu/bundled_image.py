"""Undo the base image's tuning for containers on the disk of a virtual machine.

That image stands in for Debian's cloud image, which mounts its partitions, loads modules, uses DHCP and grows its root.
The tuning is the embedded EC2's and not the AMI's, so it must neither hide nor cause a defect.
"""

import re

from nomad_testkit.ec2.machines.disk import fstab
from nomad_testkit.ec2.machines.disk.layout import BUNDLED, EFI, ROOT, Layout
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.layers import has_own_resolv_conf
from nomad_testkit.ec2.vpc.network import RESOLVER_ADDRESSES

_UNITS = "etc/systemd/system"
_MASKED = (
    "modprobe@.service",
    "systemd-modules-load.service",
    "kmod-static-nodes.service",
    "systemd-tmpfiles-setup-dev.service",
    "systemd-remount-fs.service",
    "dev-hugepages.mount",
    "sys-kernel-debug.mount",
    "sys-kernel-tracing.mount",
    "sys-kernel-config.mount",
    "sys-fs-fuse-connections.mount",
    # logind shuts the host down when its power button is pressed.
    "multi-user.target.wants/dbus.service",
    "multi-user.target.wants/systemd-logind.service",
)
_INSTEAD_OF_DHCP = f"{_UNITS}/systemd-resolved.service.d/50-embedded-ec2.conf"
"""Only AMIs of release 0.9 and earlier have it."""
_USE_DOMAIN = "[DHCPv4]\nUseDomains=yes\n"
_NO_NETWORK = re.compile(r"^network:\n  config: disabled.*\n", re.MULTILINE)
_GROWTH = "growpart: {mode: auto}\nresize_rootfs: true\n"
"""cloud-init's defaults; that of this image skips the modules for which no key asks."""
_MOUNT_OPTIONS = {ROOT: "rw,errors=remount-ro 0 1", EFI: "defaults 0 0"}


def undo_tuning(root: ImageRoot, layout: Layout, search_domain: str) -> None:
    """Change the files of an image that is built on the bundled one; leave any other as it is. Raises OSError."""
    if not root.is_file(BUNDLED):
        return
    for unit in _MASKED:
        if root.link(f"{_UNITS}/{unit}") == "/dev/null":
            root.remove(f"{_UNITS}/{unit}")

    root.write(BUNDLED, _NO_NETWORK.sub("", root.text(BUNDLED)) + _GROWTH)
    root.remove(_INSTEAD_OF_DHCP)
    root.write_link(f"{_UNITS}/multi-user.target.wants/systemd-networkd.service", _packaged("systemd-networkd"))
    waiting = "systemd-networkd-wait-online"
    root.write_link(f"{_UNITS}/network-online.target.wants/{waiting}.service", _packaged(waiting))
    if not has_own_resolv_conf(root):  # systemd-networkd would only tell systemd-resolved
        root.write("etc/resolv.conf", f"nameserver {RESOLVER_ADDRESSES[-1]}\nsearch {search_domain}\n")
    # This image finds its own name only by the search domain; Debian's has libnss-myhostname.
    for link in ("ens5", "eth0"):
        root.write(f"etc/systemd/network/10-cloud-init-{link}.network.d/50-embedded-ec2.conf", _USE_DOMAIN)

    # At the end, so that the AMI's own lines keep their numbers.
    text = root.text("etc/fstab")
    listed = {entry.target for entry in fstab.parse(text)}
    lines = text.splitlines()
    for one in layout.partitions:
        if one.mount in _MOUNT_OPTIONS and one.mount not in listed:
            lines.append(f"PARTUUID={one.uuid} {one.mount} {one.fs} {_MOUNT_OPTIONS[one.mount]}")
    root.write("etc/fstab", "\n".join(lines) + "\n")


def _packaged(service: str) -> str:
    return f"/lib/systemd/system/{service}.service"
