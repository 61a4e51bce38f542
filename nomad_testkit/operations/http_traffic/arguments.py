"""Read what traffic is to be sent to: the name of a service, or a URL."""

from __future__ import annotations

import re
from collections.abc import Mapping
from urllib.parse import urlsplit

from requests.utils import requote_uri

from nomad_testkit.errors import UsageError
from nomad_testkit.operations.http_traffic.senders import Request


def parse_target(service: object, path: str, headers: Mapping[str, str]) -> tuple[str, Request]:
    """Return the name to show, and the request; that to a service has no address yet."""
    expected = "expected the name of a service, such as job.name, or a URL such as http://example.com/health"
    if not isinstance(service, str) or not service.strip():
        raise UsageError(f"service={service!r}: {expected}")
    if not isinstance(path, str) or not path.startswith("/"):
        raise UsageError(f"path={path!r}: expected a path that begins with /")
    for key, value in headers.items():
        if not (
            re.fullmatch(r"[\w-]+", key, re.ASCII) and isinstance(value, str) and re.fullmatch(r"([!-~][ -~]*)?", value)
        ):
            raise UsageError(f"headers[{key!r}]: expected a header's name, and one line of ASCII text as its value")
    if not re.search("[:/]", service):
        return service, Request("", 0, requote_uri(path), headers)
    try:
        url = urlsplit(service)
        port = url.port or {"http": 80, "https": 443}.get(url.scheme, 0)
    except ValueError:
        raise UsageError(f"service: found a URL with an invalid address or port; {expected}") from None
    if "@" in url.netloc:
        raise UsageError("service: found a URL with a login; expected it in headers={'Authorization': ...}")
    shown = service.partition("?")[0]
    if url.scheme not in ("http", "https") or not re.fullmatch(r"[\w.:-]+", url.hostname or ""):
        raise UsageError(f"service={shown!r}: {expected}")
    if path != "/" and (url.path.strip("/") or url.query):
        raise UsageError(f"found a path in both service={shown!r} and path=; expected only one")
    whole = path if path != "/" else (url.path or "/") + (f"?{url.query}" if url.query else "")
    return shown, Request(url.hostname or "", port, requote_uri(whole), headers, url.scheme)
