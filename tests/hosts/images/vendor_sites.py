"""Packer builds from the vendors' real images. This needs the internet, so only `tox -e vendor-images` collects it."""

from pathlib import Path

import pytest
from support.labs.source_builds import host_of_build

from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.downloads.source_images.catalogue import CATALOGUE, Release
from nomad_testkit.downloads.source_images.published import published
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded.imported import delete_image, imported_images

SUPPORTED = [
    release
    for release in CATALOGUE
    if not release.title.startswith("Ubuntu") or release.words[0] in ("20.04", "22.04", "24.04", "26.04")
]
"""Canonical moves the releases between these to an archive."""
OURS = [release for release in SUPPORTED if release.architecture == machine_architecture()]


def label(release: Release) -> str:
    return f"{release.title.lower().replace(' ', '-')}-{release.architecture}"


@pytest.mark.parametrize("release", OURS, ids=label)
def test_the_site_lists_the_latest_build_also_under_its_number(release: Release) -> None:
    latest = published(release, "", None)
    assert latest.signed == (release.vendor.key is not None)
    assert published(release, latest.serial, None).checksum == latest.checksum


@pytest.mark.usefixtures("state")
@pytest.mark.parametrize("release", OURS, ids=label)
def test_a_build_starts_from_the_vendors_image(
    release: Release, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("NOMAD_TESTKIT_SOURCE_MIRROR")
    settings, vendor = Settings.load(options={"nomad_timeout": "300"}), release.vendor
    try:
        with host_of_build(
            settings, tmp_path, owner=vendor.owner, name=release.names_of("*")[0], login=vendor.login
        ) as host:
            assert len(imported_images()) == 1, "the base image stood in"
            system = host.run('. /etc/os-release && echo "$NAME $VERSION_ID"').stdout.strip()
            assert release.title.startswith(system.replace(" GNU/Linux", ""))
            assert "status: done" in host.run("cloud-init status", check=False).stdout
            assert "MissingAuthenticationToken" in host.run("curl -sS https://ec2.us-east-1.amazonaws.com/").stdout
    finally:
        for image in imported_images():  # a runner has no room for all of them
            delete_image(image)
