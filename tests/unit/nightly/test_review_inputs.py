"""Which parts of a project a changed file belongs to."""

import os
from pathlib import Path

import pytest
from support.commits import commit_all, save

from nomad_testkit.errors import SettingsError
from nomad_testkit.examples.example import Example
from nomad_testkit.files.git import git
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import read_project
from nomad_testkit.nightly.request import Request
from nomad_testkit.nightly.review import rule, tree
from nomad_testkit.nightly.review.inputs import Change
from nomad_testkit.nightly.review.reach import Reach
from nomad_testkit.nightly.review.tree import Repository
from nomad_testkit.results.result import id_of

INI = "[pytest]\nnomad_infrastructure = infra\nnomad_template = packer/a.pkr.hcl\nnomad_jobs = jobs\n"
TEMPLATE, MAIN, JOB = "packer/a.pkr.hcl", "infra/main.tf", "jobs/a.nomad"
WITH_MODULE = {MAIN: 'module "a" { source = "../lib" }', "lib/main.tf": 'locals { a = file("${path.module}/boot.sh") }'}
ALL = "configuration template tests"


@pytest.fixture(autouse=True)
def _repository(tmp_path, monkeypatch):
    (tmp_path / "a [team]").mkdir()
    monkeypatch.chdir(tmp_path / "a [team]")
    save({"pytest.ini": INI, TEMPLATE: "", MAIN: "", JOB: 'job "a" { path = "/" }'})


def repository():
    project = read_project(Request())
    plan = Plan(Example.load(str(project.settings.example)), [], project.recipes, {})
    return Repository(Path.cwd(), [(project, plan)])


def change():
    return Change.since("HEAD", repository(), Request())


def changed():
    return " ".join(sorted(change().parts))


def on_main(files):
    save(files)
    commit_all(Path())


LAYOUTS = {
    "plain": (
        {**WITH_MODULE, TEMPLATE: '# See README.md\na = "infra${replace(var.v, ".", "-")}"\nscript = "install.sh"'}
        | {
            "packer/install.sh": "cd ..\ncp /a .\n. ./$lib\napt install infra jobs",
            "Makefile": "a: ; tofu -chdir=infra",
        }
        | {"infra/a.tf": 'variable "a" {\n description = "How to find it (see README.md)."\n}'}
        | {".github/workflows/a.yml": "paths-ignore:\n  - '*.md'\nrun: cd ."},
        {
            "": "README.md packer/README.md lib/README.md jobs/README.md docs/a.png LICENSE",
            "configuration": "infra/b.tf infra/a.tfvars infra/.terraform.lock.hcl lib/boot.sh modules/uncalled/a.tf",
            "tests": "jobs/b.nomad infra/a.nomad.hcl",
            ALL: "app/a.go infra/make.sh a.tftpl roles/a.nomad.hcl requirements.txt .gitignore .github/workflows/b.yml",
        },
    ),
    "uploads and globs": (
        {
            TEMPLATE: """source = "${path.root}/files"
            a = "{{template_dir}}/../shared"
            b = fileset(abspath(path.root), "../{x,y}/motd?.md")
            c = fileset(path.cwd, "deep/**/*.md")
            d = "${var.folder}/banner.md"
            e = ["manual", "LICENSE", "${dirname(path.root)}/infra/b.tf"]
            f = format("%s/../help/%s.md", path.root, "a")"""
        },
        {
            ALL: "packer/files/a.md shared/a.tf x/motd1.md deep/a/b/c.md p/q/banner.md manual/a.md LICENSE infra/b.tf"
            " help/a.md",
            "": "README.md x/other.md",
        },
    ),
    "through other files": (
        {**WITH_MODULE, TEMPLATE: 'a = templatefile("a.tpl", {})', "packer/a.tpl": '# ${file("steps.yml")}'}
        | {"packer/steps.yml": "- ../lib/boot.sh\n- ../jobs/b.nomad\n- ../docs"},
        {ALL: "lib/boot.sh jobs/b.nomad docs/a.md"},
    ),
    "the whole repository": ({TEMPLATE: "source = path.cwd"}, {ALL: "README.md infra/b.tf"}),
    "a local archive": ({TEMPLATE: '"shell-local" { script = "a.sh" }', "a.sh": "tar cf /a ."}, {ALL: "README.md"}),
    "ansible": (
        {TEMPLATE: '"ansible" { playbook_file = "play/site.yml" }', "play/site.yml": "- hosts: all"}
        | {"play/roles/a/tasks/main.yml": 'src: "{{ playbook_dir }}/../NOTES.md"'},
        {ALL: "play/roles/a/files/a.md NOTES.md", "configuration": "infra/b.tf", "": "README.md"},
    ),
    "what CI may run": (
        {"Makefile": "a: help/*.md\n\tcp -r docs out", "ci/a.sh": 'cat "$(dirname "$0")"/../infra/b.tf'},
        {ALL: "help/a.md docs/a.md infra/b.tf", "": "README.md"},
    ),
    "jobs, tests and Terraform": (
        {MAIN: 'locals { a = fileset("doc", "*.md") }', JOB: 'job "a" { data = file("../a.md") }'}
        | {"pytest.ini": f"{INI}nomad_tests = t", "t/test_a.py": "import lib.a", "lib/a.py": "TOP / 'infra' / name"},
        {ALL: "infra/doc/a.md a.md t/test_b.py", "configuration tests": "infra/b.tf", "": "t/README.md"},
    ),
    "a lazy import": (
        {"pytest.ini": f"{INI}nomad_tests = t", "t/test_a.py": "lazy import lib.a", "lib/a.py": "TOP / 'infra' / name"},
        {"configuration tests": "infra/b.tf"},
    ),
    "all at the top": (
        {"pytest.ini": "[pytest]\nnomad_infrastructure = .\nnomad_template = .", "a.pkr.hcl": ""}
        | {"main.tf": 'locals { a = [file("a.tftpl"), file("a.sh")] }'},
        {"": "README.md", "configuration": "b.tf a.tftpl", ALL: "a.sh b.pkr.hcl"},
    ),
    "ignored paths": (
        {"pytest.ini": f"{INI}nomad_review_ignore =\n app/\n *.go\n infra\n packer\n jobs", TEMPLATE: 'a = "app/a.sh"'},
        {
            "": "app/b/c.js app/a.tf x/a.go",
            ALL: "app/a.sh apple packer/b.pkr.hcl",
            "configuration": "infra/b.tf",
            "tests": "jobs/b.nomad",
        },
    ),
}


