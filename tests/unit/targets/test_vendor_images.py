"""Downloading, verifying, storing and refreshing a vendor's image, against a mirror with the vendors' layouts."""

import random
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.fakes import vendor_mirror
from support.fakes.file_site import BREAKS_OFF, FileSite
from support.fakes.release_keys import SigningKeys
from support.fakes.vendor_mirror import ARCH
from support.labs.source_lab import mirror  # noqa: F401

from nomad_testkit.downloads.architecture import ON_EC2
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.source_images import catalogue
from nomad_testkit.downloads.source_images.lookup import AMAZON_LINUX, CANONICAL, DEBIAN, Lookup
from nomad_testkit.downloads.source_images.published import KEY_VARIABLE, SourceRefused
from nomad_testkit.downloads.source_images.transfer import SourceUnavailable
from nomad_testkit.targets.embedded.imported import ROOT, imported_images
from nomad_testkit.targets.embedded.vendor_images import VendorImage, vendor_image

pytestmark = pytest.mark.ci


DISK = random.Random(0).randbytes(2**22)
NOBLE = f"ubuntu/images/hvm-ssd-gp3/ubuntu-noble-24.04-{ARCH}-server-"
FOLDER = "/cloud-images.ubuntu.com/releases/noble/release"
IMAGE, SUMS = f"{FOLDER}/ubuntu-24.04-server-cloudimg-{ARCH}.img", f"{FOLDER}/SHA256SUMS"
BEFORE_IMAGE = [0, 0, 0]
"""The requests for the checksums, their signature and the build's number."""


@pytest.fixture
def site(mirror: FileSite) -> FileSite:  # noqa: F811
    assert mirror.sign
    mirror.files = vendor_mirror.ubuntu(DISK, mirror.sign) | vendor_mirror.amazon_linux(DISK, mirror.sign)
    mirror.files |= vendor_mirror.debian(DISK)
    return mirror


def get(url: str, name: str = f"{NOBLE}*", progress: Callable[[str], None] = print) -> VendorImage:
    wanted = catalogue.find(Lookup(("amazon",), (name,)))
    assert wanted
    return vendor_image(wanted, url, progress)


def downloads() -> list[Path]:
    return list(Cache().root.glob("source-images/*/*"))


@pytest.mark.parametrize(
    ("pattern", "name", "owner", "user"),
    [
        (f"{NOBLE}*", f"{NOBLE}20260301", CANONICAL, "ubuntu"),
        (f"{NOBLE}20260301", f"{NOBLE}20260301", CANONICAL, "ubuntu"),
        ("debian-12-*", f"debian-12-{ARCH}-20260210-2384", DEBIAN, "admin"),
        (f"debian-12-{ARCH}-20260210-2384", f"debian-12-{ARCH}-20260210-2384", DEBIAN, "admin"),
        ("al2023-ami-2023*", f"al2023-ami-2023.10.20260216.1-kernel-6.1-{ON_EC2[ARCH]}", AMAZON_LINUX, "ec2-user"),
    ],
)
def test_an_image_is_stored_once_as_its_vendors(site: FileSite, pattern: str, name: str, owner: str, user: str) -> None:
    found = get(site.url, pattern)
    assert (found.name, found.image.name, found.image.owner_id, found.image.user) == (name, name, owner, user)
    assert (found.image.folder / ROOT).read_bytes() == DISK
    assert bool(found.substitutions) == (owner != DEBIAN)  # only Debian publishes the disk of its AMI
    assert get(site.url, pattern) == found
    assert sum(path.endswith((".img", ".xz", ".qcow2")) for path in site.requests) == 1
    assert (imported_images(), downloads()) == ([found.image], [])


@pytest.mark.parametrize(
    ("pattern", "difference"),
    [
        (f"{NOBLE}*", "such as the kernel linux-aws and the SSM agent"),
        ("al2023-ami-2023*", "such as the AWS CLI and the SSM agent"),
        ("al2023-ami-minimal-*", "; it has the standard packages instead of the minimal ones"),
        ("al2023-ami-2023*-kernel-6.12-*", "; it has kernel 6.1 instead of 6.12"),
    ],
)
def test_the_verdict_names_another_flavour(site: FileSite, pattern: str, difference: str) -> None:
    (line,) = get(site.url, pattern).substitutions
    assert line.endswith(difference)


def test_a_folder_is_a_mirror(site: FileSite, tmp_path: Path) -> None:
    for name, content in site.files.items():
        (file := tmp_path / "my mirror" / name[1:]).parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content)
    assert (get((tmp_path / "my mirror").as_uri()).image.folder / ROOT).read_bytes() == DISK


