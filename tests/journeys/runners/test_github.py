"""The workflows for GitHub, run by act."""

import shutil
from pathlib import Path

from support.command_line import call
from support.labs.ci_projects import HOSTS, set_up
from support.labs.ci_runners import ROLES, Lab

from nomad_testkit.modules.bundle import examples_dir

NIGHT, REVIEW = "nomad.yml", "nomad-review.yml"


def project(lab: Lab, *bundled: str, branch: str = "main") -> Path:
    """Return a repository after `init`, with copies of further workflows."""
    checkout = lab.repository("platform", {"main.tf": HOSTS}, branch)
    set_up(checkout, "github")
    for name in bundled:
        target = checkout / f".github/workflows/nomad-{name}.yml"
        shutil.copy(examples_dir() / f"nightly/{name}-github-actions.yml", target)
    lab.push(checkout)
    return checkout


def test_actionlint_accepts_the_bundled_workflows_and_this_projects(lab: Lab) -> None:
    checkout = project(lab, "aws", "release", "connected")
    shutil.copy(examples_dir() / "own-tests/github-actions.yml", checkout / ".github/workflows/own.yml")
    shutil.copytree(Path(__file__).parents[3] / ".github", checkout / ".github", dirs_exist_ok=True)
    assert lab.actionlint(checkout) == ""


def test_every_night_is_kept_for_the_next_and_a_push_is_not(lab: Lab) -> None:
    checkout = project(lab, branch="Release/1.x")
    events = [("schedule", "red"), ("schedule", "one"), ("push", "pushed"), ("workflow_dispatch", "two")]
    runs = [lab.github(checkout, NIGHT, *event) for event in events]
    assert [run.passed for run in runs] == [False, True, True, True]
    assert all(run.commands == ["doctor", "nightly", "sweep"] and run.artifacts for run in runs)
    nights = [run.call("nightly") for run in runs]
    assert [night["earlier"] for night in nights] == [[], ["red"], ["red", "one"], ["red", "one"]]
    assert ["NIGHTLY_EXPECT_LAST_GOOD" in night["variables"] for night in nights] == [False, False, False, True]


def test_a_job_that_cannot_unpack_does_not_replace_the_cache(lab: Lab) -> None:
    checkout = project(lab)
    lab.github(checkout, NIGHT, "schedule")
    (archive,) = lab.folder.glob("cache/*/*")
    archive.write_bytes(archive.read_bytes()[:-20])
    run = lab.github(checkout, NIGHT, "schedule")
    assert (run.passed, run.commands, list(lab.folder.glob("cache/*/*"))) == (False, ["sweep"], [archive])


def test_a_branch_gets_a_review_that_starts_from_the_last_night_and_saves_nothing(lab: Lab) -> None:
    checkout = project(lab, branch=(default := "release/$(id);'1"))
    lab.git(checkout, "switch", "--quiet", "--create", "change")
    lab.push(checkout)
    assert lab.github(checkout, NIGHT, "push").commands == []
    red = lab.github(checkout, REVIEW, "pull_request", "red")
    assert (red.passed, red.commands) == (False, ["doctor", "review", "sweep"])
    assert red.call("doctor")["words"] == ["doctor", "--fix", "--target", "embedded"]
    assert red.call("review")["words"] == ["review", "--target", "embedded", "--base", f"origin/{default}"]
    assert lab.github(checkout, NIGHT, "schedule", "one").call("nightly")["earlier"] == []
    green = lab.github(checkout, REVIEW, "pull_request")
    assert (green.passed, green.call("review")["earlier"]) == (True, ["one"])


def test_a_night_on_aws_and_its_sweep_stay_in_the_account_of_their_role(lab: Lab) -> None:
    checkout = project(lab, "aws")
    night, sweep = (lab.github(checkout, "nomad-aws.yml", "schedule", cron=one) for one in ("17 2 * * *", "47 7 * * *"))
    assert [one["words"] for one in (*night.calls, *sweep.calls)] == [
        ["nightly", "--name", "team/platform"],
        ["sweep", "--wait", "4m"],
        ["sweep", "--expired", "--region", "us-east-1"],
    ]
    assert {one["variables"]["NOMAD_TESTKIT_AWS_ACCOUNT"] for one in (*night.calls, *sweep.calls)} == {"123456789012"}
    assert (night.passed, sweep.passed) == (True, True)


