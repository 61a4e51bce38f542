"""Carry out a change only once, even if an SDK sends its request again because the response was lost.

Responses are lost even on one machine. The Go SDK, which Terraform's provider uses, closes its own connection if a
response begins before its sending goroutine has finished, as happens under load. Its retry would then fail with an
error such as InvalidPermission.Duplicate. SDKs give all attempts of one call the same invocation id.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable
from dataclasses import dataclass
from http import HTTPStatus
from wsgiref.types import WSGIEnvironment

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


@dataclass(frozen=True, slots=True)
class Call:
    """A request whose signature is verified."""

    service: str
    access_key_id: str
    environ: WSGIEnvironment
    body: bytes

    def identity(self) -> tuple[str, ...] | None:
        """Return what all attempts of a change have in common; None for a read, or without an invocation id."""
        invocation = self.environ.get("HTTP_AMZ_SDK_INVOCATION_ID")
        action = action_of(self.service, self.environ, self.body)
        if not invocation or action.startswith(_READS):
            return None
        place = (self.environ.get(name, "") for name in ("HTTP_HOST", "PATH_INFO", "QUERY_STRING"))
        return self.access_key_id, invocation, self.service, action, *place, hashlib.sha256(self.body).hexdigest()


class Retries:
    """The responses to successful changes. The caller holds the cloud's lock."""

    def __init__(self) -> None:
        self._responses: dict[tuple[str, ...], Response] = {}

    def once(self, call: Call, name: str, carry_out: Callable[[], Response]) -> Response:
        """Return the response to an earlier attempt that succeeded, else that of `carry_out`; log each retry."""
        identity = call.identity()
        attempt = _ATTEMPT.search(call.environ.get("HTTP_AMZ_SDK_REQUEST", ""))
        if identity in self._responses:
            log_failure(f"{name} was retried after it had succeeded; it gets the first response again")
            return self._responses[identity]
        if attempt and int(attempt[1]) > 1:
            log_failure(f"{name} was retried, attempt {attempt[1]}")
        response = carry_out()
        if identity is not None and response.status_code < HTTPStatus.MULTIPLE_CHOICES:
            self._responses[identity] = response
            if len(self._responses) > _KEPT:
                del self._responses[next(iter(self._responses))]
        return response
