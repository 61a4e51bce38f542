"""The workflows: their shell steps work, with stand-ins for the programs, and they name only what the project has."""

import hashlib
import json
import os
import re
import shlex
import subprocess
import zipfile
from fnmatch import fnmatch
from pathlib import Path
from typing import Any

import pytest
import yaml
from support.labs.workflows import INSTALLS, commands, load, write_program

from nomad_testkit.cli import main
from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.programs import PACKAGES
from nomad_testkit.settings import Settings, table
from nomad_testkit.targets.aws.policy import policy_text

FOLDER = examples_dir() / "nightly"
ROOT = Path(__file__).parents[2]
BUNDLED = sorted(examples_dir().glob("*/*.yml"))
WORKFLOWS = sorted([*BUNDLED, *ROOT.glob(".github/workflows/*.yml")])
OPTIONS = {setting.option: setting for setting in table()}
VARIABLES = {setting.variable for setting in table()} | {"NOMAD_TESTKIT_CACHE", "NOMAD_TESTKIT_STATE"}
GITHUB, GITLAB = load(FOLDER / "aws-github-actions.yml"), load(FOLDER / "aws-gitlab-ci.yml")
DEFINITIONS = pytest.mark.parametrize("definition", [GITHUB, GITLAB], ids=["github", "gitlab"])
NODE_24 = {"checkout": 5, "setup-python": 6, "upload-artifact": 6, "download-artifact": 7, "cache": 5}
NODE_24 |= {"configure-aws-credentials": 6, "setup-go": 6}
"""The first major version of each action that does not run on Node 20."""


def test_both_systems_run_on_the_same_pushes() -> None:
    github = load(FOLDER / "github-actions.yml")["on"]["push"]["paths"]
    (rule,) = load(FOLDER / "gitlab-ci.yml")["nomad-push"]["rules"]
    assert set(github) ^ set(rule["changes"]) == {".github/workflows/nomad.yml", ".gitlab-ci.yml", ".gitlab/nomad.yml"}


def test_gitlabs_nights_never_read_a_cache_that_any_branch_can_write() -> None:
    own, shared = load(FOLDER / "gitlab-ci.yml")["nomad-embedded"]["cache"]
    assert (own.get("unprotect"), shared["unprotect"], shared["policy"]) == (None, True, "push")


@pytest.mark.parametrize("folder", ["nightly", "own-tests"])
def test_gitlabs_hosts_are_on_the_volume_of_the_checkout(folder: str) -> None:
    variables = next(iter(load(examples_dir() / folder / "gitlab-ci.yml").values()))["variables"]
    assert all(variables[f"NOMAD_TESTKIT_{name}"].startswith("${CI_PROJECT_DIR}.") for name in ("CACHE", "STATE"))


@pytest.mark.parametrize("path", BUNDLED, ids=lambda path: f"{path.parent.name}/{path.name}")
def test_a_workflow_has_only_versions_that_are_tested(path: Path) -> None:
    """Python and Debian are those of CI, and runners and actions those of this project's own workflows."""
    text = path.read_text()
    own = "".join(one.read_text() for one in ROOT.glob(".github/workflows/*.yml"))
    ((debian, python),) = re.findall(
        r"(?m)^\| machine \| Debian (\d+), \w+, Python ([\d.]+)", (ROOT / "docs/support.md").read_text()
    )
    assert set(re.findall(r'python-version: "(.*)"', text)) <= {python}
    assert set(re.findall(r"image: (.*)", text)) <= {f"debian:{debian}", f"python:{python}"}
    assert set(re.findall(r"TOOLS: (.*)", text)) <= {'""'}, "the kit downloads the versions that it is tested with"
    assert [runner for runner in re.findall(r"runs-on: .*", text) if runner not in own] == []
    for action, version in re.findall(r"uses: (\S+)@(\S+)", text):
        assert f"{action}@{version}" in own or f"{action}@" not in own


