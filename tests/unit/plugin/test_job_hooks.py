"""What a test has not entered fails it; tests/hosts/colocated/test_at_a_desk.py has the jobs of failed tests."""

import pytest

pytestmark = pytest.mark.ci

TESTS = """
from unittest.mock import Mock
import pytest
from nomad_testkit import deployed
from nomad_testkit.cluster.steps import draining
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

def test_step():
    draining(None)

def test_deployment():
    deployed(None, None, target=None, progress=print)

def test_fault():
    fault()

def test_entered():
    with fault():
        pass

def test_fails_before():
    drained(None, None)
    raise KeyError
"""


def test_what_a_passing_test_never_entered_fails_it(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(test_it=TESTS)
    result = pytester.runpytest("-W", "ignore")
    result.assert_outcomes(passed=1, failed=6)
    result.stdout.fnmatch_lines(
        [
            "probe_job(...) had no effect, because no `with` block has entered it",
            "*write `with` at *test_it.py:14",
            "*drained(...) had no effect*",
            "draining(...) had no effect*",
            "*the fault `kill nomad` had no effect*",
        ]
    )
    assert "had no effect" not in result.stdout.str().partition("_ test_fails_before _")[2].partition("===")[0]


ENVIRONMENTS = """
import math
import pytest
from support.labs.fault_lab import cluster_of, recording_hosts
from nomad_testkit.cluster import cluster as module

@pytest.fixture(scope="session")
def nomad_cluster():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(module, "process_environment", lambda cluster: {})
        yield cluster_of(recording_hosts(servers=1, clients=0))

def would_wait(cluster):
    cluster.changes.note_unseen_actions()
    return cluster.changes.acted_at() > -math.inf

def test_takes_it(nomad_cluster):
    nomad_cluster.environment()
    assert would_wait(nomad_cluster)

def test_next(nomad_cluster):
    assert not would_wait(nomad_cluster)

class TestSharing:
    @pytest.fixture(scope="class")
    @staticmethod
    def environment(nomad_cluster):
        return nomad_cluster.environment()

    @pytest.mark.parametrize("turn", [1, 2])
    def test_shares_it(self, nomad_cluster, environment, turn):
        assert would_wait(nomad_cluster)

def test_last(nomad_cluster):
    assert not would_wait(nomad_cluster)
"""


def test_an_environment_counts_for_its_test_or_as_long_as_its_fixture_lives(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(test_it=ENVIRONMENTS)
    pytester.runpytest().assert_outcomes(passed=5)
