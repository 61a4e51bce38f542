"""What differs between any two builds of a template. Both comparisons of AMIs leave it out.

A directory counts even where its files do not: a service that logs into one may not start without it.
"""

import re
from pathlib import PurePosixPath

_REWRITTEN = {
    "": "dev proc run sys tmp",
    "/var": "backups cache tmp log/journal",
    "/var/lib": "apt chrony containerd dbus dhcp dnf docker dpkg rpm systemd ucf yum",
    "/var/lib/cloud": "data instance instances sem",
}
REWRITTEN = tuple(f"{parent}/{name}" for parent, names in _REWRITTEN.items() for name in names.split())
"""Directories whose whole content every boot or installation rewrites."""
CACHES = ("__pycache__", ".cache", ".ansible")
"""The names of directories that tools leave anywhere."""
_PASSING = re.compile(
    r"/var/log/.*|.*\.(log|pid|pyc)|.*/(\.updated|\.\w+_history)"
    r"|/etc/(mailname|mtab|\.pwd\.lock|lvm/(archive|backup)/.*|(netplan|network/interfaces\.d|sudoers\.d)/\d+-cloud-init.*)"
)
_IDENTITY = re.compile(
    r"/etc/(machine-id|hostname|adjtime|ld\.so\.cache|udev/hwdb\.bin|(passwd|group|g?shadow|sub[ug]id)-"
    r"|ssh/ssh_host_.*|ssl/(certs|private)/ssl-cert-snakeoil\..*)|/usr/lib/sysimage/.*"
)
IN_WORDS = (
    *(f"the content of {parent}/{{{','.join(names.split())}}}" for parent, names in _REWRITTEN.items()),
    f"logs, pid files, {', '.join(CACHES)}, host names and keys, cloud-init's settings",
)


def is_in_rewritten(path: str) -> bool:
    """Return whether a path is below one of `REWRITTEN`, or is one of `CACHES` or below it."""
    is_below = path.startswith(tuple(f"{folder}/" for folder in REWRITTEN))
    return is_below or not set(CACHES).isdisjoint(PurePosixPath(path).parts)


def is_passing(file: str) -> bool:
    """Return whether a file comes and goes, such as a log or the link to the current instance's directory."""
    return file in REWRITTEN or bool(_PASSING.fullmatch(file))


def is_identity(file: str) -> bool:
    """Return whether a file's content always differs. Before a boot, it matters whether it has any."""
    return bool(_IDENTITY.fullmatch(file))
