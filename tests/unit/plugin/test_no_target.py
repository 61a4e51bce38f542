"""A session without root ends at the first test that says so, and spares the tests that need no cluster."""

import pytest
from support.fakes.fake_clusters import deployments_alone, run

pytestmark = pytest.mark.ci

NO_ROOT = "import os\nos.geteuid = lambda: 4244\n"
CLUSTER = """
import pytest
@pytest.fixture(scope="session")
def nomad_target(nomad_target): return nomad_target
@pytest.mark.parametrize("number", range(6))
def test_cluster(nomad_cluster, number): pass
"""
OWN_TARGET = """
import pytest
@pytest.fixture(scope="session")
def nomad_target(): pass
def test_own_target(nomad_target): pass
"""


@pytest.fixture(autouse=True)
def project(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    deployments_alone(pytester, monkeypatch)
    monkeypatch.setenv("NOMAD_TESTKIT_CACHE", str(pytester.path / "cache"))
    monkeypatch.setenv("NOMAD_TESTKIT_RELEASES_URL", "http://127.0.0.1:1")
    pytester.makeconftest(NO_ROOT)
    pytester.makepyfile(test_a=CLUSTER)


@pytest.mark.parametrize("workers", [0, 2])
def test_the_session_ends_at_the_first_error(pytester: pytest.Pytester, workers: int) -> None:
    result = run(pytester, f"-n{workers}")
    outcomes = result.parseoutcomes()
    assert (result.ret, outcomes["errors"]) == (pytest.ExitCode.TESTS_FAILED, 1)
    assert outcomes.get("skipped", 0) <= workers // 2  # the other worker has begun a test too
    result.stdout.fnmatch_lines(["this machine is missing 1 of the requirements:", "  - root: *sudo", "!* stopping: *"])


def test_tests_without_the_target_still_run(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(test_b="def test_plain(): pass", test_c=OWN_TARGET)
    run(pytester).assert_outcomes(errors=1, skipped=5, passed=2)
