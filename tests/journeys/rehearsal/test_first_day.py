"""A user's first day, by the README and without an edit, on a machine like theirs. It has to stay unharmed."""

import re
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.documents import ROOT, blocks
from support.labs.opentofu import get_terraform
from support.labs.stock_machine import KERNEL_PACKAGES, add_job, booted, contained, passed_job
from support.labs.users_machine import FILES, USER, install_users_machine

from nomad_testkit import setup
from nomad_testkit.downloads.cache import Cache

DAY = """\
{install}
typed sudo .venv/bin/nomad-testkit doctor --fix
typed sudo .venv/bin/pytest --pyargs nomad_testkit.suite -m colocated
typed {init}
git add --all
git commit --quiet --message "Test each night"
typed sudo .venv/bin/{doctor}
typed sudo .venv/bin/{nightly}
git switch --quiet --create bucket
echo 'resource "aws_s3_bucket" "logs" {{}}' > terraform/logs.tf
git add --all
git commit --quiet --message "Add a bucket"
typed sudo .venv/bin/{review}
test -z "$(git status --porcelain)"
finish
"""
EXPECTED = (
    r"13 passed, 2 skipped",
    r"passed: .* on this machine; a night on AWS builds the AMI that ships",
    r"passed: .* only a night can ship it",
    r"served: GET 200 \S+/SHA512SUMS python",
    r"served: GET 200 \S+/debian-12-ec2-\w+\.tar\.xz python",
    r"served: GET 200 \S+/nomad_\S+_SHA256SUMS\.sig python",
    r"served: GET 200 \S+/consul_\S+_SHA256SUMS\.sig python",
    r"served: GET 200 \S+/nomad_\S+\.zip curl",  # the template's own download, by egress
)
PROVIDER = r"served: GET 200 \S+/terraform-provider-aws_\S+\.zip .*?(OpenTofu|Terraform)/"


def first_day() -> str:
    """Return the script of the day, with the README's commands for a repository."""
    (block,) = [one for one in blocks(ROOT / "README.md") if "nomad-testkit nightly" in one.text]
    commands = [line.partition("#")[0].strip() for line in block.text.splitlines()]
    named = dict(zip(("install", "init", "doctor", "nightly", "review"), commands, strict=True))
    return (FILES / "beginning.sh").read_text() + DAY.format(**named)


def assert_whole_day(console: str, provider_downloads: list[str]) -> None:
    assert [pattern for pattern in EXPECTED if not re.search(pattern, console)] == []
    assert console.count("making the base image") == 1
    assert re.findall(PROVIDER, console) == provider_downloads, "expected one download for each user's cache"


@pytest.fixture
def root() -> Iterator[Path]:
    # Not in /tmp, which is in memory on newer Debian machines.
    with tempfile.TemporaryDirectory(prefix="stock-machine-", dir="/var/tmp") as name:
        yield Path(name, "root")


@pytest.mark.ci
def test_in_a_container(root: Path) -> None:
    install_users_machine("bookworm", root)
    add_job(root, first_day(), user=USER)
    assert_whole_day(passed_job(contained(root)), ["OpenTofu"])


def test_on_debian_13_with_terraform(root: Path) -> None:
    setup.install_programs("qemu-system-x86_64")
    install_users_machine("trixie", root, *KERNEL_PACKAGES, terraform=get_terraform(Cache(), print, "1.15.5"))
    only_v2 = 'test "$(findmnt --noheadings --types cgroup,cgroup2 --output FSTYPE)" = cgroup2\n'
    add_job(root, only_v2 + first_day(), user=USER)
    # With Terraform in PATH, `init` already validates the configuration, and it does not run as root.
    assert_whole_day(passed_job(booted(root)), ["Terraform", "Terraform"])
