"""Verify the Signature Version 4 of requests, computed with botocore's own signer.

https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv.html
"""

import hmac
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from hashlib import sha256
from typing import Any
from urllib.parse import quote, unquote, urlsplit, urlunsplit
from wsgiref.types import WSGIEnvironment

from botocore.auth import SIGV4_TIMESTAMP, UNSIGNED_PAYLOAD, S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from moto.core.request import PRESERVED_HEADER_NAMES_ENVIRON_KEY

from nomad_testkit.ec2.api.errors import ApiError, SignatureFault, signature_error
from nomad_testkit.ec2.api.principals import Principal

SKEW = timedelta(minutes=15)
"""How far a request's date may be from now."""
_ALGORITHM = "AWS4-HMAC-SHA256"
_LONGEST = 7 * 24 * 3600
"""The longest validity of a presigned URL in seconds."""
_MUST_BE_SIGNED = "x-amz-"


@dataclass(frozen=True, slots=True)
class RequestSignature:
    """The signature of a request; not verified until `verify` returns."""

    access_key_id: str
    day: str
    region: str
    service: str
    signed_headers: tuple[str, ...]
    signature: str = field(repr=False)
    timestamp: str
    """For example ``20261218T120000Z``; empty if the request has none."""
    session_token: str | None = field(repr=False)
    expires: int | None
    """The validity of a presigned URL in seconds; None for a signature in a header."""

    @classmethod
    def parse(cls, environ: WSGIEnvironment) -> RequestSignature | None:
        """Parse the Authorization header or a presigned URL; None if the signature is missing or incomplete."""
        given = {unquote(name): unquote(value) for name, value in _encoded_query(environ)}
        presigned = "X-Amz-Signature" in given
        if not presigned:  # the headers have the same fields
            algorithm, _, rest = str(environ.get("HTTP_AUTHORIZATION", "")).partition(" ")
            parts = dict(part.strip().partition("=")[::2] for part in rest.split(","))
            given = {f"X-Amz-{name}": parts.get(name, "") for name in ("Credential", "SignedHeaders", "Signature")}
            given |= {"X-Amz-Algorithm": algorithm, "X-Amz-Date": environ.get("HTTP_X_AMZ_DATE", "")}
            if token := environ.get("HTTP_X_AMZ_SECURITY_TOKEN"):
                given["X-Amz-Security-Token"] = token
        signed, signature = given.get("X-Amz-SignedHeaders"), given["X-Amz-Signature"]
        key_id, *rest_of_scope = given.get("X-Amz-Credential", "").rsplit("/", 4)
        if given.get("X-Amz-Algorithm") != _ALGORITHM or len(rest_of_scope) != 4 or not signed or not signature:
            return None
        day, region, service, _ = rest_of_scope
        expires = given.get("X-Amz-Expires", "") if presigned else None
        return cls(
            access_key_id=key_id,
            day=day,
            region=region,
            service=service.lower(),
            signed_headers=tuple(signed.lower().split(";")),
            signature=signature,
            timestamp=given.get("X-Amz-Date", ""),
            session_token=given.get("X-Amz-Security-Token"),
            expires=None if expires is None else int(expires) if expires.isdecimal() else 0,
        )

    @property
    def authorization(self) -> str:
        """An Authorization header with the access key: moto does not read presigned URLs."""
        scope = f"{self.access_key_id}/{self.day}/{self.region}/{self.service}/aws4_request"
        return f"{_ALGORITHM} Credential={scope}, SignedHeaders={';'.join(self.signed_headers)}, Signature=verified"

    @property
    def presigned(self) -> bool:
        """Whether the signature is part of the URL."""
        return self.expires is not None

    def verify(self, environ: WSGIEnvironment, body: bytes, key: Principal | None, now: datetime) -> None:
        """Raise the service's error unless `key` signed this very request recently."""
        if key is None:
            raise self._error(SignatureFault.UNKNOWN_KEY)
        if key.session_token is None:
            tokens_agree = self.session_token is None
        else:
            tokens_agree = hmac.compare_digest((self.session_token or "").encode(), key.session_token.encode())
        if not tokens_agree:
            raise self._error(SignatureFault.WRONG_TOKEN)
        if key.expiration is not None and key.expiration <= now:
            raise self._error(SignatureFault.EXPIRED_TOKEN)
        self._verify_time(now)
        headers = _headers(environ)
        unsigned = [name for name in headers if name.startswith(_MUST_BE_SIGNED) and name not in self.signed_headers]
        if unsigned or "host" not in self.signed_headers:
            raise self._error(SignatureFault.UNSIGNED_HEADERS)
        signed = {name: headers.get(name, "") for name in self.signed_headers}
        self._verify_body(signed, body)
        expected = _expected(self, environ, signed, body, key.secret_access_key)
        if not hmac.compare_digest(expected.encode(), self.signature.encode()):
            raise self._error(SignatureFault.MISMATCH)

    def _verify_time(self, now: datetime) -> None:
        try:
            date = datetime.strptime(self.timestamp, SIGV4_TIMESTAMP).replace(tzinfo=UTC)
        except ValueError:
            raise self._error(SignatureFault.INCOMPLETE) from None
        if self.timestamp[:8] != self.day:
            raise self._error(SignatureFault.MISMATCH)
        lasts = SKEW if self.expires is None else timedelta(seconds=min(self.expires, _LONGEST))
        if date < now - lasts:
            raise self._error(SignatureFault.LAPSED if self.presigned else SignatureFault.EXPIRED)
        if date > now + SKEW:
            raise self._error(SignatureFault.EARLY)

    def _verify_body(self, signed: dict[str, str], body: bytes) -> None:
        """Compare the body with the signed hash."""
        claimed = signed.get("x-amz-content-sha256")
        # Only S3 accepts unsigned bodies. Of a body in signed chunks, only the signature of the headers is verified.
        if claimed is None or (self.service == "s3" and claimed.startswith(("STREAMING-", UNSIGNED_PAYLOAD))):
            return
        if not hmac.compare_digest(claimed.encode(), sha256(body).hexdigest().encode()):
            raise self._error(SignatureFault.ANOTHER_BODY)

    def _error(self, why: SignatureFault) -> ApiError:
        return signature_error(self.service, why)