@pytest.mark.parametrize("name", ["release-github-actions.yml", "release-gitlab-ci.yml"])
def test_a_release_promotes_the_amis_of_its_night_in_the_account_of_its_role(name: str, tmp_path: Path) -> None:
    script = "\n".join(one for one in commands(load(FOLDER / name)) if not INSTALLS.search(one))
    write_program(tmp_path / ".venv/bin/nomad-testkit", '#!/bin/sh\nprintf "%s\\n" "$@"\n')
    role, amis = "arn:aws:iam::123456789012:role/nomad-promote", ["ami-0123abcd", "ami-4567abcd"]
    environment = {"PATH": os.defpath, "AWS_WEB_IDENTITY_TOKEN_FILE": "token", "NIGHTLY_AMIS": " ".join(amis)}
    environment |= {"ROLE_ARN": role, "NOMAD_PROMOTE_ROLE_ARN": role, "AWS_ROLE_ARN": "that of the night"}
    command, *words = subprocess.check_output(["bash", "-ec", script], cwd=tmp_path, env=environment, text=True).split()
    given = main.commands[command].make_context(command, words).params
    assert (given["amis"], given["target"], given["aws_account"]) == (tuple(amis), "aws", "123456789012")
    allowed = json.loads(policy_text("promote"))["Statement"][-1]["Resource"]
    assert fnmatch(f"arn:aws:ssm:us-east-1:123456789012:parameter{given['ssm_parameter']}", allowed)


def test_the_workflows_of_a_release_fit_into_one_run() -> None:
    """GitHub refuses a called workflow that asks for more than it is given, and cancels one in its caller's group."""
    release = load(FOLDER / "release-github-actions.yml")
    called = {"embedded": load(FOLDER / "github-actions.yml"), "aws": GITHUB}
    assert "concurrency" not in release
    for name, workflow in called.items():
        for asking in (workflow, *workflow["jobs"].values()):
            assert asking.get("permissions", {}).items() <= release["jobs"][name]["permissions"].items()
    artifacts = [
        step["with"]["name"].replace("${{ github.job }}", name)
        for workflow in called.values()
        for name, job in workflow["jobs"].items()
        for step in job["steps"]
        if "upload-artifact" in step.get("uses", "")
    ]
    assert len(set(artifacts)) == len(artifacts) == 2


@pytest.mark.parametrize("intact", [True, False])
def test_a_tool_is_installed_only_if_it_matches_its_checksum(intact: bool, tmp_path: Path) -> None:
    (script,) = {one.strip() for path in WORKFLOWS for one in commands(load(path)) if "$TOOLS" in one}
    (site := tmp_path / "site").mkdir()
    with zipfile.ZipFile(archive := site / "packer_1.9.5_linux_amd64.zip", "w") as file:
        file.writestr("packer", "the program")
    digest = hashlib.sha256(archive.read_bytes() if intact else b"").hexdigest()
    (site / "packer_1.9.5_SHA256SUMS").write_text(f"{digest}  {archive.name}\n{digest}  packer_1.9.5_darwin.zip\n")
    stand_ins = """
    dpkg() { echo amd64; }
    curl() { url=${*: -1}; file=site/${url#https://releases.hashicorp.com/packer/1.9.5/}
      if [ "$4" = --output ]; then cp "$file" "$5"; else cat "$file"; fi; }
    unzip() { test "$1 $3 $4" = "-o packer -d" && python3 -m zipfile -e "$2" "$5"; }
    mkdir .venv; TOOLS=packer/1.9.5
    """
    done = subprocess.run(["bash", "-ec", stand_ins + script], cwd=tmp_path, capture_output=True, check=False)
    assert (done.returncode == 0, (tmp_path / ".venv/bin/packer").exists()) == (intact, intact), done.stderr


@pytest.mark.parametrize("path", WORKFLOWS, ids=lambda path: f"{path.parent.name}/{path.name}")
def test_a_workflow_names_what_there_is(path: Path) -> None:
    text = path.read_text()
    assert set(re.findall(r"\bNOMAD_TESTKIT_[A-Z_]+", text)) - VARIABLES == set()
    for action, version in re.findall(r"uses: [\w-]+/([\w-]+)\S*@v(\d+)", text):
        assert int(version) >= NODE_24[action], action
    assert text.count("actions/checkout") == text.count("persist-credentials: false")
    for command in commands(load(path)):
        for name, arguments in re.findall(r"nomad-testkit (doctor|nightly|review|sweep)(.*)", command):
            main.commands[name].make_context(name, shlex.split(arguments))
        assert {name for names in re.findall("--install (.*)", command) for name in names.split()} <= set(PACKAGES)


