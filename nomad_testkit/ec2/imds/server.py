"""The instance metadata service, IMDSv1 and IMDSv2: each instance gets its own metadata at 169.254.169.254.

Paths and answers follow the EC2 User Guide, "Instance metadata categories" and "Use the Instance Metadata Service".
"""

import hashlib
import hmac
import logging
import secrets
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote, urlsplit

from nomad_testkit.ec2.api_failures import log_crash
from nomad_testkit.ec2.machines.spec import InstanceView, Tree
from nomad_testkit.errors import Ec2Error, errors_as

log = logging.getLogger(__name__)

Lookup = Callable[[str], InstanceView | None]

_DATES = (
    "2007-01-19 2007-03-01 2007-08-29 2007-10-10 2007-12-15 2008-02-01 2008-09-01 2009-04-04 2011-01-01 "
    "2011-05-01 2012-01-12 2014-02-25 2014-11-05 2015-10-20 2016-04-19 2016-06-30 2016-09-02 2018-03-28 "
    "2018-08-17 2018-09-24 2019-10-01 2020-10-27 2021-01-03 2021-03-23 2021-07-15 2022-09-24 2024-04-11"
)
VERSIONS = ("1.0", *_DATES.split(), "latest")
"""The versions in the service's listing; all have the same content."""

_TOKEN_PATH = "/latest/api/token"  # noqa: S105 (a path)
_TOKEN = "X-aws-ec2-metadata-token"  # noqa: S105 (a header)
_TTL = "X-aws-ec2-metadata-token-ttl-seconds"
_LONGEST_TTL = 21_600  # seconds, six hours
_IDLE = 60.0  # seconds that a kept-alive connection may be silent

_PAGE = """<?xml version="1.0" encoding="iso-8859-1"?>
<!DOCTYPE html PUBLIC "-//W3C//DTD XHTML 1.0 Transitional//EN" "http://www.w3.org/TR/xhtml1/DTD/xhtml1-transitional.dtd">
<html xmlns="http://www.w3.org/1999/xhtml" xml:lang="en" lang="en">
 <head><title>{code} - {phrase}</title></head>
 <body><h1>{code} - {phrase}</h1></body>
</html>
"""


def find(root: Tree, path: Iterable[str]) -> bytes | None:
    """Return a leaf or a folder's listing; None if the path does not exist.

    >>> find({"iam": {"info": "x"}, "mac": "y"}, [])
    b'iam/\\nmac'
    >>> find({"iam": {"info": "x"}}, ["iam", "info"])
    b'x'
    >>> find({"": "0=key", "0": {}}, [])
    b'0=key'
    """
    node: Tree | str | bytes | Callable[[], str] = root
    for part in path:
        if not isinstance(node, Mapping) or part not in node:
            return None
        node = node[part]
    if isinstance(node, Mapping):
        names = (f"{name}/" if isinstance(node[name], Mapping) else name for name in sorted(node))
        return str(node.get("") or "\n".join(names)).encode()
    text = node() if callable(node) else node
    return text.encode() if isinstance(text, str) else text


class TokenMint:
    """Issues session tokens that contain their instance and expiry, signed, so that no state is needed."""

    def __init__(self, clock: Callable[[], float] = time.time) -> None:
        self._key = secrets.token_bytes(32)
        self._clock = clock

    def make(self, instance_id: str, ttl: int) -> str:
        """Issue a token for one instance, valid for `ttl` seconds."""
        facts = f"{instance_id}.{int(self._clock()) + ttl}"
        return f"{facts}.{self._sign(facts)}"

    def remaining(self, token: str, instance_id: str) -> int | None:
        """Return the seconds that a token is still valid for this instance; None if it is not valid."""
        facts, _, signature = token.rpartition(".")
        owner, _, end = facts.partition(".")
        if owner != instance_id or not hmac.compare_digest(signature.encode(), self._sign(facts).encode()):
            return None
        left = int(end) - int(self._clock())
        return left if left > 0 else None

    def _sign(self, facts: str) -> str:
        return hmac.new(self._key, facts.encode(), hashlib.sha256).hexdigest()


