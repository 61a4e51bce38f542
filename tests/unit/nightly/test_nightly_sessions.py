"""The plan and the results of a night's session, with real pytest; the bundled tests are skipped."""

import xml.etree.ElementTree as ET
from pathlib import Path

import pytest

from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.request import Request
from nomad_testkit.nightly.session.launcher import run_session
from nomad_testkit.nightly.session.suites import trial_options
from nomad_testkit.report.results import results_of
from nomad_testkit.results.acceptances import Accepted, utc_today
from nomad_testkit.results.accepted_file import accepted_file, add_accepted, read_accepted
from nomad_testkit.results.verdict import Verdict, judge

pytestmark = pytest.mark.ci

CONFTEST = """
def pytest_collection_modifyitems(items):
    for item in (item for item in items if item.path.parent.name == "suite"):
        item.add_marker("skip")
"""
OURS = """
import os
def test_status(nomad_topology):
    assert nomad_topology == "separate"
    status = int(os.environ.get("STATUS", 200))
    assert status == 200
def test_other(): pass
"""


@pytest.fixture(autouse=True)
def _project(pytester: pytest.Pytester) -> None:
    pytester.makeconftest(CONFTEST)
    pytester.makeini("[pytest]\nnomad_tests = ours\n")
    pytester.makepyfile(**{"ours/test_cluster": OURS, "ours/test_more": "def test_more(): pass"})


def verdict(*options: str) -> Verdict:
    suites = ["ami", "separate", "nomad_tests"]
    own = trial_options(Request(), Plan(None, suites, {}, {}, suites))
    report = run_session([*own, "--nomad-report=report.html", "--junitxml=junit.xml", *options]).require_verdict()
    return judge(report.planned, results_of(report.tests), [], read_accepted(accepted_file(Path.cwd())), utc_today())


@pytest.mark.parametrize(
    ("options", "is_whole"),
    [
        ("-n 2 -k test", True),
        ("-qm ami", False),
        ("--deselect ours/test_cluster.py::test_other", False),
        ("--ignore-glob /*test_separate.py", False),
        ("-o python_functions=test_*a*", False),
        ("--setup-only", False),
        ("--ignore ours/test_more.py", False),
    ],
)
def test_a_night_is_complete_if_each_planned_test_has_a_result(options: str, is_whole: bool) -> None:
    found = verdict(*options.split())
    assert (found.failures, found.is_releasable) == ([], is_whole), found.missing


def test_an_own_test_fails_a_night_and_is_accepted_with_its_value(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STATUS", "503")
    (failure,) = verdict().failures
    assert failure.subject == "ours/test_cluster.py::test_status"
    add_accepted(accepted_file(Path.cwd()), [Accepted(failure.id, failure.values, "known", None, failure.subject)])
    assert verdict().is_releasable
    assert not ET.parse("junit.xml").findall(".//failure")
    monkeypatch.setenv("STATUS", "404")
    assert [one.id for one in verdict().failures] == [failure.id]
    assert "ours/test_cluster.py::test_other" in verdict("--last-failed").missing
