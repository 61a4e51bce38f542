"""The job files that `init` finds, and the var files that it chooses for them."""

import json
from pathlib import Path

import pytest
from support.command_line import call, json_answer
from support.commits import commit_all, save

from nomad_testkit.onboarding import job_cluster
from nomad_testkit.onboarding.obstacles import declared_cluster, night
from nomad_testkit.settings.ini_files import IniFiles

JOB = 'variable "tag" {}\nvariable "zone" {\n  default = "a"\n}\njob "a" {\n  group "a" {}\n}\n'
JOBS = {"jobs/web.nomad.hcl": JOB, "jobs/db.nomad.hcl": JOB}
HOSTS = {"main.tf": 'resource "aws_instance" "nomad" {}\n'}
TAG, ZONE = 'tag = "1"\n', 'zone = "b"\n'


@pytest.fixture(autouse=True)
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (job_cluster, declared_cluster):
        monkeypatch.setattr(module, "find_nomad", lambda *_: "there is none")
    monkeypatch.setattr(night, "missing_programs", lambda *_: [])
    (tmp_path / "team").mkdir()
    monkeypatch.chdir(tmp_path / "team")
    commit_all(Path())


def tags(names: str) -> dict[str, str]:
    return dict.fromkeys(names.split(), TAG)


def chosen() -> str:
    return " ".join(text.removeprefix("./") for text in IniFiles.find(Path.cwd()).get("nomad_job_var_file")[0])


def obstacles(kind: str) -> str:
    return "\n".join(obstacle["what"] for obstacle in json_answer("init")["obstacles"] if obstacle["kind"] == kind)


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (tags("env/prod.vars.hcl env/staging.vars.hcl"), "env/staging.vars.hcl"),
        (tags("prod.tfvars"), "prod.tfvars"),
        (tags("prod.vars") | HOSTS, ""),
        (tags("prod.vars qa.vars") | HOSTS, "qa.vars"),
        (tags("eu.hcl us.hcl"), "eu.hcl"),
        (tags("prod.hcl") | {"dev.hcl": ZONE}, "prod.hcl"),
        (tags("a/staging.hcl z/common.hcl"), "z/common.hcl a/staging.hcl"),
        (tags("dev.hcl variables.hcl"), "variables.hcl dev.hcl"),
        (tags("jobs/db.vars jobs/web.vars jobs/web.dev.vars"), "jobs/db.vars jobs/web.vars jobs/web.dev.vars"),
        (tags("prod/db.vars prod/web.vars qa/db.vars qa/web.vars"), "qa/db.vars qa/web.vars"),
        (tags("dev/web.vars qa/db.vars qa/web.vars"), "qa/db.vars qa/web.vars"),
        (tags("db-dev.vars web-dev.vars"), ""),
        (tags("dev.vars.example qa.vars prod.vars") | {".gitignore": "qa.vars"}, "prod.vars"),
        (tags("prod.vars") | {"dev.vars": TAG + ZONE + "zoen = 1"}, "prod.vars"),
        ({"a/b/c/d/e/f/g/dev.json": '\ufeff{\r\n"tag": "1"}'}, "a/b/c/d/e/f/g/dev.json"),
    ],
)
def test_one_environment_is_chosen_and_each_other_file_is_named(files: dict[str, str], expected: str) -> None:
    save(JOBS | files)
    notes = str(json_answer("init")["notes"])
    assert chosen() == expected
    assert [name for name in files.keys() - {"main.tf", ".gitignore"} if name not in notes] == []


def test_the_environment_variable_is_written_and_the_others_are_comments(monkeypatch: pytest.MonkeyPatch) -> None:
    save(JOBS | tags("prod.vars dev.vars"))
    monkeypatch.setenv("NOMAD_TESTKIT_JOB_VAR_FILE", "prod.vars")
    assert (obstacles("var-file"), chosen()) == ("", "prod.vars")
    assert "# nomad_job_var_file = ./dev.vars\n" in Path("pytest.ini").read_text()
    monkeypatch.setenv("NOMAD_TESTKIT_JOB_VAR_FILE", "dev.vars")
    assert "only this shell's environment names the var file ./dev.vars" in obstacles("var-file")


@pytest.mark.parametrize("name", ["../outside.vars", "ignored.vars"])
def test_a_var_file_that_ci_does_not_have_is_an_obstacle(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    save(JOBS | {name: TAG, ".gitignore": "ignored.vars"})
    monkeypatch.setenv("NOMAD_TESTKIT_JOB_VAR_FILE", name)
    assert "CI does not have the var file" in obstacles("var-file")


def test_a_job_is_found_at_any_depth() -> None:
    save({"d/" * 40 + "web.nomad": JOB})
    assert json_answer("init")["jobs"] == ["." + "/d" * 40]


def test_a_job_with_a_wrong_type_is_an_obstacle_beside_terraform_too() -> None:
    save(HOSTS | {"web.nomad.json": json.dumps({"ID": "web", "Datacenters": "dc1", "TaskGroups": []})})
    assert obstacles("job-invalid") == './web.nomad.json: expected a list at "Datacenters", found a string'


def test_skipped_jobs_are_not_called_no_obstacle(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(declared_cluster, "find_nomad", lambda *_: Path("/bin/false"))
    for driver in ("docker", "java"):
        job = {"ID": driver, "TaskGroups": [{"Name": "g", "Tasks": [{"Name": "t", "Driver": driver}]}]}
        save({f"jobs/{driver}.nomad.json": json.dumps(job)})
        text = call("init").stdout
        assert ("found no obstacle" in text, "nothing else stops" in text) == (driver == "docker", driver == "java")
