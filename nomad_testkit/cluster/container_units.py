"""Units of distributions that fail on an embedded EC2, whose hosts have no kernel, clock or devices of their own."""

import re
from collections.abc import Iterable

from nomad_testkit import substitutions
from nomad_testkit.cluster.host import Host

_SERVICES = (
    # The kernel, its modules and its security modules.
    r"systemd-(modules-load|binfmt|journald-audit|oomd|pstore|random-seed)|kmod(-static-nodes)?",
    r"modprobe@.+|binfmt-support|dkms|sysfsutils|kdump(-tools)?|kexec(-load)?|kpatch|apparmor|auditd|audit-rules",
    r"selinux-[a-z-]+|zramswap|zram-config|systemd-zram-setup@.+|lxcfs|lxd(-agent|-containers)?|ubuntu-fan|ureadahead",
    # Disks and boot loaders.
    r"nvmf-(autoconnect|connect[a-z-]*(@.+)?)|nvmefc-boot-connections|multipathd|iscsi(d|uio|-onboot)?|open-iscsi",
    r"lvm2-[a-z-]+(@.+)?|dm-event|blk-availability|mdmonitor(-oneshot)?|mdadm|smartd|smartmontools|udisks2|fstrim",
    r"e2scrub_(all|reap)|systemd-(remount-fs|repart|boot-[a-z-]+|(growfs|fsck)(-root|@.+))|secureboot-db",
    r"grub2?-(common|initrd-fallback|boot-[a-z]+)|hibinit-agent|ec2-hibinit-agent|finalrd",
    # The kernel's NFS server and its helpers.
    r"nfs-(server|blkmap|idmapd|mountd)|nfsdcld|auth-rpcgss-module|rpc-gssd|gssproxy",
    # Other hardware.
    r"systemd-(udevd|udev-[a-z]+|vconsole-setup|rfkill)|irqbalance|acpid|rngd|rng-tools(-debian)?|haveged|thermald",
    r"lm[-_]sensors|mcelog|rasdaemon|microcode|fwupd(-refresh)?|open-vm-tools|vgauth|ModemManager",
    r"(serial-|console-)?getty(@.+)?|console-setup|keyboard-setup|setvtrgb|plymouth-[a-z-]+",
    # The clock, and DHCP.
    r"systemd-(timesyncd|time-wait-sync|networkd-wait-online(@.+)?)|chronyd?(-wait|-restricted)?|ntpd?|ntpsec|ntpdate",
    r"NetworkManager-wait-online|(policy-routes|refresh-policy-routes)@.+|ec2-instance-connect(-harvest-hostkeys)?",
    # Snaps are mounted from loop devices.
    r"snapd(\.[a-z-]+)?|snap\..+",
)
_UNITS = re.compile(
    rf"({'|'.join(_SERVICES)})\.(service|socket|timer|path)|systemd-udevd-[a-z]+\.socket"
    r"|((sys|proc|dev|snap|var-lib-snapd)-.+|boot(-efi)?|efi|(run|var-lib-nfs)-rpc_pipefs)\.(auto)?mount|.+\.swap"
)


def needs_a_machine(unit: str) -> bool:
    """Return whether a unit is one of those.

    >>> [needs_a_machine(name) for name in ("nvmf-autoconnect.service", "snapd.seeded.service", "snapshot.service")]
    [True, True, False]
    """
    return bool(_UNITS.fullmatch(unit))


def excuse(failed: Iterable[str]) -> set[str]:
    """Return the failed units of an embedded host that are no defect, and record them for the verdict."""
    if excused := set(filter(needs_a_machine, failed)):
        substitutions.record([f"units that fail in a container, not tested: {', '.join(sorted(excused))}"])
    return excused


def excused_on(host: Host, failed: Iterable[str]) -> set[str]:
    """Like `excuse`, for a host of any target. Raises HostError."""
    units = list(filter(needs_a_machine, failed))
    return excuse(units) if units and is_container(host) else set()


def is_container(host: Host) -> bool:
    """Return whether a host is one of an embedded EC2. Raises HostError."""
    return host.run("cat /run/systemd/container", check=False).stdout.strip() == "systemd-nspawn"
