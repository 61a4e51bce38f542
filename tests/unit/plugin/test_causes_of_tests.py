"""The causes of failed tests, as the report of a session has them."""

import pickle
import subprocess
import sys
import tempfile

import pytest
from support.fakes.fake_clusters import FAKES, deployments_alone

from nomad_testkit.errors import Cause
from nomad_testkit.plugin.night_request import SessionRequest
from nomad_testkit.report.causes import excerpt, last_lines
from nomad_testkit.report.collector import Collector, PhaseFacts
from nomad_testkit.report.model import RunReport, TestRecord

pytestmark = pytest.mark.ci

TESTS = """
import pytest
from nomad_testkit.audit.result import Entry
from nomad_testkit.checks import NodesReady
from nomad_testkit.errors import Cause, CheckFailed
from nomad_testkit.plugin.audit_hooks import record

def test_check(nomad_cluster):
    nomad_cluster.require(NodesReady(2), within=0)

def test_given():
    try:
        raise CheckFailed("lost").with_causes([Cause("loss", "a metric", "clients-0", "set it")])
    except CheckFailed as error:
        raise RuntimeError("wrapped") from error

def test_finding(request):
    entries = [Entry("error", "open-api", ("servers-0",), "open", "close it"), Entry("waived", "other", (), "")]
    record(request.node, entries, failing=entries[:1])

def test_plain():
    assert id(object()) == 0

@pytest.mark.xfail(strict=True)
def test_without_an_error():
    pass

def test_sound():
    pass
"""

THREE = """
def test_one(nomad_cluster):
    pass

test_two = test_three = test_one
"""


EVIDENCE = """
from nomad_testkit.errors import DeployError, RunEvidence, note_evidence

def test_deployment():
    error = DeployError("refused")
    note_evidence(error, RunEvidence("nt-1", "/somewhere"))
    raise error

def test_quotation():
    error = DeployError("its log has:\\nevidence: /elsewhere")
    error.add_note("evidence of nt-2 is in /elsewhere")
    raise error
"""


def records(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, tests: str, *options: str) -> list[TestRecord]:
    deployments_alone(pytester, monkeypatch)
    if tests == THREE:
        monkeypatch.setenv("FAIL_DEPLOYMENT", "1")
    pytester.makeconftest(FAKES)
    pytester.makepyfile(test_some=tests)
    with tempfile.TemporaryFile() as result:
        command = [sys.executable, "-m", "pytest", "-p", "nomad_testkit.plugin", "--nomad-report=page.html"]
        command += [SessionRequest(reply_to=result.fileno()).option(pytester.path / "request.json"), *options]
        subprocess.run(command, cwd=pytester.path, pass_fds=[result.fileno()], check=False)
        result.seek(0)
        return list(pickle.load(result).tests)


def test_every_failure_reaches_the_controller_with_a_cause(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    found = {test.nodeid.partition("::")[2]: test.causes for test in records(pytester, monkeypatch, TESTS, "-n", "1")}
    assert len(found.pop("test_check")) == 1
    assert found == {
        "test_given": (Cause("loss", "a metric", "clients-0", "set it"),),
        "test_finding": (Cause("finding", "open-api", "servers-0", "close it"),),
        "test_plain": (Cause("test-failed", "test_some.py::test_plain: AssertionError"),),
        "test_without_an_error": (Cause("test-failed", "test_without_an_error"),),
        "test_sound": (),
    }


def test_a_failed_deployment_keeps_its_cause(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    failed = [test for test in records(pytester, monkeypatch, THREE, "-n", "2") if test.bad]
    assert [test.causes for test in failed] == [(Cause("agent-failed", "consul"),)]
    assert (failed[0].artifacts, excerpt(failed[0])) == ("/somewhere", "verdict: host i-1: unit consul failed")


def test_the_evidence_folder_reaches_the_controller_and_a_quoted_one_does_not(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    deployment, quotation = records(pytester, monkeypatch, EVIDENCE, "-n", "1")
    assert (deployment.artifacts, deployment.notes) == ("/somewhere", ())
    assert "/somewhere" not in excerpt(deployment)  # the page links it
    assert (quotation.artifacts, quotation.notes) == ("", ("evidence of nt-2 is in /elsewhere",))


def test_the_reporter_gets_the_cause_from_the_worker_that_deployed() -> None:
    collector = Collector()
    collector.add_phase(PhaseFacts("a", "setup", "failed", causes=[{"kind": "vague"}], reporter="a", repeated=True))
    collector.add_phase(PhaseFacts("b", "setup", "skipped", causes=[{"kind": "exact"}], reporter="a"))
    assert [test.causes for test in collector.report(outcome="failed").tests] == [(Cause("exact"),)] * 2


TWO_JOBS = """
from nomad_testkit.checks import NodesReady
from nomad_testkit.wait import Broken

class Works(NodesReady):
    def observe(self, cluster):
        return None

    def judge(self, observed):
        return Broken({1: "it timed out", 2: "its port is invalid"}[self.count])

def test_both(nomad_cluster):
    nomad_cluster.require(Works(1), Works(2), within=0)

def test_second(nomad_cluster):
    nomad_cluster.require(Works(2), within=0)
"""


def test_the_controller_tells_two_causes_of_one_check_apart(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    report = RunReport("failed", 0, 1, tuple(records(pytester, monkeypatch, TWO_JOBS, "-n", "1")))
    assert [line.partition(", after")[0] for line in last_lines(report)] == [
        "1. Works(1): it timed out",
        "   in test_both",
        "2. Works(2): its port is invalid",
        "   in test_both and 1 more",
    ]