def test_a_release_promotes_the_ami_of_its_night_on_aws_also_when_it_is_run_again(lab: Lab) -> None:
    checkout = project(lab, "aws", "release")
    for name in (NIGHT, "nomad-aws.yml"):
        file = checkout / ".github/workflows" / name
        file.write_text(
            file.read_text().replace('TOOLS: ""', 'TOOLS: ""\n      PKR_VAR_a: ${{ secrets.TEAMS_SECRET }}')
        )
    red = lab.github(checkout, "nomad-release.yml", "workflow_dispatch", "red")
    assert (red.passed, red.commands) == (False, ["doctor", "nightly", "sweep"])

    run = lab.github(checkout, "nomad-release.yml", "workflow_dispatch", again=True)
    assert (run.passed, run.commands) == (True, ["doctor", "nightly", "sweep", "nightly", "sweep", "promote"])
    promote = run.call("promote")
    assert (promote["words"][1], promote["variables"]["AWS_ROLE_ARN"]) == ("ami-aws", ROLES["promote"])
    assert len(run.artifacts) == 3
    assert {one["variables"]["PKR_VAR_a"] for one in run.calls[:-1]} == {"made-up-too"}


def test_projects_of_one_repository_keep_apart(lab: Lab) -> None:
    places = {".": NIGHT, "our infra": "nomad-our-infra.yml", "our/infra": "nomad-our-infra-2.yml"}
    places["[it's] $(a) #1"] = "nomad-it-s-a-1.yml"
    checkout = lab.repository("platform", {f"{directory}/main.tf": HOSTS for directory in places})
    for directory in places:
        set_up(checkout / directory, "github")
    lab.push(checkout)
    assert lab.actionlint(checkout) == ""
    for number, (directory, workflow) in enumerate(places.items()):
        run = lab.github(checkout, workflow, "schedule", f"night-{number}")
        assert (run.passed, {one["directory"] for one in run.calls}) == (True, {directory})
        assert list(run.artifacts.values()) == [["amis.env", "junit.xml"]]
        assert "NIGHTLY_EXPECT_LAST_GOOD" not in run.call("nightly")["variables"]
    for number, (directory, workflow) in enumerate(places.items()):
        review = lab.github(checkout, workflow.replace("nomad", "nomad-review"), "pull_request").call("review")
        assert (review["directory"], review["earlier"]) == (directory, [f"night-{number}"])


def test_a_job_has_nested_submodules_and_the_files_in_lfs(lab: Lab) -> None:
    lab.repository("inner", {"inner.txt": "nested"})
    outer = lab.repository("outer", {"outer.txt": "by SSH"})
    lab.git(outer, "submodule", "--quiet", "add", "../inner")
    lab.push(outer)
    files = {"main.tf": HOSTS + 'locals { a = file("large.txt") }', "large.txt": "from LFS"}
    checkout = lab.repository("platform", {**files, ".gitattributes": "large.txt filter=lfs -text\n"})
    lab.git(checkout, "submodule", "--quiet", "add", "../outer", "our scripts")
    lab.git(checkout, "config", "--file=.gitmodules", "submodule.our scripts.url", "git@github.com:team/outer")
    set_up(checkout, "github")
    lab.push(checkout)
    assert (lab.actionlint(checkout), "oid sha256" in lab.git(checkout, "show", "HEAD:large.txt")) == ("", True)
    wanted = {"large.txt": "from LFS", "our scripts/outer.txt": "by SSH", "our scripts/inner/inner.txt": "nested"}
    assert lab.github(checkout, NIGHT, "schedule").call("nightly")["files"].items() >= wanted.items()

    lab.git(checkout, "switch", "--quiet", "--create", "change")
    (checkout / "large.txt").write_text("changed")
    lab.push(checkout)
    review = lab.github(checkout, REVIEW, "pull_request").call("review")
    assert review["files"].items() >= (wanted | {"large.txt": "changed"}).items()
    assert review["in_lfs"] == ["changed", "from LFS"]


def test_a_teams_own_tests_run_in_their_directory(lab: Lab) -> None:
    checkout = lab.repository("platform", {})
    assert call("init", str(checkout / "cluster tests")).exit_code == 0
    lab.push(checkout)
    assert lab.actionlint(checkout) == ""
    run = lab.github(checkout, "nomad-cluster-tests.yml", "push", "red")
    assert (run.call("pytest")["directory"], list(run.artifacts.values())) == ("cluster tests", [["junit.xml"]])
