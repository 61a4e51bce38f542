"""What hosts find under the names of container registries: the read-only API of one, with the cloud's images.

The resolver leads these names to the API's address, and hosts trust the cloud's CA. So Docker needs no configuration.
"""

import http.client
import json
import re
import shlex
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from http import HTTPStatus
from wsgiref.types import StartResponse, WSGIEnvironment

from werkzeug.wrappers import Request, Response

from nomad_testkit import programs
from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.ec2.registry.store import LOADED, PROGRAMS, Store, section_of
from nomad_testkit.ec2.vpc.names import is_api_name
from nomad_testkit.errors import TestkitError, UsageError

_KNOWN = re.compile(
    r"(index\.|registry-1\.)docker\.io|registry\.hub\.docker\.com|(ghcr|quay|lscr|nvcr)\.io|([\w-]+\.)?gcr\.io"
    r"|registry\.(k8s\.io|gitlab\.com|access\.redhat\.com|fedoraproject\.org)|mcr\.microsoft\.com|docker\.elastic\.co"
    r"|public\.ecr\.aws|[\w-]+-docker\.pkg\.dev|[0-9]{12}\.dkr[.-]ecr(-fips)?\.[\w-]+\.(amazonaws\.com(\.cn)?|on\.aws)"
)
"""The registries that exist from the start. Any other one does once an image of it is loaded."""
_ROUTE = re.compile(r"/v2/(?P<repository>.+)/(?P<kind>manifests|blobs)/(?P<version>[^/]+)")
_TOKEN_PATH = "/token"  # noqa: S105 (a path)
_OWN_TOKEN = "login."  # noqa: S105 (a prefix)
_FORWARDED = ("Accept", "Range", "If-None-Match")
_RETURNED = ("Content-Type", "Content-Length", "Content-Range", "Accept-Ranges", "Docker-Content-Digest", "Etag")
_VERSION = {"Docker-Distribution-API-Version": "registry/2.0"}
_SECONDS = 300.0
_CHUNK = 1 << 20


