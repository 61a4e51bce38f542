"""Ports on this machine's loopback address that lead through SSH, for programs that know only addresses."""

import logging
import os
import select
import socket
import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from nomad_testkit.ssh import DIAL_PATIENCE, MAX_CHANNELS
from nomad_testkit.ssh.channels import RelayedSocket
from nomad_testkit.wait import Deadline

logger = logging.getLogger(__name__)

Dial = Callable[[], socket.socket]
"""Connects to the far end. Raises OSError."""

LOOPBACK = "127.0.0.1"
MOST_RELAYED = MAX_CHANNELS - 2
"""Connections at once if each takes a session of sshd; the rest are for commands, which would wait forever."""
_CHUNK = 1 << 16
_SOCKETS = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))
"""Java connects to an IPv4 address from an IPv6 socket."""
_LOOKUPS = 3
"""The kernel can skip a row of these tables while other sockets close."""
_PAUSE = 0.1


class Forwarders:
    """The forwarded ports of one host, by their owner, such as an allocation, and a name. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._open: dict[tuple[str, str], Forwarder] = {}
        self._sessions = threading.Semaphore(MOST_RELAYED)

    def open(self, owner: str, name: str, dial: Dial, *, serves_closed: bool = False) -> Forwarder:
        """Return a forwarder, which is created at the first call.

        With `serves_closed`, it delivers the data of a client that has already closed, and whose user is unknown.
        """
        with self._lock:
            if (owner, name) not in self._open:
                self._open[owner, name] = Forwarder(f"{name} of {owner}", dial, self._sessions, serves_closed)
            return self._open[owner, name]

    @property
    def owners(self) -> set[str]:
        """The owners that have a forwarder."""
        with self._lock:
            return {owner for owner, _ in self._open}

    def close(self, owners: Collection[str] | None = None) -> None:
        """Close the forwarders of some owners, or all."""
        with self._lock:
            closed = [self._open.pop(key) for key in list(self._open) if owners is None or key[0] in owners]
        for forwarder in closed:
            forwarder.close()


class Forwarder:
    """A port of 127.0.0.1 whose connections are relayed to those of `dial`. It serves only this user."""

    def __init__(self, name: str, dial: Dial, sessions: threading.Semaphore, serves_closed: bool) -> None:
        self._name, self._dial, self._sessions, self._serves_closed = name, dial, sessions, serves_closed
        self.on_data: Callable[[], None] = lambda: None
        """Called from another thread before a client's data is passed on, and before the start of the response."""
        self._listener = socket.create_server((LOOPBACK, 0))
        self._listener.setblocking(False)  # a client may give up between the poll and the accept
        self.port: int = self._listener.getsockname()[1]
        # Closing a listener does not wake the thread that waits for it.
        self._stop, self._stopped = socket.socketpair()
        self._lock = threading.Lock()
        self._closed = threading.Event()
        self._sockets: set[socket.socket] = set()
        self._serving: list[threading.Thread] = []
        self._accepting = _start(self._accept)

    def close(self) -> None:
        """Stop listening, cut all connections, and wait for their threads."""
        with self._lock:
            self._closed.set()
            _cut(*self._sockets)
        with self._stop:
            _cut(self._stop)  # a forked child may have a copy, so closing is not enough
        self._accepting.join()
        deadline = Deadline.after(DIAL_PATIENCE)  # a thread may still be connecting to a host that is gone
        for thread in self._serving:
            thread.join(deadline.remaining())

    def _accept(self) -> None:
        with self._listener, self._stopped:
            poll = select.poll()
            poll.register(self._listener, select.POLLIN)
            poll.register(self._stopped, select.POLLIN)
            while poll.poll() and not self._closed.is_set():
                try:
                    near, (_, from_port) = self._listener.accept()
                except OSError:  # the client has given up, or this process has no free descriptor
                    self._closed.wait(_PAUSE)
                    continue
                self._serving = [thread for thread in self._serving if thread.is_alive()]
                self._serving.append(_start(self._serve, near, from_port))

    def _serve(self, near: socket.socket, from_port: int) -> None:
        try:
            with self._holding(near):
                if not _is_ours(from_port, self.port, if_closed=self._serves_closed):
                    raise PermissionError("it does not come from this user")
                near.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                with self._holding(self._dial()) as far, self._counting(far):
                    self._relay(near, far)
        except OSError as error:
            if not self._closed.is_set():  # the client sees only that its connection is closed
                logger.warning("a connection to %s was not forwarded: %s", self._name, error)

    def _relay(self, near: socket.socket, far: socket.socket) -> None:
        awaits_response = threading.Event()

        def note_request() -> None:
            awaits_response.set()
            self.on_data()

        def note_response() -> None:
            if awaits_response.is_set():  # a slow request takes effect only now
                awaits_response.clear()
                self.on_data()

        responses = _start(_copy, far, near, note_response)
        _copy(near, far, note_request)
        responses.join()

    @contextmanager
    def _holding(self, connection: socket.socket) -> Iterator[socket.socket]:
        """Let `close` cut a connection during a block, and close it at the end."""
        with closing(connection):
            connection.settimeout(None)  # whatever socket.setdefaulttimeout says, a connection may be idle
            with self._lock:
                if self._closed.is_set():
                    raise ConnectionAbortedError
                self._sockets.add(connection)
            try:
                yield connection
            finally:
                with self._lock:
                    self._sockets.remove(connection)

    @contextmanager
    def _counting(self, far: socket.socket) -> Iterator[None]:
        """Count a connection against MOST_RELAYED during a block, if it takes a session."""
        if not isinstance(far, RelayedSocket):
            yield
            return
        if not self._sessions.acquire(blocking=False):
            raise ConnectionError(f"sshd has AllowTcpForwarding off, which allows {MOST_RELAYED} connections at once")
        try:
            yield
        finally:
            self._sessions.release()


