"""`init` fits the workflows to a repository's git layout and pipeline. tests/journeys/runners runs them."""

import os
from pathlib import Path
from typing import Any

import pytest
from support.command_line import WHEEL, call, json_answer
from support.commits import commit_all, save
from support.labs.ci_projects import HOSTS
from support.labs.workflows import load

from nomad_testkit.files.git import git
from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.onboarding.ci.gitlab_rules import is_true, variables_of
from nomad_testkit.onboarding.obstacles import night
from nomad_testkit.onboarding.obstacles.review import Review
from nomad_testkit.settings.ini_files import IniFiles

pytestmark = pytest.mark.ci


GITHUB, GITLAB, MAIN = Path(".github/workflows/nomad.yml"), Path(".gitlab/nomad.yml"), ".gitlab-ci.yml"
REMOTE = "include: [{project: ops/ci, file: a.yml}]\n"


@pytest.fixture(autouse=True)
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Work in an empty repository, and check only its workflows."""
    monkeypatch.setattr(night, "review_night", lambda root, _: Review(root, IniFiles({})))
    (top := tmp_path / "repository").mkdir()
    monkeypatch.chdir(top)
    git(top, "init", "-q", "-b", "main")


def on_gitlab(files: dict[str, str], *folder: str) -> Any:
    save({"main.tf": HOSTS, **files})
    return json_answer("init", *folder, "--ci", "gitlab")


def kinds(answer: Any) -> list[str]:
    return sorted({one["kind"] for one in answer["obstacles"]})


def checkouts() -> list[dict[str, Any]]:
    jobs = (job for file in GITHUB.parent.iterdir() for job in load(file)["jobs"].values())
    return [step["with"] for job in jobs for step in job["steps"] if "fetch-depth" in step.get("with", ())]


@pytest.mark.parametrize(
    ("files", "stage"),
    [
        ({MAIN: "lint: {script: ls}"}, "deploy"),
        ({MAIN: "stages: [.pre, plan, 'it: ends', .post]"}, "it: ends"),
        ({MAIN: "include: /ci/a.yml", "ci/a.yml": "include: {local: b.yml}", "b.yml": "stages: [b]"}, "b"),
        ({MAIN: "include: 'ci/**.yml'", "ci/a.yml": "stages: [a]", "ci/x/b.yml": "stages: [b]"}, "b"),
        ({MAIN: "include: a.yml\nstages: [own]", "a.yml": f"include: {MAIN}\nstages: [a]"}, "own"),
        ({MAIN: ".a: &s [old]\n.b: &s {stages: [a, b]}\n<<: *s"}, "b"),
        ({MAIN: "include: a.yml\nstages: [a, !reference [.x, late]]", "a.yml": ".x: {late: [b, [c]]}"}, "c"),
        ({MAIN: "spec: {inputs: {last: }}\n---\nstages: [a, '$[[ inputs.last ]]']"}, "a"),
        ({MAIN: "include: [{local: a.yml, rules: [if: $A]}]", "a.yml": "stages: [test, scan]"}, "test"),
        ({MAIN: REMOTE + "stages: [a, b]"}, "b"),
        ({MAIN: REMOTE + ".base: {stage: check}\n.unused: {stage: x}\nlint: {extends: .base}"}, "check"),
        ({MAIN: "include: [a.yml, template: A.yml]\nb: {stage: a}", "a.yml": "stages: [a, z]"}, "a"),
        ({MAIN: REMOTE + "stages: [a, !reference [.theirs]]"}, "a"),
        ({MAIN: REMOTE + ".base: {stage: a}\nlint: {extends: [.base, .theirs]}"}, ".post"),
        ({MAIN: "include: https://example.com/a.yml\nlint: {script: ls}"}, ".post"),
        ({MAIN: "include: ci/$KIND.yml"}, ".post"),
        ({MAIN: "include: missing.yml"}, ".post"),
        ({MAIN: "stages: [a"}, ".post"),
        ({MAIN: "stages: &s [*s]\n.a: !reference [.a]\nb: {extends: b}"}, ".post"),
    ],
)
def test_the_jobs_take_the_last_stage_that_is_certain(files: dict[str, str], stage: str) -> None:
    answer = on_gitlab(files)
    review = load(Path(".gitlab/nomad-review.yml"))["nomad-review"]
    assert (load(GITLAB)["nomad-embedded"]["stage"], review["stage"]) == (stage, stage)
    assert kinds(answer) == (["ci-stage"] if stage == ".post" else [])
    assert Path(MAIN).read_text() == files[MAIN]


def test_a_job_in_a_missing_stage_is_listed_until_it_has_another() -> None:
    on_gitlab({MAIN: "stages: [plan, apply]"})
    GITLAB.write_text(GITLAB.read_text().replace("  stage: apply\n", ""))
    (obstacle,) = json_answer("init")["obstacles"]
    (line,) = obstacle["remedies"][0]["lines"]
    GITLAB.write_text(GITLAB.read_text().replace("\nnomad-embedded:\n", f"\nnomad-embedded:\n  {line}\n"))
    assert json_answer("init")["obstacles"] == []


@pytest.mark.parametrize("path", sorted(examples_dir().glob("*/*gitlab-ci.yml")), ids=lambda path: path.name)
def test_a_bundled_job_neither_changes_a_pipeline_nor_takes_its_scripts(path: Path) -> None:
    for name, job in load(path).items():
        assert name.lstrip(".").startswith("nomad") or name == "include"
        if "image" in job:
            assert (job["stage"], job["needs"], job["inherit"]["default"] in (False, ["tags"])) == ("test", [], True)


def test_a_copied_job_is_checked_and_a_child_pipeline_is_not() -> None:
    child = "stages: [a]\nnight: {stage: a, script: nomad-testkit nightly}"
    files = {MAIN: "stages: [plan]\nb: {trigger: {include: .gitlab/child.yml}}", ".gitlab/child.yml": child}
    assert kinds(on_gitlab(files)) == []
    answer = on_gitlab({".gitlab/aws.yml": (examples_dir() / "nightly/aws-gitlab-ci.yml").read_text()})
    assert [one["what"].split()[0] for one in answer["obstacles"]] == ["nomad-aws"]


def test_a_repository_on_gitlab_is_told_of_the_option() -> None:
    save({"main.tf": HOSTS, MAIN: ""})
    assert "--ci gitlab" in str(json_answer("init")["notes"])


def test_a_job_of_the_team_keeps_its_name() -> None:
    files = {MAIN: "include: a.yml", "a.yml": "nomad-push: {script: ls}"}
    assert on_gitlab(files)["files"][:2] == [".gitlab/nomad-2.yml", ".gitlab/nomad-review-2.yml"]
    jobs = load(Path(".gitlab/nomad-2.yml"))
    assert jobs["nomad-push-2"]["extends"] == "nomad-embedded-2"
    assert jobs.keys() == {"nomad-embedded-2", "nomad-push-2", "include"}
    assert on_gitlab({})["files"] == []


@pytest.mark.parametrize(
    ("pipeline", "note"),
    [
        ("a: {}", f"add this to {MAIN}: include: [{{local: {GITLAB}}}]"),
        (REMOTE, f"add this entry to the list `include` in {MAIN}: {{local: {GITLAB}}}"),
        ("include: a.yml", f"make a list of `include` in {MAIN}, and add this entry: {{local: {GITLAB}}}"),
        ("include: .gitlab/*.yml", None),
    ],
)
def test_the_include_that_is_asked_for_replaces_none(pipeline: str, note: str | None) -> None:
    for _ in range(2):
        notes = on_gitlab({MAIN: pipeline})["notes"]
        assert [one for one in notes if "local:" in one] == ([note] if note else [])


@pytest.mark.parametrize(
    ("rules", "blocked", "unknown"),
    [
        ("[if: $CI_MERGE_REQUEST_IID, if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH]", [], 0),
        ("[if: $CI_COMMIT_TAG, if: $CI_COMMIT_BRANCH]", ["merge_request_event"], 0),
        ("[{if: $CI_PIPELINE_SOURCE == 'schedule', when: never}, when: always]", ["schedule"], 0),
        ("[!reference [.pushes]]", ["schedule", "merge_request_event"], 0),
        ("[if: $CI_COMMIT_BRANCH == 'trunk']", ["merge_request_event"], 0),
        ("[if: $CI_COMMIT_BRANCH == 'main']", ["schedule", "merge_request_event"], 0),
        ("[if: $DEPLOY, if: $CI_MERGE_REQUEST_ID]", [], 1),
        ("[changes: [a]]", [], 2),
    ],
)
def test_rules_that_start_no_pipeline_for_a_job_are_listed(rules: str, blocked: list[str], unknown: int) -> None:
    git(Path(), "symbolic-ref", "refs/remotes/origin/HEAD", "refs/remotes/origin/trunk")
    answer = on_gitlab({MAIN: f".pushes: [if: $CI_PIPELINE_SOURCE == 'push']\nworkflow:\n  rules: {rules}"})
    lines = [one["remedies"][0]["lines"] for one in answer["obstacles"]]
    assert lines == [[f'- if: $CI_PIPELINE_SOURCE == "{source}"'] for source in blocked]
    assert sum("check that workflow:rules" in note for note in answer["notes"]) == unknown


@pytest.mark.parametrize(
    ("condition", "result"),
    [
        ("$CI_COMMIT_REF_NAME == $CI_DEFAULT_BRANCH && $CI_COMMIT_TAG == null", True),
        ("$CI_COMMIT_BRANCH == 'main'", None),
        ("$CI_COMMIT_BRANCH != null", True),
        ("$A && $CI_COMMIT_TAG", False),
        ("$CI_COMMIT_TAG && $A || $CI_COMMIT_BRANCH", True),
        ("$CI_COMMIT_TAG && ($A || $CI_COMMIT_BRANCH)", False),
        ("$A == $B", None),
        ("$CI_PIPELINE_SOURCE !~ /^(web|schedule)$/", False),
        ("$CI_PIPELINE_SOURCE =~ /(/", None),
        ("($CI_COMMIT_BRANCH", None),
        ("$CI_COMMIT_BRANCH and more", None),
    ],
)
def test_a_condition_is_decided_only_by_what_is_known(condition: str, result: bool | None) -> None:
    assert is_true(condition, variables_of("schedule", "")) is result


def test_pushes_and_reviews_only_read_the_cache_that_the_default_branch_saves() -> None:
    commit_all(Path())
    git(Path(), "branch", "-m", "Release/1.x")
    on_gitlab({})
    jobs = load(Path(MAIN)) | load(Path(".gitlab/nomad-review.yml"))
    caches = [cache for name in ("nomad-embedded", "nomad-push", "nomad-review") for cache in jobs[name]["cache"]]
    assert {cache["key"].replace("$CI_COMMIT_REF_SLUG", "release-1-x") for cache in caches} == {
        "nomad-testkit-release-1-x"
    }
    assert [cache.get("policy") for cache in caches] == [None, "push", "pull", "pull"]


@pytest.mark.parametrize("directory", ["infra", "our infra/ä", "no", "review", "基础", "a'b\"c #d"])
def test_a_project_in_a_subdirectory_gets_workflows_at_the_top_once(directory: str) -> None:
    save({f"{directory}/main.tf": HOSTS})
    for ci, count in (("github", 5), ("gitlab", 3)):
        files = json_answer("init", directory, "--ci", ci)["files"]
        assert sum(Path(directory, name).is_file() for name in files) == count
        assert json_answer("init", directory, "--ci", ci)["files"] == json_answer("init", directory)["files"] == []
    assert {path.name for path in Path(directory).glob("[!.]*")} == {"main.tf", "pytest.ini", "requirements.txt"}
    assert not Path(".github/workflows/nomad-review.yml").exists()
    for workflow in map(load, GITHUB.parent.iterdir()):
        assert workflow["defaults"] == {"run": {"working-directory": directory}}
    (include,) = load(Path(MAIN))["include"]
    job = next(iter(load(Path(include["local"])).values()))
    assert job["artifacts"]["reports"]["junit"] == f"{directory}/nomad-artifacts/junit.xml"
    assert job["cache"][0]["paths"] == [f"{directory}/nomad-testkit.tar.zst"]
    assert not any(cache["key"].startswith("nomad-testkit") for cache in job["cache"])


def test_the_workflows_of_another_project_or_purpose_are_not_taken_for_this_ones() -> None:
    save({"infra/main.tf": HOSTS, "main.tf": HOSTS, str(GITHUB): "jobs: {deploy: {steps: [run: nomad job run a]}}"})
    json_answer("init", "infra")
    assert json_answer("init")["files"][:2] == [".github/workflows/nomad-2.yml", ".github/workflows/nomad-review-2.yml"]
    workflows = [load(file) for file in GITHUB.parent.glob("nomad-*")]
    assert len({job for one in workflows for job in one["jobs"]}) == 4, "a required check is known by its job's name"
    assert len({one["concurrency"]["group"] for one in workflows}) == 4


def test_a_linked_worktree_and_an_ignored_directory_are_their_own_top() -> None:
    save({"infra/main.tf": HOSTS, ".gitignore": "/scratch/", "scratch/a/main.tf": HOSTS})
    commit_all(Path())
    git(Path(), "worktree", "add", "-q", "linked")
    assert "../.github/workflows/nomad-infra.yml" in json_answer("init", "linked/infra")["files"]
    assert str(GITHUB) in json_answer("init", "scratch/a")["files"]
    assert not GITHUB.parent.exists()


@pytest.mark.parametrize("directory", ["${{ github.token }}", "a\nb", "a:b"])
def test_a_directory_that_no_workflow_can_use_gets_none(directory: str) -> None:
    save({f"{directory}/main.tf": HOSTS})
    answer = json_answer("init", directory)
    assert (answer["files"], "no workflow" in str(answer["notes"])) == ([WHEEL, "pytest.ini", "requirements.txt"], True)


def test_nothing_stays_at_the_top_if_a_file_cannot_be_written() -> None:
    save({".gitlab": "a file"})
    assert call("init", "new/tests", "--ci", "gitlab").exit_code == 1
    assert sorted(os.listdir()) == [".git", ".gitlab"]  # noqa: PTH208


def test_own_tests_join_a_pipeline_and_their_obstacles_are_notes() -> None:
    save({MAIN: REMOTE + "nomad: {script: ls}"})
    notes = json_answer("init", "--ci", "gitlab")["notes"]
    assert load(Path(".gitlab/nomad-2.yml"))["nomad-2"]["stage"] == ".post"
    assert "alone starts no pipeline" in str(notes)


def submodule(path: str, url: str) -> str:
    return f'[submodule "{path}"]\npath = {path}\nurl = {url}\n'


@pytest.mark.parametrize(
    ("url", "unreachable"),
    [
        ("../shared", ""),
        ("https://me:made-up@example.com/shared", ""),
        ("git@github.com:team/shared", "gitlab"),
        ("ssh://git@github.com/team/shared", "github gitlab"),
        ("ssh://git@gitlab.com/team/shared", "github"),
        ("/srv/git/shared", "github gitlab"),
    ],
)
@pytest.mark.parametrize("ci", ["github", "gitlab"])
def test_submodules_are_checked_out_and_those_out_of_reach_are_listed(url: str, unreachable: str, ci: str) -> None:
    save({"main.tf": HOSTS, ".gitmodules": submodule("a", "../a"), "a/.gitmodules": submodule("nested", url)})
    answer = json_answer("init", "--ci", ci)
    assert (kinds(answer), "made-up" in str(answer)) == (["ci-submodules"] if ci in unreachable else [], False)
    if ci == "github":
        assert [one["submodules"] for one in checkouts()] == ["recursive"] * 2
        assert "a" in load(GITHUB)["on"]["push"]["paths"]
    else:
        variables = load(Path(MAIN))["nomad-embedded"]["variables"]
        assert (variables["GIT_SUBMODULE_STRATEGY"], variables["GIT_SUBMODULE_FORCE_HTTPS"]) == ("recursive", "true")


@pytest.mark.parametrize(("source", "wanted"), [("../vendor/shared/vpc", "recursive"), ("./vpc", None)])
def test_a_submodule_beside_the_project_is_checked_out_only_if_it_is_named(source: str, wanted: str | None) -> None:
    main = HOSTS + f'module "a" {{\n source = "{source}"\n}}'
    save({"infra/main.tf": main, ".gitmodules": submodule("vendor/shared", "../shared")})
    json_answer("init", "infra")
    assert [one.get("submodules") for one in checkouts()] == [wanted] * 2


@pytest.mark.parametrize(
    ("large", "files", "wanted"),
    [
        ("infra/diagram.png", {}, None),
        ("infra/videos/demo.bin", {}, None),
        ("app/model.bin", {}, None),
        ("infra/logo.png", {"infra/a.tf": 'locals { a = filebase64("${path.module}/logo.png") }'}, True),
        ("infra/files/a.bin", {"infra/a.pkr.hcl": 'provisioner "file" { source = "files/" }'}, True),
        ("blobs/a.bin", {"infra/a.pkr.hcl": 'provisioner "file" { source = "../blobs/${var.name}.bin" }'}, True),
        ("infra/roles/a/files/a.bin", {"infra/roles/a/tasks/main.yml": "- copy: {src: a.bin}"}, True),
        ("blobs/a.bin", {"infra/a.tf": 'source = "../m"', "m/a.tf": 'a = file("${path.module}/../blobs/a.bin")'}, True),
    ],
)
def test_lfs_is_fetched_only_if_the_project_reads_it(large: str, files: dict[str, str], wanted: bool | None) -> None:
    save({"infra/main.tf": HOSTS, ".gitattributes": "*.png filter=lfs\n*.bin filter=lfs\n", large: "", **files})
    answer = json_answer("init", "infra")
    assert ([one.get("lfs") for one in checkouts()], kinds(answer)) == ([wanted] * 2, [])


@pytest.mark.parametrize(
    ("files", "line"),
    [
        ({".gitmodules": submodule("a", "../a")}, "submodules: recursive"),
        ({".gitattributes": "*.tfvars filter=lfs", "a.tfvars": ""}, "lfs: true"),
    ],
)
def test_what_came_after_the_workflows_is_an_obstacle(files: dict[str, str], line: str) -> None:
    save({"main.tf": HOSTS})
    json_answer("init")
    save(files)
    assert [one["remedies"][0]["lines"] for one in json_answer("init")["obstacles"]] == [[line]]
