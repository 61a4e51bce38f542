"""What an instance's user data expects of its hardware, where a host can have only one of two forms."""

import base64
import contextlib
import re
import zlib

_FORMATS = re.compile(rb"\b(mkfs|mke2fs|fs_setup)\b")
_ENCODED = re.compile(rb"(?:[A-Za-z0-9+/]{40,}\s*)+[A-Za-z0-9+/]*={0,2}")
_MOST = 1 << 20  # bytes of a compressed part


def formats_volumes(user_data: object) -> bool:
    """Whether user data in base64 makes a file system, and so takes a volume for a block device.

    >>> formats_volumes(base64.b64encode(b"#!/bin/sh\\nmkfs.xfs /dev/sdf").decode()), formats_volumes(None)
    (True, False)
    """
    return _FORMATS.search(_text(str(user_data or "").encode())) is not None


def names_ens5(user_data: object) -> bool:
    """Whether user data in base64 uses the name that most distributions give the first interface of Nitro."""
    return re.search(rb"\bens5\b", _text(str(user_data or "").encode())) is not None


def decompressed(data: bytes) -> bytes:
    """Return the first MiB of what gzip has compressed; other data stays as it is."""
    with contextlib.suppress(zlib.error):
        return zlib.decompressobj(16 + zlib.MAX_WBITS).decompress(data, _MOST)
    return data


def _text(encoded: bytes, depth: int = 3) -> bytes:
    """Decode base64 and gzip, also of MIME parts and of the files of a cloud-config."""
    try:
        text = decompressed(base64.b64decode(encoded + b"=="))
    except ValueError:
        return b""
    return b"\n".join([text, *(_text(part, depth - 1) for part in (_ENCODED.findall(text) if depth > 1 else ()))])
