# mypy: allow-untyped-defs, allow-untyped-calls
"""Which parts of a project a changed file belongs to."""

from pathlib import Path

import pytest
from commits import commit_all, save

from nomad_testkit.examples.example import Example
from nomad_testkit.files.git import git
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import read_project
from nomad_testkit.nightly.request import Request
from nomad_testkit.nightly.review.change import Review
from nomad_testkit.nightly.review.merge_base import merge_base
from nomad_testkit.nightly.review.reach import reaches
from nomad_testkit.nightly.review.tree import Repository

INI = "[pytest]\nnomad_infrastructure = infra\nnomad_template = packer/a.pkr.hcl\nnomad_jobs = jobs\n"
TEMPLATE, MAIN, JOB = "packer/a.pkr.hcl", "infra/main.tf", "jobs/a.nomad"
WITH_MODULE = {MAIN: 'module "a" { source = "../lib" }', "lib/main.tf": ""}


@pytest.fixture(autouse=True)
def _repository(tmp_path, monkeypatch):
    (tmp_path / "a [team]").mkdir()
    monkeypatch.chdir(tmp_path / "a [team]")
    save({"pytest.ini": INI, TEMPLATE: "", MAIN: "", JOB: 'job "a" { path = "/" }'})


def changed():
    project, top = read_project(Request()), Path.cwd()
    plan = Plan(Example.load("infra"), [], project.recipes, {})
    repository = Repository(top, project, reaches(top, [(project, plan)]))
    return " ".join(sorted(Review.of(merge_base(top, ""), repository, Request(), top).changed))


@pytest.mark.parametrize(
    ("files", "name", "parts"),
    [
        ({}, "app/main.go", ""),
        ({}, "packer/README.md", ""),
        ({}, "packer/files/ü nit", "template"),
        ({}, "infra/boot.sh", "configuration"),
        ({}, "modules/uncalled/main.tf", "configuration"),
        ({}, "jobs/b.nomad", "tests"),
        ({}, "requirements.txt", "tests"),
        ({TEMPLATE: 'source = "${path.root}/files"'}, "packer/files/motd.md", "template"),
        ({TEMPLATE: 'source = "{{template_dir}}/../shared"'}, "shared/a", "template"),
        ({TEMPLATE: 'script = "scripts/${var.os}.sh"'}, "scripts/debian.sh", "template"),
        ({TEMPLATE: 'script = "scripts/${var.os}.sh"'}, "scripts/release.rb", ""),
        ({TEMPLATE: "source = path.cwd"}, "README.md", "template"),
        ({TEMPLATE: 'provisioner "ansible" {}'}, "roles/a.yml", "template"),
        ({TEMPLATE: 'provisioner "ansible" {}'}, "infra/b.tf", "configuration"),
        ({TEMPLATE: 'a = "infra${replace(var.v, ".", "-")}"'}, "infra/b.tf", "configuration"),
        ({MAIN: 'locals { a = fileset("doc", "*.md") }'}, "infra/doc/a.md", "configuration"),
        (WITH_MODULE, "lib/boot.sh", "configuration"),
        (WITH_MODULE, "lib/README.md", ""),
        ({JOB: 'job "a" { data = file("../conf/a.yml") }'}, "conf/a.yml", "tests"),
    ],
)
def test_a_file_counts_for_what_may_read_it(files, name, parts):
    save(files)
    commit_all(Path())
    save({name: "# new"})
    assert changed() == parts
    commit_all(Path())
    save({name: None})
    assert changed() == parts


def test_what_tools_leave_is_no_change():
    save(WITH_MODULE)
    commit_all(Path())
    save({"nomad-artifacts/night.json": "", "env/pyvenv.cfg": "", "env/lib/a.tf": "", "infra/.terraform/a": ""})
    assert changed() == ""


@pytest.mark.parametrize(("line", "parts"), [("nomad_clients = 2", "tests"), ("nomad_egress = on", "template tests")])
def test_a_setting_needs_a_build_unless_it_is_known_not_to(line, parts):
    commit_all(Path())
    save({"pytest.ini": INI + line})
    assert changed() == parts


def test_modes_and_the_targets_of_links_count():
    save({"shared/a.sh": ""})
    Path("packer/scripts").symlink_to("../shared")
    Path("loop").symlink_to("loop")
    commit_all(Path())
    assert changed() == ""
    Path("shared/a.sh").chmod(0o755)
    assert changed() == "template"


def test_a_submodule_counts_with_its_uncommitted_files():
    save({TEMPLATE: 'script = "vendor/install.sh"', "vendor/install.sh": ""})
    commit_all(Path("vendor"))
    commit_all(Path())
    assert changed() == ""
    save({"vendor/install.sh": "new"})
    assert changed() == "template"


def test_line_ends_that_git_converts_are_no_change():
    save({"infra/boot.sh": "a\n"})
    commit_all(Path())
    git(Path(), "config", "core.autocrlf", "true")
    Path("infra/boot.sh").write_bytes(b"a\r\n")
    assert changed() == ""
