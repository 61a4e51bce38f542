"""A proxy that leads requests for AWS to an embedded EC2, for programs that cannot be given an endpoint.

Packer 1.6 and version 4 of Terraform's AWS provider, for example, ignore AWS_ENDPOINT_URL, and would ask AWS itself.
"""

import contextlib
import hashlib
import hmac
import ipaddress
import logging
import os
import re
import secrets
import socket
import socketserver
import ssl
import threading
from collections.abc import Iterator, Mapping
from enum import Enum, auto
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import ClassVar
from urllib.parse import urlsplit

from nomad_testkit.ec2.upstream_proxy import TIMEOUT, UpstreamProxy, basic, head
from nomad_testkit.ec2.vpc.names import is_api_name
from nomad_testkit.files.private import replace_private
from nomad_testkit.redaction import remember
from nomad_testkit.ssh.forwarding import relay

log = logging.getLogger(__name__)

_VARIABLES = ("HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy")
_HTTP = 80
_DEBIANS_AUTHORITIES = "/etc/ssl/certs/ca-certificates.crt"
_METADATA = tuple(map(ipaddress.ip_network, ("169.254.169.254", "169.254.170.0/24", "fd00:ec2::/32")))
"""Where a machine on AWS gets real credentials: the metadata service, and those of ECS and EKS."""
_REGION = r"[a-z]+(-[a-z]+)+-[0-9]+"
_LOAD_BALANCER = re.compile(rf".+\.({_REGION}\.elb|elb\.{_REGION})\.amazonaws\.com(\.cn)?")
"""A user's own service, such as Vault, may be behind one."""


class Route(Enum):
    """Where the proxy sends a request."""

    CLOUD = auto()
    NOWHERE = auto()
    ONWARD = auto()
    """Where it would go without this proxy."""


def route(host: str, api_host: str) -> Route:
    """Return where a request for a host goes, if the cloud's API has the address `api_host`."""
    name = host.lower().rstrip(".")
    # SDKs put a prefix before the endpoint for some services, such as the account before that of S3 Control.
    if name.endswith(f".{api_host}") or (is_api_name(name) and not _LOAD_BALANCER.fullmatch(name)):
        return Route.CLOUD
    try:
        metadata = any(ipaddress.ip_address(name) in block for block in _METADATA)
    except ValueError:
        metadata = name.partition(".")[0] == "instance-data"
    return Route.NOWHERE if metadata else Route.ONWARD


@contextlib.contextmanager
def aws_proxy(
    api: tuple[str, int], bundle: Path | None, environ: Mapping[str, str] = os.environ, *, http_port: int = _HTTP
) -> Iterator[dict[str, str]]:
    """Serve the proxy for the API at an address and its HTTPS port; yields the variables for programs that use it.

    `bundle` is a file with the certificate that verifies the API's own; without one, HTTPS requests for AWS fail.
    Requests for other hosts go where they would go without this proxy. It needs a password, so that no other user of
    the machine reaches the API through it.
    """
    password = secrets.token_hex(16)
    remember(password)
    facts = {"api": api, "http_port": http_port, "environ": dict(environ), "login": f"aws:{password}"}
    trust = _trust(bundle, environ) if bundle else {}
    with _Server(("127.0.0.1", 0), type("_Handler", (_Proxy,), facts)) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), name="AWS proxy", daemon=True).start()
        try:
            yield {
                **dict.fromkeys(_VARIABLES, f"http://aws:{password}@127.0.0.1:{server.server_address[1]}"),
                # The user's own exceptions may cover AWS, so the proxy applies them, after it has taken what is AWS's.
                **dict.fromkeys(("NO_PROXY", "no_proxy"), "localhost,127.0.0.1,127.0.0.0/8,::1"),
                "AWS_EC2_METADATA_DISABLED": "true",
                **trust,
            }
        finally:
            server.shutdown()


