"""Which release a lookup asks for, and the names that would satisfy it."""

import re
from pathlib import Path

import pytest

from nomad_testkit.downloads.source_images import catalogue
from nomad_testkit.downloads.source_images.lookup import AMAZON_LINUX, CANONICAL, DEBIAN, Lookup
from nomad_testkit.programs import run

UBUNTU = "https://cloud-images.ubuntu.com"
NOBLE = f"{UBUNTU}/releases/noble/release/ubuntu-24.04-server-cloudimg-amd64.img"
JAMMY = f"{UBUNTU}/releases/jammy/release/ubuntu-22.04-server-cloudimg-amd64.img"
TRIXIE = "https://cloud.debian.org/images/cloud/trixie/latest/debian-13-ec2-amd64.tar.xz"
AL2023 = "https://cdn.amazonlinux.com/al2023/os-images/latest/kvm/al2023-kvm-*-x86_64.xfs.gpt.qcow2"


@pytest.fixture(autouse=True)
def on_amd64(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("platform.machine", lambda: "x86_64")


def named(owner: str, name: str, architecture: str = "") -> Lookup:
    return Lookup((owner,), (name,), architecture=architecture)


def parameter(path: str) -> Lookup:
    return Lookup(parameter=f"/aws/service/{path}")


@pytest.mark.parametrize(
    ("lookup", "url"),
    [
        (named(CANONICAL, "ubuntu/images/hvm-ssd-gp3/ubuntu-noble-24.04-amd64-server-*"), NOBLE),
        (named("amazon", "ubuntu/images/hvm-ssd*/ubuntu-*-24.04-*-server-*"), NOBLE),
        (named(CANONICAL, "ubuntu/images/*ubuntu-jammy-22.04-amd64-server-*"), JAMMY),
        (named(CANONICAL, "*22.04*"), JAMMY),
        (named(CANONICAL, "*22.04*", "arm64"), JAMMY.replace("amd64", "arm64")),
        (named(CANONICAL, "ubuntu/images/hvm-ssd/ubuntu-jammy-22.04-amd64-server-2026*"), JAMMY),
        (
            named(CANONICAL, "ubuntu/images/hvm-ssd/ubuntu-jammy-22.04-amd64-server-20240207.1"),
            JAMMY.replace("release/", "release-20240207.1/"),
        ),
        (
            named(CANONICAL, "ubuntu-minimal/images/hvm-ssd-gp3/ubuntu-resolute-26.04-amd64-minimal-*"),
            f"{UBUNTU}/minimal/releases/resolute/release/ubuntu-26.04-minimal-cloudimg-amd64.img",
        ),
        (Lookup((CANONICAL,), regexes=(r"^ubuntu/.*-noble-.*-\d{8}$",)), NOBLE),
        (parameter("canonical/ubuntu/server/24.04/stable/current/amd64/hvm/ebs-gp3/ami-id"), NOBLE),
        (
            parameter("canonical/ubuntu/server/jammy/stable/20240301/amd64/hvm/ebs-gp2/ami-id"),
            JAMMY.replace("release/", "release-20240301/"),
        ),
        (named(DEBIAN, "debian-13-*"), TRIXIE),
        (parameter("debian/release/trixie/latest/amd64"), TRIXIE),
        (named("amazon", "al2023-ami-2023.*-x86_64"), AL2023),
        (named(AMAZON_LINUX, "al2023-ami-minimal-*-kernel-6.12-*"), AL2023),
        (parameter("ami-amazon-linux-latest/al2023-ami-kernel-default-x86_64"), AL2023),
        # AWS has no such image either.
        (named(CANONICAL, "ubuntu/images/hvm-ssd/ubuntu-noble-24.04-amd64-server-*"), None),
        (named(DEBIAN, "ubuntu/images/*"), None),
        (named("self", "ubuntu/images/*"), None),
        (named("amazon", "*19.04*"), None),
        (
            named("amazon", "*18.04*"),
            "https://cloud-images.ubuntu.com/releases/bionic/release/ubuntu-18.04-server-cloudimg-amd64.img",
        ),
        (
            named("amazon", "*xenial*"),
            "https://cloud-images.ubuntu.com/releases/xenial/release/ubuntu-16.04-server-cloudimg-amd64-disk1.img",
        ),
        (
            named("amazon", "*amzn2-ami-hvm-*"),
            "https://cdn.amazonlinux.com/os-images/latest/kvm/amzn2-kvm-*-x86_64.xfs.gpt.qcow2",
        ),
        (
            named("amazon", "amzn2-ami-kernel-5.10-hvm-2.0.20230307.0-*"),
            "https://cdn.amazonlinux.com/os-images/2.0.20230307.0/kvm/amzn2-kvm-*-x86_64.xfs.gpt.qcow2",
        ),
        (named("amazon", "amzn2-ami-ecs-hvm-*"), None),
        (named("amazon", "al2023-ami-ecs-hvm-*"), None),
        (Lookup((CANONICAL,)), None),
        (parameter("canonical/ubuntu/eks/22.04/1.29/stable/current/amd64/hvm/ebs-gp2/ami-id"), None),
    ],
    ids=str,
)
def test_a_lookup_leads_to_the_vendors_file(lookup: Lookup, url: str | None) -> None:
    wanted = catalogue.find(lookup)
    assert (wanted and wanted.release.url(wanted.serial)) == url


@pytest.mark.parametrize(
    ("lookup", "name"),
    [
        (named(CANONICAL, "*22.04*"), "ubuntu/images/hvm-ssd/ubuntu-jammy-22.04-amd64-server-00000000"),
        (named("self", "base-*-v?"), "base-0-v0"),
        (Lookup(regexes=(r"^(fedora|centos)-\d{2}\.[a-z]+(-beta)?-.*$",)), "fedora-00.a-"),
        (Lookup(names=("base-*",), regexes=("gpu",)), "base-gpu"),
        (Lookup(regexes=(r"\pL",)), ""),
    ],
    ids=str,
)
def test_an_example_name_matches_its_lookup(lookup: Lookup, name: str) -> None:
    assert catalogue.example_name(lookup) == name


def test_the_bundled_keys_are_the_vendors(tmp_path: Path) -> None:
    def fingerprints(key: Path) -> list[str]:
        listed = run("gpg", "--homedir", tmp_path, "--with-colons", "--show-keys", key)
        return re.findall(r"^fpr:+(\w+)", listed, re.MULTILINE)

    keys = {release.vendor.owner: release.vendor.key for release in catalogue.CATALOGUE}
    assert {owner: key and fingerprints(key) for owner, key in keys.items()} == {
        CANONICAL: ["D2EB44626FDDC30B513D5BB71A5D6C4C7DB87C81"],
        AMAZON_LINUX: ["B21C50FA44A99720EAA72F7FE951904AD832C631", "99E617FE5DB527C0D8BD5F8E11CF1F95C87F5B1A"],
        DEBIAN: None,
    }