@pytest.mark.parametrize(
    ("fault", "words"),
    [
        ("other image", "has the checksum .* expected"),
        ("short image", "has the checksum .* expected"),
        ("other checksums", "does not match the file"),
        ("foreign signature", "it is signed by"),
        ("no signature", "comes without its signature"),
        ("empty signature", "is no signature"),
        ("vendor's key", "it is signed by .*ubuntu.asc"),
    ],
)
def test_what_the_vendor_did_not_publish_is_refused(
    site: FileSite, release_keys: SigningKeys, monkeypatch: pytest.MonkeyPatch, fault: str, words: str
) -> None:
    site.files |= {
        "other image": {IMAGE: DISK[::-1]},
        "short image": {IMAGE: DISK[:-1]},
        "other checksums": {SUMS: site.files[SUMS] + b"\n"},
        "foreign signature": {f"{SUMS}.gpg": release_keys.sign(site.files[SUMS], "another")},
        "empty signature": {f"{SUMS}.gpg": b""},
    }.get(fault, {})
    if fault in ("no signature", "vendor's key"):
        monkeypatch.delenv(KEY_VARIABLE)
    if fault == "no signature":
        del site.files[f"{SUMS}.gpg"]
    with pytest.raises(SourceRefused, match=words):
        get(site.url)
    assert (imported_images(), downloads()) == ([], [])


def test_amazons_checksums_need_no_signature_but_no_wrong_one(site: FileSite, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(KEY_VARIABLE)
    with pytest.raises(SourceRefused, match="it is signed by"):
        get(site.url, "al2023-*")
    site.files = {path: content for path, content in site.files.items() if not path.endswith(".gpg")}
    said: list[str] = []
    get(site.url, "al2023-*", said.append)
    assert "verified Amazon Linux 2023 by the unsigned SHA256SUMS" in said


@pytest.mark.parametrize(("resumes", "starts"), [(True, [0, 2**21, 3 * 2**20]), (False, [0, 0, 0])])
def test_a_broken_download_goes_on(site: FileSite, resumes: bool, starts: list[int]) -> None:
    site.failures, site.resumes = [*BEFORE_IMAGE, BREAKS_OFF, 503, BREAKS_OFF], resumes
    assert (get(site.url).image.folder / ROOT).read_bytes() == DISK
    assert site.starts[len(BEFORE_IMAGE) :] == starts


@pytest.mark.parametrize(("left", "starts"), [("part", [2**21]), ("damaged part", [2**21, 0]), ("all", [])])
def test_the_next_run_resumes(site: FileSite, left: str, starts: list[int]) -> None:
    site.failures = [*BEFORE_IMAGE, BREAKS_OFF, 503, 503, 503]
    with pytest.raises(SourceUnavailable, match=r"3 attempts in a row \(HTTP 503"):
        get(site.url)
    (part,) = downloads()
    part.write_bytes({"part": part.read_bytes(), "damaged part": bytes(2**21), "all": DISK}[left])
    site.starts.clear()
    assert (get(site.url).image.folder / ROOT).read_bytes() == DISK
    assert (site.starts[len(BEFORE_IMAGE) :], downloads()) == (starts, [])


def test_two_runs_download_once(site: FileSite) -> None:
    with ThreadPoolExecutor() as pool:
        first, second = pool.map(get, [site.url] * 2)
    assert (first, site.requests.count(IMAGE)) == (second, 1)


def test_a_new_build_replaces_all_but_the_last_and_the_pinned(site: FileSite) -> None:
    assert site.sign
    get(site.url, f"{NOBLE}20260301")
    for serial in ("20260401", "20260501", "20260501.1"):
        site.files |= vendor_mirror.ubuntu(serial.encode(), site.sign, serial)
        assert get(site.url).name == NOBLE + serial
    assert {image.name.removeprefix(NOBLE) for image in imported_images()} == {"20260301", "20260501", "20260501.1"}


def test_the_stored_build_serves_without_the_site(site: FileSite) -> None:
    image = get(site.url).image
    site.files.clear()
    for url in (site.url, "off"):
        found = get(url)
        assert found.image == image
        assert found.substitutions[0].startswith(f"the stored {image.name} stands in for the latest build of Ubuntu")


def test_an_image_that_cannot_be_had_says_why(site: FileSite, monkeypatch: pytest.MonkeyPatch) -> None:
    def why(name: str = f"{NOBLE}*", url: str = site.url) -> str:
        with pytest.raises(SourceUnavailable) as caught:
            get(url, name)
        return str(caught.value)

    assert why(url="off") == "the setting source_mirror is off"
    assert "and this machine runs" in why("*noble*-arm64-*" if ARCH == "amd64" else "*noble*-amd64-*")
    assert site.requests == []
    assert "does not match the latest build of Ubuntu 24.04, 20260301" in why(f"{NOBLE}2025*")
    assert "/releases/jammy/release/SHA256SUMS: HTTP 404" in why("*jammy*")
    monkeypatch.setattr("nomad_testkit.downloads.source_images.transfer.free_bytes", lambda path: 2**20)
    assert "needs 4 MiB in" in why()
    site.files[SUMS] = b"<html>This site is blocked.</html>"
    assert "lists no ubuntu-24.04" in why()
    assert imported_images() == []
