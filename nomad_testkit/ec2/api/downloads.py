"""Pass public downloads under names of AWS on to the internet; the API gets every other request."""

import http.client
import ipaddress
import socket
import ssl
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing
from functools import cache
from http import HTTPStatus
from typing import IO
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from dnslib import QTYPE, DNSError, DNSRecord
from werkzeug.datastructures import EnvironHeaders
from werkzeug.wrappers import Request, Response
from werkzeug.wsgi import ClosingIterator
lazy from moto.s3.models import s3_backends

from nomad_testkit.downloads.tls import tls_context
from nomad_testkit.ec2.api.errors import ApiError
from nomad_testkit.ec2.machines.spec import EXPLANATION, NO_EGRESS, ONLY_PROVISIONING, InstanceView
from nomad_testkit.ec2.vpc.download_names import CHECK_IP, Download, public_download
from nomad_testkit.ec2.vpc.egress import EGRESS_RESOLVER
from nomad_testkit.ec2.vpc.network import INTERNET_LINK
from nomad_testkit.errors import errors_as
lazy from nomad_testkit.ec2.api.hardware import Hardware
lazy from nomad_testkit.ec2.machines.provisioning_egress import ProvisioningEgress

_SECONDS = 60.0
_CHUNK = 1 << 18
_OF_CONNECTION = ("connection", "keep-alive", "transfer-encoding", "upgrade", "expect", "date", "server")
_NOT_RETURNED = (*_OF_CONNECTION, "set-cookie")


def connect_outside(name: str, *, secure: bool) -> socket.socket:
    """In the cloud: connect to the real site of a name, by the way that hosts take. Raises OSError."""
    with errors_as(OSError, "its name does not resolve", DNSError, UnicodeError):
        answer = DNSRecord.parse(DNSRecord.question(name).send(EGRESS_RESOLVER, timeout=10))
    found = [ipaddress.IPv4Address(str(record.rdata)) for record in answer.rr if record.rtype == QTYPE.A]
    failure = OSError("its name does not resolve")
    for address in [one for one in found if not (one.is_loopback or one.is_link_local or one.is_unspecified)][:3]:
        with ExitStack() as on_failure:
            connection = on_failure.enter_context(socket.socket())
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, INTERNET_LINK.encode())
            connection.settimeout(_SECONDS)
            try:
                connection.connect((str(address), 443 if secure else 80))
            except OSError as error:
                failure = error
                continue
            ready = _trusted().wrap_socket(connection, server_hostname=name) if secure else connection
            on_failure.pop_all()
            return ready
    raise failure


@cache
def _trusted() -> ssl.SSLContext:
    return tls_context()


class PublicDownloads:
    """A WSGI application in front of the API.

    `instance` returns the instance at an address, and `closed` the addresses of the hosts without a route to the
    internet. Redirects go back to the client, so its next request is judged like the first.
    """

    def __init__(
        self,
        api: WSGIApplication,
        hardware: Hardware,
        instance: Callable[[str], InstanceView | None],
        closed: Callable[[], Iterable[str]],
        gate: ProvisioningEgress | None,
    ) -> None:
        self._api, self._hardware, self._instance, self._closed = api, hardware, instance, closed
        self._gate = gate

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        headers = {name.lower(): value for name, value in EnvironHeaders(environ)}
        download = public_download(environ["REQUEST_METHOD"], environ["RAW_URI"], headers)
        if download is None or self._has_bucket(download.bucket):
            return self._api(environ, start_response)
        address = environ["REMOTE_ADDR"]
        host = self._instance(address)

        def refuse(status: HTTPStatus, reason: str) -> Iterable[bytes]:
            what = f"the bucket {download.bucket}" if download.bucket else download.name
            text = f"{what} is outside this cloud, and {reason}"
            if host is not None:  # `curl -f` shows only the status
                self._hardware.machines.explain(host.instance_id, text)
            code = "AccessDenied" if status is HTTPStatus.FORBIDDEN else "BadGateway"
            return ApiError("s3", status, code, f"{EXPLANATION}{text}").respond(environ, start_response)

        if download.name == CHECK_IP and host is None:
            # Terraform and Packer open security groups to the answer, and hosts see this machine at this address.
            return Response(f"{address}\n")(environ, start_response)
        if not self._hardware.egress:
            return refuse(HTTPStatus.FORBIDDEN, f"egress is off: {NO_EGRESS}")
        is_of_machine = address == self._hardware.addresses.machine_address
        if self._gate and not (is_of_machine or self._gate.admits(address, int(environ["REMOTE_PORT"]))):
            return refuse(HTTPStatus.FORBIDDEN, ONLY_PROVISIONING)
        # A gateway endpoint leads to S3 without such a route.
        if not download.bucket and address in self._closed():
            return refuse(HTTPStatus.FORBIDDEN, "the subnet of this host has no route to the internet")
        try:
            return _fetch(download, start_response, secure=environ["wsgi.url_scheme"] == "https")
        except (OSError, ValueError, http.client.HTTPException) as error:
            return refuse(HTTPStatus.BAD_GATEWAY, f"the download failed: {error}")

    def relay(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes] | None:
        """Pass a request on to the real site of its name; None unless its host could have sent it there itself."""
        address, request = environ["REMOTE_ADDR"], Request(environ)
        if not self._hardware.egress or address in self._closed():
            return None
        if self._gate and not self._gate.admits(address, int(environ["REMOTE_PORT"])):
            return None
        headers = {name: value for name, value in request.headers if name.lower() not in _OF_CONNECTION}
        whole = Download(request.method, request.host.partition(":")[0], environ["RAW_URI"], headers, "")
        body = request.stream if request.content_length or "Transfer-Encoding" in request.headers else None
        try:
            return _fetch(whole, start_response, secure=request.is_secure, body=body, dropped=_OF_CONNECTION)
        except (OSError, ValueError, http.client.HTTPException) as error:
            return Response(f"{EXPLANATION}{whole.name}: {error}\n", HTTPStatus.BAD_GATEWAY)(environ, start_response)

    def _has_bucket(self, name: str) -> bool:

        with self._hardware.lock.reading():
            return name in s3_backends.bucket_accounts


def _fetch(
    download: Download,
    start_response: StartResponse,
    *,
    secure: bool,
    body: IO[bytes] | None = None,
    dropped: Sequence[str] = _NOT_RETURNED,
) -> Iterable[bytes]:
    with ExitStack() as on_failure:
        connection = on_failure.enter_context(closing(http.client.HTTPConnection(download.name)))
        connection.sock = connect_outside(download.name, secure=secure)
        connection.request(download.method, download.target, body, headers=dict(download.headers))
        response = on_failure.enter_context(connection.getresponse())
        returned = [(name, value) for name, value in response.getheaders() if name.lower() not in dropped]
        start_response(f"{response.status} {response.reason}", returned)
        return ClosingIterator(_chunks(response), on_failure.pop_all().close)


def _chunks(response: http.client.HTTPResponse) -> Iterator[bytes]:
    while chunk := response.read1(_CHUNK):
        yield chunk
