"""A port on this machine's loopback address that leads through SSH, for programs that know only addresses."""

from __future__ import annotations

import os
import select
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

_CHUNK = 1 << 16
_SOCKETS = Path("/proc/net/tcp")


@contextmanager
def forwarded(dial: Callable[[], socket.socket]) -> Iterator[int]:
    """Yield a port of 127.0.0.1 whose connections are relayed to those of `dial`, during a block."""

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            if _is_ours(self.client_address[1], server.server_address[1]):
                with suppress(OSError), dial() as remote:
                    relay(self.request, remote)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=[0.05], name="nomad-testkit tunnel", daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def _is_ours(from_port: int, to_port: int) -> bool:
    """Return whether a connection comes from this user: an agent without ACLs would let any other run jobs as root."""
    if not _SOCKETS.exists():  # only Linux tells
        return True
    rows = [line.split() for line in _SOCKETS.read_text().splitlines()[1:]]
    own = [row for row in rows if row[1].endswith(f":{from_port:04X}") and row[2].endswith(f":{to_port:04X}")]
    return bool(own) and all(int(row[7]) == os.geteuid() for row in own)


def relay(near: socket.socket, far: socket.socket) -> None:
    """Copy in both directions until either end closes."""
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
