"""Failure reports: the cause first, without the plugin's code, on the terminal, in JUnit XML and on GitHub."""

import sys
import xml.etree.ElementTree as ET

import pytest
from support.fakes.fake_clusters import FAKES, deployments_alone, log, run

pytestmark = pytest.mark.ci

TESTS = """
import pytest
from nomad_testkit.checks import NodesReady
from nomad_testkit.errors import UsageError

def refused(nomad_cluster):
    nomad_cluster.submitted("wbe.nomad.hcl").__enter__()

def test_file(nomad_cluster, monkeypatch):
    from nomad_testkit.cluster.cluster import Cluster
    client = type("Client", (), dict(sharing=None))
    monkeypatch.setattr(Cluster, "_leading", lambda *_: type("Server", (), dict(nomad=client)))
    refused(nomad_cluster)

def test_class(nomad_cluster):
    nomad_cluster.require(NodesReady)

def test_check(nomad_cluster):
    nomad_cluster.require(NodesReady(2), within=0)

@pytest.fixture
def broken(nomad_cluster):
    raise RuntimeError("my own")

def test_fixture(broken):
    pass
"""


def test_errors_show_the_users_lines_and_begin_with_their_cause(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    deployments_alone(pytester, monkeypatch)
    monkeypatch.setenv("COLUMNS", "200")
    pytester.makeconftest(FAKES)
    pytester.makepyfile(test_some=TESTS)
    result = run(pytester, "--nomad-artifacts", "evidence", "--junitxml", "junit.xml")
    result.assert_outcomes(failed=3, errors=1)
    head, _, summary = result.stdout.str().partition("= short test summary info =")
    for line in (
        '>       nomad_cluster.submitted("wbe.nomad.hcl").__enter__()',
        ">       nomad_cluster.require(NodesReady)",
        ">       nomad_cluster.require(NodesReady(2), within=0)",
        '>       raise RuntimeError("my own")',
    ):
        assert line in head, head
    assert "/nomad_testkit/" not in head
    assert "direct cause" not in head
    for line in (
        "FAILED test_some.py::test_file - no job file wbe.nomad.hcl: ",
        "FAILED test_some.py::test_class - require(NodesReady): expected a check, found its class",
        "FAILED test_some.py::test_check - NodesReady(2): ",
    ):
        assert line in summary, summary

    cases = {case.get("name"): case for case in ET.parse(pytester.path / "junit.xml").iter("testcase")}
    failure = cases["test_check"].find("failure")
    assert failure is not None
    assert str(failure.get("message")).startswith("NodesReady(2): ")
    assert "wanted: " in str(failure.text)
    assert "evidence: " in str(failure.text)

    whole = run(pytester, "--full-trace", "-k", "test_class").stdout.str()
    assert "nomad_testkit/cluster/cluster.py" in whole


PAUSED = """
def test_fails(nomad_cluster):
    assert nomad_cluster is None

def test_unrelated():
    raise RuntimeError("unrelated")

def test_later(nomad_cluster):
    pass
"""


@pytest.mark.parametrize(("key", "passed"), [(b"\n", 1), (b"d\n", 0), (b"", 1)])
def test_a_failing_test_is_held_with_its_cluster_until_a_key_is_pressed(
    key: bytes, passed: int, pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    deployments_alone(pytester, monkeypatch)
    pytester.makeconftest(FAKES)
    pytester.makepyfile(test_some=PAUSED)
    command = (sys.executable, "-m", "pytest", "-p", "nomad_testkit.plugin", "-p", "no:cacheprovider", "--nomad-pause")
    result = pytester.run(*command, stdin=key, timeout=60)
    text = result.stdout.str()
    assert text.count("Press Enter to continue") == 1
    assert (
        "nomad_testkit: test_some.py::test_fails failed: assert <Cluster nt-20260101-abcdef: no hosts> is None\n"
        in text
    )
    assert text.count("nomad-testkit shell nt-20260101-abcdef") == 1
    result.assert_outcomes(failed=2 if passed else 1, passed=passed)
    assert log(pytester) == ["open", "deploy", "destroy", "close"]
    debugged = pytester.run(*command[:-1], "--pdb", stdin=b"c\nc\n", timeout=60).stdout.str()
    assert debugged.index("nomad-testkit shell nt-20260101-abcdef") < debugged.index("(Pdb)")
    refused = run(pytester, "--nomad-pause", "-n", "2")
    assert refused.ret == pytest.ExitCode.USAGE_ERROR
    refused.stderr.fnmatch_lines(["*option --nomad-pause: found -n 2, expected tests in one process*"])


def test_github_gets_an_annotation_for_each_cause_and_a_summary(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    deployments_alone(pytester, monkeypatch)
    pytester.makeconftest(FAKES)
    pytester.makepyfile(test_some=PAUSED)
    monkeypatch.setenv("FAIL_DEPLOYMENT", "1")
    assert "::error" not in run(pytester).stdout.str()
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(pytester.path / "summary.md"))
    (pytester.path / "summary.md").write_text("of an earlier command\n")
    lines = [line for line in run(pytester).outlines if line.startswith("::error")]
    assert lines == [
        "::error file=test_some.py,line=5,title=test_some.py%3A%3Atest_unrelated::RuntimeError: unrelated",
        "::error file=test_some.py,line=1,title=test_some.py%3A%3Atest_fails::host i-1: unit consul failed",
    ]
    assert (pytester.path / "summary.md").read_text() == (
        "of an earlier command\n"
        "### nomad_testkit: 1 failed, 2 error\n\n| test | cause |\n|---|---|\n"
        "| <code>test\\_some.py::test\\_unrelated</code> | RuntimeError: unrelated |\n"
        "| <code>test\\_some.py::test\\_fails</code> | host i-1: unit consul failed |\n"
    )


def test_a_failure_that_only_reads_like_a_reference_is_annotated(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    deployments_alone(pytester, monkeypatch)
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    pytester.makeconftest(FAKES)
    pytester.makepyfile(
        test_some="""
        from nomad_testkit.errors import UsageError

        def test_own(nomad_cluster):
            raise UsageError("no cluster: see the runbook")
        """
    )
    run(pytester).stdout.fnmatch_lines(["::error *::no cluster: see the runbook"])


WITH_REMEDIES = """
import warnings
import pytest
from nomad_testkit.errors import UsageError
from nomad_testkit.plugin.fixtures import _refused_without_traceback

def noted(error, note):
    error.add_note(note)
    return error

@pytest.fixture(scope="session")
def nomad_example(nomad_settings):
    with _refused_without_traceback():
        raise noted(UsageError("tofu refuses it; its output:\\nError: Invalid data source"), "Choose version 4.")

def test_first(nomad_example):
    pass

def test_second(nomad_example):
    pass

def test_own(nomad_settings):
    warnings.warn("only a warning")
    raise noted(pytest.fail.Exception("own words", pytrace=False), "Restart it.")
"""


@pytest.mark.parametrize("workers", ["0", "1"])
def test_remedies_reach_every_report_and_the_terminal_ends_with_the_causes(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, workers: str
) -> None:
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    pytester.makeconftest("")
    pytester.makepyfile(test_some=WITH_REMEDIES)
    result = run(pytester, "-n", workers, "--junitxml", "junit.xml", "--nomad-report", "page.html")
    result.assert_outcomes(failed=1, errors=2)
    assert result.outlines[-6:-2] == [
        "1. tofu refuses it; its output: Error: Invalid data source",
        "   in test_first and 1 more; Choose version 4.",
        "2. own words",
        "   in test_own; Restart it.",
    ]
    annotations = "\n".join(line for line in result.outlines if line.startswith("::error"))
    for text in (annotations, *((pytester.path / name).read_text() for name in ("junit.xml", "page.html"))):
        assert "Choose version 4." in text
        assert "Restart it." in text
