"""Which files are a project's jobs, how the settings and `init` find them, and which variables each job gets."""

import os
import re
from pathlib import Path

import pytest
from support.command_line import json_answer

from nomad_testkit import Settings
from nomad_testkit.errors import SettingsError, UsageError
from nomad_testkit.jobs.files import shared_variables
from nomad_testkit.jobs.search import is_job_file, job_files
from nomad_testkit.settings.ini_files import IniFiles

JOB = 'job "web" {\n}\n'
TASK = 'job "web" {\n  group "g" {\n  }\n}\n'
IN_TERRAFORM = 'resource "nomad_job" "a" {\n  jobspec = templatefile("${path.module}/a.hcl", {})\n}\n'
HOSTS = 'resource "aws_instance" "nomad" {}\n'


def write(folder: Path, files: dict[str, str]) -> list[Path]:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return [folder / name for name in files]


@pytest.mark.parametrize(
    ("name", "data", "expected"),
    [
        ("web.nomad", JOB.encode(), True),
        ("web.hcl", b'variable "x" {}\n\njob web {\n}', True),
        ("web.json", b'{"Job": {"ID": "web", "TaskGroups": []}}', True),
        ("typo.nomad.hcl", b'jbo "web" {\n  group "g" {', True),
        ("windows.nomad.hcl", JOB.encode("utf-16"), True),
        ("marked.hcl", JOB.encode("utf-8-sig"), True),
        ("client.nomad.hcl", b"# runs a job\nclient {\n  enabled = true\n}", False),
        ("vars.nomad.hcl", b'job = "web"\njob_name = "web"', False),
        ("volume.hcl", b'type = "csi"', False),
        ("old.hcl", b'# job "web" {\n# }', False),
        ("package.json", b'{"job": "build"}', False),
        ("README.md", JOB.encode(), False),
    ],
)
def test_a_job_is_told_from_other_files(tmp_path: Path, name: str, data: bytes, expected: bool) -> None:
    (tmp_path / name).write_bytes(data)
    assert is_job_file(tmp_path / name) is expected


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("nomad.job", TASK),
        ("db.backup.job", TASK),
        ("web", f'#!/usr/bin/env -S nomad job run\nvariable "a" {{\n  default = "}}"\n}}\nlocals {{}}\n{TASK}// end'),
        ("licensed.job", "# a long header\n" * 1000 + TASK),
        ("cut-off.job", TASK[:-4]),
        ("extra-brace.job", TASK + "}\n"),
        ("web.nomad.tpl", '[[- $a := 1 -]]\njob [[ template "name" . ]] {\n  group "g" {}\n}'),
        ("pack.hcl", 'job [[ template "name" . ]] {\n  group "g" {}\n}'),
        ("web.hcl.tftpl", f"%{{ if on }}\n{TASK}%{{ endif }}\n"),
        ("web.hcl.j2", f"{{# it's #}}\n{{% macro disk() %}}\nsize = 1\n{{% endmacro %}}\n{TASK}"),
        ("web.json.tpl", '{"Job": {"Meta": {"a": "}"}, "Priority": ${priority}, "TaskGroups": []}}'),
        ("web.spec", '{"job": {"web": {"group": {}}}}'),
    ],
    ids=lambda value: value[:16],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_job_is_found_by_its_top_level(tmp_path: Path, name: str, text: str, encoding: str) -> None:
    (tmp_path / name).write_text(text, encoding=encoding)
    assert is_job_file(tmp_path / name)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        *((name, TASK) for name in ("a.nomad~", "a.nomad.bak", "a.job.orig", "a.bak.2", "#a.job#", ".a.job", "a.md")),
        ("USAGE", f"# Usage\n\n```hcl\n{TASK}```\n"),
        ("NOTES", f"# Notes\n\n{TASK}\nRun it like this.\n"),
        ("run.sh", f"#!/bin/sh\nnomad run - <<EOF\n{TASK}EOF\n"),
        ("a.go", f"// a\npackage a\nconst a = `\n{TASK}`\n"),
        ("a.py", f'job = """\n{TASK}"""\n'),
        ("a.tf", f'variable "a" {{\n  default = <<EOF\n{TASK}EOF\n}}\n'),
        ("tasks.variant", 'job "build" {\n  exec {\n  }\n}\n'),
        ("answers.txt", '{"Allocation": {"Job": {"TaskGroups": []}}}'),
        ("archive", f"{TASK}\0\0"),
        ("huge.job", TASK + "\n" * 5_000_000),
    ],
    ids=lambda value: value[:16],
)
def test_a_file_that_only_contains_a_job_is_none(tmp_path: Path, name: str, text: str) -> None:
    (tmp_path / name).write_text(text)
    assert not is_job_file(tmp_path / name)


