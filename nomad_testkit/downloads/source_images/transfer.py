"""Get files from a site of images or releases, or its mirror, over connections that stall or break."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from urllib.parse import unquote, urlsplit

lazy import requests

from nomad_testkit.downloads.retries import ATTEMPTS
from nomad_testkit.downloads.sites import BUSY, mib
from nomad_testkit.errors import ImageError, root_cause
from nomad_testkit.events import Progress
from nomad_testkit.files.disk_space import free_bytes
lazy from nomad_testkit.downloads.web import download_session

# Short, since agents and templates for Debian 12 are built without a site that is unreachable.
CONNECT_SECONDS = 3.05
_READ_SECONDS = 30.0
_RETRY_SECONDS = 2.0
_PROGRESS_SECONDS = 5.0
_CHUNK = 256 * 1024
_LARGEST_INDEX = 32 * 2**20
_ABSENT = frozenset({403, 404, 410})
"""A site in S3 responds with 403 to a request for a file that it does not have."""


class SourceUnavailable(ImageError):
    """A file cannot be had, so another may take its place."""

    unreachable = ""
    """Why the site cannot be reached, in a few words; empty if it can."""


class NoSuchFile(SourceUnavailable):
    """The site responds, and does not have a file."""


class _Interrupted(Exception):
    """Another attempt may succeed."""


@dataclass(frozen=True, slots=True)
class _Body:
    """A file from `start` on."""

    start: int
    total: int
    """The size of the whole file; 0 if it is unknown."""
    chunks: Iterator[bytes]


def mirrored(url: str, mirror: str | None) -> str:
    """Return the place of a URL in a mirror, which has a directory for each vendor's site.

    >>> mirrored("https://cloud.debian.org/images/", "file:///srv/mirror/")
    'file:///srv/mirror/cloud.debian.org/images/'
    """
    return f"{mirror.rstrip('/')}/{url.partition('://')[2]}" if mirror else url


class Site:
    """One site. If it cannot be connected to, it is given up at once, unless it has responded before."""

    def __init__(self, *, reached: bool = False) -> None:
        self._reached = reached

    def read(self, url: str) -> bytes:
        """Return a small file. Raise SourceUnavailable."""
        content = bytearray()

        def attempt() -> None:
            content.clear()
            with self._opened(url, 0) as body:
                for chunk in body.chunks:
                    content.extend(chunk)
                    if len(content) > _LARGEST_INDEX:
                        raise SourceUnavailable(f"{url} is larger than {mib(_LARGEST_INDEX)}")

        _retried(url, attempt, lambda: 0)
        return bytes(content)

    def download(self, url: str, file: Path, title: str, progress: Progress) -> None:
        """Complete a file, which may have the first part already. Raise SourceUnavailable or OSError."""
        file.touch()

        def attempt() -> None:
            with self._opened(url, file.stat().st_size) as body, file.open("r+b") as opened:
                opened.truncate(done := opened.seek(body.start))
                if (free := free_bytes(file)) < body.total - done:
                    needed = f"{title} needs {mib(body.total - done)} in {file.parent}"
                    raise SourceUnavailable(f"{needed}, which has {mib(free)} free")
                size = f" of {mib(body.total)}" if body.total else ""
                resuming = "resuming at " if done else ""
                progress(f"downloading {title} from {url}: {resuming}{mib(done)}{size}")
                reported = time.monotonic()
                for chunk in body.chunks:
                    done += opened.write(chunk)
                    if time.monotonic() - reported >= _PROGRESS_SECONDS:
                        reported = time.monotonic()
                        progress(f"downloading {title}: {mib(done)}{size}")

        _retried(url, attempt, lambda: file.stat().st_size)

    @contextmanager
    def _opened(self, url: str, start: int) -> Iterator[_Body]:
        if url.startswith("file:"):
            with _local(url) as body:
                yield body
            return

        headers = {"Accept-Encoding": "identity", **({"Range": f"bytes={start}-"} if start else {})}
        try:
            with (
                download_session() as session,
                session.get(url, headers=headers, stream=True, timeout=(CONNECT_SECONDS, _READ_SECONDS)) as response,
            ):
                self._reached, status = True, response.status_code
                if status == 416 and start:  # nothing follows; the checksum decides whether the file is right
                    yield _Body(start, start, iter(()))
                    return
                if status in BUSY:
                    raise _Interrupted(f"HTTP {status} {response.reason}")
                if status not in (200, 206):
                    kind = NoSuchFile if status in _ABSENT else SourceUnavailable
                    raise kind(f"{url}: HTTP {status} {response.reason}")
                if status != 206:  # a site may ignore the range
                    start = 0
                length = response.headers.get("Content-Length", "")
                yield _Body(start, start + int(length) if length.isdigit() else 0, response.iter_content(_CHUNK))
        except requests.RequestException as error:
            why = root_cause(error)
            if self._reached or isinstance(error, requests.ReadTimeout):
                raise _Interrupted(why) from None
            unavailable = SourceUnavailable(f"{url} cannot be reached ({why})")
            words = getattr(why, "strerror", None) or why
            unavailable.unreachable = f"{urlsplit(url).hostname} cannot be reached ({words})"
            raise unavailable from None


@contextmanager
def _local(url: str) -> Iterator[_Body]:
    path = Path(unquote(urlsplit(url).path))
    try:
        file = path.open("rb")
    except OSError as error:
        kind = NoSuchFile if isinstance(error, FileNotFoundError) else SourceUnavailable
        raise kind(f"{url}: {error.strerror}") from error
    with file:
        yield _Body(0, path.stat().st_size, iter(partial(file.read, _CHUNK), b""))


def _retried(url: str, attempt: Callable[[], None], size: Callable[[], int]) -> None:
    """Try until ATTEMPTS in a row have got no further than any before."""
    furthest, failures = size(), 0
    while True:
        try:
            return attempt()
        except _Interrupted as error:
            failures = 0 if size() > furthest else failures + 1
            furthest = max(furthest, size())
            if failures == ATTEMPTS:
                raise SourceUnavailable(f"{url} failed in {ATTEMPTS} attempts in a row ({error})") from None
        time.sleep(_RETRY_SECONDS * failures)
