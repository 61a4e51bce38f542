"""Read and write files in the root folder of a host or an image, without ever leaving that folder.

Images are not trusted: any file or folder in one can be a link to a path of this machine. So every path is resolved as
the host would resolve it (openat2(2) with RESOLVE_IN_ROOT): ``/etc -> /root`` leads to the image's own ``/root``.
"""

import contextlib
import os
import shutil
import stat
from collections.abc import Iterator
from pathlib import Path

from nomad_testkit.ec2.machines.syscalls import closing_fd, open_in_root

_FOLDER_MODE = 0o755
_LARGEST = 16 << 20


class ImageRoot:
    """A root folder. `owner` is the id on this machine of the root user in it.

    >>> root = ImageRoot(Path("/run/cloud/i-1/root"), owner=805306368)  # doctest: +SKIP
    >>> root.write("etc/hostname", "ip-172-31-0-4\\n")  # doctest: +SKIP
    """

    def __init__(self, folder: Path, *, owner: int = 0) -> None:
        self._folder, self._owner = folder, owner

    def is_link(self, name: str) -> bool:
        """Whether this path is a symbolic link."""
        return self.link(name) is not None

    def is_file(self, name: str) -> bool:
        """Whether this path leads to a regular file."""
        return self.start(name, 0) is not None

    def link(self, name: str) -> str | None:
        """Return the target of a symbolic link; None if this path is not a link."""
        with contextlib.suppress(OSError), self._parent(name) as folder:
            return os.readlink(Path(name).name, dir_fd=folder)
        return None

    def start(self, name: str, count: int) -> bytes | None:
        """Read the first `count` bytes of a regular file, -1 for all; None if there is no such file."""
        with self._opened() as root:
            try:
                # Without O_NONBLOCK, opening a FIFO would wait for a writer.
                file = open_in_root(root, name, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY)
            except OSError:
                return None
        with os.fdopen(file, "rb") as opened:
            return opened.read(count) if stat.S_ISREG(os.fstat(opened.fileno()).st_mode) else None

    def read(self, name: str, *, follow: bool = True) -> str | None:
        """Read a regular file; None if it does not exist, or if `follow` is false and the path is a link."""
        content = self.start(name, -1) if follow or not self.is_link(name) else None
        return None if content is None else content.decode(errors="surrogateescape")

    def text(self, name: str) -> str:
        """Read a regular file up to a limit; empty if it is missing."""
        return (self.start(name, _LARGEST) or b"").decode(errors="replace")

    def names(self, folder: str) -> list[str]:
        """List a folder; empty if it is missing."""
        try:
            with self._opened() as root, closing_fd(open_in_root(root, folder, os.O_RDONLY | os.O_DIRECTORY)) as opened:
                return sorted(os.listdir(opened))  # noqa: PTH208 - a path could leave the root
        except OSError:
            return []

    def write(self, name: str, text: str, *, mode: int = 0o644) -> None:
        """Write a file and make the folders above it. A link or another special file at this path is replaced.

        Raises OSError if a folder above it is a file.
        """
        path = Path(name)
        with self._parent(name, make=True) as folder:
            kind = _kind_in(folder, path.name)
            if kind not in (None, stat.S_IFREG):
                os.unlink(path.name, dir_fd=folder)
                kind = None
            flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW | os.O_CLOEXEC
            file = os.open(path.name, flags, mode, dir_fd=folder)
            with os.fdopen(file, "w", errors="surrogateescape") as opened:
                opened.write(text)
                if kind is None:
                    os.fchown(opened.fileno(), self._owner, self._owner)

    def write_link(self, name: str, target: str) -> None:
        """Make a symbolic link in the place of any file, and the folders above it. Raises OSError."""
        self.remove(name)
        with self._parent(name, make=True) as folder:
            os.symlink(target, Path(name).name, dir_fd=folder)
            os.chown(Path(name).name, self._owner, self._owner, dir_fd=folder, follow_symlinks=False)

    def make_folder(self, name: str) -> None:
        """Make a folder and those above it, unless they exist."""
        with self._opened() as root:
            os.close(self._made(root, Path(name)))

    def remove(self, name: str) -> None:
        """Remove a file or link, if there is one."""
        with contextlib.suppress(FileNotFoundError, NotADirectoryError), self._parent(name) as folder:
            os.unlink(Path(name).name, dir_fd=folder)

    def remove_empty_folder(self, name: str) -> None:
        """Remove a folder if it is there, and empty."""
        with contextlib.suppress(OSError), self._parent(name) as folder:
            os.rmdir(Path(name).name, dir_fd=folder)

    def _opened(self) -> contextlib.AbstractContextManager[int]:
        return closing_fd(os.open(self._folder, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC))

    @contextlib.contextmanager
    def _parent(self, name: str, *, make: bool = False) -> Iterator[int]:
        """Open the folder above a path. Raises OSError if it does not exist, unless it is to be made."""
        path = Path(name).parent
        with self._opened() as root:
            folder = self._made(root, path) if make else open_in_root(root, str(path), os.O_PATH | os.O_DIRECTORY)
            with closing_fd(folder):
                yield folder

    def _made(self, root: int, path: Path) -> int:
        flags = os.O_PATH | os.O_DIRECTORY
        with contextlib.suppress(FileNotFoundError):
            return open_in_root(root, str(path), flags)
        with closing_fd(self._made(root, path.parent)) as above:
            if _kind_in(above, path.name) is not None:
                os.unlink(path.name, dir_fd=above)  # a link whose target does not exist in this root
            os.mkdir(path.name, _FOLDER_MODE, dir_fd=above)
            os.chown(path.name, self._owner, self._owner, dir_fd=above, follow_symlinks=False)
        return open_in_root(root, str(path), flags)


def is_plain_folder(root: Path, name: str) -> bool:
    """Return whether a path in an image is a directory that is reached by no link, which could lead out of it."""
    path = root.resolve() / name.lstrip("/")
    return path.is_dir() and path.resolve() == path


def remove_path(path: Path) -> None:
    """Remove a directory with its content, or a file or link if there is one. The caller checks the parents."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def _kind_in(folder: int, name: str) -> int | None:
    try:
        return stat.S_IFMT(os.stat(name, dir_fd=folder, follow_symlinks=False).st_mode)
    except FileNotFoundError:
        return None
