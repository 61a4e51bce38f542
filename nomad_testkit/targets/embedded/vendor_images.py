"""Download a vendor's image or a disk of nomad_sources when a lookup asks for it, and store it as `ami import` does."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit import setup
from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.source_images import PROGRAMS
from nomad_testkit.downloads.source_images.catalogue import Release, Wanted
from nomad_testkit.downloads.source_images.published import Build, SourceRefused, downloaded, published, verified
from nomad_testkit.downloads.source_images.transfer import Site, SourceUnavailable
from nomad_testkit.errors import PreflightError, TestkitError, UsageError, errors_as
from nomad_testkit.files.locks import FileLock
from nomad_testkit.settings import NO_DOWNLOADS
from nomad_testkit.settings.source_lines import KEY, SourceLine
from nomad_testkit.targets.embedded import imported
from nomad_testkit.targets.embedded.imported import ImportedImage
lazy from nomad_testkit.events import Progress

_KEPT = 2
"""How many of the latest builds of a release stay: another run may just have chosen the one before the newest."""


@dataclass(frozen=True, slots=True)
class VendorImage:
    """A stored image for a lookup."""

    image: ImportedImage
    name: str
    """The name under which the lookup finds it."""
    substitutions: tuple[str, ...]
    """How it differs from what the lookup gets on AWS."""


def vendor_image(wanted: Wanted, mirror: str | None, progress: Progress) -> VendorImage:
    """Return the latest build that a lookup matches; the stored one if it is current or the site is unreachable.

    Raise SourceUnavailable, or SourceRefused if the site has something that the vendor did not publish.
    """
    release, lines = wanted.release, []
    if release.architecture != machine_architecture():
        raise SourceUnavailable(f"it is for {release.architecture}, and this machine runs {machine_architecture()}")
    known = next((image for image in reversed(stored(release)) if wanted.name_of(image.build["serial"])), None)
    try:
        image = known if known and wanted.serial else _current(wanted, mirror, progress)
    except SourceUnavailable as error:
        if known is None:
            raise
        image = known
        lines.append(f"the stored {image.name} stands in for the latest build of {release.title}: {error}")
    name = wanted.name_of(image.build["serial"])
    file = image.source.rpartition("/")[2]
    if differences := wanted.other_flavour(image.build["serial"], file):
        asked = wanted.lookup if wanted.lookup.parameter else f"the AMI {name}"
        lines.append(f"the vendor's generic cloud image {file} stands in for {asked}: {'; '.join(differences)}")
    return VendorImage(image, name, tuple(lines))


def disk_image(line: SourceLine, mirror: str | None, progress: Progress) -> ImportedImage:
    """Return the disk of a line of nomad_sources, which is downloaded once for each checksum.

    Raise SourceUnavailable, or SourceRefused if the file has another checksum or is no image.
    """
    if image := stored_disk(line):
        return image
    if mirror == NO_DOWNLOADS and not line.is_local:
        raise SourceUnavailable(f"the setting source_mirror is {NO_DOWNLOADS}")
    name = line.url.rpartition("/")[2]
    try:
        with _download_folder("disks", "a disk", progress) as folder:
            if image := stored_disk(line):
                return image
            _install_programs(name)
            image = ImportedImage("", name, user="", source=line.url, build={"disk": line.checksum})
            with verified(Site(), line.url, line.checksum, folder, progress, title=name, by=KEY) as file:
                return imported.unpack_and_store(file, image, progress)
    except UsageError as error:
        raise SourceRefused(f"{KEY}: {line.url} cannot be used: {error}") from error
    except (OSError, PreflightError) as error:
        raise SourceUnavailable(f"{line.url} cannot be imported: {error}") from error


def stored_disk(line: SourceLine) -> ImportedImage | None:
    """Return the disk of a line if it has been downloaded."""
    return next((image for image in imported.imported_images() if image.build.get("disk") == line.checksum), None)


def stored(release: Release) -> list[ImportedImage]:
    """List the stored builds of a release, the newest one last."""
    builds = [image for image in imported.imported_images() if image.build.get("release") == release.latest]
    return sorted(builds, key=_age)


def _age(image: ImportedImage) -> tuple[list[int], int]:
    return [int(number) for number in re.findall(r"\d+", image.build["serial"])], image.build["downloaded"]


def _current(wanted: Wanted, mirror: str | None, progress: Progress) -> ImportedImage:
    release = wanted.release
    if mirror == NO_DOWNLOADS:
        raise SourceUnavailable(f"the setting source_mirror is {NO_DOWNLOADS}")
    build = published(release, wanted.serial, mirror)
    if not wanted.name_of(build.serial):
        raise SourceUnavailable(f"the lookup does not match the latest build of {release.title}, {build.serial}")
    with (
        errors_as(SourceUnavailable, f"{build.url} cannot be imported", OSError, UsageError, PreflightError),
        _download_folder(release.system, release.title, progress) as folder,
    ):
        builds = stored(release)
        if same := next((image for image in builds if image.build["checksum"] == build.checksum), None):
            return same
        count = max((image.build["downloaded"] for image in builds), default=0) + 1
        image = _import(build, folder, {"pinned": bool(wanted.serial), "downloaded": count}, progress)
        for old in [one for one in builds if not one.build["pinned"]][: 1 - _KEPT]:
            imported.delete_image(old)
        return image


def _import(build: Build, folder: Path, facts: dict[str, object], progress: Progress) -> ImportedImage:
    release = build.release
    _install_programs(release.title)
    facts = {"release": release.latest, "serial": build.serial, "checksum": build.checksum, **facts}
    name, vendor = release.names_of(build.serial)[0], release.vendor
    with downloaded(build, folder, progress) as file:
        image = ImportedImage("", name, vendor.owner, vendor.login, source=build.url, build=facts)
        return imported.unpack_and_store(file, image, progress)


def _install_programs(title: str) -> None:
    with errors_as(SourceUnavailable, f"the programs that import {title} cannot be installed", TestkitError):
        setup.install_programs(*PROGRAMS)


@contextmanager
def _download_folder(name: str, title: str, progress: Progress) -> Iterator[Path]:
    """Yield the folder for some downloads, which one process uses at a time."""
    folder = Cache().root / "source-images" / name
    folder.mkdir(parents=True, exist_ok=True)
    lock = FileLock(folder, create=False)
    if not lock.try_acquire():
        progress(f"waiting for another process to download {title}")
    with lock.holding(f"another process to download {title}"):
        yield folder
