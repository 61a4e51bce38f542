"""The jobs for GitLab, run by gitlab-ci-local beside a team's own."""

import shutil
from pathlib import Path

import pytest
from support.command_line import call
from support.labs.ci_projects import HOSTS, set_up
from support.labs.ci_runners import ROLES, Lab

from nomad_testkit.modules.bundle import examples_dir

REQUEST = "merge_request_event"
TEAMS = """
include:
  - local: ci/*.yml
variables: {TF_WORKSPACE: production}
default:
  before_script: [echo "the team's set-up"]
  after_script: [echo "the team's clean-up"]
nomad-embedded: {stage: validate, script: [echo "the team's namesake"]}
apply: {stage: apply, script: ['echo "applied with [$NIGHTLY_AMIS]"']}
"""
STAGES = ".early: &early [validate]\n.late: [apply]\nstages: [*early, !reference [.late]]\n"


def project(lab: Lab, branch: str = "main") -> Path:
    checkout = lab.repository("platform", {"main.tf": HOSTS}, branch)
    set_up(checkout, "gitlab")
    lab.push(checkout)
    return checkout


def test_every_night_is_kept_for_the_next_and_a_push_is_not(lab: Lab) -> None:
    checkout = project(lab, branch="Release/1.x")
    runs = [lab.gitlab(checkout, "schedule", "red"), lab.gitlab(checkout, "schedule", "one")]
    assert lab.gitlab(checkout, "push").commands == []
    (checkout / "main.tf").write_text(HOSTS + "\n")
    runs += [lab.gitlab(checkout, "push"), lab.gitlab(checkout, REQUEST)]
    assert [run.passed for run in runs] == [False, True, True, True]
    assert [run.calls[1]["earlier"] for run in runs] == [[], ["red"], ["red", "one"], ["red", "one"]]
    assert all(run.commands[::2] == ["doctor", "sweep"] and run.artifacts for run in runs)


def test_a_job_that_cannot_unpack_does_not_replace_the_cache(lab: Lab) -> None:
    checkout = project(lab)
    lab.gitlab(checkout, "schedule")
    archive = checkout / "nomad-testkit.tar.zst"
    archive.write_bytes(damaged := archive.read_bytes()[:-20])
    run = lab.gitlab(checkout, "schedule")
    assert (run.passed, run.commands, archive.read_bytes()) == (False, ["sweep"], damaged)


@pytest.mark.parametrize(("merged", "base"), [("", "0a1b"), ("2c3d", "2c3d")])
def test_a_red_review_has_the_base_of_its_request_and_is_swept(merged: str, base: str, lab: Lab) -> None:
    """Only an option overrides both the ini file and a project's NOMAD_TESTKIT_TARGET."""
    variables = {"CI_MERGE_REQUEST_DIFF_BASE_SHA": "0a1b", "CI_MERGE_REQUEST_TARGET_BRANCH_SHA": merged}
    run = lab.gitlab(project(lab), REQUEST, "red", **variables)
    assert not run.passed
    assert [one["words"] for one in run.calls] == [
        ["doctor", "--fix", "--target", "embedded"],
        ["review", "--target", "embedded", "--base", base],
        ["sweep", "--wait", "4m"],
    ]


def test_the_teams_pipeline_stays_as_it_is(lab: Lab) -> None:
    checkout = lab.repository("platform", {"main.tf": HOSTS, ".gitlab-ci.yml": TEAMS, "ci/stages.yml": STAGES})
    set_up(checkout, "gitlab")
    (checkout / ".gitlab-ci.yml").write_text(TEAMS.replace("*.yml\n", "*.yml\n  - {local: .gitlab/nomad-2.yml}\n"))
    lab.push(checkout)
    for tonight in ("green", "red"):
        run = lab.gitlab(checkout, "schedule", tonight)
        said = [line.partition(" > ")[2] for line in run.output.splitlines()]
        assert run.passed == (tonight == "green")
        assert {"the team's namesake", "applied with []"} <= set(said)
        assert [said.count(f"the team's {part}") for part in ("set-up", "clean-up")] == [2, 2]
        assert "TF_WORKSPACE" not in run.call("nightly")["variables"]


