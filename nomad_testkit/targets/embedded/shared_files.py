"""Let stored AMIs share their equal files by hard links: each is a whole tree, and most of it is the same every night.

Hosts write only to their overlays, so no AMI changes another. But they see the count of links, and cron, logrotate and
gzip refuse a file that has several. So only large files of installed software are shared.
"""

import filecmp
import os
import stat
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

_FOLDERS = (
    *("bin", "boot", "lib", "lib64", "opt", "sbin", "usr"),
    *("var/cache", "var/lib/apt", "var/lib/containerd", "var/lib/docker", "var/lib/snapd"),
)
_SMALLEST = 16 << 10
_UNPACKED_IN_PLACE = (".bz2", ".gz", ".tgz", ".xz")


def share_files(root: Path, others: Sequence[Path]) -> None:
    """Replace the files of a new image by links to those that other images have at the same paths."""
    root, others = root.resolve(), [other.resolve() for other in others]
    link = root.with_name("link")
    used: set[int] = set()
    for folder, names in _folders(root):
        twins = [other / folder.relative_to(root) for other in others]
        twins = [twin for twin in twins if _is_plain(twin)]
        before = folder.stat()
        for name in names:
            with suppress(OSError):  # the other image may just be deleted; the file then stays a copy
                if equal := _find_equal(folder / name, twins, used):
                    link.hardlink_to(equal)
                    link.replace(folder / name)
                    used.add((folder / name).stat().st_ino)
        os.utime(folder, ns=(before.st_atime_ns, before.st_mtime_ns))


def _folders(root: Path) -> Iterator[tuple[Path, list[str]]]:
    for top in _FOLDERS:
        if _is_plain(root / top):
            yield from ((Path(folder), names) for folder, _, names in os.walk(root / top))


def _is_plain(folder: Path) -> bool:
    """Return whether no link leads to a directory: an image's link may point at this machine's files."""
    return os.path.realpath(folder) == str(folder) and folder.is_dir()


def _find_equal(file: Path, twins: Sequence[Path], used: set[int]) -> Path | None:
    """Return the equal file in one of some directories. Within an image, no link is added or broken."""
    own = file.lstat()
    if not stat.S_ISREG(own.st_mode) or own.st_nlink > 1 or own.st_size < _SMALLEST:
        return None
    if file.name.endswith(_UNPACKED_IN_PLACE):
        return None
    for other in (twin / file.name for twin in twins):
        is_candidate = os.path.lexists(other) and other.lstat().st_ino not in used
        if is_candidate and _attributes(other) == _attributes(file) and filecmp.cmp(file, other, shallow=False):
            return other
    return None


def _attributes(file: Path) -> tuple[object, ...]:
    status = file.lstat()
    names = os.listxattr(file, follow_symlinks=False)
    extended = {name: os.getxattr(file, name, follow_symlinks=False) for name in names}
    return status.st_mode, status.st_uid, status.st_gid, status.st_size, status.st_mtime_ns, extended
