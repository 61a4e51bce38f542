"""Connect to a host as the user's environment says: directly, or through an HTTP, HTTPS or SOCKS 5 proxy."""

import base64
import ipaddress
import socket
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from urllib.parse import SplitResult, unquote, urlsplit

lazy from python_socks import ProxyError, ProxyType
lazy from python_socks.sync import Proxy

from nomad_testkit.downloads.tls import tls_context
from nomad_testkit.errors import errors_as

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
        return tls_context().wrap_socket(connection, server_hostname=self.url.hostname)

    def tunnel(self, host: str, port: int) -> socket.socket:
        """Connect to a host through the proxy. Raise OSError."""
        if not self.speaks_http:
            return self._socks_tunnel(host, port)
        authority, response = f"[{host}]:{port}" if ":" in host else f"{host}:{port}", b""
        with ExitStack() as on_failure:
            connection = on_failure.enter_context(self.connect())
            connection.sendall(head(f"CONNECT {authority} HTTP/1.1", f"Host: {authority}", *self.headers))
            while not response.endswith((b"\r\n\r\n", b"\n\n")):  # byte by byte: the rest belongs to the tunnel
                if not (byte := connection.recv(1)):
                    raise ConnectionError("the proxy closed the connection")
                response += byte
            status = response.decode("latin-1").splitlines()[0].partition(" ")[2]
            if not status.startswith("2"):
                raise ConnectionError(f"the proxy {self.url.hostname} responded {status}")
            on_failure.pop_all()
        return connection

    def _socks_tunnel(self, host: str, port: int) -> socket.socket:

        user, password = map(_AnyText, self._login) if self.url.username else (None, None)
        address = self.url.hostname or "localhost", self.url.port or _PORTS[self.url.scheme]
        with errors_as(ConnectionError, f"the proxy {self.url.hostname} refused the connection", ProxyError):
            return Proxy(ProxyType.SOCKS5, *address, user, password, rdns=True).connect(host, port, TIMEOUT)


class _AnyText(str):
    """A user or password that python-socks sends although it is empty or not ASCII."""

    def __bool__(self) -> bool:
        return True

    def __len__(self) -> int:
        return len(self.encode())

    def encode(self, encoding: str = "", errors: str = "") -> bytes:
        return super().encode()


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
