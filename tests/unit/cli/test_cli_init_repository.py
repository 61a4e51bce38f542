"""`init` in a repository that has Terraform or Packer files."""

import json
import os
from pathlib import Path

import pytest
from support.command_line import WHEEL, call, json_answer

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.plugin.session import load_settings, recipe_of
from nomad_testkit.settings.ini_files import IniFiles

HOSTS = 'resource "aws_instance" "nomad" {}\n'
PACKER = 'source "amazon-ebs" "node" {}\nbuild {\n  provisioner "shell" {\n    script = "install.sh"\n  }\n}\n'
JSON = json.dumps({"builders": [{"type": "amazon-ebs", "name": name} for name in ("ubuntu", "debian")]})


def write(folder: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def content(folder: Path) -> dict[str, str]:
    return {
        str(path.relative_to(folder)): path.read_text(errors="replace") for path in folder.rglob("*") if path.is_file()
    }


@pytest.mark.ci
@pytest.mark.parametrize("odd", ["infra", "a b #c ;d", "$(touch x) ${{ y }} %(z)s '\"", " [ä]\\", "consul-cluster"])
def test_pytest_reads_back_what_was_found(odd: str, pytester: pytest.Pytester) -> None:
    root = pytester.path
    write(root, {f"{odd}/main.tf": HOSTS, f"{odd}/node.pkr.hcl": PACKER, f"{odd}/install.sh": ""})
    workflows = [".github/workflows/nomad-review.yml", ".github/workflows/nomad.yml"]
    assert json_answer("init")["files"] == [*workflows, WHEEL, "pytest.ini", "requirements.txt"]
    config = pytester.parseconfig()
    assert Path(load_settings(config).example or "") == root / odd
    assert recipe_of(config) == Recipe(root / odd / "node.pkr.hcl", cwd=root / odd)


@pytest.mark.parametrize(
    ("files", "example", "template"),
    [
        ({"main.tf": 'module "a" {\n source = "./m"\n}', "m/main.tf": HOSTS}, ".", None),
        ({"main.tf": HOSTS, "examples/a/main.tf": 'module "a" {\n source = "../.."\n}'}, "./examples/a", None),
        (
            {"a/main.tf": 'resource "aws_vpc" "a" {}', "b/c/main.tf": HOSTS, ".terraform/m/main.tf": HOSTS},
            "./b/c",
            None,
        ),
        (
            {"azure/main.tf": 'resource "azurerm_vm" "nomad" {}', "i/a.json": JSON, "i/b.json": "[1]"},
            None,
            "./i/a.json",
        ),
        ({"i/a.pkr.hcl": PACKER, "i/variables.pkr.hcl": "", "main.tf": HOSTS + "{{{"}, ".", "./i"),
        ({"i/a.pkr.hcl": PACKER.replace("amazon-ebs", "docker"), "i/b.pkr.hcl": PACKER}, None, "./i/b.pkr.hcl"),
    ],
    ids=["root module", "a module's example", "with hosts", "only Packer", "variables apart", "another builder"],
)
def test_the_likeliest_is_chosen(
    files: dict[str, str], example: str | None, template: str | None, tmp_path: Path
) -> None:
    write(tmp_path, files)
    found = json_answer("init", str(tmp_path))
    assert (found["example"], found["template"]) == (example, template)


def group(size: object) -> str:
    return (
        f'variable "size" {{ default = {size} }}\nresource "aws_autoscaling_group" "nomad" {{ min_size = var.size }}\n'
    )


@pytest.mark.parametrize(
    ("sizes", "chosen"),
    [
        ({"prod": 1, "envs/staging": 9}, "envs/staging"),
        ({"live/eu-prod": 1, "live/non-prod": 3}, "live/non-prod"),
        ({"live": 1, "examples/basic": 3}, "examples/basic"),
        ({"envs/dev": 6, "envs/sandbox": 3, "envs/test": 4}, "envs/sandbox"),
        ({"eu": 9, "us": 3}, "us"),
        ({"products": 3, "test/fixtures/one": 1}, "products"),
    ],
)
def test_a_small_environment_is_preferred(sizes: dict[str, int], chosen: str, tmp_path: Path) -> None:
    write(tmp_path, {f"{name}/main.tf": group(size) for name, size in sizes.items()})
    assert json_answer("init", str(tmp_path))["example"] == f"./{chosen}"


def test_tfvars_tell_the_environment(tmp_path: Path) -> None:
    main = group(3) + 'variable "environment" {}'
    write(tmp_path, {"a/main.tf": main, "a/terraform.tfvars": 'environment = "production"', "b/main.tf": main})
    write(tmp_path, {"b/envs/prod.tfvars": "size = 1", "b/envs/dev.tfvars": "size = 5", "b/envs/qa.tfvars": "size = 2"})
    write(tmp_path, {"b/dev.backend.tfvars": 'bucket = "state"'})
    call("init", str(tmp_path))
    settings = IniFiles.find(tmp_path).settings({}, {})
    assert (settings.example, settings.var_file[0]) == (str(tmp_path / "b"), tmp_path / "b/envs/qa.tfvars")


def test_a_build_whose_source_can_be_had_is_preferred(tmp_path: Path) -> None:
    names = {"old": "ubuntu/images/hvm-ssd/ubuntu-trusty-14.04-*", "new": "ubuntu/images/hvm-ssd/ubuntu-jammy-22.04-*"}
    builders = [
        {
            "type": "amazon-ebs",
            "name": name,
            "source_ami_filter": {"owners": ["099720109477"], "filters": {"name": one}},
        }
        for name, one in names.items()
    ]
    write(tmp_path, {"a.json": json.dumps({"builders": builders[:1]}), "both.json": json.dumps({"builders": builders})})
    call("init", str(tmp_path))
    assert Recipe.of(IniFiles.find(tmp_path)) == Recipe(tmp_path / "both.json", "new")


def test_what_the_first_run_needs_is_named(tmp_path: Path) -> None:
    write(tmp_path, {"main.tf": HOSTS + 'variable "domain" {}', "prod.tfvars": 'domain = "a"', "image.json": JSON})
    said = call("init", str(tmp_path)).stdout
    assert "./nightly.tfvars has values for 1 required variable: domain" in said
    lines = (tmp_path / "pytest.ini").read_text().splitlines()
    assert {"# nomad_var_file = ./prod.tfvars", "nomad_template_only = debian"} <= set(lines)


def test_the_repositorys_own_files_stay_and_apply(tmp_path: Path) -> None:
    own = {"main.tf": HOSTS, "tox.ini": "[pytest]\n", ".gitlab-ci.yml": "lint: {}\n", "requirements.txt": "boto3\n"}
    write(tmp_path, own)
    written = json_answer("init", str(tmp_path), "--ci", "gitlab")["files"]
    assert written == [".gitlab/nomad-review.yml", ".gitlab/nomad.yml", WHEEL, "nomad-testkit.ini"]
    after = content(tmp_path)
    assert after.items() >= own.items()
    assert "- nomad-testkit nightly -- -c nomad-testkit.ini\n" in after[".gitlab/nomad.yml"]
    assert '--base "$base" -- -c nomad-testkit.ini\n' in after[".gitlab/nomad-review.yml"]
    assert call("init", str(tmp_path), "--ci", "gitlab").exit_code == call("init", str(tmp_path)).exit_code == 0
    assert content(tmp_path) == after


def test_a_path_that_an_ini_file_cannot_have_is_refused(tmp_path: Path) -> None:
    write(tmp_path, files := {"a\naddopts = -p x/main.tf": HOSTS})
    result = call("init", str(tmp_path))
    assert (result.exit_code, "without control characters" in result.stderr, content(tmp_path)) == (2, True, files)


def test_an_example_that_is_asked_for_is_copied_all_the_same(tmp_path: Path) -> None:
    write(tmp_path, {"main.tf": HOSTS})
    assert "my-cluster" in json_answer("init", str(tmp_path), "--example", "consul-cluster")["files"]


@pytest.mark.parametrize(("ci", "history"), [("github", "fetch-depth: 0"), ("gitlab", 'GIT_DEPTH: "0"')])
@pytest.mark.parametrize(
    ("program", "version", "tools"),
    [("terraform", "Terraform v1.15.5", "terraform/1.15.5"), ("tofu", "OpenTofu v1.11.5", "")],
)
def test_the_workflow_has_the_history_and_the_terraform_of_this_machine(
    ci: str, history: str, program: str, version: str, tools: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(tmp_path, {"team/main.tf": HOSTS, program: f"#!/bin/sh\necho {version}\n"})
    (tmp_path / program).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    for name in json_answer("init", str(tmp_path / "team"), "--ci", ci)["files"][:2]:
        workflow = (tmp_path / "team" / name).read_text()
        assert (f'TOOLS: "{tools}"' in workflow, history in workflow) == (True, True)


NIGHTS = 'ours:\n  TOOLS: "terraform/1.9.8" # pinned\n  # later: nomad-testkit review\n  run: nomad-testkit nightly\n'
REQUIRED = {"requirements.txt": "nomad-testkit @ https://example.com/kit.whl"}
SET_UP = {"main.tf": HOSTS, "pytest.ini": "[pytest]\nnomad_infrastructure = .\n", **REQUIRED}


@pytest.mark.ci
@pytest.mark.parametrize(
    ("nights", "options", "review"),
    [
        (".github/workflows/nomad.yml", [], ".github/workflows/nomad-review.yml"),
        (".github/workflows/nomad.yml", ["--ci", "github"], ".github/workflows/nomad-review.yml"),
        (".github/workflows/on-aws.yaml", [], ".github/workflows/nomad-review.yml"),
        (".gitlab-ci.yml", [], ".gitlab/nomad-review.yml"),
        (".gitlab/nomad.yml", [], ".gitlab/nomad-review.yml"),
    ],
)
def test_a_repository_with_nights_gets_the_review_and_keeps_its_edits(
    nights: str, options: list[str], review: str, tmp_path: Path
) -> None:
    write(tmp_path, own := {**SET_UP, nights: NIGHTS})
    assert json_answer("init", str(tmp_path), *options)["files"] == [review]
    after = content(tmp_path)
    assert 'TOOLS: "terraform/1.9.8"\n' in after.pop(review)
    assert after == own


@pytest.mark.parametrize(
    ("workflows", "options"),
    [
        ({}, []),
        ({"nomad.yml": NIGHTS}, ["--ci", "none"]),
        ({"nomad.yml": NIGHTS, "nomad-review.yml": "run: make review"}, []),
        ({"nomad.yml": NIGHTS, "checks.yml": "run: nomad-testkit review"}, []),
    ],
)
def test_no_unwanted_or_second_review_is_written(workflows: dict[str, str], options: list[str], tmp_path: Path) -> None:
    write(tmp_path, SET_UP)
    write(tmp_path / ".github/workflows", workflows)
    assert json_answer("init", str(tmp_path), *options)["files"] == []


def test_gitlabs_include_is_asked_for_until_it_is_there(tmp_path: Path) -> None:
    include = "include: [{local: .gitlab/nomad-review.yml}]"
    write(tmp_path, {**SET_UP, ".gitlab-ci.yml": NIGHTS})
    first, second = (call("init", str(tmp_path)).stdout for _ in range(2))
    write(tmp_path, {".gitlab-ci.yml": NIGHTS + include})
    assert [include in text for text in (first, second, call("init", str(tmp_path)).stdout)] == [True, True, False]
    assert "Pipelines must succeed" in first


def test_the_other_projects_of_a_monorepo_are_proposed_for_reviews_to_ignore(tmp_path: Path) -> None:
    write(tmp_path, {"infra/main.tf": HOSTS, "ami/a.pkr.hcl": PACKER.replace("install.sh", "../apps/agent/a.sh")})
    write(tmp_path, dict.fromkeys(["infra/go.mod", "apps/agent/go.mod", "apps/api/go.mod", "web/package.json"], ""))
    call("init", str(tmp_path))
    assert "# nomad_review_ignore =\n#     ./apps/api\n#     ./web\n" in (tmp_path / "pytest.ini").read_text()
