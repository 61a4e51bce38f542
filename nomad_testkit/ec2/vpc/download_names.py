"""Which requests for names of AWS are public downloads, and so may leave the machine. All others stay in the cloud."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import unquote

CHECK_IP = "checkip.amazonaws.com"
_REGION = r"[a-z]{2,4}(?:-[a-z]+){1,2}-[0-9]+"
_DOMAIN = r"\.amazonaws\.com(?:\.cn)?"
_BUCKET = r"[a-z0-9][a-z0-9._-]{1,253}[a-z0-9]"
_SITE = re.compile(
    rf"(?:awscli|checkip|ip-ranges|truststore\.pki\.(?:{_REGION}\.)?rds"
    rf"|(?:amazonlinux|repo|packages)\.(?:{_REGION}|default)){_DOMAIN}"
)
"""Sites that serve only files; the last ones are the repositories of Amazon Linux 1 and 2."""
_S3 = re.compile(
    rf"(?:(?P<bucket>{_BUCKET})\.)?s3(?:-website|-fips|-accelerate|-external-1)?(?:\.dualstack)?(?:[.-]{_REGION})?{_DOMAIN}"
)
_TARGET = re.compile(r"/[!-\"$-\[\]-~]*")
"""A path and query in printable ASCII, without a fragment or a backslash."""
_PARAMETERS = re.compile(
    r"versionId|partNumber|x-id|response-[a-z-]+"  # of an object
    r"|list-type|prefix|delimiter|marker|max-keys|continuation-token|start-after|encoding-type"  # of a listing
    r"|instance_id|region|countme|v|ver|version|t|ts|_|[0-9]+"  # that yum, dnf and scripts add
)
_CREDENTIAL_HEADER = re.compile(r"auth|cookie|credential|key|password|secret|session|signature|token|^origin$")
_ACCESS_KEY = re.compile(r"A[KS]IA[A-Z0-9]{16}|(?i:x-amz-(credential|signature|security-token)|AWS4-HMAC)")
_PASSED = (
    *("accept", "accept-encoding", "cache-control", "pragma", "range", "user-agent"),
    *("if-match", "if-modified-since", "if-none-match", "if-range", "if-unmodified-since"),
)


@dataclass(frozen=True, slots=True)
class Download:
    """A request for a public file; nothing else of the original request leaves the machine."""

    method: str
    name: str
    target: str
    """The path and the query, as sent."""
    headers: Mapping[str, str]
    bucket: str
    """Empty for a site other than S3."""


def public_download(method: str, target: str, headers: Mapping[str, str]) -> Download | None:
    """Return the download that a request is, or None if there is any doubt. The names of `headers` are in lower case.

    >>> public_download("GET", "/tools/cli.zip", {"host": "s3.amazonaws.com"}).bucket
    'tools'
    >>> public_download("GET", "/?Action=DescribeInstances", {"host": "ec2.amazonaws.com"}) is None
    True
    """
    has_body = headers.get("content-length", "0") not in ("", "0") or "transfer-encoding" in headers
    if method not in ("GET", "HEAD") or has_body or not _TARGET.fullmatch(target):
        return None
    texts = [unquote(target), *headers.values()]
    if any(map(_CREDENTIAL_HEADER.search, headers)) or any(map(_ACCESS_KEY.search, texts)):
        return None
    path, _, query = target.partition("?")
    if not all(_PARAMETERS.fullmatch(pair.partition("=")[0]) for pair in re.split("[&;]", query) if pair):
        return None
    if {".", ".."} & set(re.split(r"[/\\]", unquote(path))):  # they could lead to another bucket
        return None
    name = re.sub(r"\.?(:(80|443))?\Z", "", headers.get("host", "").lower())
    if _SITE.fullmatch(name):
        bucket = ""
    elif not (s3 := _S3.fullmatch(name)) or not re.fullmatch(_BUCKET, bucket := s3["bucket"] or _first_part(path)):
        return None
    return Download(method, name, target, {key: headers[key] for key in _PASSED if key in headers}, bucket)


def _first_part(path: str) -> str:
    return path.split("/")[1].lower()
