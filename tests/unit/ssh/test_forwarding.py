"""Forwarded ports: what they relay, whom they serve, and that nothing of them stays."""

import os
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from queue import Queue
from typing import Any
from unittest.mock import Mock

import pytest
from support.eventually import SECONDS, eventually

from nomad_testkit.ssh import channels, forwarding
from nomad_testkit.ssh.channels import RelayedSocket
from nomad_testkit.ssh.forwarding import LOOPBACK, MOST_RELAYED, Forwarders


class Channel:
    """The part of paramiko's channel that a tunnel uses, over a socket."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection, self.closed = connection, False
        self.recv, self.sendall = connection.recv, connection.sendall

    def shutdown_write(self) -> None:
        self._connection.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        self.closed = True
        with self._connection:
            self._connection.shutdown(socket.SHUT_RDWR)


class Lab:
    """A forwarder that leads through a tunnel. The test has both ends of each connection."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack, self._servers = stack, Queue[socket.socket]()
        self.forwarders = stack.enter_context(closing(Forwarders()))
        self.forwarder = self.forwarders.open("a1", "db", self.dial)
        self.kind = socket.socket

    def dial(self) -> socket.socket:
        near, server = socket.socketpair()
        server.settimeout(SECONDS)
        self._servers.put(self._stack.enter_context(server))
        channel: Any = Channel(near)
        return self.kind(fileno=channels._as_half_closing_socket(channel).detach())

    def client(self) -> socket.socket:
        return self._stack.enter_context(socket.create_connection((LOOPBACK, self.forwarder.port), SECONDS))

    def connect(self) -> tuple[socket.socket, socket.socket]:
        return self.client(), self._servers.get(timeout=SECONDS)


@pytest.fixture(name="lab")
def _lab() -> Iterator[Lab]:
    with ExitStack() as stack:
        yield Lab(stack)


def rest_of(connection: socket.socket) -> bytes:
    return b"".join(iter(lambda: connection.recv(1 << 16), b""))


def sockets() -> set[str]:
    links = (os.path.realpath(path) for path in Path("/proc/self/fd").iterdir())
    return {link for link in links if "socket:" in link}


@pytest.mark.parametrize("order", [1, -1], ids=["the client ends first", "the server ends first"])
def test_one_direction_outlasts_the_other(lab: Lab, order: int) -> None:
    first, second = lab.connect()[::order]
    for sender, receiver in ((first, second), (second, first)):
        sender.sendall(b"all")
        sender.shutdown(socket.SHUT_WR)
        assert rest_of(receiver) == b"all"


def test_a_full_direction_blocks_nothing_else(lab: Lab) -> None:
    (client, server), (other_client, other_server) = lab.connect(), lab.connect()
    data = os.urandom(1 << 24)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(client.sendall, data)
        pool.submit(client.shutdown, socket.SHUT_WR)
        server.sendall(b"busy")
        other_client.sendall(b"ping")
        assert (client.recv(4), other_server.recv(4)) == (b"busy", b"ping")
        assert rest_of(server) == data


def test_a_request_and_the_start_of_its_response_are_reported(lab: Lab) -> None:
    lab.forwarder.on_data = on_data = Mock()
    client, server = lab.connect()
    for sender, receiver, reports in (
        (server, client, 0),
        (client, server, 1),
        (server, client, 2),
        (server, client, 2),
    ):
        sender.sendall(b"+")
        assert (receiver.recv(1), on_data.call_count) == (b"+", reports)


def test_closing_leaves_no_thread_and_no_socket() -> None:
    threads, before = set(threading.enumerate()), sockets()
    with ExitStack() as stack:
        lab = Lab(stack)
        client, server = lab.connect()
        lab.forwarders.close()
        assert not [one for one in set(threading.enumerate()) - threads if "forwarder" in one.name]
        assert (rest_of(client), rest_of(server)) == (b"", b"")
        with pytest.raises(ConnectionRefusedError):
            lab.client()
        eventually("the end of the tunnel", lambda: set(threading.enumerate()) <= threads)
    assert sockets() <= before


def test_an_ended_connection_leaves_nothing(lab: Lab) -> None:
    threads, before = set(threading.enumerate()), sockets()
    for _ in range(20):
        for end in lab.connect():
            end.close()
    eventually("their end", lambda: set(threading.enumerate()) <= threads and sockets() <= before)


def test_a_port_lasts_until_its_owner_is_closed(lab: Lab) -> None:
    other = lab.forwarders.open("a2", "db", lab.dial)
    assert lab.forwarders.open("a1", "db", lab.dial).port == lab.forwarder.port != other.port
    lab.forwarders.close(["a2"])
    assert lab.forwarders.owners == {"a1"}
    lab.connect()


def test_a_refusal_closes_the_connection_and_is_logged(lab: Lab, caplog: pytest.LogCaptureFixture) -> None:
    def refuse() -> socket.socket:
        raise ConnectionRefusedError("nothing listens")

    lab.forwarder = lab.forwarders.open("a1", "http", refuse)
    assert rest_of(lab.client()) == b""
    eventually("the reason", lambda: "http of a1 was not forwarded: nothing listens" in caplog.text)


def test_another_user_is_not_served(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    other = os.geteuid() + 1
    monkeypatch.setattr(os, "geteuid", lambda: other)
    assert rest_of(lab.client()) == b""


@pytest.mark.parametrize(
    ("table", "user", "inode", "if_closed", "expected"),
    [
        ("tcp", 0, 7, False, True),
        ("tcp6", 0, 7, False, True),
        ("tcp", 1000, 7, True, False),
        ("tcp", 0, 0, False, False),
        ("tcp", 0, 0, True, True),
        ("none", 0, 7, True, False),
    ],
)
def test_whose_a_connection_is(
    table: str, user: int, inode: int, if_closed: bool, expected: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(forwarding, "_SOCKETS", [tmp_path / path.name for path in forwarding._SOCKETS])
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    (tmp_path / "tcp").write_text("header\n")
    (tmp_path / table).write_text(f"header\n0: 0100007F:0001 0100007F:0002 01 0:0 0:0 0 {user} 0 {inode}\n")
    assert forwarding._is_ours(1, 2, if_closed=if_closed) == expected


def test_relays_leave_sessions_for_commands(lab: Lab) -> None:
    lab.kind = RelayedSocket
    for _ in range(MOST_RELAYED):
        client, server = lab.connect()
        client.sendall(b"+")
        assert server.recv(1) == b"+"
    assert rest_of(lab.client()) == b""
