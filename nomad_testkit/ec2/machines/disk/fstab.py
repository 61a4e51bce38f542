"""Read /etc/fstab (fstab(5))."""

import re
from dataclasses import dataclass

_BY_TAG = re.compile(r"/dev/disk/by-(uuid|label|partuuid|partlabel)/(.+)")


@dataclass(frozen=True, slots=True)
class Entry:
    """One line."""

    source: str
    target: str
    kind: str
    options: tuple[str, ...]
    line: int

    @property
    def tag(self) -> tuple[str, str]:
        """The tag that names its device, and the value; both are empty for a plain path.

        >>> Entry("/dev/disk/by-label/BOOT", "/boot", "ext4", (), 1).tag
        ('LABEL', 'BOOT')
        """
        if link := _BY_TAG.fullmatch(self.source):
            return link[1].upper(), link[2]
        name, is_tagged, value = self.source.partition("=")
        return (name, value.strip('"')) if is_tagged else ("", "")


def parse(text: str) -> list[Entry]:
    """Return the entries of an fstab.

    >>> parse("# root\\nLABEL=root / ext4 rw,discard 0 1")
    [Entry(source='LABEL=root', target='/', kind='ext4', options=('rw', 'discard'), line=2)]
    """
    entries = []
    for number, line in enumerate(text.splitlines(), 1):
        fields = [unescape(field) for field in line.split()]
        if len(fields) < 2 or fields[0].startswith("#"):
            continue
        target = fields[1].rstrip("/") or "/"
        kind = fields[2] if len(fields) > 2 else "auto"
        options = fields[3].split(",") if len(fields) > 3 else []
        entries.append(Entry(fields[0], target, kind, tuple(options), number))
    return entries


def unescape(field: str) -> str:
    """Decode the octal escapes that fstab shares with the kernel's lists of mounts and swap files."""
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), field)
