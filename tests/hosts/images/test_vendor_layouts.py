"""Packer builds from a mirror with the vendors' layouts, whose disks are made from Debian."""

import subprocess
from pathlib import Path

import pytest
from support.fakes import vendor_disks, vendor_mirror
from support.fakes.file_site import BREAKS_OFF, file_site
from support.fakes.release_keys import SigningKeys
from support.labs.source_builds import host_of_build
from support.labs.stock_roots import has_booted, made_by_mmdebstrap

from nomad_testkit.downloads.source_images.lookup import CANONICAL, DEBIAN
from nomad_testkit.downloads.source_images.published import KEY_VARIABLE
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded.imported import imported_images

KEYS = SigningKeys("mirror")


def sign(content: bytes) -> bytes:
    return KEYS.sign(content, "mirror")


def mirror_for(login: str, root: Path, work: Path) -> dict[str, bytes]:
    if login == "ubuntu":
        return vendor_mirror.ubuntu(vendor_disks.as_ubuntu(root, work).read_bytes(), sign)
    if login == "admin":
        return vendor_mirror.debian(vendor_disks.as_debian(root, work).read_bytes())
    return vendor_mirror.amazon_linux(vendor_disks.as_amazon_linux(root, work).read_bytes(), sign)


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("root")
    archive = made_by_mmdebstrap("bookworm", tmp_path_factory.mktemp("archive") / "root.tar")
    subprocess.run(["bsdtar", "-xpf", archive, "--exclude=^./dev/*", "-C", folder], check=True)
    folder.chmod(0o755)
    return folder


@pytest.mark.usefixtures("state")
@pytest.mark.parametrize(
    ("owner", "name", "login"),
    [
        (CANONICAL, "ubuntu/images/hvm-ssd-gp3/ubuntu-noble-24.04-*-server-*", "ubuntu"),
        (DEBIAN, "debian-12-*", "admin"),
        ("amazon", "al2023-ami-2023.*", "ec2-user"),
    ],
    ids=["ubuntu", "debian", "amazon-linux"],
)
def test_a_build_downloads_its_source(
    root: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, owner: str, name: str, login: str
) -> None:
    (tmp_path / "mirror.asc").write_bytes(KEYS.public("mirror"))
    monkeypatch.setenv(KEY_VARIABLE, str(tmp_path / "mirror.asc"))
    (work := tmp_path / "work").mkdir()
    with file_site() as site:
        site.files, site.failures = mirror_for(login, root, work), [BREAKS_OFF, 0] * 4
        settings = Settings.load(options={"nomad_timeout": "300", "nomad_source_mirror": site.url})
        with host_of_build(settings, tmp_path, owner=owner, name=name, login=login) as host:
            has_booted(host, "systemd-remount-fs", "systemd-growfs")  # /etc/fstab names partitions
            assert host.run(f"cat /{vendor_disks.KERNEL}").stdout == "a kernel"
    assert max(site.starts) > 0, "no download was resumed"
    assert [image.user for image in imported_images()] == [login]
