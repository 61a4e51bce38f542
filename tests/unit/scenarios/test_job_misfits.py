"""A job that fits no declared client."""

from types import SimpleNamespace

import pytest

from nomad_testkit import Example
from nomad_testkit.errors import AgentApiError
from nomad_testkit.scenarios.jobs import misfits
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED

UNPLACED = {"FailedTGAllocs": {"g": {"NodesFiltered": 1}}}
PLACED = {"Annotations": {"DesiredTGUpdates": {"g": {"Place": 1}}}}
REFUSED = AgentApiError("nomad", "", 500, "it is invalid")


def job(driver, kind="service"):
    task = {"Name": "t", "Driver": driver, "Config": {"image": "quay.io/a/b:1"}}
    return {"ID": "j", "Type": kind, "TaskGroups": [{"Name": "g", "Count": 1, "Tasks": [task]}]}


def cluster_of(example, plan=None, has=("example", "embedded")):
    def planned(*_, **__):
        if isinstance(plan, Exception):
            raise plan
        return plan

    nomad = SimpleNamespace(in_namespace=lambda name: SimpleNamespace(plan=planned))
    return SimpleNamespace(example=example, has=has.__contains__, nomad=nomad, target=None)


@pytest.mark.parametrize(
    ("spec", "plan", "state"),
    [
        (job("exec"), UNPLACED, None),
        (job("raw_exec"), UNPLACED, FAILS),
        (job("raw_exec"), REFUSED, FAILS),
        (job("raw_exec"), PLACED, None),
        (job("raw_exec", "system"), {}, FAILS),
        (job("raw_exec", "system"), PLACED, None),
        (job("java"), UNPLACED, NOT_JUDGED),
        (job("java"), REFUSED, None),
    ],
)
def test_a_misfit_fails_unless_nomad_places_it(tmp_path, spec, plan, state):
    (tmp_path / "example.toml").write_text('[clients.a]\ndrivers = ["exec"]')
    outcome = misfits.judge_fit(cluster_of(Example.load(tmp_path), plan), spec)
    assert (outcome and outcome.state) == state
    assert state != FAILS or (outcome and outcome.remedy.endswith('[clients.a]\ndrivers = ["exec", "raw_exec"]'))


def test_any_other_example_stays_an_excuse():
    assert (
        misfits.judge_fit(cluster_of(Example.load("nomad-consul-colocated-cluster"), UNPLACED), job("docker")) is None
    )
