"""The jobs for pull and merge requests: they judge the right commits, and the request's code gets no rights."""

import os
import re
from collections.abc import Callable
from pathlib import Path

import pytest
from workflows import Runner, commands, load, write_program

from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.onboarding.repository.settings import RepositorySettings
from nomad_testkit.onboarding.scaffolding import adopt

FOLDER = examples_dir() / "nightly"
EVENTS = {"github": "pull_request", "gitlab": "merge_request_event"}
KIT = """#!/bin/sh
printf '<%s>' "$@"; echo
case $1 in nightly|review) ;; *) exit 0 ;; esac
mkdir -p "$NOMAD_TESTKIT_STATE"
echo "earlier: $(cat "$NOMAD_TESTKIT_STATE/history" | xargs)"
echo "$1" >> "$NOMAD_TESTKIT_STATE/history"
[ -z "$RED" ]
"""
NewRunner = Callable[..., Runner]


@pytest.fixture
def new_runner(ci: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> NewRunner:
    """Create runners with some variables, for the workflows that `init` writes and a stand-in for the kit."""
    (repository := tmp_path / "repository").mkdir()
    adopt(repository, RepositorySettings(repository), ci)
    write_program(tmp_path / "venv/bin/nomad-testkit", KIT)
    write_program(tmp_path / "tools/zstd", '#!/bin/sh\nexec gzip "$@"\n')
    monkeypatch.setenv("PATH", str(tmp_path / "tools"), prepend=os.pathsep)
    return lambda **variables: Runner(repository, tmp_path / "machine", variables, tmp_path / "venv")


@pytest.mark.parametrize("ci", EVENTS)
def test_a_review_needs_no_night_but_starts_from_the_last_and_saves_nothing(ci: str, new_runner: NewRunner) -> None:
    runner, earlier = new_runner(), []
    for event in (EVENTS[ci], "schedule", EVENTS[ci], "schedule"):
        assert runner.night(ci, event)
        earlier += re.findall("earlier: (.*)", runner.output)
    assert earlier == ["", "", "nightly", "nightly"]


@pytest.mark.parametrize("ci", EVENTS)
def test_a_red_review_fails_its_job_and_is_swept(ci: str, new_runner: NewRunner) -> None:
    runner = new_runner(RED="yes")
    assert not runner.night(ci, EVENTS[ci])
    assert re.findall(r"(?m)^<(\w+)>", runner.output) == ["doctor", "review", "sweep"]


@pytest.mark.parametrize(
    ("ci", "variables", "base"),
    [
        ("github", {"GITHUB_BASE_REF": "release/$(id);'1"}, "origin/release/$(id);'1"),
        ("gitlab", {"CI_MERGE_REQUEST_DIFF_BASE_SHA": "0a1b", "CI_MERGE_REQUEST_TARGET_BRANCH_SHA": ""}, "0a1b"),
        ("gitlab", {"CI_MERGE_REQUEST_DIFF_BASE_SHA": "0a1b", "CI_MERGE_REQUEST_TARGET_BRANCH_SHA": "2c3d"}, "2c3d"),
    ],
)
def test_a_review_is_embedded_and_has_the_base_of_its_request(
    ci: str, variables: dict[str, str], base: str, new_runner: NewRunner
) -> None:
    """Only an option overrides both the ini file and a GitLab project's NOMAD_TESTKIT_TARGET."""
    runner = new_runner(**variables)
    assert runner.night(ci, EVENTS[ci])
    assert f"<doctor><--fix><--target><embedded>\n<review><--target><embedded><--base><{base}>\n" in runner.output


def test_a_pull_request_can_only_read() -> None:
    workflow = load(FOLDER / "review-github-actions.yml")
    (job,) = workflow["jobs"].values()
    actions = {step["uses"].partition("@")[0]: step["with"] for step in job["steps"] if "uses" in step}
    assert (list(workflow["on"]), workflow["permissions"]) == (["pull_request"], {"contents": "read"})
    assert not re.search(r"secrets|token|permissions|environment", str(job))
    assert [command for command in commands(workflow) if "${{" in command] == []
    assert [name for name, inputs in actions.items() if "cache" in name or "cache" in inputs] == [
        "actions/cache/restore"
    ]
    nights = load(FOLDER / "github-actions.yml")["jobs"]["embedded"]
    assert actions["actions/cache/restore"] in [step.get("with") for step in nights["steps"]]


def test_a_merge_request_can_only_read() -> None:
    (job,) = load(FOLDER / "review-gitlab-ci.yml").values()
    assert [(cache.get("policy"), cache.get("unprotect")) for cache in job["cache"]] == [("pull", True)]
    assert (job["inherit"], job["needs"]) == ({"default": False}, [])
    assert job.keys().isdisjoint({"extends", "id_tokens", "secrets", "environment"})


def test_a_push_to_a_request_cancels_its_review_and_starts_no_night() -> None:
    assert load(FOLDER / "review-github-actions.yml")["concurrency"]["cancel-in-progress"]
    assert load(FOLDER / "review-gitlab-ci.yml")["nomad-review"]["interruptible"]
    condition = load(FOLDER / "github-actions.yml")["jobs"]["embedded"]["if"]
    assert condition == "github.event_name != 'push' || github.ref_name == github.event.repository.default_branch"
    (rule,) = load(FOLDER / "gitlab-ci.yml")["nomad-push"]["rules"]
    assert rule["if"].endswith("&& $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH")
