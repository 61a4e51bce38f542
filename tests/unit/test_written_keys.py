"""CI runs a test with each key that `init` or a bundled workflow sets, as tests/written_keys.toml lists them."""

import ast
import re
import tomllib
from importlib import import_module
from pathlib import Path

import pytest
from support.cases.configurations import write
from support.labs.ci_projects import HOSTS, set_up
from support.labs.workflows import commands, load
from support.running.ci_selection import ROOT, selected_in_ci

from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.settings.ini_files import KEYS

pytestmark = pytest.mark.ci

ROWS: dict[str, list[str]] = tomllib.loads((ROOT / "tests/written_keys.toml").read_text())
ONLY_MENTIONED = {"nomad_clients", "nomad_example", "nomad_servers"}
ONLY_AS_COMMENTS = {
    "nomad_consul_version",
    "nomad_egress",
    "nomad_job_var_file",
    "nomad_more_examples",
    "nomad_nomad_version",
    "nomad_review_ignore",
}
OF_THE_CI = re.compile(r"PATH|GH_TOKEN|GIT_\w+|RUNNER_\w+")
"""The variables that configure the runner, and neither the kit nor its tools."""


def keys_of_init() -> set[str]:
    """Return each key that a module with access to the new ini file spells or imports."""
    package, found = ROOT / "nomad_testkit", set[str]()
    for path in (package / "cli/init.py", *(package / "onboarding").rglob("*.py")):
        text = path.read_text()
        if "RepositorySettings" not in text:
            continue
        found |= set(re.findall(r"nomad_\w+", text))
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.ImportFrom) and node.module:
                constants = (name.name for name in node.names if name.name.isupper())
                found |= {str(getattr(import_module(node.module), name)) for name in constants}
    return (found & KEYS.keys()) - ONLY_MENTIONED - ONLY_AS_COMMENTS


def keys_of_workflow(path: Path) -> set[str]:
    """Return the variables that a workflow sets, and its options of the kit and of pytest, each after its command."""
    scripts = "\n".join(commands(load(path))).replace("\\\n", "")
    variables = re.findall(r"(?m)^ +([A-Z][A-Z0-9_]+): ", path.read_text())
    variables += re.findall(r"\b([A-Z][A-Z0-9_]+)=", scripts)
    found = {name for name in variables if not OF_THE_CI.fullmatch(name)}
    for command, arguments in re.findall(r"((?<=nomad-testkit )\w+|pytest)(.*)", scripts):
        found |= {f"{command} {option}" for option in re.findall(r" (--?\w[\w-]*)", arguments)}
    return found


def test_each_key_has_a_row(tmp_path: Path) -> None:
    # `init` adds an option to the workflows of a repository that has its own configuration of pytest.
    set_up(write(tmp_path / "repository", main=HOSTS, **{"tox.ini": "[pytest]\n"}), "github")
    workflows = [*examples_dir().glob("*/*.yml"), *tmp_path.glob("repository/.github/workflows/*.yml")]
    keys = keys_of_init().union(*map(keys_of_workflow, workflows))
    assert {key for row in ROWS.values() for key in row} == keys


def test_ci_runs_the_test_of_each_row() -> None:
    assert selected_in_ci(ROWS) == set(ROWS)
