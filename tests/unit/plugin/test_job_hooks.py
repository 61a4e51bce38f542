"""The warning for what a test has not entered; tests/hosts/colocated/test_at_a_desk.py has the jobs of failed tests."""

import pytest

pytestmark = pytest.mark.ci

TESTS = """
from unittest.mock import Mock
import pytest
from nomad_testkit.faults import Fault, Faults
from nomad_testkit.jobs.probes import probe_job
from nomad_testkit.operations import drained

def fault():
    return Faults(Mock(run_id=""))._keep(Fault("kill nomad", lambda repairs: None))

@pytest.fixture
def job():
    return probe_job(None, "http")

def test_job(job):
    pass

def test_drain():
    drained(None, None)

def test_fault():
    fault()

def test_entered():
    with fault():
        pass

def test_fails_before():
    drained(None, None)
    raise KeyError
"""


def test_what_a_passing_test_never_entered_gets_a_warning(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(test_it=TESTS)
    result = pytester.runpytest("-W", "always")
    result.assert_outcomes(passed=4, failed=1, warnings=3)
    result.stdout.fnmatch_lines(
        [
            "*test_it.py:12: UserWarning: nomad_testkit: probe_job(...) had no effect, because no `with` block*",
            "*drained(...) had no effect*",
            "*the fault `kill nomad` had no effect*",
        ]
    )
    pytester.runpytest("-W", "error").assert_outcomes(passed=1, failed=4)
