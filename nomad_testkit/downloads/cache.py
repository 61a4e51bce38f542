"""The user's cache of everything that is slow to make: made once, and checked before each use."""

import errno
import hashlib
import json
import logging
import os
import re
import shutil
import stat
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from platformdirs import user_cache_path

from nomad_testkit.errors import CacheError, WaitTimeout
from nomad_testkit.events import Progress
from nomad_testkit.files.disk_space import free_bytes
from nomad_testkit.files.formats import numbered, read_facts
from nomad_testkit.files.locks import FileLock
from nomad_testkit.wait import Deadline

logger = logging.getLogger(__name__)

ENVIRONMENT_VARIABLE = "NOMAD_TESTKIT_CACHE"
"""The cache folder for agents, images and tools (default: ~/.cache/nomad-testkit)."""

_LOCK_SECONDS = 3600.0
# A program may report a full disk in its own words, so this little free space counts as ENOSPC too.
_FULL_BELOW_BYTES = 8 * 1024 * 1024


class Cache:
    """A folder of entries, each made once and then used by every run.

    An entry is a folder with the ``content``, and a ``manifest.json`` that lists the files in it.

    >>> cache = Cache(Path("cache"))
    >>> folder = cache.get("greeting", {"word": "hello"}, lambda content: (content / "word").write_text("hello"))
    >>> (folder / "word").read_text()
    'hello'
    """

    def __init__(self, root: Path | None = None) -> None:
        """Use `root`, else the folder in $NOMAD_TESTKIT_CACHE, else the user's cache folder."""
        if root is None:
            named = os.environ.get(ENVIRONMENT_VARIABLE)
            root = Path(named) if named else user_cache_path("nomad-testkit")
        self.root = root.expanduser().absolute()

    def get(
        self,
        kind: str,
        key: Mapping[str, str],
        make: Callable[[Path], Any],
        progress: Progress = logger.info,
        what: str = "",
    ) -> Path:
        """Return the content folder of the entry for `key`; `make` makes it if it is missing or damaged.

        `make` fills an empty folder (mode 0755) on the same file system. The entry appears as a whole when `make`
        returns; if it raises, nothing is left. If two runs want the same entry, one makes it, and the other reports to
        `progress` that it waits for `what`, by default the kind.

        Raises CacheError if the folder cannot be written or the disk is full, and any error of `make`.
        """
        folder = self._folder(kind, key)
        with self._explained(folder):
            folder.parent.mkdir(parents=True, exist_ok=True)
            _remove_leftovers(folder.parent)
        if (content := self.find(kind, key)) is not None:
            return content
        with self._locked(folder, what or f"the {kind.replace('-', ' ')}", progress):
            # Another run may have made it while this one waited.
            if self.find(kind, key) is None:
                self._make(folder, key, make)
        return folder / "content"

    def find(self, kind: str, key: Mapping[str, str]) -> Path | None:
        """Return the content folder of the entry for `key`; None if it is missing or damaged.

        Raises CacheError for one that only a later release reads: hosts of that release may be using it.
        """
        folder = self._folder(kind, key)
        content, manifest = folder / "content", folder / "manifest.json"
        with self._explained(folder):
            try:
                facts = read_facts(manifest, error=CacheError)
                damage = _damage(content, facts["files"])
            except FileNotFoundError:
                return None
            except ValueError, KeyError, TypeError, AttributeError:
                damage = "its manifest cannot be read"
        if not damage:
            return content
        logger.warning("%s is damaged (%s) and is made again", folder, damage)
        return None

    def _folder(self, kind: str, key: Mapping[str, str]) -> Path:
        canonical = json.dumps(dict(key), sort_keys=True).encode()
        readable = re.sub(r"[^A-Za-z0-9.+]+", "-", "-".join(key[name] for name in sorted(key)))[:60].strip("-.")
        return self.root / kind / f"{readable}-{hashlib.sha256(canonical).hexdigest()[:12]}"

    def _make(self, folder: Path, key: Mapping[str, str], make: Callable[[Path], Any]) -> None:
        with self._explained(folder):
            making = Path(tempfile.mkdtemp(prefix=f".{folder.name}.", suffix=".tmp", dir=folder.parent))
        entry = making / "entry"
        content = entry / "content"
        try:
            with self._explained(folder):
                entry.mkdir(mode=0o700)  # other users must not run the setuid programs of an old image
                content.mkdir()
                # This may become the root folder of a host, whatever the umask.
                content.chmod(0o755)
            try:
                make(content)
            except Exception as error:
                if _is_full(error) or free_bytes(self.root) < _FULL_BELOW_BYTES:
                    raise self._full(folder) from error
                raise
            with self._explained(folder):
                manifest = {"key": dict(key), "files": _inventory(content)}
                (entry / "manifest.json").write_text(json.dumps(numbered(manifest)))
                if folder.exists():
                    folder.rename(making / "damaged")
                entry.rename(folder)
        finally:
            shutil.rmtree(making, ignore_errors=True)

    @contextmanager
    def _locked(self, folder: Path, what: str, progress: Progress) -> Iterator[None]:
        lock = FileLock(_lock_path(folder))
        with self._explained(folder):
            if not lock.try_acquire():
                maker = lock.path.read_text() or "another process"
                progress(f"waiting for {what}, which {maker} is already making")
                try:
                    lock.acquire("another run to make it", deadline=Deadline.after(_LOCK_SECONDS))
                except WaitTimeout:
                    raise CacheError(
                        f"another run has held {lock.path} for {_LOCK_SECONDS:.0f} s; end that run, then try again"
                    ) from None
            lock.path.write_text(f"process {os.getpid()}")
        try:
            yield
        finally:
            lock.release()

    @contextmanager
    def _explained(self, folder: Path) -> Iterator[None]:
        """Turn an OSError of the cache itself into a CacheError."""
        try:
            yield
        except OSError as error:
            if _is_full(error):
                raise self._full(folder) from error
            raise CacheError(
                f"the cache folder {self.root} cannot be used: {error}; make it readable and writable, or name another "
                f"folder in ${ENVIRONMENT_VARIABLE}"
            ) from error

    def _full(self, folder: Path) -> CacheError:
        free = free_bytes(folder)
        return CacheError(
            f"the disk is full: {folder.name} could not be made in the cache folder {self.root}, which has "
            f"{free} bytes free; free some space there, or name a folder on another disk in ${ENVIRONMENT_VARIABLE}"
        )


