"""Keep this machine out of what a release has stored for the archive."""

import re
from collections.abc import Collection, Iterator, Mapping
from ipaddress import ip_address, ip_network
from pathlib import Path

from nomad_testkit.redaction import redact

_KEY_ID, _EXAMPLE_KEY_ID = re.compile(r"\bA[KS]IA[A-Z0-9]{16}\b"), "AKIAIOSFODNN7EXAMPLE"
_HOST = re.compile(r"\b[a-z]+://(?:[^/\s\"@]*@)?([\w.-]*\w)")
_FILE_MODE = re.compile(r'"/[^"\n]*": "[0-7]{4}"')
"""In a baseline. That of /etc/security/opasswd looks like a password."""
_OWN_NETWORKS = tuple(map(ip_network, ("127.0.0.0/8", "172.31.0.0/16", "10.77.0.0/24")))
"""Those of the embedded EC2, and of `PlainCluster`."""


def _files(folder: Path) -> list[Path]:
    return sorted(file for file in folder.rglob("*") if file.is_file())


def _as_path(place: Path) -> re.Pattern[str]:
    """Match /src in /src/a, but not in /usr/src or /srcs."""
    return re.compile(rf"(?:(?<!\w)|(?<=\\n)){re.escape(str(place))}(?![\w-])")


def scrub(folder: Path, places: Mapping[Path, str]) -> None:
    """Replace these paths and the ids of access keys in all text files."""
    for file in _files(folder):
        text = file.read_text(encoding="latin-1")
        if "\0" in text:
            continue
        for place in sorted(places, reverse=True):  # a folder comes before its parent
            text = _as_path(place).sub(places[place], text)
        file.write_text(_KEY_ID.sub(_EXAMPLE_KEY_ID, text), encoding="latin-1")


def hosts_in(folder: Path) -> set[str]:
    """Return the host of each URL in a folder's files."""
    return {host for file in _files(folder) for host in _HOST.findall(file.read_text(encoding="latin-1"))}


def _is_simulated(host: str) -> bool:
    try:
        return any(ip_address(host) in network for network in _OWN_NETWORKS)
    except ValueError:
        return bool(re.fullmatch(r"\w+\.(us-east-1\.amazonaws\.com|service\.consul)", host))


def paths_in(folder: Path, places: Collection[Path]) -> Iterator[str]:
    """Yield each of these paths that a file has."""
    for file in _files(folder):
        text = file.read_text(encoding="latin-1")
        for place in places:
            # A database stores its values without a separator.
            if _as_path(place).search(text) or ("\0" in text and str(place) in text):
                yield f"{file.relative_to(folder)} has the path {place}"


def leaks(folder: Path, public_hosts: set[str]) -> Iterator[str]:
    """Yield each secret, and each host that is not known to be public, with its file."""
    for file in _files(folder):
        name, text = file.relative_to(folder), file.read_text(encoding="latin-1").replace(_EXAMPLE_KEY_ID, "")
        text = _FILE_MODE.sub("", text)
        unknown = set(_HOST.findall(text)) - public_hosts
        yield from (f"{name} has the host {host}" for host in sorted(unknown) if not _is_simulated(host))
        for line in sorted(set(redact(text).splitlines()) - set(text.splitlines())):
            yield f"{name} has a secret: {line.strip()[:200]}"
