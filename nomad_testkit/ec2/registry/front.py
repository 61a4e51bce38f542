"""What hosts find under the names of container registries: the read-only API of one, with the cloud's images.

The resolver leads these names to the API's address, and hosts trust the cloud's CA. So Docker needs no configuration.
"""

import base64
import json
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from http import HTTPStatus
from wsgiref.types import StartResponse, WSGIEnvironment

from werkzeug.exceptions import HTTPException
from werkzeug.wrappers import Request, Response
from werkzeug.wsgi import FileWrapper

from nomad_testkit import programs
from nomad_testkit.ec2.registry.problems import Problem, ProblemKind
from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.ec2.registry.registries import is_known
from nomad_testkit.ec2.registry.skopeo import PROGRAMS
from nomad_testkit.ec2.registry.store import Store
from nomad_testkit.errors import UsageError

_ROUTE = re.compile(r"/v2/(?P<repository>.+)/(?P<kind>manifests|blobs)/(?P<version>[^/]+)")
_TOKEN_PATH = "/v2/token"  # noqa: S105 (a path)
_OWN_TOKEN = "login."  # noqa: S105 (a prefix)
_VERSION = {"Docker-Distribution-API-Version": "registry/2.0"}
_CHUNK = 1 << 20
_REFUSALS = {
    ProblemKind.MISSING: (HTTPStatus.NOT_FOUND, "MANIFEST_UNKNOWN"),
    ProblemKind.DENIED: (HTTPStatus.FORBIDDEN, "DENIED"),
}
_UNAVAILABLE = HTTPStatus.FAILED_DEPENDENCY, "UNAVAILABLE"
"""Docker drops the message of a server error."""
_WITHOUT_ZSTD = re.compile(r"docker/(1?\d|20)\.")


class RegistryFront:
    """A WSGI application for the hosts. `explain` gets the address of a host that lacks an image, and the reason."""

    def __init__(self, store: Store, explain: Callable[[str, str], None], *, has_egress: bool) -> None:
        self._store, self._explain, self._has_egress = store, explain, has_egress

    def serves(self, host: str) -> bool:
        """Return whether a name is a registry's. With egress, hosts go to one that this machine cannot use."""
        if not (is_known(host) or self._store.has_registry(host)):
            return False
        # A host may trust a certificate, or accept plain HTTP, where this machine does not.
        return not (self._has_egress and (self._store.is_out_of_reach(host) or programs.missing(*PROGRAMS)))

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        return self._respond(Request(environ))(environ, start_response)

    def _respond(self, request: Request) -> Response | HTTPException:
        if request.method not in ("GET", "HEAD"):
            return _error(HTTPStatus.METHOD_NOT_ALLOWED, "UNSUPPORTED", "hosts of the embedded EC2 cannot push images")
        # A client sends its login only when it is challenged. The token carries that login to the pull.
        scheme, _, credentials = request.headers.get("Authorization", "").partition(" ")
        login = _login(credentials.removeprefix(_OWN_TOKEN))
        if request.path == _TOKEN_PATH:
            return _json(HTTPStatus.OK, {"token": f"{_OWN_TOKEN}{login}", "expires_in": 3600})
        route = _ROUTE.fullmatch(request.path)
        if not (route or request.path.rstrip("/") == "/v2"):
            return _error(HTTPStatus.NOT_FOUND, "UNSUPPORTED", "the embedded EC2 serves only pulls under this name")
        if not scheme:
            challenge = _error(HTTPStatus.UNAUTHORIZED, "UNAUTHORIZED", "authentication required")
            realm = f"https://{request.host}{_TOKEN_PATH}"
            challenge.headers["WWW-Authenticate"] = f'Bearer realm="{realm}",service="{request.host}"'
            return challenge
        if not route:
            return _json(HTTPStatus.OK, {})
        separator = "@" if ":" in route["version"] else ":"
        try:
            image = Reference.parse(f"{request.host}/{route['repository']}{separator}{route['version']}")
            return (self._manifest if route["kind"] == "manifests" else self._blob)(request, image, login)
        except UsageError as error:
            return _error(HTTPStatus.BAD_REQUEST, "NAME_INVALID", str(error))
        except OSError as error:
            return _error(*_UNAVAILABLE, f"the registry of the embedded EC2: {error}")
        except HTTPException as error:  # a range that the blob does not have
            return error

    def _manifest(self, request: Request, image: Reference, login: str) -> Response:
        found = self._store.get(image, login)
        if isinstance(found, Problem):
            return self._refuse(request, found)
        manifest = found.manifests[image.version if image.is_pinned else found.digest]
        if _WITHOUT_ZSTD.match(request.user_agent.string) and any(one.zstd_layers for one in found.manifests.values()):
            why = "the host's Docker is older than 23 and cannot unpack zstd, and a digest rules out a conversion"
            problem = Problem(image, ProblemKind.UNUSABLE, f"{why}; name the image by its tag alone")
            self._store.note(image, problem)
            return self._refuse(request, problem)
        headers = {**_VERSION, "Docker-Content-Digest": manifest.digest}
        return Response(manifest.content, headers=headers, content_type=manifest.media_type)

    def _refuse(self, request: Request, problem: Problem) -> Response:
        # Docker shows the message, but containerd only the status.
        self._explain(request.remote_addr or "", f"{problem.image} was not pulled, since {problem}. {problem.remedy}")
        return _error(*_REFUSALS.get(problem.kind, _UNAVAILABLE), f"{problem}. {problem.remedy}")

    def _blob(self, request: Request, blob: Reference, login: str) -> Response:
        if not any(blob.version in image.blobs for image in self._store.readable(blob, login)):
            return _error(HTTPStatus.NOT_FOUND, "BLOB_UNKNOWN", "blob unknown to registry")
        path = self._store.blobs.path(blob.version)
        size = path.stat().st_size
        headers = {**_VERSION, "Docker-Content-Digest": blob.version, "Content-Length": str(size)}
        content = FileWrapper(path.open("rb"), _CHUNK)
        response = Response(content, headers=headers, content_type="application/octet-stream")
        response.make_conditional(request, accept_ranges=True, complete_length=size)
        return response


def _login(credentials: str) -> str:
    """Return ``user:password`` in base 64 as it is, and nothing for anything else."""
    with suppress(ValueError):
        user, _, password = base64.b64decode(credentials, validate=True).partition(b":")
        if user and password:
            return credentials
    return ""


def _json(status: HTTPStatus, content: object) -> Response:
    return Response(json.dumps(content), status, _VERSION, mimetype="application/json")


def _error(status: HTTPStatus, code: str, message: str) -> Response:
    return _json(status, {"errors": [{"code": code, "message": message}]})
