"""The commit, branch and CI job of a run."""

import subprocess
from pathlib import Path

import pytest

from nomad_testkit.report.model import Origin
from nomad_testkit.report.origin import origin

GITHUB = {
    "GITHUB_ACTIONS": "true",
    "GITHUB_SHA": "0a1b",
    "GITHUB_REF_NAME": "main",
    "GITHUB_SERVER_URL": "https://github.com",
    "GITHUB_REPOSITORY": "me/it",
    "GITHUB_RUN_ID": "7",
}
GITLAB = {"GITLAB_CI": "true", "CI_COMMIT_SHA": "0a1b", "CI_COMMIT_REF_NAME": "main", "CI_JOB_URL": "https://lab/1"}


@pytest.mark.parametrize(
    ("environ", "expected"),
    [
        (GITHUB, Origin("0a1b", "main", "https://github.com/me/it/actions/runs/7")),
        (GITHUB | {"GITHUB_HEAD_REF": "fix", "GITHUB_RUN_ID": ""}, Origin("0a1b", "fix")),
        (GITLAB, Origin("0a1b", "main", "https://lab/1")),
        (GITLAB | {"CI_JOB_URL": "javascript:alert(1)"}, Origin("0a1b", "main")),
        ({}, Origin()),
    ],
)
def test_in_ci_and_without_a_repository(environ: dict[str, str], expected: Origin, tmp_path: Path) -> None:
    assert origin(environ, tmp_path) == expected


@pytest.mark.parametrize("is_of_another_user", ["0", "1"])
def test_in_a_repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_of_another_user: str) -> None:
    git = ["git", "-C", str(tmp_path), "-c", "user.name=a", "-c", "user.email=a@b"]
    for command in (["init", "-b", "topic"], ["commit", "--allow-empty", "-m", "a"]):
        subprocess.run([*git, *command], check=True)
    commit = subprocess.check_output([*git, "rev-parse", "HEAD"], text=True).strip()
    monkeypatch.setenv("GIT_TEST_ASSUME_DIFFERENT_OWNER", is_of_another_user)
    assert origin({}, tmp_path) == Origin(commit, "topic")
