"""What counts as a change of the checkout during a night, and which inputs outside git a project has."""

import json
import os
import shutil
import tempfile
import time
from pathlib import Path

import pytest
from support.commits import commit_all, save

from nomad_testkit.errors import TestkitError
from nomad_testkit.examples.example import Example
from nomad_testkit.files.git import git
from nomad_testkit.nightly.night import ExampleRun, Night
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.request import Places, Request
from nomad_testkit.nightly.review.inputs import Change
from nomad_testkit.nightly.watch import CheckoutChanged, Watch

INI = "[pytest]\nnomad_infrastructure = infra\nnomad_template = packer/a.pkr.hcl\nnomad_tests = tests\n"
MAIN, TEMPLATE, TEST = "infra/main.tf", "packer/a.pkr.hcl", "tests/test_a.py"
FILES = {"pytest.ini": INI, MAIN: "", TEMPLATE: "", TEST: "", "README.md": ""}
FILES |= {".gitignore": "*.bin\n*.tfvars\nbuild\nnomad-artifacts\n"}


@pytest.fixture(autouse=True)
def top(tmp_path, monkeypatch):
    (tmp_path / "around/a [team]").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "around/a [team]")
    save(FILES)
    return Path.cwd()


def new_watch(since_ns=None):
    night = Night(ExampleRun(Request(), Places.without_settings(Request())))
    project = night.first.read_project()
    night.first.plan = Plan(Example.load(str(project.settings.example)), [], project.recipes, {})
    return Watch(night, since_ns or time.time_ns())


def changed(watch):
    try:
        watch.require_unchanged()
    except CheckoutChanged as error:
        return str(error).partition(" changed during the run")[0]
    return ""


def link(name, target):
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).symlink_to(target)


def building(*steps):
    return 'source "amazon-ebs" "a" {}\nbuild {\n  sources = ["amazon-ebs.a"]\n' + "\n".join(steps) + "\n}\n"


def edit_and_restore():
    """As `cp -p` does, until the file system's clock has ticked."""
    before = Path("README.md").stat()
    while Path("README.md").stat().st_ctime_ns == before.st_ctime_ns:
        save({"README.md": "edited"})
        save({"README.md": ""})
        os.utime("README.md", ns=(before.st_atime_ns, before.st_mtime_ns))


def commit_and_reset():
    commit_all(Path())
    git(Path(), "reset", "-q", "--soft", "HEAD~")


def tidy_up():
    git(Path(), "switch", "-qc", "another")
    git(Path(), "status")
    git(Path(), "gc", "-q")


EDITS = {
    "an edit": (lambda: save({"README.md": "edited"}), "README.md"),
    "an edit that is undone": (edit_and_restore, "README.md"),
    "a deletion": (lambda: save({MAIN: None}), MAIN),
    "a directory that is moved": (lambda: Path("infra").rename("old"), MAIN),
    "a commit": (lambda: commit_all(Path()), "HEAD"),
    "a commit that is undone": (commit_and_reset, "HEAD"),
    "a repository that is deleted": (lambda: shutil.rmtree(".git"), "HEAD"),
    "new files": (lambda: save({"notes.txt": "", "infra/new.tf": "", "tests/__pycache__/a.pyc": ""}), ""),
    "git's housekeeping": (tidy_up, ""),
}


@pytest.mark.parametrize(("act", "name"), EDITS.values(), ids=EDITS)
def test_a_change_of_head_or_of_a_tracked_file_is_named(top, act, name):
    commit_all(top)
    watch = new_watch()
    act()
    assert changed(watch) == name


def test_an_edit_since_the_settings_were_read_counts(top):
    commit_all(top)
    assert changed(new_watch(since_ns=Path("pytest.ini").stat().st_ctime_ns - 1)) != ""


def test_a_worktree_ignores_the_work_in_the_main_checkout(top, monkeypatch):
    commit_all(top)
    git(top, "worktree", "add", "-q", "--detach", "../night")
    monkeypatch.chdir("../night")
    watch = new_watch()
    save({f"{top}/{MAIN}": "# edited"})
    commit_all(top, then_branch="another")
    assert changed(watch) == ""
    commit_and_reset()
    assert changed(watch) == "HEAD"