class RegistryFront:
    """A WSGI application for the hosts.

    `listen` serves it on one more port. `explain` gets the address of a host that lacks an image, and the reason.
    """

    def __init__(self, store: Store, listen: Callable[[int], object], explain: Callable[[str, str], None]) -> None:
        self._store, self._listen, self._explain = store, listen, explain
        self._lock = threading.Lock()
        self._ports = {443}
        self.loaded: tuple[Reference, ...] = ()
        """The images that the user has loaded."""

    def serves(self, host: str) -> bool:
        """Return whether a host name is that of a registry."""
        if _KNOWN.fullmatch(host):
            # On a machine that cannot pull for them, hosts with egress go to the real registry.
            return not (self._store.can_pull and programs.missing(*PROGRAMS))
        return any(image.host == host for image in self.loaded)

    def publish(self, name: str) -> None:
        """Offer the hosts an image that was copied into the store. Raises TestkitError."""
        image = Reference.parse(name)
        with self._lock:
            if image.port not in self._ports:
                self._listen(image.port)
                self._ports.add(image.port)
            self.loaded = tuple(dict.fromkeys((*self.loaded, image)))

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        return self._respond(Request(environ))(environ, start_response)

    def _respond(self, request: Request) -> Response:
        if request.method not in ("GET", "HEAD"):
            return _error(HTTPStatus.METHOD_NOT_ALLOWED, "UNSUPPORTED", "hosts of the embedded EC2 cannot push images")
        scheme, _, credentials = request.headers.get("Authorization", "").partition(" ")
        # A client sends its login only when it is challenged. The token carries that login to the pull.
        is_login = scheme.lower() == "basic" or credentials.startswith(_OWN_TOKEN)
        login = credentials.removeprefix(_OWN_TOKEN) if is_login else ""
        if request.path == _TOKEN_PATH:
            return _json(HTTPStatus.OK, {"token": f"{_OWN_TOKEN}{login}", "expires_in": 3600})
        if self._store.can_pull and not scheme:
            challenge = _error(HTTPStatus.UNAUTHORIZED, "UNAUTHORIZED", "authentication required")
            realm = f"https://{request.host}{_TOKEN_PATH}"
            challenge.headers["WWW-Authenticate"] = f'Bearer realm="{realm}",service="{request.host}"'
            return challenge
        if request.path.rstrip("/") == "/v2":
            return _json(HTTPStatus.OK, {})
        if not (route := _ROUTE.fullmatch(request.path)):
            return _error(HTTPStatus.NOT_FOUND, "UNSUPPORTED", "the embedded EC2 serves only pulls under this name")
        separator = "@" if ":" in route["version"] else ":"
        try:
            image = Reference.parse(f"{request.host}/{route['repository']}{separator}{route['version']}")
            return self._content(request, image, route["kind"], login)
        except UsageError as error:
            return _error(HTTPStatus.BAD_REQUEST, "NAME_INVALID", str(error))
        except (TestkitError, OSError, http.client.HTTPException) as error:
            return _error(HTTPStatus.SERVICE_UNAVAILABLE, "UNAVAILABLE", f"the registry of the embedded EC2: {error}")

    def _content(self, request: Request, image: Reference, kind: str, login: str) -> Response:
        """Respond with a manifest or a blob: of a loaded image, of one that was pulled before, or of a new pull."""
        for section in (LOADED, section_of(login)) if self._store.was_started else ():
            if found := self._stored(request, image, kind, section):
                return found
        if kind == "blobs":
            return _error(HTTPStatus.NOT_FOUND, "BLOB_UNKNOWN", "blob unknown to registry")
        load = f"load it with `nomad-testkit image load {shlex.quote(str(image))}` or nomad_registry.load()"
        if is_api_name(image.host):
            why = f"{image} is not in the embedded EC2, which sends no request to AWS: {load}"
        elif not self._store.can_pull or image.port not in self._ports:
            why = f"{image} is not in the embedded EC2: {load}, or deploy with --egress (in pytest, --nomad-egress)"
        else:
            try:
                self._store.pull(image, login)
                if found := self._stored(request, image, kind, section_of(login)):
                    return found
                why = f"{image} was pulled, but has a format that this client does not accept"
            except TestkitError as error:
                why = f"the embedded EC2 could not pull {image}: {error}; if this machine has the image, {load}"
        # Docker shows the message, but containerd only the status.
        self._explain(request.remote_addr or "", why)
        return _error(HTTPStatus.NOT_FOUND, "MANIFEST_UNKNOWN", why)

    def _stored(self, request: Request, image: Reference, kind: str, section: str) -> Response | None:
        """Pass a request on to the registry; None if a section lacks what it asks for."""
        self._store.start()  # again, if it was killed
        connection = http.client.HTTPConnection(*self._store.address, timeout=_SECONDS)
        headers = {name: request.headers[name] for name in _FORWARDED if name in request.headers}
        connection.request(request.method, f"/v2/{image.stored(section)}/{kind}/{image.version}", headers=headers)
        answer = connection.getresponse()
        if answer.status == HTTPStatus.NOT_FOUND:
            connection.close()
            return None

        def body() -> Iterator[bytes]:
            with closing(answer):
                yield from iter(lambda: answer.read(_CHUNK), b"")

        returned = {name: answer.headers[name] for name in _RETURNED if name in answer.headers}
        response = Response(body(), answer.status, {**returned, **_VERSION})
        response.call_on_close(connection.close)
        return response


def _json(status: HTTPStatus, content: object) -> Response:
    return Response(json.dumps(content), status, _VERSION, mimetype="application/json")


def _error(status: HTTPStatus, code: str, message: str) -> Response:
    return _json(status, {"errors": [{"code": code, "message": message}]})
