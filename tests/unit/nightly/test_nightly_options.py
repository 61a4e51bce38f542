"""What a night reads from its options, in place of the ini file."""

import re
from pathlib import Path

import pytest

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.cli import main
from nomad_testkit.cli.options import option_of
from nomad_testkit.errors import UsageError
from nomad_testkit.nightly.project import Project, read_project
from nomad_testkit.nightly.request import Request
from nomad_testkit.settings.ini_files import KEYS

ONE = "[pytest]\nnomad_template = a.json\nnomad_template_var_file = a.vars\n"
SEVERAL = "[pytest]\nnomad_builds =\n  server a.json\n"


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A repository; the night runs one directory below its ini file."""
    (tmp_path / "below").mkdir()
    for name in ("a.json", "a.vars", "below/b.json", "below/b.vars", "below/main.tf"):
        (tmp_path / name).touch()
    (tmp_path / "below/web.nomad.hcl").write_text('job "web" {}')
    monkeypatch.chdir(tmp_path / "below")
    return tmp_path


def project_of(root: Path, ini: str, line: str, *more: str) -> Project:
    (root / "pytest.ini").write_text(ini)
    given = main.commands["nightly"].make_context("nightly", [*line.split(), *more]).params
    return read_project(Request(suites=given["suites"], settings=given, pytest_options=given["pytest_options"]))


def test_nearly_every_ini_key_is_an_option() -> None:
    options = {name for option in main.commands["nightly"].params for name in option.opts}
    without = {key for key, setting in KEYS.items() if option_of(setting) not in options}
    assert without == {"nomad_attach", "nomad_keep", "nomad_audit_waivers", "nomad_review_ignore"}


@pytest.mark.parametrize("name", ["--infrastructure", "--example"])
def test_options_are_relative_to_the_current_directory(name: str, root: Path) -> None:
    line = f"{name} consul-cluster --template b.json --template-var-file b.vars --template-cwd . --jobs web.nomad.hcl"
    project, here = project_of(root, "[pytest]", line), root / "below"
    assert project.recipes == {"": Recipe(here / "b.json", None, (here / "b.vars",), here)}
    assert (project.settings.example, project.settings.jobs) == ("consul-cluster", (here / "web.nomad.hcl",))


def test_the_keys_of_a_template_apply_only_to_that_template(root: Path) -> None:
    same = project_of(root, ONE, "--template ../a.json --template-only x")
    assert (same.recipes[""].var_files, same.recipes[""].only, same.mistakes) == ((root / "a.vars",), "x", [])
    for ini, key in ((ONE, "nomad_template_var_file"), (SEVERAL, "nomad_builds")):
        other = project_of(root, ini, "--template b.json")
        assert other.recipes == {"": Recipe(root / "below/b.json")}
        assert other.mistakes == [f"found {key} in pytest.ini, which is ignored; the options name another template"]


def test_builds_replace_the_template(root: Path) -> None:
    project = project_of(root, ONE, "--builds", "client b.json")
    assert project.recipes == {"client": Recipe(root / "below/b.json", None, (root / "a.vars",))}


@pytest.mark.parametrize(
    ("ini", "line", "said"),
    [
        ("[pytest]", "--suite audit --suite cluster", "there is no suite cluster; expected one of "),
        ("[pytest]\nnomad_jobs = below/web.nomad.hcl", "--job-var-file b.vars", "found imgae, which no job declares"),
        ("[tool:pytest]\nnomad_clients = 1", "", "expected nomad_clients in [pytest], not in [tool:pytest]"),
        ("[pytest]", "--suite collocated", "there is no suite collocated; did you mean colocated?"),
    ],
)
def test_what_is_said_in_vain_is_refused_before_the_build(ini: str, line: str, said: str, root: Path) -> None:
    (root / "below/b.vars").write_text("imgae = 1")
    with pytest.raises(UsageError, match=re.escape(said)):
        project_of(root, ini, line)


@pytest.mark.parametrize(
    ("file", "said"),
    [
        ("main.tf", "did you mean --infrastructure other?"),
        ("a.pkr.hcl", "did you mean --template other?"),
        ("web.nomad.hcl", "did you mean --jobs other?"),
        ("terraform/main.tf", "`cd other` first"),
    ],
)
def test_a_directory_as_an_argument_is_refused(file: str, said: str, root: Path) -> None:
    (path := root / "below/other" / file).parent.mkdir(parents=True)
    path.touch()
    with pytest.raises(UsageError, match=re.escape(said)):
        project_of(root, "[pytest]", "-- -x other")
