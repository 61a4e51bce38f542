"""Projects have their own nights, and take over those that release 0.10 has stored under a directory's name."""

import shutil
from dataclasses import replace
from pathlib import Path

import pytest
from support.command_line import json_answer
from support.commits import commit_all, save

from nomad_testkit.files.git import git
from nomad_testkit.nightly.name import NAME, default_name
from nomad_testkit.nightly.revisions import takeover
from nomad_testkit.nightly.session import suites
from nomad_testkit.report.origin import origin

pytestmark = pytest.mark.ci

WITH_AMI = {
    "pytest.ini": "[pytest]\nnomad_infrastructure = cluster\nnomad_template = a.pkr.hcl\n",
    "a.pkr.hcl": "",
    "cluster/main.tf": 'variable "ami_id" {}\nresource "aws_instance" "nomad" { ami = var.ami_id }\n',
    ".gitignore": "nomad-artifacts",
}
WITHOUT_AMI = {
    **WITH_AMI,
    "pytest.ini": "[pytest]\nnomad_infrastructure = cluster\n",
    "cluster/main.tf": 'resource "aws_instance" "nomad" { ami = "ami-0123456789abcdef0" }\n',
}
AS_BEFORE = ("--name", "infra")


@pytest.fixture
def enter(nights, tmp_path, monkeypatch):
    def enter(folder, files=None):
        (tmp_path / folder).mkdir(parents=True, exist_ok=True)
        monkeypatch.chdir(tmp_path / folder)
        if files:
            save({**files, "README.md": folder})
            commit_all(Path())

    def with_origin(*arguments, **keywords):
        tested = nights.run_session(*arguments, **keywords)
        return replace(tested, report=replace(tested.report, origin=origin({}, Path())))

    nights.example = "Terraform"
    monkeypatch.setattr(suites, "run_session", with_origin)
    return enter


def repository(folder, url=""):
    save({f"{folder}/a": str(folder)})
    commit_all(folder)
    if url:
        git(folder, "remote", "add", "origin", url)
    return folder


@pytest.mark.parametrize(
    "url",
    [
        "https://git.example/ops/infra",
        "https://gitlab-ci-token:a@b@Git.example:8443/Ops/infra.git/",
        "git@git.example:ops/infra.git",
        "ssh://git@git.example:2222/ops/infra.git",
    ],
)
def test_each_url_of_a_repository_gives_one_name_without_credentials(tmp_path, url):
    top = repository(tmp_path, url)
    assert (default_name(top), default_name(top / "a/b")) == ("git.example/ops/infra", "git.example/ops/infra//a/b")


@pytest.mark.parametrize("url", ["", "git@git.example:ops/infra.git", "../served.git"])
def test_clones_and_worktrees_have_the_same_name(tmp_path, url):
    git(tmp_path, "init", "-q", "--bare", "served.git")
    top = repository(tmp_path / "infra", url)
    name = default_name(top)
    commit_all(top)
    git(top, "worktree", "add", "-q", "../worktree")
    git(tmp_path, "clone", "-q", "infra", "clone")
    git(tmp_path, "clone", "-q", "--depth=1", top.as_uri(), "shallow")
    assert {default_name(tmp_path / folder) for folder in ("infra", "worktree", "clone", "shallow")} == {name}


def test_different_projects_have_different_valid_names(tmp_path):
    first = repository(tmp_path / "a/infra")
    fork = shutil.copytree(first, tmp_path / "fork/infra")
    git(fork, "remote", "add", "upstream", "https://git.example/fork/infra")
    folders = [first, fork, repository(tmp_path / "b/infra"), tmp_path / "c/infra", tmp_path / "d/infra"]
    folders += [first / name for name in ("a(1)", "a[1]", "x" * 200 + "/a", "y" + "x" * 200 + "/a")]
    names = set(map(default_name, folders))
    assert (len(names), all(map(NAME.fullmatch, names))) == (len(folders), True)


def test_a_night_leaves_another_repositorys_directory_of_that_name_alone(nights, enter):
    enter("payments/infra", WITH_AMI)
    theirs = nights.night(True)["ami"]
    enter("search/infra", WITH_AMI)
    assert (nights.night(True)["from_amis"].get("default"), theirs in nights.amis()) == (None, True)


@pytest.mark.parametrize("depth", [[], ["--depth=1"]], ids=["whole", "shallow"])
def test_only_the_repository_with_the_commit_takes_over_the_old_name(nights, enter, tmp_path, depth):
    enter("payments/infra", WITH_AMI)
    good, red = (nights.night(passes, *AS_BEFORE)["ami"] for passes in (True, False))
    commit_all(Path())
    enter("search/infra", WITH_AMI)
    first, second = nights.night(True), nights.night(True)
    assert (first["from_amis"].get("default"), {good, red} <= nights.amis()) == (None, True)
    assert ["pass --name 'infra'" in str(one["notes"]) for one in (first, second)] == [True, False]

    git(tmp_path, "clone", "-q", *depth, (tmp_path / "payments/infra").as_uri(), "ci/infra")
    enter("ci/infra")
    nights.node_class = ""
    answer = nights.lost()
    assert (answer["from_amis"].get("default"), [one["key"] for one in answer["losses"]]) == (good, ["node_class"])
    assert (nights.recorded, red in nights.amis()) == ([], False)
    enter("payments/infra")
    assert nights.lost()["from_amis"].get("default") == good


def test_the_red_ami_of_another_repository_is_not_taken_over(nights, enter):
    enter("payments/infra", WITH_AMI)
    good = nights.night(True, *AS_BEFORE)["ami"]
    enter("search/infra", WITH_AMI)
    theirs = nights.night(False, *AS_BEFORE)["ami"]
    enter("payments/infra")
    assert (nights.night(True)["from_amis"].get("default"), theirs in nights.amis()) == (good, True)


def test_another_project_of_the_repository_does_not_take_over(nights, enter):
    enter("all", {f"{team}/infra/{name}": text for team in "ab" for name, text in WITH_AMI.items()})
    enter("all/a/infra")
    good = nights.night(True, *AS_BEFORE)["ami"]
    enter("all/b/infra")
    assert nights.night(True)["from_amis"].get("default") is None
    enter("all/a/infra")
    assert nights.night(True)["from_amis"].get("default") == good


def test_a_night_without_amis_is_taken_over_with_its_baseline(nights, enter):
    enter("infra", WITHOUT_AMI)
    nights.night(True, *AS_BEFORE)
    nights.node_class = ""
    assert [one["key"] for one in nights.lost()["losses"]] == ["node_class"]


def test_a_night_that_has_noted_no_commit_is_known_by_its_verdict(nights, enter):
    only_template = {**WITH_AMI, "pytest.ini": "[pytest]\nnomad_template = a.pkr.hcl\n"}
    enter("payments/infra", only_template)
    good = nights.night(True, *AS_BEFORE)["ami"]
    enter("search/infra", only_template)
    assert nights.night(True)["from_amis"].get("default") is None
    enter("payments/infra")
    assert nights.night(True)["from_amis"].get("default") == good


def test_a_takeover_that_has_failed_is_completed(nights, enter, monkeypatch):
    def without_room(*_):
        raise OSError(28, "No space left on device")

    enter("infra", WITH_AMI)
    good = nights.night(True, *AS_BEFORE)["ami"]
    with monkeypatch.context() as patch:
        patch.setattr(takeover, "replace_private", without_room)
        assert "cannot be taken over" in json_answer("nightly", "--target", "aws", exits=1)["failures"][0]["cause"]
    assert (nights.night(True)["from_amis"].get("default"), nights.recorded) == (good, [])
