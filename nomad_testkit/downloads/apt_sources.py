"""Debian's archives for the base image: those that this machine downloads from, and those that its hosts can use."""

import os
import platform
import re
import socket
import tempfile
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from nomad_testkit import programs
from nomad_testkit.errors import TestkitError

SUITE = "bookworm"
# Like mmdebstrap, this does without the proxies, logins and hooks of this machine's apt.
_PROBE_CONFIG = """Dir::Etc "{0}"; Dir::Cache "{0}"; Dir::State "{0}"; Dir::State::status "/dev/null";
APT::Sandbox::User "root"; APT::Update::Error-Mode "any"; Acquire::Retries "1"; Acquire::http::Timeout "15";
"""


@dataclass(frozen=True, slots=True)
class Archives:
    """The URIs of Debian's main archive and of its security updates."""

    main: str
    security: str | None

    def lines(self) -> list[str]:
        """Return the entries for sources.list(5)."""
        suites = {SUITE: self.main, f"{SUITE}-updates": self.main, f"{SUITE}-security": self.security}
        return [f"deb [signed-by={programs.KEYRING}] {uri} {suite} main" for suite, uri in suites.items() if uri]

    def write(self, file: Path) -> None:
        """Write them as a sources.list(5)."""
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("".join(f"{line}\n" for line in self.lines()))


DEBIAN = Archives("http://deb.debian.org/debian", "http://deb.debian.org/debian-security")


def for_machine(mirror: str | None) -> Archives:
    """Choose the user's mirror, else that of this machine's apt if it has the suite, else Debian's own.

    A closed network may have no security updates.
    """
    # Of the repositories for a release of Debian, only Debian's own has one for its updates.
    main = _copying(mirror) if mirror else _first_with(SUITE, _used_by_apt("updates"))
    if main is None or main == DEBIAN.main:
        return DEBIAN
    candidates = [*_used_by_apt("security"), f"{main.rstrip('/')}-security", str(DEBIAN.security)]
    return Archives(main, _first_with(f"{SUITE}-security", candidates))


def for_hosts(archives: Archives) -> Archives:
    """Replace the archives that work only on this machine by Debian's own."""
    if _is_only_here(archives.main):
        return DEBIAN
    if archives.security and _is_only_here(archives.security):
        return Archives(archives.main, DEBIAN.security)
    return archives


def _used_by_apt(kind: str) -> list[str]:
    """List the archives from which this machine gets a suite such as trixie-updates; none unless it runs Debian."""
    try:
        listed = programs.complete("apt-get", "update", "--print-uris")
        release = platform.freedesktop_os_release()
    except OSError, TestkitError:
        return []
    if release.get("ID") != "debian":
        return []
    uris = re.findall(rf"^'(\S+)/dists/{release.get('VERSION_CODENAME')}-{kind}/", listed.stdout, re.MULTILINE)
    return [_copying(uri) for uri in uris]


def _copying(uri: str) -> str:
    """With file:, apt leaves packages where they are, and dpkg would not find them in the new root."""
    return re.sub(r"^file:", "copy:", uri)


def _first_with(suite: str, archives: Iterable[str]) -> str | None:
    """Return the first archive from which apt can download the suite's signed release file."""
    for archive in dict.fromkeys(archives):
        with tempfile.TemporaryDirectory(prefix="nomad-testkit-apt-") as folder, suppress(TestkitError):
            config = Path(folder, "probe.conf")
            config.write_text(_PROBE_CONFIG.format(folder))
            options = f"signed-by={programs.KEYRING} target-=Packages,Translations"
            Path(folder, "sources.list").write_text(f"deb [{options}] {archive} {suite} main\n")
            programs.run("apt-get", "update", env={**os.environ, "APT_CONFIG": str(config)})
            return archive
    return None


def _is_only_here(uri: str) -> bool:
    """Whether a URI needs this machine's files, its transports for apt, one of its addresses or its /etc/hosts."""
    parts = urlsplit(uri)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        return True
    try:
        resolved = socket.getaddrinfo(parts.hostname, 0, type=socket.SOCK_DGRAM)
    except OSError:  # a proxy resolves it
        return False
    for family, kind, _, _, address in resolved:
        with suppress(OSError), socket.socket(family, kind) as probe:
            probe.bind(address)  # succeeds only for an address of this machine
            return True
    return programs.complete("getent", "--service=dns", "ahosts", parts.hostname).returncode != 0
