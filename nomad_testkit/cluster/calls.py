"""Call a port from one of the hosts: a TCP connection, a TLS handshake, or an HTTP request."""

import http.client
import shlex
import socket
import ssl
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from ipaddress import ip_address

from nomad_testkit.errors import NeedsAccess
from nomad_testkit.wait import Deadline
lazy from nomad_testkit.cluster.host import Host

CONNECT_SECONDS = 3
NO_RESPONSE = f"no response within {CONNECT_SECONDS} s"
"""The error of a connection whose packets are dropped, as by a security group."""
RPC_TLS = {"consul": b"\x03", "nomad": b"\x04"}
"""The first byte on an RPC port selects the protocol: RPCTLS in Consul's and RpcTLS in Nomad's `pool` package."""
_TIMED_OUT, _NOT_FOUND = 124, 127  # exit statuses of timeout(1)
_CONNECT = f"LC_ALL=C timeout {CONNECT_SECONDS} bash -c ': </dev/tcp/$0/$1'"
_LONGEST_BODY = 1 << 16
_BODY_SECONDS = 3.0


@dataclass(frozen=True, slots=True)
class Page:
    """What a GET request asks for."""

    path: str = "/"
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    scheme: str = "http"


@dataclass(frozen=True, slots=True)
class Response:
    """An HTTP response, or else the `error` of the request."""

    status: int = 0
    body: bytes | None = field(default=None, repr=False)
    """Its beginning; None if it did not end in time, as a stream does not."""
    error: str = ""


def connect(caller: Host, address: str, port: int) -> str:
    """Return why a host cannot open a TCP connection; empty if it can. Raises HostError, such as NeedsAccess."""
    # Not `ssh.dial`: sshd cannot abandon an attempt that gets no response, short of dropping the connection that all
    # commands share.
    done = caller.run(f"{_CONNECT} {shlex.quote(address)} {port}", check=False)
    if done.status == _NOT_FOUND:
        raise NeedsAccess(str(caller), "bash and timeout")
    if done.status == _TIMED_OUT:
        return NO_RESPONSE
    if done.status:
        return done.stderr.strip().rpartition(": ")[2] or f"exit status {done.status}"
    return ""


def request(caller: Host, address: str, port: int, page: Page, *, timeout: float) -> Response:
    """Send a GET request from a host, to a port that has just accepted its `connect`. No redirect is followed."""
    return request_by(caller.ssh.dial, address, port, page, timeout=timeout)


def request_by(
    dial: Callable[[str, int], socket.socket], address: str, port: int, page: Page, *, timeout: float
) -> Response:
    """Send a GET request over the connection that `dial` opens."""
    with closing(http.client.HTTPConnection(address, port)) as connection:
        try:
            connection.sock = dial(address, port)
            connection.sock.settimeout(timeout)
            if page.scheme == "https":
                connection.sock = _unverified().wrap_socket(connection.sock)
            headers = {"User-Agent": "nomad-testkit", **page.headers, "Connection": "close"}
            connection.request("GET", page.path, headers=headers)
            with connection.getresponse() as response:
                return Response(response.status, _body(response))
        except TimeoutError:
            return Response(error=f"no response within {timeout:g} s")
        except OSError as error:
            return Response(error=error.strerror or str(error))
        except http.client.HTTPException, ValueError:  # their messages quote the response, or a header
            return Response(error="the response is not HTTP")


def _body(response: http.client.HTTPResponse) -> bytes | None:
    """Read the beginning of a body. It has a limit in time too, since a stream may trickle for ever."""
    body, deadline = b"", Deadline.after(_BODY_SECONDS)
    try:
        while len(body) < _LONGEST_BODY and (more := response.read1(_LONGEST_BODY - len(body))):
            if deadline.passed:
                return None
            body += more
    except OSError, http.client.HTTPException:
        return None
    return body


def peer_certificate(connection: socket.socket, greeting: bytes, *, timeout: float) -> bytes:
    """Send a greeting, start TLS, and return the peer's certificate in DER, even an expired one. Raises OSError."""
    connection.settimeout(timeout)
    connection.sendall(greeting)
    with _unverified().wrap_socket(connection) as secured:
        return secured.getpeercert(binary_form=True) or b""


def _unverified() -> ssl.SSLContext:
    """Accept any certificate: a task's own is for a name, and the request goes to its host's address."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def is_loopback(address: str) -> bool:
    """Return whether an address that a job has registered leads only to the host that calls it."""
    try:
        return ip_address(address).is_loopback
    except ValueError:
        return address == "localhost"


def callers(home: Host | None, clients: Sequence[Host], hosts: Sequence[Host]) -> list[Host]:
    """List the hosts but `home`: first the clients after it, so that each makes a share of the calls."""
    start = clients.index(home) if home in clients else 0
    in_turn = dict.fromkeys([*clients[start:], *clients[:start], *hosts])
    return [host for host in in_turn if host != home]
