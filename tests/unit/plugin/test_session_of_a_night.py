"""What a session does differently for `nightly`."""

import pickle
import subprocess
import sys
import tempfile
import xml.etree.ElementTree as ET
from pathlib import Path

import pytest
from support.fakes.fake_clusters import FAKES, deployments_alone, log

from nomad_testkit.plugin.ci_hooks import in_repository
from nomad_testkit.plugin.night_request import SessionRequest
from nomad_testkit.report.model import RunReport

pytestmark = pytest.mark.ci

TESTS = """
import pytest

@pytest.mark.parametrize("number", range(3))
def test_cluster(nomad_cluster, number):
    pass
"""

APART = """
import time
from pathlib import Path
import pytest

LOG = Path(__file__).with_name("log")

def test_cluster(nomad_cluster):
    pass

@pytest.mark.rollout
def test_rollout():
    deadline = time.monotonic() + 120
    while not (LOG.exists() and "destroy" in LOG.read_text()):
        assert time.monotonic() < deadline, "the other worker's cluster waits for this test"
        time.sleep(0.05)
"""


def session(pytester: pytest.Pytester, *options: str, apart: str | None = None) -> RunReport:
    """Run pytest as a night does, and return what it hands over."""
    with tempfile.TemporaryFile() as result:
        command = [sys.executable, "-m", "pytest", "-p", "nomad_testkit.plugin", "--nomad-report=page.html"]
        command += [
            SessionRequest(reply_to=result.fileno(), apart=apart).option(pytester.path / "request.json"),
            *options,
        ]
        subprocess.run(command, cwd=pytester.path, pass_fds=[result.fileno()], check=False)
        result.seek(0)
        report: RunReport = pickle.load(result)
    return report


def test_a_cluster_that_does_not_start_is_one_failure(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    deployments_alone(pytester, monkeypatch)
    monkeypatch.setenv("FAIL_DEPLOYMENT", "1")
    pytester.makeconftest(FAKES)
    pytester.makepyfile(test_some=TESTS)
    report = session(pytester, "--junitxml=junit.xml")
    assert (report.outcome, [test.outcome for test in report.tests]) == ("failed", ["error", "skipped", "skipped"])
    assert report.tests[1].headline == "no cluster: see test_some.py::test_cluster[0]"
    assert [one.tag for case in ET.parse(pytester.path / "junit.xml").iter("testcase") for one in case] == [
        "error",
        "skipped",
        "skipped",
    ]


def test_the_rollout_has_a_worker_that_the_other_does_not_wait_for(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    deployments_alone(pytester, monkeypatch)
    pytester.makeconftest(FAKES)
    pytester.makepyfile(test_some=APART + "\ndef test_more(nomad_cluster):\n    pass\n")
    report = session(pytester, "--numprocesses=2", apart="rollout")
    workers = {test.nodeid.partition("::")[2]: test.worker for test in report.tests}
    assert report.outcome == "passed"
    assert workers["test_cluster"] == workers["test_more"] != workers["test_rollout"]
    assert log(pytester) == ["open", "deploy", "destroy", "close"]


def test_restarts_have_their_own_cluster_and_a_spared_suite_is_skipped(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    deployments_alone(pytester, monkeypatch)
    pytester.makeconftest(FAKES)
    modules = ("test_cluster", "test_basics", "test_reboot", "test_timers")
    pytester.makepyfile(**{f"made/nomad_testkit/suite/{name}": "def test_a(nomad_cluster): pass" for name in modules})
    with tempfile.TemporaryFile() as result:
        asked = SessionRequest(result.fileno(), has_second_cluster=True, spared={"test_basics": "it is the same"})
        command = [sys.executable, "-m", "pytest", "-p", "nomad_testkit.plugin", "--nomad-report=page.html", "-n2"]
        command += [asked.option(pytester.path / "asked.json"), "--nomad-planned=basics"]
        command += ["-m", "not (basics or reboot)"]  # it collects these modules, whose made tests have no markers
        subprocess.run(command, cwd=pytester.path, pass_fds=[result.fileno()], check=True)
        result.seek(0)
        tests = {test.bundled_module: test for test in pickle.load(result).tests}
    assert tests["test_cluster"].worker != tests["test_reboot"].worker == tests["test_timers"].worker
    assert (tests["test_basics"].is_excused, tests["test_basics"].headline) == (True, "it is the same")
    assert log(pytester).count("deploy") == 2


def test_a_usage_error_reaches_the_report(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    deployments_alone(pytester, monkeypatch)
    pytester.makepyfile(test_some=TESTS)
    (problem,) = session(pytester, "--nomad-example=no-such-example").problems
    assert "no-such-example" in problem


@pytest.mark.parametrize(
    ("file", "shown"),
    [
        ("/repo/tests/test_a.py", "tests/test_a.py"),
        ("/repo/.venv/lib/python3.12/site-packages/nomad_testkit/suite/test_ami.py", ""),
        ("/opt/nomad_testkit/suite/test_ami.py", ""),
    ],
)
def test_an_annotation_points_only_into_the_repository(file: str, shown: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GITHUB_WORKSPACE", "/repo")
    assert in_repository(Path(file), Path("/elsewhere")) == shown
