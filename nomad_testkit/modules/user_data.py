"""User data as EC2 and cloud-init handle it: bytes, whose beginning says what cloud-init does with them."""

import codecs
import zlib

lazy import yaml

from nomad_testkit.modules.cluster_tables import Fault

GZIP = b"\x1f\x8b"
HEADERS = (
    b"#!",
    b"#cloud-config",
    b"#cloud-boothook",
    b"#include",
    b"#part-handler",
    b"#upstart-job",
    b"## template: jinja",
)
"""The beginnings of formats that cloud-init handles, also as a prefix, as in ``#cloud-config-archive``
(https://docs.cloud-init.io/en/latest/explanation/format.html)."""
_MIME = b"mime-version:"
_MIME_WITHIN = 4096
"""The number of bytes in which cloud-init looks for a MIME header."""
_MOST_UNPACKED = 16 * 1024 * 1024
_EXPECTED = (
    "a beginning that cloud-init handles: #! and an interpreter, #cloud-config, #include, #cloud-boothook, "
    "#part-handler, ## template: jinja, a MIME header, or gzip of one of them"
)


def is_compressed(data: bytes) -> bool:
    """Return whether user data is compressed with gzip.

    >>> is_compressed(b"#!/bin/sh")
    False
    """
    return data.startswith(GZIP)


def user_data_fault(data: bytes) -> Fault | None:
    """Return why an instance would never run its user data, or None; empty user data is no fault.

    >>> user_data_fault(b"echo hello")[1]
    "b'echo hello', which cloud-init ignores"
    """
    if not data:
        return None
    where, whole = "", True
    if is_compressed(data):
        where = "gzip of "
        try:
            unpacking = zlib.decompressobj(wbits=31)
            data = unpacking.decompress(data, _MOST_UNPACKED)
        except zlib.error as error:
            return "user_data", f"gzip that is damaged ({error})", "the complete output of gzip"
        if not unpacking.eof and not unpacking.unconsumed_tail:
            return "user_data", "gzip that is cut off", "the complete output of gzip"
        whole = unpacking.eof
    if data.startswith(codecs.BOM_UTF8):
        found = f"{where}text that begins with a byte order mark of UTF-8"
        return "user_data", found, "UTF-8 without a byte order mark, which would precede the first line"
    try:
        # cloud-init decodes all of it as UTF-8; otherwise it finds no type, or cannot write the script.
        codecs.getincrementaldecoder("utf-8")().decode(data, final=whole)
    except UnicodeDecodeError as error:
        found = f"{where}bytes that are not UTF-8, the first of them {data[error.start]:#04x} at offset {error.start}"
        return "user_data", found, "UTF-8, because cloud-init runs nothing else; other bytes can be encoded with base64"
    first = data.split(b"\n", 1)[0]
    shown = f"{where}{first[:40]!r}"
    if data.startswith(b"#!"):
        if first.endswith(b"\r"):
            expected = "lines that end in LF only: the CR would be part of the interpreter's name"
            return "user_data", f"{shown}, a first line that ends in CRLF", expected
        if not first[2:].strip():
            return "user_data", f"{shown}, which names no interpreter", "one, such as #!/bin/bash"
        return None
    stripped = data.lstrip()
    if stripped.startswith(b"#!"):
        return "user_data", f"{where}white space before #!", "#! as the first two bytes"
    if whole and stripped.lower().split(maxsplit=1)[:1] == [b"#cloud-config"] and (fault := _yaml_fault(data.decode())):
        return "user_data", f"{where}#cloud-config that is not YAML: {fault}", "YAML, or cloud-init ignores all of it"
    if stripped.lower().startswith(HEADERS) or _MIME in data[:_MIME_WITHIN].lower():
        return None
    return "user_data", f"{shown}, which cloud-init ignores", _EXPECTED


def _yaml_fault(text: str) -> str | None:
    """Return why cloud-init's parser cannot read a cloud-config, with the line; None if it can."""
    try:
        yaml.safe_load(text)
    except yaml.YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        problem = getattr(error, "problem", None) or str(error).splitlines()[0]
        return f"{problem} (line {mark.line + 1})" if mark else problem
    return None