def _trust(bundle: Path, environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables by which programs trust the API, besides what they trusted before.

    AWS's SDKs trust nothing but their bundle, and are also the clients of other services, such as MinIO. Plain HTTP
    clients ignore that bundle, and request AWS's names too, as Packer does to learn this machine's address.
    """
    usual = environ.get("SSL_CERT_FILE") or ssl.get_default_verify_paths().cafile or _DEBIANS_AUTHORITIES
    return {
        "AWS_CA_BUNDLE": str(_with_authorities(bundle, environ.get("AWS_CA_BUNDLE") or usual)),
        "SSL_CERT_FILE": str(_with_authorities(bundle, usual)),
    }


def _with_authorities(bundle: Path, others: str) -> Path:
    """Write a bundle beside this one that also has the authorities of another file, and return its path."""
    text = bundle.read_text()
    with contextlib.suppress(OSError):
        text += "\n" + Path(others).expanduser().read_text(errors="ignore")
    # Processes with other authorities may use the same cloud.
    path = bundle.with_stem(f"{bundle.stem}-{hashlib.sha256(text.encode()).hexdigest()[:12]}")
    replace_private(path, text)
    return path


class _Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128  # Terraform opens many connections at once

    def handle_error(self, request: object, client_address: object) -> None:
        log.debug("a connection from %s ended early", client_address, exc_info=True)


class _Proxy(BaseHTTPRequestHandler):
    """Handles one request: the next one on the same connection might be for another host."""

    protocol_version = "HTTP/1.1"
    rbufsize = 0  # everything after the head is relayed from the socket
    disable_nagle_algorithm = True
    api: ClassVar[tuple[str, int]]
    http_port: ClassVar[int]
    environ: ClassVar[Mapping[str, str]]
    login: ClassVar[str]

    def handle_expect_100(self) -> bool:
        return True  # the host responds to it

    def do_CONNECT(self) -> None:
        """Connect the client with the host that it names, or with the API if that is one of AWS."""
        self.close_connection = True
        if not hmac.compare_digest(self.headers.get("Proxy-Authorization", "").encode(), basic(self.login).encode()):
            # git sends the password only after this challenge.
            self._refuse(HTTPStatus.PROXY_AUTHENTICATION_REQUIRED, "", 'Proxy-Authenticate: Basic realm="AWS proxy"')
            return
        try:
            other = self._open()
        except (OSError, ValueError) as error:
            log.info("no connection to %s: %s", self.headers.get("Host"), error)
            self._refuse(HTTPStatus.FORBIDDEN if type(error) is PermissionError else HTTPStatus.BAD_GATEWAY, str(error))
            return
        with other:
            other.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            other.settimeout(None)
            relay(self.connection, other)

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = do_OPTIONS = do_CONNECT

    def _open(self) -> socket.socket:
        """Connect to the request's destination; then confirm the tunnel, or pass on the head of a plain request."""
        tunnel = self.command == "CONNECT"
        url = urlsplit(f"//{self.path}" if tunnel else self.path)
        host, port = url.hostname, url.port or _HTTP
        if not host:
            raise ValueError("expected a request that names a host")
        way = route(host, self.api[0])
        if way is Route.NOWHERE:
            raise PermissionError("the embedded target does not use the metadata service of this machine")
        if way is Route.CLOUD:
            host, port = self.api if tunnel and port != _HTTP else (self.api[0], self.http_port)
        scheme = "https" if tunnel else "http"
        upstream = None if way is Route.CLOUD else UpstreamProxy.find(self.environ, scheme, host, port)
        if upstream and upstream.speaks_http and not tunnel:
            other = upstream.connect()
            other.sendall(self._head(self.path, *upstream.headers))
            return other
        other = upstream.tunnel(host, port) if upstream else socket.create_connection((host, port), TIMEOUT)
        if tunnel:
            self.wfile.write(head("HTTP/1.1 200 Connection established"))
        else:
            other.sendall(self._head(url._replace(scheme="", netloc="").geturl() or "/"))
        return other

    def _head(self, target: str, *more: str) -> bytes:
        """Return the head of the plain request for the next hop."""
        own = ("proxy-authorization", "proxy-connection", "connection")
        kept = [f"{name}: {value}" for name, value in self.headers.items() if name.lower() not in own]
        connection = "Connection: Upgrade" if "Upgrade" in self.headers else "Connection: close"
        return head(f"{self.command} {target} {self.request_version}", *kept, *more, connection)

    def _refuse(self, status: HTTPStatus, reason: str, *headers: str) -> None:
        """Respond with an error; clients show only the status line of a refused tunnel."""
        line = f"HTTP/1.1 {status.value} {reason.encode('unicode_escape').decode() or status.phrase}"
        self.wfile.write(head(line, *headers, "Content-Length: 0", "Connection: close"))

    def log_message(self, format: str, *args: object) -> None:
        log.debug(format, *args)