@pytest.mark.parametrize("name", ["connected-github-actions.yml", "connected-gitlab-ci.yml"])
def test_a_cluster_that_is_there_is_connected_checked_and_tested(name: str) -> None:
    connect, check, test = (
        shlex.split(command)
        for command in commands(yaml.safe_load((FOLDER / name).read_text()))
        if "staging" in command
    )
    for words in (connect, check):
        main.commands[words[1]].make_context(words[1], words[2:])
    assert "--servers" in connect
    assert connect[2] == check[-1] == OPTIONS["--nomad-attach"].parse(test[test.index("--nomad-attach") + 1])


def test_the_token_can_do_the_least() -> None:
    assert load(FOLDER / "github-actions.yml")["permissions"] == {"contents": "read", "actions": "read"}
    assert GITHUB["permissions"] == {}
    assert [job["permissions"] for job in GITHUB["jobs"].values()] == [{"contents": "read", "id-token": "write"}] * 2


def test_a_night_on_aws_leaves_time_for_its_teardown_and_sweep() -> None:
    job, other = GITHUB["jobs"]["aws"], GITLAB["nomad-aws"]["variables"]
    night, sweep = (step["timeout-minutes"] for step in job["steps"] if "timeout-minutes" in step)
    (role,) = (step["with"]["role-duration-seconds"] for step in job["steps"] if step.get("name") == "Take the role")
    assert night + sweep < job["timeout-minutes"] < role / 60
    assert [other[f"RUNNER_{name}_TIMEOUT"] for name in ("SCRIPT", "AFTER_SCRIPT")] == [f"{night}m", f"{sweep}m"]
    assert GITLAB[".nomad-aws"]["timeout"] == f"{job['timeout-minutes']} minutes"
    for variables in (job["env"], other):
        settings = Settings.load(environ={name: value for name, value in variables.items() if "$" not in value})
        assert (settings.target, settings.aws_budget) == ("aws", 5)
        assert settings.aws_max_time < night * 60


def test_a_scheduled_sweep_follows_the_nights() -> None:
    """It is the only one that a lost runner cannot prevent."""
    jobs = GITHUB["jobs"]
    night, later = (one["cron"] for one in GITHUB["on"]["schedule"])
    assert [jobs[name]["if"] for name in jobs] == [f"github.event.schedule {sign} '{later}'" for sign in ("!=", "==")]
    minutes = [int(hour) * 60 + int(minute) for minute, hour, *_ in (one.split() for one in (night, later))]
    expiry = int(jobs["aws"]["env"]["NOMAD_TESTKIT_AWS_MAX_TIME"]) / 60
    assert minutes[1] - minutes[0] > jobs["aws"]["timeout-minutes"] + expiry
    rules = [GITLAB[name]["rules"][0]["if"].split(" && ")[1] for name in ("nomad-aws", "nomad-sweep")]
    assert rules == ['$SWEEP != "only"', '$SWEEP == "only"']


@DEFINITIONS
def test_the_nights_name_the_account_of_their_role(definition: dict[str, Any], tmp_path: Path) -> None:
    (command,) = {one for one in commands(definition) if "NOMAD_TESTKIT_AWS_ACCOUNT" in one}
    role = "arn:aws:iam::123456789012:role/nomad-nightly"
    environment = {
        "AWS_ROLE_ARN": role,
        "ROLE_ARN": role,
        "GITHUB_ENV": str(tmp_path / "env"),
        "PATH": os.environ["PATH"],
    }
    script = f"touch {tmp_path / 'env'}; {command}; export -p; cat {tmp_path / 'env'}"
    said = subprocess.run(["bash", "-euc", script], env=environment, capture_output=True, text=True, check=True).stdout
    found = re.findall(r'NOMAD_TESTKIT_AWS_ACCOUNT="?(\d+)"?$', said, re.MULTILINE)
    assert found == ["123456789012"]
