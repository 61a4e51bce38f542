"""Carry out a change only once, even if an SDK sends its request again because the response was lost.

Responses are lost even on one machine. The Go SDK, which Terraform's provider uses, closes its own connection if a
response begins before its sending goroutine has finished, as happens under load. Its retry would then fail with an
error such as InvalidPermission.Duplicate. SDKs give all attempts of one call the same invocation id.
"""

import hashlib
import re
from http import HTTPStatus
from wsgiref.types import WSGIApplication, WSGIEnvironment

from werkzeug.wrappers import Response

from nomad_testkit.ec2.api_failures import log_failure

_KEPT = 4096
"""Responses to the latest changes; a retry follows within seconds."""
_READS = ("Describe", "Get", "List", "GET", "HEAD")
_ACTION = re.compile(rb"(?:^|&)Action=(\w{1,80})(?:&|$)")
_TARGET = re.compile(r"\.(\w{1,80})$")
_ATTEMPT = re.compile(r"\battempt=(\d{1,4})\b")


def action_of(service: str, environ: WSGIEnvironment, body: bytes) -> str:
    """Return a request's action, such as RunInstances; for S3, whose bodies are the user's files, the method."""
    if service != "s3":
        if target := _TARGET.search(environ.get("HTTP_X_AMZ_TARGET", "")):
            return target[1]
        if action := _ACTION.search(body) or _ACTION.search(environ.get("QUERY_STRING", "").encode()):
            return action[1].decode()
    return str(environ["REQUEST_METHOD"])


def call_identity(access_key_id: str, called: str, environ: WSGIEnvironment, body: bytes) -> tuple[str, ...] | None:
    """Return what all attempts of a change have in common; None for a read, or without an invocation id.

    `called` is the service and action of a verified request, such as ``ec2:RunInstances``.
    """
    invocation = environ.get("HTTP_AMZ_SDK_INVOCATION_ID")
    if not invocation or called.rpartition(":")[2].startswith(_READS):
        return None
    place = (environ.get(name, "") for name in ("HTTP_HOST", "PATH_INFO", "QUERY_STRING"))
    return access_key_id, invocation, called, *place, hashlib.sha256(body).hexdigest()


class Retries:
    """The responses to successful changes. The caller holds the cloud's lock."""

    def __init__(self) -> None:
        self._responses: dict[tuple[str, ...], Response] = {}

    def once(
        self, identity: tuple[str, ...] | None, name: str, application: WSGIApplication, environ: WSGIEnvironment
    ) -> Response:
        """Return the response to an earlier attempt that succeeded, else that of `application`; log each retry."""
        attempt = _ATTEMPT.search(environ.get("HTTP_AMZ_SDK_REQUEST", ""))
        if identity in self._responses:
            log_failure(f"{name} was retried after it had succeeded; it gets the first response again")
            return self._responses[identity]
        if attempt and int(attempt[1]) > 1:
            log_failure(f"{name} was retried, attempt {attempt[1]}")
        response = Response.from_app(application, environ, buffered=True)
        if identity is not None and response.status_code < HTTPStatus.MULTIPLE_CHOICES:
            self._responses[identity] = response
            if len(self._responses) > _KEPT:
                del self._responses[next(iter(self._responses))]
        return response
