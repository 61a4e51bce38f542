"""No test is forgotten: tox.ini names each folder, and has an environment for each tier that the folder uses."""

import configparser
import re
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).parents[2]
TOX = configparser.ConfigParser(interpolation=None)
TOX.read(ROOT / "tox.ini")
FOLDERS = sorted({path.relative_to(ROOT / "tests").parts[0] for path in (ROOT / "tests").rglob("test_*.py")})
PARTS = {
    found[1]: found[2].split(",") for name in TOX.sections() if (found := re.fullmatch(r"testenv:(.*)-\{(.*)\}", name))
}
"""The tiers of each suite that has several."""
LABELS = {
    label: {name.removesuffix("-!quick") for name in names.split(", ")}
    for names, _, label in (line.rpartition(": ") for line in TOX["testenv"]["labels"].strip().splitlines())
}


def suites_of(folder: str) -> set[str]:
    commands = {name: TOX[name].get("commands", "") for name in TOX.sections() if re.fullmatch(r"testenv:[\w-]+", name)}
    return {
        name.removeprefix("testenv:")
        for name, command in commands.items()
        if re.search(rf"tests/{folder}\b", command.replace("{[folders]hosts}", TOX["folders"]["hosts"]))
    }


@pytest.mark.parametrize("folder", FOLDERS)
def test_every_test_is_in_a_tier(folder: str) -> None:
    suites = suites_of(folder) - {"vendor-images"}  # it needs the internet, and has a workflow of its own
    assert suites
    assert suites <= {*PARTS, *LABELS["quick"], *LABELS["integration"], *LABELS["extensive"]}
    text = "".join(path.read_text() for path in (ROOT / "tests" / folder).rglob("*.py"))
    assert ("features" in suites) == bool(re.search(r"pytest\.mark\.quick", text))
    for suite in suites & PARTS.keys() - LABELS["integration"]:
        assert {"integration", *re.findall(r"pytest\.mark\.(extensive)", text)} <= set(PARTS[suite])


def test_the_readmes_command_runs_the_first_tier() -> None:
    parts = {f"{suite}-quick" for suite, tiers in PARTS.items() if "quick" in tiers}
    assert set(TOX["tox"]["env_list"].split(", ")) == parts | LABELS["quick"] - {"quick"}


def test_the_scheduled_workflow_runs_the_last_tier() -> None:
    (job,) = yaml.safe_load((ROOT / ".github/workflows/extensive.yml").read_text())["jobs"].values()
    parts = {f"{suite}-extensive" for suite, tiers in PARTS.items() if "extensive" in tiers}
    assert set(job["strategy"]["matrix"]["suite"]) == parts | LABELS["extensive"] - {"extensive"}