@pytest.mark.parametrize(("files", "names"), LAYOUTS.values(), ids=LAYOUTS)
def test_a_file_calls_for_everything_unless_it_is_known_not_to(files, names):
    expected = {name: parts for parts in names for name in names[parts].split()}
    on_main(files)
    deleted = repository().rule
    save(dict.fromkeys(expected, "# new"))
    for each in (deleted, repository().rule):
        assert {name: " ".join(sorted(each.parts_with(name))) for name in expected} == expected


@pytest.mark.parametrize("folder", ["ours", "our infra", "our own/nomad infra"])
def test_a_workflow_that_enters_the_project_does_not_name_its_documents(folder):
    save({"a.yml": f'working-directory: {folder}\npath: {folder}/nomad-artifacts\nrun: cat "{folder}/NOTES.md"'})
    reach = Reach(Path.cwd())
    reach.add_mentions(Path.cwd() / "a.yml", Path.cwd() / folder)
    assert reach.names(f"{folder}/NOTES.md")
    assert not reach.names(f"{folder}/README.md")


@pytest.mark.parametrize("path", ['"our infra"/NOTES.md', "'our infra'/*.md", r"our\ infra/NOTES.md"])
def test_a_script_may_quote_only_the_directory_of_a_document(path):
    save({"a.sh": f"cat {path}"})
    reach = Reach(Path.cwd())
    reach.add_mentions(Path.cwd() / "a.sh", Path.cwd() / "our infra")
    assert reach.names("our infra/NOTES.md")


def test_the_files_and_settings_that_call_for_a_build_are_listed():
    on_main({"gone": "", "hidden": "", TEMPLATE: 'a = "ü docs/a b.md"'})
    git(Path(), "update-index", "--assume-unchanged", "hidden")
    save({"gone": None, "hidden": "a", "ü docs/a b.md": "", "NOTES.md": "", MAIN: "# a"})
    save({"pytest.ini": f"{INI}nomad_clients = 2\nnomad_egress = on"})
    found = change()
    assert found.files == ["gone", "hidden", MAIN, "ü docs/a b.md"]
    assert found.build_reasons == ["ü docs/a b.md", "gone", "hidden", "the setting nomad_egress"]


@pytest.mark.parametrize("earlier", [INI, None])
def test_a_branch_cannot_exempt_its_own_file(earlier):
    on_main({"pytest.ini": earlier})
    save({"pytest.ini": f"{INI}nomad_review_ignore = app", "app/a": ""})
    assert changed() == "template tests"


