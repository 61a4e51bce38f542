"""Send one HTTP request, without a retry: from this machine, or from a host of the cluster."""

import errno
import shlex
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from http.client import IncompleteRead
from itertools import count

import requests

from nomad_testkit.agents.inventory import with_port
from nomad_testkit.errors import HostError
from nomad_testkit.files.scripts import script
from nomad_testkit.ssh import SshConnection

OK, UNMEASURED = "ok", "unmeasured"
REFUSED, TIME_OUT, UNREACHABLE, RESET, NO_INSTANCE = "refused", "time-out", "unreachable", "reset", "no instance"
TCP = "tcp"
"""The scheme of a request that only opens a connection; only hosts can send one."""
_SLACK = 60.0
"""Seconds beyond a request's time-out after which a silent sender counts as dead."""
_STALLED = 1.0
"""Seconds without an acknowledgement after which other senders are preferred."""


@dataclass(frozen=True)
class Request:
    """A GET request to one address."""

    address: str
    port: int
    path: str = "/"
    headers: Mapping[str, str] = field(default_factory=dict)
    scheme: str = "http"

    @property
    def authority(self) -> str:
        """The address with its port, unless that is the default."""
        return with_port(self.address, self.port).removesuffix(":443" if self.scheme == "https" else ":80")

    def escaped(self) -> str:
        r"""Return the request as one word for ``printf %b``.

        >>> Request("web", 80).escaped()[:30]
        'GET\\x20/\\x20HTTP/1.1\\x0d\\x0aHo'
        """
        if self.scheme == TCP:
            return ""
        given = {name.title(): value for name, value in self.headers.items()}
        headers = {"Host": self.authority, "User-Agent": "nomad-testkit", **given, "Connection": "close"}
        lines = [f"GET {self.path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
        data = "\r\n".join(lines).encode()
        return "".join(chr(byte) if 32 < byte < 127 and byte != ord("\\") else f"\\x{byte:02x}" for byte in data)


@dataclass(frozen=True)
class Outcome:
    """What became of a request: ``ok``, the cause of its loss, or ``unmeasured`` if its sender failed."""

    cause: str
    detail: str = ""
    arrived: float = field(default_factory=time.time)
    """When it reached the service at the latest or, if it never did, when it left; seconds since the epoch."""
    sender: str = ""
    """The instance id of the host that sent it; empty for this machine."""


def _of_status(status: int, arrived: float) -> Outcome:
    # A proxy without a route to the service responds with 404.
    return Outcome(OK if status < 400 else f"{status // 100}xx", f"HTTP {status}", arrived)


def send_directly(session: Callable[[], requests.Session], request: Request, timeout: float) -> Outcome:
    """Send a request from this machine, over a new connection."""
    began = time.time()
    url = f"{request.scheme}://{request.authority}{request.path}"
    try:
        with session() as opened:
            headers = {"User-Agent": "nomad-testkit", **request.headers, "Connection": "close"}
            response = opened.get(url, headers=headers, timeout=timeout, allow_redirects=False)
    except requests.RequestException as error:
        return _of_error(error, began)
    return _of_status(response.status_code, began)


def _of_error(error: BaseException, began: float) -> Outcome:
    *_, cause = _chain(error)
    detail = getattr(cause, "strerror", None) or type(cause).__name__  # the errors of requests quote the URL's query
    if isinstance(error, requests.Timeout) or isinstance(cause, TimeoutError):
        return Outcome(TIME_OUT, "", began)
    if isinstance(cause, ConnectionRefusedError):
        return Outcome(REFUSED)
    if isinstance(cause, (ConnectionError, IncompleteRead, ssl.SSLEOFError)):
        return Outcome(RESET, detail, began)
    if getattr(cause, "errno", None) in (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EADDRNOTAVAIL):
        return Outcome(UNMEASURED, f"this machine: {detail}")
    return Outcome(UNREACHABLE, detail, began)


def _chain(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__cause__ or error.__context__


# Only bash and coreutils or BusyBox: images need neither Python nor curl. An SSH tunnel would not do, because it
# reports all failures alike, and one connection that hangs holds up the others. Each line is a single write.
_ONE_REQUEST = script(__file__, "one_request.sh")
_SENDER = script(__file__, "sender.sh")
COMMAND = f"exec bash -c {shlex.quote(_SENDER)} nomad-testkit-traffic {shlex.quote(_ONE_REQUEST)}"
"""Sends the requests that it reads, until its input ends. Headers may be secret, so they are not arguments."""


@dataclass
class _InFlight:
    written: float = field(default_factory=time.time)
    times: dict[str, float] = field(default_factory=dict)
    """When the sender reported ``left`` and ``connected``."""
    outcome: Outcome | None = None
    ended: threading.Event = field(default_factory=threading.Event)

    def end(self, status: str, said: str) -> None:
        arrived = self.times.get("connected") or self.times.get("left") or self.written
        if status == "0":
            is_http = said.strip().isdecimal()
            self.outcome = _of_status(int(said), arrived) if is_http else Outcome(RESET, "not HTTP", arrived)
        elif status == "124" or (status == "10" and "timed out" in said):
            self.outcome = Outcome(TIME_OUT, "", arrived)
        elif status == "10":
            self.outcome = Outcome(REFUSED) if "refused" in said else Outcome(UNREACHABLE, said, arrived)
        elif status == "11":
            self.outcome = Outcome(RESET, "the response is incomplete", arrived)
        else:  # killed, as when its host shuts down
            self.outcome = Outcome(UNMEASURED, f"its sender exited with status {status} {said}".strip())
        self.ended.set()


class HostSender:
    """A shell on a host that sends requests. It leaves no file there, and exits when its connection closes."""

    def __init__(self, ssh: SshConnection) -> None:
        self.name, self._ssh = ssh.name, ssh
        self.failure = ""
        """Why it has ended; empty while it lives."""
        self._socket: socket.socket | None = None
        self._started = threading.Event()
        self._lock, self._writing = threading.Lock(), threading.Lock()
        self._ids = count()
        self._in_flight: dict[str, _InFlight] = {}
        threading.Thread(target=self._read, name="nomad-testkit traffic", daemon=True).start()

    @property
    def responsive(self) -> bool:
        """Whether it has started, and acknowledges requests without delay."""
        with self._lock:
            waiting = [one.written for one in self._in_flight.values() if not one.times]
        now = time.time()
        return self._started.is_set() and not self.failure and now - min(waiting, default=now) < _STALLED

    def send(self, request: Request, timeout: float) -> Outcome:
        """Send a request, and wait for its outcome."""
        if not self._started.wait(timeout + _SLACK):
            self.close("it did not start")
        flight = _InFlight()
        with self._lock:
            key, connection = str(next(self._ids)), None if self.failure else self._socket
            self._in_flight[key] = flight
        if connection is not None:
            try:
                with self._writing:
                    line = f"{key} {timeout:g} {request.address} {request.port} {request.escaped()}\n"
                    connection.sendall(line.encode())
            except OSError as error:
                self.close(str(error))
            if not flight.ended.wait(timeout + _SLACK):
                self.close("it stopped responding")
        with self._lock:
            del self._in_flight[key]
        return flight.outcome or Outcome(UNMEASURED, f"the sender on {self.name} failed: {self.failure}")

    def close(self, why: str = "it was closed") -> None:
        """End the shell; requests in flight are unmeasured."""
        with self._lock:
            self.failure = self.failure or why
            for flight in self._in_flight.values():
                flight.ended.set()
            if self._socket is not None:
                with suppress(OSError):
                    self._socket.shutdown(socket.SHUT_RDWR)
        self._started.set()

    def _read(self) -> None:
        why, is_missing_binary = "its connection closed", False
        try:
            with self._ssh.converse(COMMAND) as connection, connection.makefile("r", errors="replace") as lines:
                with self._lock:
                    self._socket = connection
                for line in () if self.failure else lines:
                    if line.startswith("no "):
                        why, is_missing_binary = f"the host has {line.strip()}", True
                    self._heard(line.rstrip("\n"))
            if not self._started.is_set() and not is_missing_binary:
                why = "bash did not start"
        except (HostError, OSError) as error:
            why = str(error)
        finally:
            self.close(why)

    def _heard(self, line: str) -> None:
        if line == "ready":
            self._started.set()
        key, what, status, said = [*line.split(" ", 3), "", "", ""][:4]
        if (flight := self._in_flight.get(key)) is None:  # such as the greeting of a login shell
            return
        if what == "ended":
            flight.end(status, said)
        else:
            flight.times[what] = time.time()
