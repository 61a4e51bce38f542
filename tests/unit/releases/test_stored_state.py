"""The examples and the state directory of each earlier release open with this one.

Each release has written its own directory in tests/releases, which is never edited. CONTRIBUTING.md says how to add
one.
"""

import dataclasses
import json
import shutil
import sqlite3
import tomllib
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest
from packaging.version import Version
from support.archive.earlier_releases import ARCHIVE, CHECKOUT, RELEASES

from nomad_testkit import Cluster, Example, __version__
from nomad_testkit.report.history.store import RunHistory
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.embedded.imported import imported_images


def test_the_version_is_above_every_archived_release() -> None:
    """Otherwise the next release would report the number of the last one."""
    assert tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["project"]["version"] == __version__
    assert Version(__version__) > max(map(Version, RELEASES))


@pytest.mark.parametrize(
    "folder",
    sorted(path.parent for path in ARCHIVE.glob("*/examples/*/example.toml")),
    ids=lambda p: str(p.relative_to(ARCHIVE)),
)
def test_an_example_still_means_the_same(folder: Path) -> None:
    old, now = Example.load(folder), Example.load(folder.name)
    assert (old.sizes, old.roles, old.groups) == (now.sizes, now.roles, now.groups)
    assert all(b"/run-consul" in group.module.user_data for group in old.rendered)


@pytest.fixture(params=RELEASES)
def state(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The state folder as a release left it, but for its paths and keys."""
    folder = shutil.copytree(ARCHIVE / request.param / "state", tmp_path / "state")
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(folder))
    return folder


def test_the_history_of_runs_goes_on(state: Path) -> None:
    with closing(sqlite3.connect(state / "history.sqlite3")) as file:
        stored = set(file.execute("SELECT run_id, name, seconds FROM figures WHERE kind = 'phase'"))
    history = RunHistory()
    before = history.last()
    assert len(stored) == 4
    assert {(run.run_id, *phase) for run in before for phase in run.phases.items()} == stored
    history.append([dataclasses.replace(before[0], run_id="nt-20261225-000001")])
    assert len(history.last()) == len(before) + 1


def test_runs_that_were_left_up_can_be_used(state: Path) -> None:
    described, images = dict(Run.described()), imported_images()
    assert len(described) + len(images) == 2  # a cluster and an AMI, which up to 0.3 was a run too
    for image in images:
        facts = json.loads((image.folder / "ami.json").read_text())
        assert {"format": 1, "release": facts["release"], **dataclasses.asdict(image)} == {"build": {}, **facts}
    ((run, description),) = [(run, facts) for run, facts in described.items() if run.name == "kept"]
    assert {"IAM role", "auto scaling group", "key pair"} <= {entry.kind for entry in run.journal.left()}
    example = Example.from_description(description["example"])
    cluster = Cluster.from_description(description, target=Mock(), example=example)
    assert sorted(cluster.names.values()) == ["clients-0", "servers-0"]
    assert cluster.servers[0].address == description["hosts"][-1]["address"]
