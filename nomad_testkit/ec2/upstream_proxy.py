"""Connect to a host as the user's environment says: directly, or through an HTTP, HTTPS or SOCKS 5 proxy."""

from __future__ import annotations

import base64
import ipaddress
import socket
import ssl
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from urllib.parse import SplitResult, unquote, urlsplit

TIMEOUT = 30.0
"""Seconds to connect."""
_PORTS = {"http": 80, "https": 443, "socks5": 1080, "socks5h": 1080}


@dataclass(frozen=True, slots=True)
class UpstreamProxy:
    """A proxy of the user."""

    url: SplitResult = field(repr=False)

    @classmethod
    def find(cls, environ: Mapping[str, str], scheme: str, host: str, port: int) -> UpstreamProxy | None:
        """Return the proxy for a request, or None for a direct connection. Raise ValueError if it is not supported."""
        if not (name := proxy_variable(environ, host, port, f"{scheme}_proxy", "all_proxy")):
            return None
        url = urlsplit(environ[name] if "://" in environ[name] else f"http://{environ[name]}")
        if url.scheme not in _PORTS:
            raise ValueError(f"{name}: found the scheme {url.scheme}, expected one of {', '.join(_PORTS)}")
        return cls(url)

    @property
    def speaks_http(self) -> bool:
        """Whether it takes plain HTTP requests without a tunnel."""
        return self.url.scheme.startswith("http")

    @property
    def headers(self) -> list[str]:
        """The header lines that authenticate a request."""
        return [f"Proxy-Authorization: {basic(':'.join(self._login))}"] if self.url.username else []

    @property
    def _login(self) -> tuple[str, str]:
        return unquote(self.url.username or ""), unquote(self.url.password or "")

    def connect(self) -> socket.socket:
        """Connect to the proxy itself. Raise OSError."""
        connection = socket.create_connection((self.url.hostname, self.url.port or _PORTS[self.url.scheme]), TIMEOUT)
        if self.url.scheme != "https":
            return connection
        return ssl.create_default_context().wrap_socket(connection, server_hostname=self.url.hostname)

    def tunnel(self, host: str, port: int) -> socket.socket:
        """Connect to a host through the proxy. Raise OSError."""
        with ExitStack() as on_failure:
            connection = on_failure.enter_context(self.connect())
            (self._http_handshake if self.speaks_http else self._socks_handshake)(connection, host, port)
            on_failure.pop_all()
        return connection

    def _http_handshake(self, connection: socket.socket, host: str, port: int) -> None:
        authority = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        connection.sendall(head(f"CONNECT {authority} HTTP/1.1", f"Host: {authority}", *self.headers))
        response = b""
        while not response.endswith((b"\r\n\r\n", b"\n\n")):  # byte by byte: the rest belongs to the tunnel
            response += _receive(connection, 1)
        status = response.decode("latin-1").splitlines()[0].partition(" ")[2]
        if not status.startswith("2"):
            raise ConnectionError(f"the proxy {self.url.hostname} responded {status}")

    def _socks_handshake(self, connection: socket.socket, host: str, port: int) -> None:
        """Follow RFC 1928, and RFC 1929 for the password."""
        connection.sendall(b"\x05\x02\x00\x02" if self.url.username else b"\x05\x01\x00")
        status = _receive(connection, 2)[1]
        if status == 2:
            connection.sendall(b"\x01" + b"".join(map(_with_length, self._login)))
            status = _receive(connection, 2)[1]
        if status:
            raise ConnectionError(f"the proxy {self.url.hostname} refused the login")
        connection.sendall(b"\x05\x01\x00\x03" + _with_length(host) + port.to_bytes(2))
        _, status, _, address_type = _receive(connection, 4)
        if status:
            raise ConnectionError(f"the proxy {self.url.hostname} responded with SOCKS error {status}")
        _receive(connection, ({1: 4, 4: 16}.get(address_type) or _receive(connection, 1)[0]) + 2)


def basic(login: str) -> str:
    """Return the value of an authorization header for ``user:password``."""
    return f"Basic {base64.b64encode(login.encode()).decode()}"


def head(*lines: str) -> bytes:
    """Return the head of an HTTP message."""
    return "\r\n".join([*lines, "", ""]).encode("latin-1")


def proxy_variable(environ: Mapping[str, str], host: str, port: int, *names: str) -> str:
    """Return the first of these variables that names a proxy; empty if none does, or the host is local or exempt."""
    exceptions = environ.get(_first_set(environ, "no_proxy"), "").lower().replace(",", " ").split()
    if any(_covers(entry, host, port) for entry in ("localhost", "127.0.0.0/8", "::1", *exceptions)):
        return ""
    return _first_set(environ, *names)


def _first_set(environ: Mapping[str, str], *names: str) -> str:
    """Return the first of these variables that has a value; upper case comes first, as in Go."""
    return next((spelled for name in names for spelled in (name.upper(), name) if environ.get(spelled)), "")


def _covers(entry: str, host: str, port: int) -> bool:
    """Return whether an entry of NO_PROXY covers a host: ``*``, an address block, or a domain with an optional port."""
    try:
        return ipaddress.ip_address(host) in ipaddress.ip_network(entry, strict=False)
    except ValueError:
        domain = entry.removesuffix(f":{port}").lstrip("*.").strip("[]")
        return entry == "*" or f".{host}".endswith(f".{domain}")


def _with_length(text: str) -> bytes:
    return bytes([len(text.encode())]) + text.encode()


def _receive(connection: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        if not (more := connection.recv(count - len(data))):
            raise ConnectionError("the proxy closed the connection")
        data += more
    return data