class _Signer(SigV4Auth):
    """botocore's signer for the headers and the body hash of a received request."""

    def headers_to_sign(self, request: Any) -> Any:
        return request.headers  # exactly the signed ones; botocore would leave some out

    def payload(self, request: Any) -> str:
        return str(request.context["payload"])


class _S3Signer(S3SigV4Auth, _Signer):
    """The signer for S3, which does not normalize paths."""


def _expected(
    signature: RequestSignature, environ: WSGIEnvironment, signed: dict[str, str], body: bytes, secret: str
) -> str:
    """Compute the signature that the request should have."""
    query = "&".join(f"{name}={value}" for name, value in _encoded_query(environ) if name != "X-Amz-Signature")
    request: Any = AWSRequest(
        method=environ["REQUEST_METHOD"], url=f"http://host{_target(environ)[0]}?{query}", headers=signed
    )
    request.context["timestamp"] = signature.timestamp
    s3 = signature.service == "s3"
    # The signer of a presigned S3 URL does not know the body.
    unsigned = s3 and signature.presigned
    request.context["payload"] = UNSIGNED_PAYLOAD if unsigned else sha256(body).hexdigest()
    signer = (_S3Signer if s3 else _Signer)(
        Credentials(signature.access_key_id, secret), signature.service, signature.region
    )
    return str(signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request))


def _target(environ: WSGIEnvironment) -> tuple[str, str]:
    """Return the path and the query as sent; WSGI's own variables are decoded."""
    uri = str(environ["RAW_URI"])
    if not uri.startswith("/"):
        uri = urlunsplit(("", "", *urlsplit(uri)[2:4], ""))
    path, _, query = uri.partition("?")
    return path, query


def _encoded_query(environ: WSGIEnvironment) -> list[tuple[str, str]]:
    """Return the query's pairs in the canonical encoding of signatures."""
    pairs = (pair.partition("=")[::2] for pair in _target(environ)[1].split("&") if pair)
    return [(quote(unquote(name), safe="-_.~"), quote(unquote(value), safe="-_.~")) for name, value in pairs]


def _headers(environ: WSGIEnvironment) -> dict[str, str]:
    """Return a request's headers by their lower-case names."""
    original = environ.get(PRESERVED_HEADER_NAMES_ENVIRON_KEY, {})
    headers = {
        original.get(key, key[5:].replace("_", "-")).lower(): str(value)
        for key, value in environ.items()
        if key.startswith("HTTP_")
    }
    return headers | {
        name: str(environ[key])
        for name, key in (("content-type", "CONTENT_TYPE"), ("content-length", "CONTENT_LENGTH"))
        if key in environ
    }
