"""A web site on the loopback, such as that of the releases, with failures that a test chooses."""

import re
import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from support.fakes.local_server import QuietHandler, serving

BREAKS_OFF = 200
STALLS = 201
SILENT = 202


@dataclass
class FileSite:
    """Serves `files` by path, after one request for each of `failures`.

    A failure is a status, 0 for no failure, BREAKS_OFF or STALLS for a connection that does so in the middle, or SILENT
    for one without any response. The last two last until the client gives up.
    """

    url: str
    files: dict[str, bytes] = field(default_factory=dict)
    failures: list[int] = field(default_factory=list)
    requests: list[str] = field(default_factory=list)
    sign: Callable[[bytes], bytes] | None = None
    """Signs the files without a signature in `files`, for paths that end with `.sig` or a key's id and `.sig`."""
    resumes: bool = True
    """Whether it heeds the header Range."""
    starts: list[int] = field(default_factory=list)
    """The offset at which each response began."""

    def content(self, path: str) -> bytes | None:
        """Return the content of a path."""
        signed = self.files.get(re.sub(r"(\.[0-9A-F]{8})?\.sig$", "", path))
        if path not in self.files and path.endswith(".sig") and signed is not None and self.sign is not None:
            return self.sign(signed)
        return self.files.get(path)


@contextmanager
def file_site(tls: ssl.SSLContext | None = None) -> Iterator[FileSite]:
    """Serve the site on 127.0.0.1."""

    class Handler(QuietHandler):
        protocol_version = "HTTP/1.0"

        def do_GET(self) -> None:
            site.requests.append(self.path)
            content = site.content(self.path)
            failure = site.failures.pop(0) if site.failures else 0
            if failure == SILENT:
                self.rfile.read()
                return
            if content is None or failure not in (0, BREAKS_OFF, STALLS):
                self.send_error(failure or 404)
                return
            start = int(self.headers.get("Range", "0").removeprefix("bytes=").rstrip("-")) * site.resumes
            if start and start >= len(content):
                self.send_error(416)
                return
            site.starts.append(start)
            content = content[start:]
            self.send_response(206 if start else 200)
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content[: len(content) // 2] if failure else content)
            if failure == STALLS:
                self.rfile.read()

    with serving(Handler, tls) as port:
        site = FileSite(f"http{'s' if tls else ''}://127.0.0.1:{port}")
        yield site
