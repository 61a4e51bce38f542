"""The layers, configurations and manifests of images on disk, each a file that is named by its digest.

A cloud serves the files of its own directory. The machine's cache has hard links to those that were downloaded, so it
can drop any of them at any time, and needs no lock. It has no names of images: only a registry says what a tag is.
"""

import hashlib
import os
import shutil
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from io import BufferedIOBase
from pathlib import Path

from nomad_testkit.files.disk_space import free_bytes
from nomad_testkit.files.scratch import scratch_folder

FOLDER = "container-images"
"""In the user's cache."""
MOST_BYTES = 20 << 30
"""The limit of the cache, which also leaves at least as much free on its disk as it takes."""
_NOT_FOR_CI = "has-baked-secret"
"""The workflows pack no directory with this file. Every pull request can read their archive, and images are private."""
_ALGORITHM = "sha256"
_GZIP = b"\x1f\x8b"
_USUAL_RATIO = 3


@dataclass(frozen=True, slots=True)
class Blobs:
    """The directory of one cloud, which is in that of the cache. Its methods raise OSError."""

    folder: Path

    @classmethod
    @contextmanager
    def created(cls, cache: Path) -> Iterator[Blobs]:
        """Create one. If its process is killed, the next cloud removes it."""
        cache.parent.mkdir(parents=True, exist_ok=True)
        cache.mkdir(mode=0o700, exist_ok=True)
        cache.chmod(0o700)
        (cache / _NOT_FOR_CI).touch()
        (cache / _ALGORITHM).mkdir(exist_ok=True)
        with scratch_folder(cache) as folder:
            (folder / _ALGORITHM).mkdir()
            yield cls(folder)

    def path(self, digest: str) -> Path:
        """Return the file of a blob."""
        return self.folder / digest.replace(":", "/")

    def _cached(self, digest: str) -> Path:
        return self.folder.parent / digest.replace(":", "/")

    def add(self, content: BufferedIOBase) -> str:
        """Store a blob, and return its digest."""
        with tempfile.NamedTemporaryFile(dir=self.folder) as file:
            shutil.copyfileobj(content, file)
            file.flush()
            digest = _digest_of(Path(file.name))
            with suppress(FileExistsError):
                self.path(digest).hardlink_to(file.name)
        return digest

    def restore(self, digest: str) -> bool:
        """Take a blob from the cache unless it is damaged; return whether the cloud has the blob now."""
        path, cached = self.path(digest), self._cached(digest)
        if not path.exists():
            with suppress(FileNotFoundError, FileExistsError):
                if _digest_of(cached) == digest:
                    path.hardlink_to(cached)
                else:
                    cached.unlink()
        return path.exists()

    def keep(self, digests: Iterable[str]) -> None:
        """Put those of some blobs that the cloud has into the cache, and drop what was unused for longest."""
        for digest in digests:
            with suppress(FileNotFoundError, FileExistsError):
                self._cached(digest).hardlink_to(self.path(digest))
            with suppress(FileNotFoundError):
                os.utime(self._cached(digest))
        files = []
        for path in (self.folder.parent / _ALGORITHM).iterdir():
            with suppress(FileNotFoundError):  # another cloud drops files too
                files.append((path.stat(), path))
        used = sum(status.st_size for status, _ in files)
        limit = min(MOST_BYTES, (used + free_bytes(self.folder)) // 2)
        for status, path in sorted(files, key=lambda file: file[0].st_mtime_ns):
            if used <= limit:
                break
            path.unlink(missing_ok=True)
            used -= status.st_size

    def unpacked_size(self, digest: str) -> int:
        """Estimate the bytes of a layer's files without unpacking it."""
        size = self.path(digest).stat().st_size
        with self.path(digest).open("rb") as file:
            start = file.read(4)
            if not start.startswith(_GZIP):
                return size * _USUAL_RATIO if start == b"\x28\xb5\x2f\xfd" else size
            file.seek(-4, os.SEEK_END)
            stated = int.from_bytes(file.read(), "little")
        # gzip states the size of its last member only, and only modulo 4 GiB.
        return stated if stated >= 0.99 * size and size < 1 << 30 else size * _USUAL_RATIO


def _digest_of(path: Path) -> str:
    with path.open("rb") as file:
        return f"{_ALGORITHM}:{hashlib.file_digest(file, _ALGORITHM).hexdigest()}"