def test_a_release_promotes_the_ami_of_its_night_on_aws(lab: Lab) -> None:
    """With a pipeline of the team, `init` puts the embedded night into a later stage than the jobs on AWS have."""
    checkout = lab.repository("platform", {"main.tf": HOSTS, ".gitlab-ci.yml": "lint: {script: [ls]}\n"})
    set_up(checkout, "gitlab")
    shutil.copy(examples_dir() / "nightly/aws-gitlab-ci.yml", checkout / ".gitlab/nomad-aws.yml")
    shutil.copy(examples_dir() / "nightly/release-gitlab-ci.yml", checkout / ".gitlab-ci.yml")
    lab.push(checkout)
    run = lab.gitlab(checkout, "schedule", "green", "--manual=nomad-promote", CI_PROJECT_PATH="team/platform")
    assert (run.passed, run.commands) == (True, ["doctor", "nightly", "sweep", "nightly", "sweep", "promote"])
    night, promote = run.calls[3], run.call("promote")
    assert (night["variables"]["NOMAD_TESTKIT_AWS_ACCOUNT"], night["words"][1:]) == (
        "123456789012",
        ["--name", "team/platform"],
    )
    assert (promote["words"][1], promote["variables"]["AWS_ROLE_ARN"]) == ("ami-aws", ROLES["promote"])
    assert lab.gitlab(checkout, "schedule", "red").commands == ["doctor", "nightly", "sweep"]
    sweep = lab.gitlab(checkout, "schedule", SWEEP="only")
    assert [one["words"] for one in sweep.calls] == [["sweep", "--expired", "--region", "us-east-1"]]


def test_projects_of_one_repository_keep_apart(lab: Lab) -> None:
    """gitlab-ci-local splits the paths of artifacts at spaces, so the last project keeps none."""
    directories = ["infra/eu", "infra-eu", "our infra"]
    checkout = lab.repository("platform", {f"{directory}/main.tf": HOSTS for directory in directories})
    for directory in directories:
        set_up(checkout / directory, "gitlab")
    with (checkout / ".gitlab-ci.yml").open("a") as file:
        file.write("  - local: .gitlab/nomad-infra-eu-2.yml\n  - local: .gitlab/nomad-our-infra.yml\n")
    lab.push(checkout)
    run = lab.gitlab(checkout, "schedule", "one")
    assert (run.passed, sorted(one["directory"] for one in run.calls)) == (True, sorted(directories * 3))
    assert "infra/eu/nomad-artifacts/junit.xml" in run.artifacts["nomad-embedded-infra-eu"]
    reviews = [one for one in lab.gitlab(checkout, REQUEST).calls if one["words"][0] == "review"]
    assert {one["directory"]: one["earlier"] for one in reviews} == {directory: ["one"] for directory in directories}

    (checkout / "our infra/main.tf").write_text(HOSTS + "\n")
    assert lab.gitlab(checkout, "push").call("nightly")["directory"] == "our infra"


def test_a_review_fetches_its_bases_files_from_lfs(lab: Lab) -> None:
    files = {"main.tf": HOSTS + 'locals { a = file("large.txt") }', "large.txt": "old"}
    checkout = lab.repository("platform", {**files, ".gitattributes": "large.txt filter=lfs -text\n"})
    set_up(checkout, "gitlab")
    base = lab.git(checkout, "rev-parse", "HEAD")
    (checkout / "large.txt").write_text("new")
    lab.push(checkout)
    shutil.rmtree(checkout / ".git/lfs/objects")
    assert "old" in lab.gitlab(checkout, REQUEST, CI_MERGE_REQUEST_DIFF_BASE_SHA=base).call("review")["in_lfs"]


def test_a_teams_own_tests_run_in_their_directory(lab: Lab) -> None:
    checkout = lab.repository("platform", {})
    assert call("init", str(checkout / "tests"), "--ci", "gitlab").exit_code == 0
    lab.push(checkout)
    run = lab.gitlab(checkout, "push")
    assert (run.passed, run.call("pytest")["directory"]) == (True, "tests")
    assert "tests/nomad-artifacts/junit.xml" in run.artifacts["nomad-tests"]
