"""A job that fits no declared client, or whose image its registry does not have."""

import subprocess
from types import SimpleNamespace

import pytest

from nomad_testkit import Example
from nomad_testkit.ec2.registry import skopeo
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


@pytest.mark.parametrize(
    ("status", "error", "state"),
    [
        (1, "reading manifest 1 in quay.io/a/b: manifest unknown", FAILS),
        (1, "pinging container registry quay.io: dial tcp: lookup quay.io: no such host", None),
        (1, "reading manifest 1 in quay.io/a/b: requested access to the resource is denied", None),
        (0, "", None),
    ],
)
def test_only_a_registrys_own_word_fails_a_tag(monkeypatch, status, error, state):
    monkeypatch.setattr(skopeo, "complete", lambda *_, **__: subprocess.CompletedProcess([], status, "", error))
    monkeypatch.setattr(misfits, "Registry", lambda target: skopeo.Skopeo("", ""))
    outcome = misfits.judge_images(cluster_of(None), job("docker"))
    assert (outcome and outcome.state) == state
    assert misfits.judge_images(cluster_of(None, has=()), job("docker")) is None
