"""Tell the tuning that every host of a distribution does from the user's, which alone is worth reporting."""

import re
from pathlib import Path

from nomad_testkit.ec2.machines.image_root import ImageRoot

_UNITS = re.compile(
    r"/(dev-hugepages\.mount|(apport|containerd|docker|haveged|kdump[\w-]*"
    r"|modprobe@[\w-]+|multipathd|nvm[\w-]+|open-iscsi|rngd|snapd[\w.-]*|systemd-udev[\w-]+|ufw)\.service)$",
    re.MULTILINE,
)
_IN_ETC = re.compile(
    r"10-(bufferbloat|console-messages|ipv6-privacy|kernel-hardening|link-restrictions|magic-sysrq|map-count"
    r"|network-security|ptrace|zeropage)|00-defaults|\d\d-cloudimg-.*|99-amazon"
)
"""The files that Ubuntu and Amazon Linux have in /etc/sysctl.d."""


def is_stock_process(pid: int) -> bool:
    """Whether a process belongs to a well-known service that tunes the kernel for itself."""
    try:
        return bool(_UNITS.search(Path(f"/proc/{pid}/cgroup").read_text(errors="replace")))
    except OSError:
        return False


def is_stock_file(path: str) -> bool:
    """Whether a file of /etc/sysctl.d is one of the distribution's."""
    return bool(_IN_ETC.fullmatch(Path(path).stem))


def stock_sysctls(root: ImageRoot) -> set[tuple[str, str]]:
    """Return the paths below /proc/sys that the files of the distribution set, each with its value."""
    files = [f"usr/lib/sysctl.d/{name}" for name in root.names("usr/lib/sysctl.d")]
    files += [f"etc/sysctl.d/{one}" for one in root.names("etc/sysctl.d") if is_stock_file(one)]
    text = "\n".join(map(root.text, files))
    pairs = re.findall(r"^\s*-?([\w./-]+)\s*=[ \t]*(.*)", text, re.MULTILINE)
    return {(name.replace(".", "/"), _spelled(value)) for name, value in pairs}


def is_stock_value(stock: set[tuple[str, str]], path: str, value: str) -> bool:
    """Whether a sysctl now has the value that one of those files gives it."""
    return (path, _spelled(value)) in stock


def _spelled(value: str) -> str:
    return " ".join(str(int(word, 16)) if re.fullmatch(r"0x[0-9a-fA-F]+", word) else word for word in value.split())