def _start(work: Callable[..., None], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=work, args=arguments, name="nomad-testkit forwarder", daemon=True)
    thread.start()
    return thread


def _copy(source: socket.socket, sink: socket.socket, on_data: Callable[[], None]) -> None:
    """Copy one direction, and pass on its end; the other direction goes on."""
    try:
        while data := source.recv(_CHUNK):
            on_data()
            try:
                sink.sendall(data)
            except OSError:  # the other direction ends by itself, once it has delivered the sink's last words
                return
        sink.shutdown(socket.SHUT_WR)
    except OSError:
        _cut(source, sink)


def _cut(*connections: socket.socket) -> None:
    for connection in connections:
        with suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)


def _is_ours(from_port: int, to_port: int, *, if_closed: bool) -> bool:
    """Return whether a connection comes from this user: an agent without ACLs would let any other run jobs as root."""
    if not (tables := [path for path in _SOCKETS if path.exists()]):  # only Linux tells
        return True
    for table in tables * _LOOKUPS:
        rows = [line.split() for line in table.read_text().splitlines()[1:]]
        own = [row for row in rows if row[1].endswith(f":{from_port:04X}") and row[2].endswith(f":{to_port:04X}")]
        if own:
            users = {int(row[7]) for row in own if row[9] != "0"}  # a closed socket has no inode, and shows as root's
            return users == {os.geteuid()} if users else if_closed
    return False


def relay(near: socket.socket, far: socket.socket) -> None:
    """Copy in both directions until either end closes, in the caller's thread."""
    poll = select.poll()
    ends = {near.fileno(): (near, far), far.fileno(): (far, near)}
    for descriptor in ends:
        poll.register(descriptor, select.POLLIN)
    while True:
        for descriptor, _ in poll.poll():
            source, sink = ends[descriptor]
            if not (data := source.recv(_CHUNK)):
                return
            sink.sendall(data)