def test_only_regular_files_are_read(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "loop").symlink_to("loop")
    assert job_files([tmp_path]) == []


def test_files_with_the_usual_suffixes_come_first(tmp_path: Path) -> None:
    copy, named, usual = write(tmp_path, dict.fromkeys(["a/web.nomad.2023", "b/named.job", "c/web.nomad"], JOB))
    assert job_files([copy.parent, named, usual.parent]) == [named, usual, copy]


@pytest.mark.parametrize(
    "files",
    [
        {"jobs/prod/main.tf": IN_TERRAFORM},
        {"jobs/main.tf": 'module "a" {\n  source = "../a"\n}\n', "a/main.tf": IN_TERRAFORM},
        {"jobs/main.tf": 'provider "nomad" {}\nmodule "a" {\n  source = "team/a/nomad"\n}\n'},
    ],
    ids=["below", "local module", "remote module"],
)
def test_a_directory_may_have_only_terraforms_jobs(tmp_path: Path, files: dict[str, str]) -> None:
    write(tmp_path, files)
    assert Settings.load(options={"nomad_jobs": [str(tmp_path / "jobs")]}).jobs == (tmp_path / "jobs",)


@pytest.mark.parametrize(
    ("patterns", "expected"),
    [
        (["jobs"], "a b"),
        (["jobs/*"], "a b"),
        (["**/b.*"], "b"),
        (["jobs/a.nomad", "jobs", "c.txt"], "a b c"),
    ],
)
def test_directories_and_globs_are_searched(tmp_path: Path, patterns: list[str], expected: str) -> None:
    root = tmp_path / "team [1]"
    write(root, dict.fromkeys(["jobs/a.nomad", "jobs/x/y/b.hcl", "jobs/x/.git/d.nomad", "jobs/e.md", "c.txt"], JOB))
    assert [path.stem for path in job_files(root / pattern for pattern in patterns)] == expected.split()


@pytest.mark.parametrize(("given", "message"), [("empty", "has no job file"), ("jbos/*", "matches no job file")])
def test_a_path_without_jobs_is_refused(tmp_path: Path, given: str, message: str) -> None:
    write(tmp_path, {"empty/agent.hcl": "client {}", "empty/main.tf": HOSTS + 'module "a" { source = "./" }'})
    with pytest.raises(SettingsError, match=f"nomad_jobs in pytest.ini: .*{message}"):
        Settings.load(ini={"nomad_jobs": [given]}, ini_file=tmp_path / "pytest.ini")


def test_the_option_replaces_the_jobs_of_the_ini_file(tmp_path: Path) -> None:
    one, _ = write(tmp_path, {"one.nomad": JOB, "jobs/other.nomad": JOB})
    ini = {"nomad_jobs": ["jobs"]}
    assert Settings.load(options={"nomad_jobs": [str(one)]}, ini=ini, ini_file=tmp_path / "tox.ini").jobs == (one,)


def test_a_job_gets_the_variables_that_it_declares_and_not_those_of_another(tmp_path: Path) -> None:
    declares = 'variable "tag" {}\n' + JOB
    jobs = write(tmp_path, {"web.nomad": declares, "db.nomad": declares, "plain.nomad": JOB, "eu/web.nomad": declares})
    files = write(tmp_path, {"all.hcl": 'tag = "1"', "web.vars.hcl": 'tag = "2"'})
    assert [shared_variables(job, files, jobs) for job in jobs] == ['tag = "2"\n', 'tag = "1"\n', "", 'tag = "1"\n']


@pytest.mark.parametrize(
    ("file", "message"),
    [
        ("all.hcl", "all.hcl: found tga, which no job declares; did you mean tag?"),
        ("web.vars.hcl", "found size, tga, which web.nomad does not declare; remove it"),
    ],
)
def test_a_variable_that_no_job_declares_is_refused(tmp_path: Path, file: str, message: str) -> None:
    jobs = write(tmp_path, {"web.nomad": 'variable "tag" {}\n' + JOB, "db.nomad": 'variable "size" {}\n' + JOB})
    with pytest.raises(UsageError, match=re.escape(message)):
        shared_variables(jobs[0], write(tmp_path, {file: "tga = 1\nsize = 2"}), jobs)