def test_the_files_of_a_submodule_count_and_those_of_an_untracked_clone_do_not(top):
    save({"sub/a": ""})
    commit_all(top / "sub")
    commit_all(top)
    save({"clone/a": ""})
    commit_all(top / "clone")
    watch = new_watch()
    save({"sub/new": "", "clone/a": "edited"})
    assert changed(watch) == ""
    save({"sub/a": "edited"})
    assert changed(watch) == "sub/a"


def shell_local(command):
    return building(f'provisioner "shell-local" {{ inline = ["{command}"] }}', '# source = "files"\na = "files/"')


UNTRACKED = {
    "a var file": ({}, "infra/a.auto.tfvars", True),
    "a var file of the settings": ({"pytest.ini": f"{INI}nomad_var_file = ../a.tfvars"}, "../a.tfvars", True),
    "a file of Terraform": ({}, "infra/new.tf", True),
    "an upload": ({TEMPLATE: 'source = "files/"'}, "packer/files/agent.bin", True),
    "a file that a test reads": ({TEST: 'Path("build/hosts.txt").read_text()'}, "build/hosts.txt", True),
    "a conftest.py": ({}, "conftest.py", True),
    "a file that nothing names": ({}, "notes.txt", False),
    "an ignored file beside the template": ({}, "packer/a.bin", False),
    "a log that a test names": ({TEST: '"deploy.log"'}, "deploy.log", False),
    "a state": ({TEST: '"terraform.tfstate"'}, "terraform.tfstate", False),
    "a cache in a named directory": ({TEST: '"infra/"'}, "infra/.ruff_cache/a", False),
    "an artifact": ({TEST: '"nomad-artifacts/a.json"'}, "nomad-artifacts/a.json", False),
    "written by pathlib": ({TEST: 'Path("../hosts.txt").write_text("")'}, "../hosts.txt", False),
    "written by open": ({TEST: 'open(TOP / "build/a.txt", "w")'}, "build/a.txt", False),
    "written by a name": ({TEST: 'OUT = Path("build/a.txt")\nOUT.write_bytes(b"")'}, "build/a.txt", False),
    "written by a build": ({TEMPLATE: shell_local("date > files/built.bin")}, "packer/files/built.bin", False),
    "a var file that a Makefile writes": (
        {TEST: '"make"', "Makefile": "a: ; date > infra/a.auto.tfvars"},
        "infra/a.auto.tfvars",
        True,
    ),
    "written on a host": ({TEMPLATE: shell_local("date > /etc/built.bin")}, "packer/files/built.bin", True),
    "listed": ({"pytest.ini": f"{INI}nomad_review_ignore = ../a.txt", TEST: '"../a.txt"'}, "../a.txt", False),
}


@pytest.mark.parametrize("has_git", [True, False])
@pytest.mark.parametrize(("files", "name", "counts"), UNTRACKED.values(), ids=UNTRACKED)
def test_an_untracked_file_counts_if_the_project_reads_it(top, files, name, counts, has_git):
    save(files)
    if has_git:
        commit_all(top)
    save({name: ""})
    watch = new_watch()
    save({name: "# edited"})
    assert changed(watch) == (name if counts else "")


MANIFEST = 'post-processor "manifest" {{ output = {} }}'
DOWNLOAD = 'provisioner "file" {{\n direction = "{}"\n source = "a"\n destination = "{}"\n}}'
TRACKED = {
    "the manifest": ({TEMPLATE: building('post-processor "manifest" {}')}, "packer-manifest.json", False),
    "a manifest beside the template": (
        {TEMPLATE: building(MANIFEST.format('"${path.root}/a.json"'))},
        "packer/a.json",
        False,
    ),
    "a manifest in a variable": (
        {TEMPLATE: 'variable "out" { default = "a.json" }\n' + building(MANIFEST.format("var.out"))},
        "a.json",
        False,
    ),
    "the manifest of a JSON template": (
        {
            "pytest.ini": INI.replace("a.pkr.hcl", "a.json") + "nomad_template_cwd = packer",
            "packer/a.json": json.dumps({"builders": [{"type": "amazon-ebs"}], "post-processors": ["manifest"]}),
        },
        "packer/packer-manifest.json",
        False,
    ),
    "a download": ({TEMPLATE: building(DOWNLOAD.format("download", "out/"))}, "out/packages.txt", False),
    "an upload": ({TEMPLATE: building(DOWNLOAD.format("upload", "out/"))}, "out/packages.txt", True),
    "a download into the project": ({TEMPLATE: building(DOWNLOAD.format("download", "./"))}, "a.txt", True),
    "what a test writes": ({TEST: 'Path("a.txt").write_text("")'}, "a.txt", True),
    "listed": ({"pytest.ini": f"{INI}nomad_review_ignore = app"}, "app/a.go", False),
}


