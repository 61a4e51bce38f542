"""Download an official release, and check it against its signed SHA256SUMS."""

import contextlib
import json
import os
import re
import shutil
import zipfile
from collections.abc import Iterator
from pathlib import Path

from nomad_testkit.downloads.agents.binary import Product, sha256_of
from nomad_testkit.downloads.agents.versions import finals, licence, newest
from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.downloads.sites import verify_signature
from nomad_testkit.downloads.source_images import transfer
from nomad_testkit.downloads.source_images.transfer import Site, SourceUnavailable
from nomad_testkit.errors import AgentSourceError, errors_as
from nomad_testkit.events import Progress
lazy from nomad_testkit.downloads.web import download_session

OFFICIAL_SITE = "https://releases.hashicorp.com"
SITE_VARIABLE = "NOMAD_TESTKIT_RELEASES_URL"
"""The site with the releases of Consul, Nomad, Vault and Packer (default: https://releases.hashicorp.com)."""

KEY_VARIABLE = "NOMAD_TESTKIT_RELEASES_KEY"
"""The file with the public key of that site's releases (default: HashiCorp's key)."""
OPENTOFU_SITE = "https://github.com/opentofu/opentofu/releases/download"
OPENTOFU_SITE_VARIABLE = "NOMAD_TESTKIT_OPENTOFU_URL"
"""The site with the releases of OpenTofu (default: https://github.com/opentofu/opentofu/releases/download)."""

OPENTOFU_KEY_VARIABLE = "NOMAD_TESTKIT_OPENTOFU_KEY"
"""The file with the public key of that site's releases (default: OpenTofu's key)."""
OPENTOFU_KEY = Path(__file__).with_name("opentofu.asc")
"""From https://get.opentofu.org/opentofu.asc; its install-opentofu.sh has the fingerprint and the site's layout."""
_KEY_ID = "72D7468F"
"""The id of HashiCorp's current key, in the name of its signatures.

The plain .sig of old releases is by a revoked key; new releases may have only that one, by the current key.
"""


class ReleaseUnavailable(AgentSourceError):
    """The site is unreachable or lacks this version, so another source may have it."""

    unreachable = ""
    """Why the site cannot be reached, in a few words; empty if it can."""

    @property
    def brief(self) -> str:
        """The reason for a line of progress."""
        return self.unreachable or f"no release: {self}"


def site() -> str:
    """Return the base URL of the release site: $NOMAD_TESTKIT_RELEASES_URL, else the official one."""
    return (os.environ.get(SITE_VARIABLE) or OFFICIAL_SITE).rstrip("/")


def _folder(name: Product, version: str) -> str:
    if name == "tofu":
        return f"{(os.environ.get(OPENTOFU_SITE_VARIABLE) or OPENTOFU_SITE).rstrip('/')}/v{version}"
    return f"{site()}/{name}/{version}"


def published_sha256(name: Product, version: str) -> str:
    """Return the checksum of a release's zip from NAME_VERSION_SHA256SUMS on its release site.

    Raises ReleaseUnavailable if the site is unreachable (after about 3 s) or lacks the release, and AgentSourceError if
    SHA256SUMS is not signed with its maker's key, or the one that the environment names for the site.
    """
    url = f"{_folder(name, version)}/{name}_{version}_SHA256SUMS"

    content = _read(url)
    _require_signature(name, url, content)
    wanted = zip_name(name, version)
    for line in content.decode(errors="replace").splitlines():
        sha256, _, file_name = line.partition(" ")
        if file_name.strip() == wanted and re.fullmatch(r"[0-9a-f]{64}", sha256):
            return sha256
    raise ReleaseUnavailable(f"{url} lists no {wanted}")


def newest_version(name: Product) -> str:
    """Return the newest version that the release site has, without previews and other editions.

    Raises AgentSourceError if the site does not say it.
    """
    url = f"{site()}/{name}/index.json"
    try:
        content = _read(url)
        return newest(json.loads(content)["versions"])
    except (ReleaseUnavailable, ValueError, KeyError, TypeError) as error:
        reason = error if isinstance(error, ReleaseUnavailable) else f"{url} is no list of releases: {error!r}"
        raise AgentSourceError(f"the newest version of {name} is unknown: {reason}; name a version") from error


def versions_if_reachable(name: Product) -> list[str]:
    """List the site's final versions, or none unless it responds at the first try and without delay."""
    try:
        with download_session() as session:
            return finals(
                session.get(f"{site()}/{name}/index.json", timeout=transfer.CONNECT_SECONDS).json()["versions"]
            )
    except OSError, ValueError, KeyError, TypeError:
        return []


def _require_signature(name: Product, url: str, sums: bytes) -> None:
    variable = OPENTOFU_KEY_VARIABLE if name == "tofu" else KEY_VARIABLE
    own = os.environ.get(variable)
    remedy = f"do not trust that site, or name the file with its public key in ${variable}"
    if name == "tofu":  # its .sig is cosign's
        own, endings = own or str(OPENTOFU_KEY), ["gpgsig"]
    else:
        endings = ["sig"] if own else [f"{_KEY_ID}.sig", "sig"]
    try:
        signature = _signature([f"{url}.{ending}" for ending in endings])
    except ReleaseUnavailable as error:
        raise AgentSourceError(f"{url} comes without its signature: {error}; {remedy}") from error
    verify_signature(url, sums, signature, own, error=AgentSourceError, remedy=remedy)


def _signature(urls: list[str]) -> bytes:
    """Return the first signature that the site has."""
    for url in urls[:-1]:
        with contextlib.suppress(ReleaseUnavailable):
            return _read(url, reached=True)
    return _read(urls[-1], reached=True)


def download(name: Product, version: str, sha256: str, folder: Path, progress: Progress) -> Path:
    """Download the release's binary into `folder` and return its path.

    Raises AgentSourceError if the zip's checksum is not `sha256` or the zip lacks the binary, and ReleaseUnavailable if
    it cannot be downloaded.
    """
    archive = folder / zip_name(name, version)
    url = f"{_folder(name, version)}/{archive.name}"
    with _as_unavailable():
        Site(reached=True).download(url, archive, f"{name} {version} ({licence(name, version)})", progress)
    digest = sha256_of(archive)
    if digest != sha256:
        variable = OPENTOFU_SITE_VARIABLE if name == "tofu" else SITE_VARIABLE
        raise AgentSourceError(
            f"{url} has the SHA-256 {digest}; expected {sha256} by its SHA256SUMS. Try again; if it is the "
            f"same, do not trust that site: name a binary of your own, or another site in ${variable}"
        )
    with (
        errors_as(AgentSourceError, f"{url} holds no {name} binary", zipfile.BadZipFile, KeyError),
        zipfile.ZipFile(archive) as opened,
        opened.open(name) as source,
        (folder / name).open("wb") as target,
    ):
        shutil.copyfileobj(source, target)
    archive.unlink()
    (folder / name).chmod(0o755)
    return folder / name


def zip_name(name: Product, version: str) -> str:
    """Return the name of a release's file for this machine."""
    return f"{name}_{version}_linux_{machine_architecture()}.zip"


def _read(url: str, *, reached: bool = False) -> bytes:
    with _as_unavailable():
        return Site(reached=reached).read(url)


@contextlib.contextmanager
def _as_unavailable() -> Iterator[None]:
    try:
        yield
    except SourceUnavailable as error:
        unavailable = ReleaseUnavailable(str(error))
        unavailable.unreachable = error.unreachable
        raise unavailable from error
