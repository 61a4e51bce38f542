"""The session of a trial, with real pytest; a conftest.py stands for the cluster."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from support.eventually import eventually
from support.fakes.ami_trees import store_ami

from nomad_testkit.nightly.culprit.session import Ended, workspace
from nomad_testkit.plugin.night_request import TrialRequest
from nomad_testkit.targets.embedded import imported

pytestmark = pytest.mark.ci

TEST = "test_cluster.py::test_agents_reload[colocated]"
CONFTEST = """
import json, os, pathlib, time, pytest
from nomad_testkit import events
from nomad_testkit.targets.embedded.imported import imported_images

@pytest.fixture(scope="session")
def nomad_cluster():
    layers = {image.ami_id: list(map(str, image.local().layers)) for image in imported_images()}
    pathlib.Path("seen.json").write_text(json.dumps(layers))
    try:
        time.sleep(float(os.environ.get("HANGS", 0)))
    finally:
        pathlib.Path("ended").touch()
    events.emit(events.ClusterEvent("nt-1", "failed", {"error": "it stands for a run of the history"}))

def pytest_collection_modifyitems(items):
    for item in items:
        item.own_markers[:] = [mark for mark in item.own_markers if mark.name != "nomad_needs"]
"""
MEASURES = """
from nomad_testkit.wait import Deadline

def pytest_collection_finish(session):
    session.items[0].obj = lambda **_: print(Deadline.after(3600).remaining(), file=open("remaining", "w"))
"""
SEARCH = f"""
from nomad_testkit.nightly.culprit.session import workspace
from nomad_testkit.plugin.night_request import TrialRequest
with workspace("embedded", print) as space:
    space.run([], None, TrialRequest({TEST!r}))
"""


@pytest.fixture(autouse=True)
def _project(pytester: pytest.Pytester, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    Path("conftest.py").write_text(CONFTEST)
    Path("pytest.ini").write_text("[pytest]\naddopts = --junitxml=junit.xml -n 2\nnomad_report = report.html\n")


def files() -> set[str]:
    return {path.name for path in Path().iterdir()} - {"conftest.py", "pytest.ini", "__pycache__"}


@pytest.mark.parametrize(("setup_only", "outcome"), [(True, "passed"), (False, "failed")])
def test_a_trial_runs_one_test_on_a_mix_and_leaves_no_trace(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str], setup_only: bool, outcome: str
) -> None:
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "summary.md")
    below = store_ami({})
    with workspace("embedded", print) as space:
        mix = imported.new_ami_id()
        ended = space.run([], None, TrialRequest(TEST, setup_only, mixes=[(mix, str(space.folder), below)]))
    assert ended.report, ended.why
    assert [(test.nodeid, test.outcome) for test in ended.report.tests] == [(TEST, outcome)]
    root = imported.images_path() / below / "root"
    assert json.loads(Path("seen.json").read_text())[mix] == [str(space.folder), str(root)]
    assert files() == {"seen.json", "ended"}
    assert ended.report.clusters
    assert not list((tmp_path / "state").glob("history*"))
    assert [path.name for path in imported.images_path().iterdir()] == [below]
    assert capfd.readouterr().out == ""


def test_a_trials_test_waits_no_longer_than_it_may() -> None:
    with Path("conftest.py").open("a") as file:
        file.write(MEASURES)
    with workspace("embedded", print) as space:
        space.run([], None, TrialRequest(TEST, longest_wait=30))
    assert float(Path("remaining").read_text()) <= 30


def test_a_session_without_a_verdict_says_why() -> None:
    with workspace("embedded", print) as space:
        assert "found 'none', expected" in space.run(["--nomad-servers=none"], None, TrialRequest()).why


def test_a_trial_that_hangs_is_interrupted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HANGS", "3600")
    with workspace("embedded", print) as space:
        assert space.run([], 1, TrialRequest(TEST)) == Ended(None, "it did not end in 1 s")


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_nothing_is_left_of_an_interrupted_search(number: signal.Signals) -> None:
    environment = {**os.environ, "HANGS": "3600"}
    with subprocess.Popen([sys.executable, "-c", SEARCH], env=environment, stderr=subprocess.DEVNULL) as search:
        eventually("the trial", Path("seen.json").exists)
        assert list(imported.images_path().iterdir())
        search.send_signal(number)
    eventually("no workspace", lambda: list(imported.images_path().iterdir()), lambda left: not left)
