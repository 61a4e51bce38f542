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


def job(driver, kind="service", resources=None, **config):
    task = {"Name": "t", "Driver": driver, "Config": {"image": "quay.io/a/b:1", **config}, "Resources": resources}
    return {"ID": "j", "Type": kind, "TaskGroups": [{"Name": "g", "Count": 1, "Tasks": [task]}]}


def cluster_of(example, plan=None, has=("example", "embedded"), oversubscribes=False):
    def planned(*_, **__):
        if isinstance(plan, Exception):
            raise plan
        return plan

    nomad = SimpleNamespace(
        in_namespace=lambda name: SimpleNamespace(plan=planned),
        get=lambda path: {"SchedulerConfig": {"MemoryOversubscriptionEnabled": oversubscribes}},
        version=lambda: "1.11.3",
    )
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


@pytest.mark.parametrize(
    ("spec", "oversubscribes", "state", "end"),
    [
        (job("docker", volumes=["/etc/ssl:/ssl"]), False, FAILS, "toml:\n[clients.a]\ndocker_volumes = true"),
        (job("docker", resources={"MemoryMaxMB": 512}), False, FAILS, "first table:\nmemory_oversubscription = true"),
        (job("docker", resources={"MemoryMaxMB": 512}), True, None, ""),  # as by the pre-script
        (job("docker", pid_mode="host"), False, None, ""),
        (job("docker", runtime="nvidia"), False, NOT_JUDGED, ""),
    ],
)
def test_a_place_does_not_excuse_what_a_client_refuses(tmp_path, spec, oversubscribes, state, end):
    (tmp_path / "example.toml").write_text('docker = true\n[clients.a]\ndrivers = ["docker"]')
    outcome = misfits.judge_fit(cluster_of(Example.load(tmp_path), PLACED, oversubscribes=oversubscribes), spec)
    assert (outcome and outcome.state) == state
    assert (outcome.remedy if outcome else "").endswith(end)


def test_any_other_example_stays_an_excuse():
    assert (
        misfits.judge_fit(cluster_of(Example.load("nomad-consul-colocated-cluster"), UNPLACED), job("docker")) is None
    )