class MetadataService(ThreadingHTTPServer):
    """Serves each instance its own metadata, in background threads; it identifies the instance by the source address.

    `lookup` returns the running instance with a private address. Port 0 means any free port. Raises Ec2Error.
    """

    request_queue_size = 128

    def __init__(self, lookup: Lookup, address: str, port: int = 80, *, mint: TokenMint | None = None) -> None:
        self.lookup = lookup
        self.mint = mint or TokenMint()
        with errors_as(Ec2Error, f"the metadata service cannot listen on {address} port {port}", OSError):
            super().__init__((address, port), _MetadataHandler)
        threading.Thread(target=self.serve_forever, name="metadata", daemon=True).start()

    def handle_error(self, request: object, client_address: object) -> None:
        log.debug("a request of %s ended early", client_address, exc_info=True)
        if (error := sys.exception()) and not isinstance(error, OSError):
            log_crash("its metadata service", error)


class _Refused(Exception):
    """Ends a request; the argument is the status of the response."""


class _MetadataHandler(BaseHTTPRequestHandler):
    server: MetadataService
    protocol_version = "HTTP/1.1"
    server_version = "EC2ws"
    sys_version = ""
    timeout = _IDLE
    # The responses are small, and a booting host waits for each of them.
    disable_nagle_algorithm = True

    def handle_one_request(self) -> None:
        try:
            super().handle_one_request()
        except _Refused as refusal:
            (status,) = refusal.args
            page = _PAGE.format(code=status.value, phrase=status.phrase).encode()
            self._answer(status, page, {"Content-Type": "text/html"})

    def do_PUT(self) -> None:
        """Return a session token."""
        self._drop_body()
        view = self._caller()
        if urlsplit(self.path).path.rstrip("/") != _TOKEN_PATH:
            raise _Refused(HTTPStatus.NOT_FOUND)
        if "X-Forwarded-For" in self.headers:
            raise _Refused(HTTPStatus.FORBIDDEN)
        ttl = self.headers.get(_TTL, "")
        if not ttl.isascii() or not ttl.isdigit() or not 1 <= int(ttl) <= _LONGEST_TTL:
            raise _Refused(HTTPStatus.BAD_REQUEST)
        # The response must not reach containers that are more hops away than the instance's hop limit. The limit stays
        # on this connection, because it has to apply to retransmissions too.
        self.connection.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, view.hop_limit)
        self._answer(HTTPStatus.OK, self.server.mint.make(view.instance_id, int(ttl)).encode(), {_TTL: ttl})

    def do_GET(self) -> None:
        """Return metadata, dynamic data or user data."""
        self._drop_body()
        view = self._caller()
        headers: dict[str, str] = {}
        token = self.headers.get(_TOKEN)
        if token is not None:
            left = self.server.mint.remaining(token, view.instance_id)
            if left is None:
                raise _Refused(HTTPStatus.UNAUTHORIZED)
            headers[_TTL] = str(left)
        elif view.token_required:
            raise _Refused(HTTPStatus.UNAUTHORIZED)
        version, *path = [unquote(part) for part in urlsplit(self.path).path.split("/") if part] or [""]
        if not version:
            self._answer(HTTPStatus.OK, "\n".join(VERSIONS).encode(), headers)
            return
        content = find(view.tree, path) if version in VERSIONS else None
        if content is None:
            raise _Refused(HTTPStatus.NOT_FOUND)
        self._answer(HTTPStatus.OK, content, headers)

    do_HEAD = do_GET

    def _refuse_method(self) -> None:
        self._drop_body()
        raise _Refused(HTTPStatus.METHOD_NOT_ALLOWED)

    do_POST = do_DELETE = do_PATCH = _refuse_method

    def _caller(self) -> InstanceView:
        """Return the instance that sent this request; refuse all others."""
        view = self.server.lookup(self.client_address[0])
        if view is None:
            raise _Refused(HTTPStatus.NOT_FOUND)
        if not view.metadata_enabled:
            raise _Refused(HTTPStatus.FORBIDDEN)
        return view

    def _answer(self, status: HTTPStatus, body: bytes, headers: dict[str, str]) -> None:
        """Send the response in one piece: each piece wakes the host's program."""
        usual = {"Server": self.version_string(), "Date": self.date_time_string(), "Content-Type": "text/plain"}
        fields = {**usual, **headers, "Content-Length": str(len(body))}
        lines = [f"{self.protocol_version} {status.value} {status.phrase}", *map(": ".join, fields.items()), "", ""]
        self.log_request(status)
        self.wfile.write("\r\n".join(lines).encode() + (b"" if self.command == "HEAD" else body))

    def _drop_body(self) -> None:
        length = self.headers.get("Content-Length", "0")
        if length.isascii() and length.isdigit():
            self.rfile.read(min(int(length), 1 << 16))

    def log_message(self, format: str, *args: object) -> None:
        log.debug("%s: " + format, self.client_address[0], *args)
