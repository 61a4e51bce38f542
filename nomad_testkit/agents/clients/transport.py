"""The connections to one agent: over TCP or a Unix socket, with its name for TLS, and limited in number if need be."""

import re
import socket
import ssl
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import requests
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import ConnectTimeoutError, NewConnectionError
from urllib3.util import create_urllib3_context

from nomad_testkit.ssh.channels import RelayedSocket

POOL_SIZE = 16
"""Checks send requests from several threads; a smaller pool would drop connections and log warnings."""
UNIX = "unix://"
Dial = Callable[[float], socket.socket]
"""Opens a connection within so many seconds, in place of one to the address in the URL. Raises OSError."""
_PEM = re.compile(r"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.DOTALL)


class Transport(requests.adapters.HTTPAdapter):
    """The connections to one address; `server_name` is the name in its certificate, if that is another one."""

    def __init__(self, address: str, server_name: str = "", dial: Dial | None = None) -> None:
        self._server_name = server_name
        self._dial = partial(_dial_unix, address.removeprefix(UNIX)) if address.startswith(UNIX) else dial
        self._origin = None if address.startswith(UNIX) else (urlsplit(address).hostname, urlsplit(address).port)
        super().__init__(pool_connections=1, pool_maxsize=POOL_SIZE)

    def build_connection_pool_key_attributes(self, request: Any, verify: Any, cert: Any = None) -> Any:
        """Complete the TLS settings of a connection, also of one through a proxy."""
        host, given = super().build_connection_pool_key_attributes(request, verify, cert)
        options: dict[str, Any] = dict(given)
        if self._server_name and host["scheme"] == "https":
            options["server_hostname"] = self._server_name
        if (directory := options.get("ca_cert_dir")) and host["scheme"] == "https":
            options["ca_cert_data"] = _certificates_in(directory) or None
        return host, options

    def get_connection_with_tls_context(self, request: Any, verify: Any, proxies: Any = None, cert: Any = None) -> Any:
        """Return the pool for a request, with the kind of connection that the address and `verify` call for."""
        pool: Any = super().get_connection_with_tls_context(request, verify, proxies, cert)
        # A redirect may lead to another host.
        own = self._dial is not None and self._origin in (None, (pool.host, pool.port))
        if own or (verify is False and pool.scheme == "https"):
            secure = _UnverifiedConnection if verify is False else _SecureConnection
            pool.ConnectionCls = secure if pool.scheme == "https" else _Connection
            pool.conn_kw["dial"] = self._dial if own else None
        return pool


class SharedTransport(Transport):
    """The transport that all clients of one address share, with at most POOL_SIZE requests at a time.

    An agent accepts only 100 (Nomad) or 200 (Consul) connections from one address, and the operator's own `nomad` often
    comes from the same one. Streams and blocking queries do not count: they would keep the others waiting.
    """

    def __init__(self, address: str, server_name: str = "", dial: Dial | None = None) -> None:
        super().__init__(address, server_name, dial)
        self._slots = threading.Semaphore(POOL_SIZE)

    def send(self, request: Any, stream: bool = False, timeout: Any = None, *args: Any, **options: Any) -> Any:
        """Send a request once a connection is free."""
        if stream or "index=" in request.url:
            return super().send(request, stream, timeout, *args, **options)
        if not self._slots.acquire(timeout=timeout[1]):
            raise requests.ReadTimeout(f"{POOL_SIZE} earlier requests still wait for their responses")
        try:
            response = super().send(request, stream, timeout, *args, **options)
            _ = response.content  # frees the connection
            return response
        finally:
            self._slots.release()


@cache
def _certificates_in(directory: str) -> str:
    """Return the certificates of all files in a directory, as Go reads them; OpenSSL finds only hashed file names."""
    certificates = []
    for path in sorted(Path(directory).rglob("*")):
        with suppress(OSError):
            certificates += _PEM.findall(path.read_text(encoding="ascii", errors="ignore"))
    return "\n".join(certificates)


def _dial_unix(path: str, timeout: float) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.settimeout(timeout)
        connection.connect(path)
    except OSError:
        connection.close()
        raise
    return connection


class _Connection(HTTPConnection):
    def __init__(self, *args: Any, dial: Dial | None, **options: Any) -> None:
        super().__init__(*args, **options)
        self._dial, self._keeps_alive = dial, True

    def getresponse(self) -> Any:
        response = super().getresponse()
        if not self._keeps_alive and self.sock is not None:
            self.sock.close()  # the response keeps it open until it has been read
            self.sock = None
        return response

    def _new_conn(self) -> socket.socket:
        if self._dial is None:
            return super()._new_conn()
        timeout: Any = self.timeout
        try:
            connection = self._dial(timeout)
        except TimeoutError as error:
            raise ConnectTimeoutError(self, str(error)) from error
        except OSError as error:
            raise NewConnectionError(self, str(error)) from error
        connection.settimeout(timeout)
        self._keeps_alive = not isinstance(connection, RelayedSocket)
        return connection


class _SecureConnection(_Connection, HTTPSConnection):
    def connect(self) -> None:
        if self.ssl_context is None and self.ca_certs and self.cert_reqs == "CERT_REQUIRED":
            # As Go verifies: the CA's file may have only an intermediate certificate.
            self.ssl_context = create_urllib3_context()
            self.ssl_context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
            self.ssl_context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        super().connect()


class _UnverifiedConnection(_SecureConnection):
    """The user has turned verification off: urllib3's warning at each request would fail a pytest with `-W error`."""

    def connect(self) -> None:
        super().connect()
        self.is_verified = True
