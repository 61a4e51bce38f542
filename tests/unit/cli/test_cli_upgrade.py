"""A night keeps its configuration with its AMI, and compares both with the last good ones."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from command_line import call
from configurations import write
from made_nights import Nights

from nomad_testkit.amis.inspection.difference import FileChange
from nomad_testkit.amis.keep import COMMIT_TAG
from nomad_testkit.files.git import git
from nomad_testkit.nightly import preflight

MAIN = """variable "ami_id" {}
variable "size" { default = 1 }
module "group" { source = "./group" }
resource "aws_instance" "nomad" { ami = var.ami_id }
output "name" { value = "a" }
"""
VERSIONS = {"provider registry.opentofu.org/hashicorp/aws": "6.0.0"}
BOOT = Path("infra/boot.sh")


def commit() -> None:
    git(Path(), "init", "-q")
    git(Path(), "add", "infra")
    git(Path(), "-c", "user.name=a", "-c", "user.email=a@example.com", "commit", "-qm", "a")


@pytest.fixture(autouse=True)
def repository(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> None:
    write(Path("infra"), main=MAIN)
    write(Path("infra/group"), main='variable "disk" { default = 8 }')
    BOOT.write_text("first")
    Path("pytest.ini").write_text("[pytest]\nnomad_example = infra\n")
    nights.example = "Terraform"
    monkeypatch.setattr(preflight, "validate_example", lambda *_: VERSIONS)
    commit()


@pytest.mark.parametrize("keeps_state", [True, False])
def test_the_upgrade_starts_from_the_last_good_configuration(nights: Nights, keeps_state: bool) -> None:
    nights.night(True)
    for text, passes, start in (("red", False, "first"), ("second", True, "first"), ("third", False, "second")):
        BOOT.write_text(text)
        commit()
        if not keeps_state:
            shutil.rmtree("state")
        nights.night(passes)
        assert (nights.old_user_data, [one and one.versions for one in nights.old_inputs]) == ([start], [VERSIONS])
    assert [file.read_text() for file in Path("state").rglob("boot.sh")] == (["second"] if keeps_state else [])


def test_the_last_good_ami_can_be_given_with_a_new_configuration(nights: Nights) -> None:
    ami = nights.night(True)["ami"]
    BOOT.write_text("second")
    nights.night(True, "--ami", ami)
    assert (nights.old_user_data, len(list(Path("state").rglob("boot.sh")))) == (["first"], 1)


@pytest.mark.parametrize("is_committed", [True, False])
def test_a_lost_configuration_is_red_until_that_is_accepted(nights: Nights, is_committed: bool) -> None:
    if not is_committed:
        BOOT.write_text("at a desk")
    nights.night(True)
    shutil.rmtree("state")
    if is_committed:  # as in a shallow clone
        shutil.rmtree(".git")
        BOOT.write_text("second")
        commit()
    (failure,) = nights.lost()["failures"]
    assert "neither stored here nor in git" in failure["cause"]
    assert call("accept", "--all", "--reason", "Once.").exit_code == 0
    assert nights.night(True)["releasable"]


def test_an_ami_of_an_earlier_release_needs_no_configuration(nights: Nights) -> None:
    nights.ec2.delete_tags(Resources=[nights.night(True)["ami"]], Tags=[{"Key": COMMIT_TAG}])
    shutil.rmtree("state/nights")
    assert "the upgrade is not tested" in str(nights.night(True)["notes"])


@pytest.mark.parametrize(
    ("file", "old", "new", "is_published", "key"),
    [
        ("main.tf", '"size"', '"number"', False, "the variable size"),
        ("main.tf", '"name"', '"title"', False, "the output name"),
        ("group/main.tf", "default = 8", "", True, "the variable disk"),
        ("group/main.tf", '"disk"', '"volume"', False, ""),
    ],
)
def test_callers_must_not_break(nights: Nights, file: str, old: str, new: str, is_published: bool, key: str) -> None:
    if is_published:
        Path("infra/group/README.md").touch()
        commit()
    nights.night(True)
    Path("infra", file).write_text(Path("infra", file).read_text().replace(old, new))
    night = nights.lost() if key else nights.night(True)
    assert [one["key"] for one in night["losses"]] == ([key] if key else [])


def test_the_terminal_has_a_few_changes_and_the_files_have_all(nights: Nights) -> None:
    nights.night(True)
    nights.files = tuple(FileChange(f"/etc/file{number}", "changed") for number in range(30))
    Path("infra/main.tf").write_text(MAIN.replace("= 1", "= 2"))
    result = call("nightly", "--target", "aws")
    assert (result.exit_code, "more in the report" in result.stdout, "file29" in result.stdout) == (0, True, False)
    assert "the default of the variable size was 1, is 2" in result.stdout
    assert all("/etc/file29" in Path("nomad-artifacts", name).read_text() for name in ("report.html", "night.json"))