@pytest.mark.parametrize(
    ("web", "file", "is_shared"),
    [
        ("web/job.nomad", "web/prod.hcl", False),
        ("web/web.nomad", "web/env/prod.hcl", False),
        ("web/nomad/web.nomad", "web/nomad/prod.hcl", False),
        ("services/web.nomad", "services/prod.hcl", True),
        ("job.nomad", "prod.hcl", True),
        ("web/web.nomad", "env/prod.hcl", True),
    ],
)
def test_a_file_in_a_jobs_own_directory_is_for_that_job(tmp_path: Path, web: str, file: str, is_shared: bool) -> None:
    jobs = write(tmp_path, dict.fromkeys([web, "db/job.nomad"], 'variable "tag" {}\n' + JOB))
    files = write(tmp_path, {file: "tag = 1"})
    assert [bool(shared_variables(job, files, jobs)) for job in jobs] == [True, is_shared]


def test_a_run_may_select_one_of_the_jobs_that_share_a_file(tmp_path: Path) -> None:
    web, _ = write(tmp_path, {"a/web.nomad": 'variable "tag" {}\n' + JOB, "b/db.nomad": 'variable "size" {}\n' + JOB})
    assert shared_variables(web, write(tmp_path, {"all.hcl": "tag = 1\nsize = 2"}), [web]) == "tag = 1\n"


@pytest.mark.parametrize("values", ['tag = "1"', '{"tag": "1"}'])
def test_a_job_and_its_variables_may_have_a_byte_order_mark(tmp_path: Path, values: str) -> None:
    job, file = write(tmp_path, {"web.nomad": '\ufeffvariable "tag" {}\n' + JOB, "all.vars": f"\ufeff{values}"})
    assert shared_variables(job, [file], [job]) == 'tag = "1"\n'


@pytest.mark.ci
@pytest.mark.parametrize("cluster", [{"main.tf": HOSTS}, {}], ids=["terraform", "jobs alone"])
def test_init_finds_the_jobs(tmp_path: Path, cluster: dict[str, str]) -> None:
    plain = write(tmp_path, dict.fromkeys(["api.nomad", "apps/a/b.nomad", "jobs/c/d.hcl", "packs/e.nomad"], JOB))
    write(tmp_path, {**cluster, "packs/f.nomad": 'job "[[ .name ]]" {\n}', "jobs/c/prod.vars.hcl": "tag = 1"})
    answer = json_answer("init", str(tmp_path), "--json")
    assert answer["jobs"] == ["./api.nomad", "./apps/a", "./jobs", "./packs/e.nomad"]
    assert any("rendered first: ./packs/f.nomad" in note for note in answer["notes"])
    settings = IniFiles.find(tmp_path).settings({}, {})
    assert (job_files(settings.jobs), settings.job_var_file) == (plain, ())


def test_init_passes_over_templates_and_names_terraforms_jobs(tmp_path: Path) -> None:
    files = {
        "cluster/main.tf": HOSTS + 'module "a" { source = "../api" }\n',
        "other-cluster/main.tf": HOSTS.replace("aws_", "google_compute_") + IN_TERRAFORM,
        **dict.fromkeys(["api/main.tf", "apps/main.tf", "modules/unused/main.tf"], IN_TERRAFORM),
        **dict.fromkeys(["api/a.hcl", "plain/a.hcl", "web/nomad.job"], JOB),
        **{f"jinja/{name}.nomad": "{% import 'lib' as lib %}\n" + JOB for name in "abcdef"},
    }
    write(tmp_path, files)
    answer = json_answer("init", str(tmp_path), "--json")
    assert answer["jobs"] == ["./plain", "./web", "./apps"]
    notes = "\n".join(answer["notes"])
    assert "the jobs of ./cluster, and the suites run them: module.a.nomad_job.a\n" in notes
    assert "templates of Terraform, which have to be rendered first, as by a nomad_job: ./api/a.hcl\n" in notes
    assert "templates of Jinja, which have to be rendered first: ./jinja/a.nomad, " in notes
    assert "./jinja/e.nomad and 1 more" in notes
