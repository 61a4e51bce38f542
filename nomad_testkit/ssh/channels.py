"""The channels of an SSH connection: the input and output of a command, and tunnels."""

import select
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import IO, Any, cast
from weakref import WeakKeyDictionary

lazy import paramiko

from nomad_testkit.wait import Deadline

_CHUNK = 128 * 1024
_CONNECTED = b"+"
_CHANNEL_CLOSE = 97  # RFC 4254
_opening: WeakKeyDictionary[paramiko.Transport, threading.Lock] = WeakKeyDictionary()
_opening_lock = threading.Lock()


class RelayedSocket(socket.socket):
    """A tunnel that takes one of sshd's few sessions, and so must not be kept open while it is idle."""


class _UntilClosed:
    """The transport as one channel uses it: nothing is sent after the channel's close.

    paramiko builds a message under the channel's lock and sends it afterwards, so its own reply to sshd's close can
    overtake the end of a short command's input. sshd then drops the whole connection, with all other commands.
    """

    def __init__(self, transport: paramiko.Transport) -> None:
        self._transport: Any = transport
        self._sending = threading.Lock()
        self._closed = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)

    def _send_user_message(self, message: paramiko.Message) -> None:
        with self._sending:
            if not self._closed:
                self._closed = message.asbytes()[0] == _CHANNEL_CLOSE
                self._transport._send_user_message(message)


def open_channel(
    transport: paramiko.Transport, kind: str, to: tuple[str, int] | None = None, *, timeout: float
) -> paramiko.Channel:
    """Open a channel, one at a time: paramiko keeps a single refusal, and takes a second one for a lost connection."""
    with _opening_lock:
        lock = _opening.setdefault(transport, threading.Lock())
    with lock:
        channel = transport.open_channel(kind, to, to and ("127.0.0.1", 0), timeout=timeout)
    channel.transport = cast("paramiko.Transport", _UntilClosed(transport))
    return channel


def open_tunnel(
    transport: paramiko.Transport, address: str, port: int, timeout: float, sessions: threading.Semaphore
) -> socket.socket:
    """Connect to an address as the host sees it. Raise OSError, and paramiko's errors if SSH itself fails.

    The result is a real socket, since TLS needs a file descriptor. `sessions` counts those that sshd still allows.
    """
    try:
        return _as_half_closing_socket(open_channel(transport, "direct-tcpip", (address, port), timeout=timeout))
    except paramiko.ChannelException as error:
        prohibited = error.code == paramiko.common.OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED
    if not prohibited:  # outside of `except`, or messages would show paramiko's error as the root cause
        raise ConnectionRefusedError(f"{address}:{port} refuses its own host")
    if not sessions.acquire(timeout=timeout):
        raise TimeoutError("all SSH sessions are in use")
    try:
        channel = _through_bash(transport, address, port, timeout)
    except BaseException:
        sessions.release()
        raise
    return RelayedSocket(fileno=_as_socket(channel, sessions.release).detach())


def open_program(channel: paramiko.Channel, command: str) -> socket.socket:
    """Run a command in a session; its standard input ends when the returned socket is closed. Raise OSError."""
    try:
        channel.exec_command(command)
    except (paramiko.SSHException, EOFError) as error:
        close_channel(channel)
        raise ConnectionError(f"SSH failed: {error}") from None
    return _as_socket(channel)


def _as_socket(channel: paramiko.Channel, closed: Callable[[], None] = lambda: None) -> socket.socket:
    ours, theirs = socket.socketpair()

    def send() -> None:
        _copy(ours, channel, ours)
        close_channel(channel)
        ours.close()
        closed()

    for work in (send, lambda: _copy(channel, ours, ours)):
        threading.Thread(target=work, name="nomad-testkit tunnel", daemon=True).start()
    return theirs


