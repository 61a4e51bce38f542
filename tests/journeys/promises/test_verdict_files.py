"""Scripts find a verdict where the last release has put it. This boots nothing."""

import json
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from support.archive.earlier_releases import ARCHIVE, Release, installed
from support.archive.release_states import check_out
from support.labs.tutorial import with_opentofu

from nomad_testkit.files.git import git

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module")
def installation(release: str, tmp_path_factory: pytest.TempPathFactory) -> Release:
    return installed(release, tmp_path_factory.mktemp("installed"))


@pytest.fixture
def both(release: str, installation: Release, tmp_path: Path) -> list[Release]:
    """The earlier release and this one, each on a branch of its own copy of the tutorial's repository."""
    found = []
    for name, programs in (("earlier", installation.programs), ("today", Path(sys.executable).parent)):
        repository = check_out(ARCHIVE / release / "repositories", tmp_path / name)
        git(repository, "switch", "--quiet", "--create", "change")
        state = {"NOMAD_TESTKIT_STATE": str(tmp_path / name / "state")}
        environment = {**installation.environment, **with_opentofu(tmp_path / name), **state}
        found.append(replace(installation, programs=programs, folder=repository, environment=environment))
    return found


def artifacts(of: Release) -> set[str]:
    folder = of.folder / "nomad-artifacts"
    return {str(file.relative_to(folder)) for file in folder.rglob("*") if file.is_file()}


def test_a_review_writes_each_file_and_a_broken_branch_replaces_them(both: list[Release]) -> None:
    earlier, today = both
    for one in both:
        one.kit("review")
    assert "night.json" in artifacts(earlier)
    assert artifacts(earlier) <= artifacts(today)
    (today.folder / "terraform/needed.tf").write_text('variable "needed" { type = string }\n')
    today.kit("review", exits=2)
    assert not json.loads((today.folder / "nomad-artifacts/night.json").read_text())["passed"]