def _is_full(error: BaseException) -> bool:
    return isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT)


def _lock_path(folder: Path) -> Path:
    # Not in the entry, which is replaced as a whole.
    return folder.parent / f".{folder.name}.lock"


def _remove_leftovers(parent: Path) -> None:
    """Remove unfinished entries of killed runs, whose locks the kernel has released."""
    for leftover in parent.glob(".*.tmp"):
        name = leftover.name.removeprefix(".").removesuffix(".tmp").rpartition(".")[0]
        lock = FileLock(_lock_path(parent / name))
        if lock.try_acquire():
            shutil.rmtree(leftover, ignore_errors=True)
            lock.release()


def _inventory(content: Path) -> dict[str, list[str | int]]:
    """List all files in `content`: their types, and the sizes of regular files."""
    files: dict[str, list[str | int]] = {}
    for path in content.rglob("*"):
        status = path.lstat()
        kind = stat.filemode(status.st_mode)[0]
        files[str(path.relative_to(content))] = [kind, status.st_size] if kind == "-" else [kind]
    return files


def _damage(content: Path, files: Mapping[str, list[str | int]]) -> str:
    """Return what is wrong with the first damaged file; empty if all are as they were made."""
    for name, facts in files.items():
        try:
            status = (content / name).lstat()
        except FileNotFoundError:
            return f"{name} is missing"
        kind = stat.filemode(status.st_mode)[0]
        if kind != facts[0]:
            return f"{name} has type {kind}, made with {facts[0]}"
        if kind == "-" and status.st_size != facts[1]:
            return f"{name} has {status.st_size} bytes, made with {facts[1]}"
    return ""