def _as_half_closing_socket(channel: paramiko.Channel) -> socket.socket:
    """Return a socket whose directions end separately, as those of TCP do: a client may end its request, then read."""
    ours, theirs = socket.socketpair()
    ours.settimeout(None)  # whatever socket.setdefaulttimeout says, a connection may be idle

    def send() -> None:
        with suppress(OSError, EOFError, paramiko.SSHException):
            while data := ours.recv(_CHUNK):
                channel.sendall(data)
            channel.shutdown_write()
        with suppress(OSError):
            ours.shutdown(socket.SHUT_RD)
        # This comes once the caller has closed its socket, or `receive` has delivered everything.
        hang_up = select.poll()
        hang_up.register(ours, select.POLLHUP)
        hang_up.poll()
        close_channel(channel)
        receiving.join()
        ours.close()

    def receive() -> None:
        with suppress(OSError, EOFError, paramiko.SSHException):
            while data := channel.recv(_CHUNK):
                ours.sendall(data)
        with suppress(OSError):
            ours.shutdown(socket.SHUT_RDWR if channel.closed else socket.SHUT_WR)

    receiving = threading.Thread(target=receive, name="nomad-testkit tunnel", daemon=True)
    receiving.start()
    threading.Thread(target=send, name="nomad-testkit tunnel", daemon=True).start()
    return theirs


def _relay_command(address: str, port: int) -> str:
    """Return a command that relays its standard input and output, for an sshd with ``AllowTcpForwarding no``."""
    connect = f"exec 3<>/dev/tcp/{address}/{port} 4<&0 || exit; printf +"
    return f"exec bash -c '{connect}; {{ cat <&4 >&3; kill $$; }} >/dev/null 2>&1 & exec cat <&3'"


def _through_bash(transport: paramiko.Transport, address: str, port: int, timeout: float) -> paramiko.Channel:
    channel = open_channel(transport, "session", timeout=timeout)
    try:
        channel.settimeout(timeout)
        channel.exec_command(_relay_command(address, port))
        if channel.recv(1) != _CONNECTED:
            raise ConnectionRefusedError(f"{address}:{port} refuses its own host")
        channel.settimeout(None)
    except BaseException:
        channel.close()
        raise
    return channel


def _copy(
    source: socket.socket | paramiko.Channel, sink: socket.socket | paramiko.Channel, ours: socket.socket
) -> None:
    """Copy until either end closes, which ends the other direction's thread too."""
    with suppress(OSError, EOFError, paramiko.SSHException):
        while data := source.recv(_CHUNK):
            sink.sendall(data)
    with suppress(OSError):
        ours.shutdown(socket.SHUT_RDWR)


def close_channel(channel: paramiko.Channel) -> None:
    """Close a channel; on a lost connection paramiko fails here too, which would replace the error that says so."""
    with suppress(paramiko.SSHException, OSError, EOFError):
        channel.close()


def feed(channel: paramiko.Channel, data: IO[bytes], deadline: Deadline) -> None:
    """Send all data; if the command ends before reading it, its status says why."""
    while chunk := data.read(_CHUNK):
        channel.settimeout(max(deadline.remaining(), 0.1))
        try:
            channel.sendall(chunk)
        except TimeoutError:
            raise
        except OSError:
            return


def collect(channel: paramiko.Channel, deadline: Deadline) -> tuple[bytes, bytes]:
    """Read both outputs concurrently, so that neither can fill up and block the command."""
    stdout, stderr = bytearray(), bytearray()
    poll = select.poll()
    poll.register(channel.fileno(), select.POLLIN)
    while True:
        ended = channel.eof_received or channel.closed
        while channel.recv_ready():
            stdout += channel.recv(_CHUNK)
        while channel.recv_stderr_ready():
            stderr += channel.recv_stderr(_CHUNK)
        if ended:
            return bytes(stdout), bytes(stderr)
        # paramiko's descriptor becomes readable with data on either output, and at their end.
        if deadline.passed:
            raise TimeoutError
        poll.poll(deadline.remaining() * 1000)
