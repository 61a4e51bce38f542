"""Find a build on its vendor's site, and download it; the checksum and its signature are verified."""

import fnmatch
import hashlib
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from nomad_testkit.downloads.sites import verify_signature
from nomad_testkit.downloads.source_images.catalogue import Release, Vendor
from nomad_testkit.downloads.source_images.lookup import ANY_DIGIT
from nomad_testkit.downloads.source_images.transfer import NoSuchFile, Site, SourceUnavailable, mirrored
from nomad_testkit.errors import ImageError
from nomad_testkit.events import Progress

KEY_VARIABLE = "NOMAD_TESTKIT_SOURCE_KEY"
"""The file with the public key that signs the checksums of a mirror of source images (default: the vendors' keys)."""


class SourceRefused(ImageError):
    """A site has something else than its vendor published. Nothing takes its place, so that somebody notices."""


@dataclass(frozen=True, slots=True)
class Build:
    """One build of a release, as its site lists it."""

    release: Release
    serial: str
    url: str = field(repr=False)
    checksum: str
    signed: bool
    site: Site


def published(release: Release, serial: str, mirror: str | None) -> Build:
    """Return a build, or for an empty `serial` the latest one. Raise SourceUnavailable or SourceRefused."""
    site, vendor = Site(), release.vendor
    folder, _, pattern = mirrored(release.url(serial), mirror).rpartition("/")
    url = f"{folder}/{vendor.sums}"
    sums = site.read(url)
    listed = checksums(sums.decode(errors="replace"), vendor.algorithm)
    if not (files := sorted(fnmatch.filter(listed, pattern))):  # also the page of a proxy that blocks the site
        raise SourceUnavailable(f"{url} lists no {pattern}")
    signed = _check_signature(site, url, sums, vendor)
    serial = serial or _serial(site, release, folder, files[0])
    return Build(release, serial, f"{folder}/{files[0]}", listed[files[0]], signed, site)


def checksums(text: str, algorithm: str) -> dict[str, str]:
    """Parse the output of sha256sum or sha512sum; names with a directory are left out."""
    digits = 2 * hashlib.new(algorithm).digest_size
    lines = re.findall(rf"^([0-9a-fA-F]{{{digits}}}) [ *]([\w.+-]+)\r?$", text, re.MULTILINE)
    return {name: checksum.lower() for checksum, name in lines}


def _serial(site: Site, release: Release, folder: str, file: str) -> str:
    """Return the number of the latest build; zeros if the site does not have it, since it only names the image."""
    text = file
    if release.serial_file:
        with suppress(NoSuchFile):
            text = site.read(f"{folder}/{release.serial_file}").decode(errors="replace")
    found = re.search(f"{re.escape(release.before_serial)}({release.vendor.serial})", text)
    return found[1] if found else release.vendor.shapes[0].replace(ANY_DIGIT, "0")


def _check_signature(site: Site, url: str, sums: bytes, vendor: Vendor) -> bool:
    """Return whether the checksums are signed. Raise SourceRefused if the signature is wrong, or wrongly missing."""
    if vendor.key is None:
        return False
    own = os.environ.get(KEY_VARIABLE)
    remedy = f"do not trust that site, or name the file with its public key in ${KEY_VARIABLE}"
    try:
        signature = site.read(f"{url}.gpg")
    except NoSuchFile as error:
        if vendor.always_signs or own:
            raise SourceRefused(f"{url} comes without its signature: {error}; {remedy}") from None
        return False
    verify_signature(url, sums, signature, own or vendor.key, error=SourceRefused, remedy=remedy)
    return True


@contextmanager
def downloaded(build: Build, folder: Path, progress: Progress) -> Iterator[Path]:
    """Yield the verified file of a build; see `verified`."""
    title, vendor = build.release.title, build.release.vendor
    checksum = f"{vendor.algorithm}:{build.checksum}"
    with verified(build.site, build.url, checksum, folder, progress, title=title, by=f"its {vendor.sums}") as file:
        progress(f"verified {title} by {'the signed' if build.signed else 'the unsigned'} {vendor.sums}")
        yield file


@contextmanager
def verified(
    site: Site, url: str, checksum: str, folder: Path, progress: Progress, *, title: str, by: str
) -> Iterator[Path]:
    """Yield a download with a checksum such as ``sha256:...``, in the caller's own folder; delete it afterwards.

    `by` is the checksum's origin. A part stays for the next call to resume.
    Raise SourceUnavailable, SourceRefused or OSError.
    """
    algorithm, _, expected = checksum.partition(":")
    file = folder / f"{expected[:12]}-{url.rpartition('/')[2]}"
    for other in set(folder.iterdir()) - {file}:  # parts of earlier builds
        other.unlink()
    # What an earlier process left may be damaged, so it gets a second attempt from the start.
    for _attempt in range(1 + file.exists()):
        site.download(url, file, title, progress)
        with file.open("rb") as opened:
            found = hashlib.file_digest(opened, algorithm).hexdigest()
        if found == expected:
            break
        file.unlink()
    else:
        raise SourceRefused(
            f"{url} has the checksum {found}; expected {expected} by {by}. Try again; "
            "if it is the same, do not trust that site"
        )
    try:
        yield file
    finally:
        file.unlink(missing_ok=True)
