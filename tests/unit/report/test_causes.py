"""Failures grouped by cause, and the command that runs a test again."""

from pathlib import Path

import pytest
from support.fakes.made_reports import red_night

from nomad_testkit.errors import Cause
from nomad_testkit.report.causes import causes, command, excerpt, last_lines, repeatable, traceback
from nomad_testkit.report.model import ClusterRecord, RunReport, TestRecord


def test_a_cause_is_told_once(tmp_path: Path) -> None:
    deployment, ready = causes(red_night(tmp_path))
    assert deployment.sentence == "clients-1 is not ready: unit nomad failed"
    assert deployment.details == ""  # the first test's evidence begins with the verdict
    assert [test.nodeid[-1] for test in deployment.tests] == ["0", "1", "2"]
    assert excerpt(deployment.tests[0]).startswith("verdict: clients-1 is not ready")
    assert traceback(deployment.tests[0]) == ""
    assert ready.sentence == "NodesReady(6): 5 ready, clients-5 missing, after 60.0 s"
    assert len(ready.tests) == 2


@pytest.mark.parametrize(
    ("headlines", "groups"),
    [
        (["Leader: none, after 5.0 s", "Leader: none, after 5.1 s"], [2]),
        (["Leader: none", "RaftPeers(3): 2 peers"], [1, 1]),
        (["", ""], [1, 1]),
    ],
)
def test_tests_with_the_same_cause(headlines: list[str], groups: list[int]) -> None:
    tests = tuple(TestRecord(f"a::{number}", "failed", headline=one) for number, one in enumerate(headlines))
    assert [len(cause.tests) for cause in causes(RunReport("failed", 0, 1, tests))] == groups


@pytest.mark.parametrize(("reporter", "groups"), [("a::0", [2]), ("another::test", [1, 1])])
def test_a_test_that_refers_to_another(reporter: str, groups: list[int]) -> None:
    tests = (TestRecord("a::0", "error", headline="none"), TestRecord("a::1", "error", reporter=reporter))
    assert [len(cause.tests) for cause in causes(RunReport("failed", 0, 1, tests))] == groups


def test_the_last_lines_have_each_remedy_once() -> None:
    why = (Cause("a", remedy="open it"), Cause("b", remedy="close it"), Cause("c", remedy="close it"), Cause("d"))
    report = RunReport("failed", 0, 1, (TestRecord("a::t", "failed", headline="shut; open it", causes=why),))
    assert last_lines(report) == ["1. shut; open it", "   in t; remedy: close it"]


def test_a_problem_outside_of_tests_names_its_error() -> None:
    (found,) = causes(RunReport("failed", 0, 1, problems=("test_a.py\nimport x\nE   ModuleNotFoundError: No 'x'",)))
    assert found.sentence == "test_a.py: ModuleNotFoundError: No 'x'"


@pytest.mark.parametrize(
    ("arguments", "kept"),
    [
        ("tests/test_a.py -m colocated --nomad-var x=1", "-m colocated --nomad-var x=1"),
        ("-n 2 --dist loadfile --junitxml=a.xml --nomad-report a.html -x", "-x"),
        ("", ""),
    ],
)
def test_options_that_a_repeated_test_needs(arguments: str, kept: str) -> None:
    assert repeatable(arguments.split(), ["tests/test_a.py"]) == tuple(kept.split())


def test_the_command_has_no_secret() -> None:
    report = RunReport("failed", 0, 1, arguments=("--nomad-var", "password=hunter2", "--db-token", "hunter2 b"))
    shown = command(report, TestRecord("a.py::test_it", "failed"))
    assert shown == "pytest a.py::test_it --nomad-var password=(hidden) --db-token '(hidden)'"


@pytest.mark.parametrize(("second", "count"), [("servers-2 (i-0fedcba98) has no data_dir", 1), ("no leader", 2)])
def test_deployments_that_fail_alike_are_one_cause(second: str, count: int) -> None:
    sentences = ["servers-0 (i-012345678) has no data_dir", second]
    clusters = tuple(
        ClusterRecord(f"nt-{n}", "failed", 0, cause=one, failed_in=f"a::{n}") for n, one in enumerate(sentences)
    )
    tests = tuple(TestRecord(f"a::{n}", "error", headline=one) for n, one in enumerate(sentences))
    assert len(causes(RunReport("failed", 0, 1, tests, clusters))) == count
