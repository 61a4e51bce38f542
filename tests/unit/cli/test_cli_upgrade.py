"""A night keeps its configuration with its AMI, and compares both with the last good ones."""

import json
import shutil
from pathlib import Path
from typing import Any

import pytest
from support.cases.configurations import write
from support.command_line import call
from support.commits import encrypt_in_git
from support.fakes.made_nights import Nights

from nomad_testkit.amis.inspection.difference import FileChange
from nomad_testkit.amis.keep import COMMIT_TAG
from nomad_testkit.files.git import git
from nomad_testkit.nightly import preflight
from nomad_testkit.nightly.session import launcher, suites
from nomad_testkit.report.model import RunReport, TestRecord

pytestmark = pytest.mark.ci

MAIN = """variable "ami_id" {}
variable "size" { default = 1 }
module "group" { source = "./group" }
resource "aws_instance" "nomad" { ami = var.ami_id }
output "name" { value = "a" }
"""
VERSIONS = {"provider registry.opentofu.org/hashicorp/aws": "6.0.0"}
BOOT = Path("infra/boot.sh")
NAMED = ("--name", "team")
"""For tests that replace the repository, which changes the default name."""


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


def test_edits_are_listed_if_no_cluster_forms(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> None:
    nights.night(True)
    Path("infra/group/main.tf").write_text('variable "disk" { default = 8 }\nlocals { grace = 10 }\n')
    no_leader = TestRecord("a::b", "error", headline="no leader", reporter="a::b")
    monkeypatch.setattr(
        suites, "run_session", lambda *_, **__: launcher.Tested(1, RunReport("failed", 0, 1, (no_leader,)))
    )
    (entry,) = nights.lost("--culprit-time", "0")["changed"]
    assert (entry.splitlines()[0], "+ locals { grace = 10 }" in entry) == ("infra/group/main.tf", True)


def test_the_last_good_ami_can_be_given_with_a_new_configuration(nights: Nights) -> None:
    ami = nights.night(True)["ami"]
    BOOT.write_text("second")
    nights.night(True, "--ami", ami)
    assert (nights.old_user_data, len(list(Path("state").rglob("boot.sh")))) == (["first"], 1)


@pytest.mark.parametrize("is_committed", [True, False])
def test_a_lost_configuration_is_red_until_that_is_accepted(nights: Nights, is_committed: bool) -> None:
    if not is_committed:
        BOOT.write_text("at a desk")
    nights.night(True, *NAMED)
    shutil.rmtree("state")
    if is_committed:  # as after its history was rewritten
        shutil.rmtree(".git")
        BOOT.write_text("second")
        commit()
    (failure,) = nights.lost(*NAMED)["failures"]
    assert "neither stored here nor in git" in failure["cause"]
    assert call("accept", "--all", "--reason", "Once.").exit_code == 0
    assert nights.night(True, *NAMED)["releasable"]


@pytest.mark.parametrize("can_fetch", [True, False])
def test_a_shallow_clone_without_state_is_red_unless_it_can_fetch(nights: Nights, can_fetch: bool) -> None:
    nights.night(True, *NAMED)
    BOOT.write_text("second")
    commit()
    shutil.rmtree("state")
    Path(".git").rename("origin.git")
    git(Path(), "clone", "-q", "--depth=1", Path("origin.git").resolve().as_uri(), "clone")
    Path("clone/.git").rename(".git")
    if not can_fetch:  # as without credentials
        shutil.rmtree("origin.git")
    before = {file: file.read_bytes() for file in Path(".git").rglob("*") if file.is_file()}
    failures = str((nights.night(True, *NAMED) if can_fetch else nights.lost(*NAMED))["failures"])
    assert nights.old_user_data == (["first"] if can_fetch else [])
    assert ["the upgrade is not tested" in failures, "fetch-depth: 0" in failures] == [not can_fetch] * 2
    assert {file: file.read_bytes() for file in Path(".git").rglob("*") if file.is_file()} == before


def encrypt(text: str) -> None:
    encrypt_in_git(Path(), str(BOOT), "secret.tf")
    git(Path(), "add", ".gitattributes")
    BOOT.write_text(text)
    Path("infra/secret.tf").write_text(f'variable "db" {{ default = "{text}" }}')
    commit()


def files_with(text: str) -> list[Path]:
    files = [file for folder in ("state", "nomad-artifacts") for file in Path(folder).rglob("*") if file.is_file()]
    return [file for file in files if text.encode() in file.read_bytes()]


@pytest.mark.parametrize("keeps_state", [True, False])
def test_a_decrypted_file_is_upgraded_from_but_never_stored(
    nights: Nights, monkeypatch: pytest.MonkeyPatch, keeps_state: bool
) -> None:
    def run_session(*arguments: Any, **options: Any) -> Any:
        assert files_with("swordfish") == []  # CI also caches what a killed night leaves
        return nights.run_session(*arguments, **options)

    monkeypatch.setattr(suites, "run_session", run_session)
    encrypt("swordfish one")
    nights.night(True)
    for text, start in (("swordfish two", "swordfish one"), ("swordfish two", "swordfish two")):
        if text != start:
            encrypt(text)
        if not keeps_state:
            shutil.rmtree("state")
        nights.night(True)
        assert (nights.old_user_data, files_with("swordfish")) == ([start], [])
        assert not Path(nights.given("--nomad-from-infrastructure")[0]).exists()


def test_a_decrypted_file_that_git_never_had_is_todays_on_both_sides(nights: Nights) -> None:
    encrypt("swordfish one")
    BOOT.write_text("swordfish at a desk")
    nights.night(True)
    encrypt("swordfish two")
    assert f"the encrypted {BOOT} has changed" in str(nights.night(True)["notes"])
    assert nights.old_user_data == ["swordfish two"]


def test_plain_text_of_an_earlier_release_is_removed_by_a_red_night_too(nights: Nights) -> None:
    encrypt("swordfish one")
    nights.night(True)
    (withheld,) = Path("state").rglob(".untracked.json")
    withheld.write_text(json.dumps({"files": {}}))
    shutil.copy(BOOT, withheld.parent / Path.cwd().name / BOOT)
    shutil.copytree("infra", f"{withheld.parent}-start/team")
    encrypt("swordfish two")
    assert f"removed the decrypted {BOOT}" in str(nights.night(False))
    assert (nights.old_user_data, files_with("swordfish")) == (["swordfish one"], [])


def test_converted_and_edited_files_are_stored_as_they_are(nights: Nights) -> None:
    Path(".gitattributes").write_text("*.sh eol=crlf\n*.bin filter=lfs\n")
    git(Path(), "config", "filter.lfs.clean", "base64")
    files = {BOOT: b"first\r\n", Path("infra/a.bin"): b"large"}
    for file, content in files.items():
        file.write_bytes(content)
    commit()
    Path("infra/main.tf").write_bytes(files.setdefault(Path("infra/main.tf"), f"{MAIN}# edited".encode()))
    nights.night(True)
    assert {file: next(Path("state").rglob(str(file))).read_bytes() for file in files} == files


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
    assert (result.exit_code, "changed: 30 files of the AMI" in result.stdout, "file29" in result.stdout) == (
        0,
        True,
        False,
    )
    assert "the default of the variable size 1 -> 2" in result.stdout
    assert all("/etc/file29" in Path("nomad-artifacts", name).read_text() for name in ("report.html", "night.json"))