@pytest.mark.parametrize(("files", "name", "counts"), TRACKED.values(), ids=TRACKED)
def test_a_tracked_file_counts_unless_packer_writes_it_or_it_is_listed(top, files, name, counts):
    save({**files, name: ""})
    commit_all(top)
    watch = new_watch()
    save({name: "edited"})
    assert changed(watch) == (name if counts else "")


@pytest.mark.parametrize("file", [".git/index", ".git/HEAD"])
def test_inputs_that_cannot_be_listed_are_an_error(top, file):
    commit_all(top)
    save({file: "damaged"})
    with pytest.raises(TestkitError, match=r"the inputs in .* cannot be listed: .*fatal"):
        new_watch()


def test_a_setting_that_the_rule_cannot_read_is_an_error(top):
    save({"pytest.ini": f"{INI}nomad_review_ignore = !app"})
    with pytest.raises(TestkitError, match=r"nomad_review_ignore in pytest\.ini"):
        new_watch()


def change():
    repository = new_watch().repository
    assert repository
    return Change.since("HEAD", repository, Request())


def test_a_temporary_directory_in_the_checkout_is_no_change(top, monkeypatch):
    save({TEST: '"tmp/"'})
    commit_all(top)
    save({"tmp/a": ""})
    monkeypatch.setattr(tempfile, "tempdir", f"{top}/tmp")
    watch = new_watch()
    save({"tmp/a": None})
    assert changed(watch) == ""
    save({"tmp/b": ""})
    assert change().parts == set()


OUTSIDE = {
    "a module": ({MAIN: 'module "a" { source = "../../lib" }'}, {}),
    "a relative path": ({TEMPLATE: 'script = "../../lib/a.tf"'}, {}),
    "a directory": ({TEMPLATE: 'source = "${path.root}/../../lib/"'}, {}),
    "a glob": ({TEMPLATE: 'scripts = fileset(path.root, "../../lib/*.tf")'}, {}),
    "a linked file": ({}, {"infra/a.tf": "../../lib/a.tf"}),
    "a linked directory": ({TEMPLATE: 'source = "files"'}, {"packer/files/lib": "../../../lib"}),
    "a link that nothing names": ({}, {"app/lib": "../../lib"}),
    "an absolute link": ({}, {"tests/site.txt": "{lib}/a.tf"}),
    "an absolute path": ({TEMPLATE: 'script = "{lib}/a.tf"'}, {}),
    "an absolute path in a function": ({MAIN: 'locals { a = file("{lib}/a.tf") }'}, {}),
}
LIBRARIES = "the installed libraries that your tests import (outside the repository); the base gets today's"


@pytest.mark.parametrize(("files", "links"), OUTSIDE.values(), ids=OUTSIDE)
def test_an_input_outside_git_is_in_the_fingerprint_is_named_and_is_watched(top, files, links):
    lib = top.with_name("lib")
    save({"../lib/a.tf": "# first", **{name: text.replace("{lib}", str(lib)) for name, text in files.items()}})
    for name, target in links.items():
        link(name, target.format(lib=lib))
    commit_all(top)
    before, watch = change(), new_watch()
    assert before.not_compared == [f"../lib/a.tf, {LIBRARIES}"]
    (lib / "a.tf").write_text("# second")
    assert changed(watch) == "../lib/a.tf"
    assert change().of_branch != before.of_branch


@pytest.mark.parametrize(
    "template",
    [
        'post-processor "manifest" { output = "../../lib/a.tf" }',
        'inline = ["cat {lib}/a.tf"]',
        'a = "../lib"',
        'source = "../.."',
    ],
)
def test_what_is_written_or_on_hosts_or_also_in_the_checkout_is_no_input_outside(top, template):
    save({"../lib/a.tf": "", "lib/a": "", TEMPLATE: template.replace("{lib}", str(top.with_name("lib")))})
    commit_all(top)
    assert change().not_compared == [LIBRARIES]
