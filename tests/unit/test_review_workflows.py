"""The jobs for pull and merge requests: the request's code gets no rights. tests/journeys/runners runs them."""

import re

from support.labs.workflows import commands, load

from nomad_testkit.modules.bundle import examples_dir

FOLDER = examples_dir() / "nightly"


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
    assert (job["inherit"], job["needs"]) == ({"default": False, "variables": False}, [])
    assert job.keys().isdisjoint({"extends", "id_tokens", "secrets", "environment"})


def test_a_push_to_a_request_cancels_its_review_and_starts_no_night() -> None:
    assert load(FOLDER / "review-github-actions.yml")["concurrency"]["cancel-in-progress"]
    assert load(FOLDER / "review-gitlab-ci.yml")["nomad-review"]["interruptible"]
    condition = load(FOLDER / "github-actions.yml")["jobs"]["embedded"]["if"]
    assert condition == "github.event_name != 'push' || github.ref_name == github.event.repository.default_branch"
    (rule,) = load(FOLDER / "gitlab-ci.yml")["nomad-push"]["rules"]
    assert rule["if"].endswith("&& $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH")