@pytest.mark.parametrize("text", ["!app/agent", "/app", ".", "../.."])
def test_a_pattern_that_cannot_work_is_refused(text):
    on_main({"pytest.ini": f"{INI}nomad_review_ignore = {text}"})
    with pytest.raises(SettingsError, match=f"nomad_review_ignore in pytest.ini: found '{text}', expected a path"):
        change()


def test_the_rest_of_a_shared_ini_file_counts():
    on_main({"pytest.ini": None, "tox.ini": INI})
    save({"tox.ini": f"{INI}[testenv]\nsetenv = A=1"})
    assert change().build_reasons == ["tox.ini"]


def test_what_git_does_not_have_is_named_and_prevents_the_reuse_of_an_ami(monkeypatch):
    on_main({".gitignore": "dist\n*.log\n*_cache\n*.tfvars", TEMPLATE: 'a = ["dist/agent", env("TAG"), env("HOME")]'})
    save(dict.fromkeys(["dist/agent", "dist/other", "packer/a.log", "packer/packer_cache/a", "infra/a.tfvars"], ""))
    amis = {change().of_branch["template"]}
    save({"dist/agent": "new"})
    for name in ("UNREAD", "TAG", "PKR_VAR_a"):
        monkeypatch.setenv(name, "swordfish")
        amis.add((found := change()).of_branch["template"])
    assert (len(amis), found.parts) == (4, set())
    assert found.not_compared == [
        "dist/agent, infra/a.tfvars (ignored by git); the base gets today's",
        "PKR_VAR_a, TAG (from the environment); the base gets today's",
    ]


def test_the_output_of_a_run_is_no_input():
    on_main({})
    save({"log": "", "night.log": ""})
    stdout = os.dup(1)
    with Path("verdict.json").open("w") as file:
        os.dup2(file.fileno(), 1)
        try:
            assert changed() == ""
        finally:
            os.dup2(stdout, 1)
            os.close(stdout)


def test_the_baseline_has_its_own_checksum():
    on_main({"pytest.ini": f"{INI}nomad_baseline = a.json", "a.json": ""})
    save({"a.json": None})
    found = change()
    assert (found.parts, set(dict(found.of_base.items() - found.of_branch.items()))) == ({"tests"}, {"baseline"})


def test_acceptances_are_compared_by_meaning(monkeypatch):
    a, b = (f'[[accepted]]\nid="{id_of("fact", one)}"\nsubject="{one}"\nvalues=["1"]\nreason="r"\n' for one in "ab")
    monkeypatch.setattr(tree, "MOST_BYTES", 200)
    on_main({"nomad-accepted.toml": a, "nomad-accepted/b.toml": b + "#" * 200})
    save({"nomad-accepted.toml": None, "nomad-accepted/a.toml": a, "nomad-accepted/b.toml": b})
    found = change()
    assert (found.parts, [one.subject for one in found.added_acceptances]) == (set(), ["b"])
    on_main({})
    save({"nomad-accepted/a.toml": ""})
    assert changed() == "acceptances"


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
    save({"shared/a.md": "", TEMPLATE: 'source = "files"', "packer/files/a": ""})
    Path("packer/files/help").symlink_to("../../shared")
    Path("loop").symlink_to("loop")
    commit_all(Path())
    assert changed() == ""
    Path("shared/a.md").chmod(0o755)
    assert changed() == ALL


def test_a_submodule_counts_with_its_uncommitted_files():
    save({TEMPLATE: 'script = "vendor/install.sh"', "vendor/install.sh": ""})
    save({"pytest.ini": f"{INI}nomad_review_ignore = vendor"})
    commit_all(Path("vendor"))
    commit_all(Path())
    assert changed() == ""
    save({"vendor/install.sh": "new"})
    assert changed() == ALL


def test_line_ends_that_git_converts_are_no_change():
    save({"infra/boot.sh": "a\n"})
    commit_all(Path())
    git(Path(), "config", "core.autocrlf", "true")
    Path("infra/boot.sh").write_bytes(b"a\r\n")
    assert changed() == ""


def test_a_script_that_was_not_read_may_name_any_document(monkeypatch):
    monkeypatch.setattr(rule, "_MOST_SCRIPTS", 1)
    on_main({"a.sh": "", "b.sh": ""})
    save({"README.md": ""})
    assert changed() == ALL


def test_a_dotenv_file_and_the_libraries_of_own_code_are_named():
    on_main({".gitignore": ".env", "conftest.py": "import os"})
    save({".env": "SIZE=1"})
    assert change().not_compared == [
        ".env (ignored by git); the base gets today's",
        "the installed libraries that your tests import (outside the repository); the base gets today's",
    ]
