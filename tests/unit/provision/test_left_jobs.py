"""Jobs on a cluster that others use too: their names, and who is told of those that a killed test has left."""

import subprocess
import sys
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.job import prepare
from nomad_testkit.jobs.owner import OWNER, Owner
from nomad_testkit.provision.existing.left_jobs import left_jobs

BATCH = '{"ID": "batch", "Datacenters": ["dc1"], "TaskGroups": [], "Meta": {"own": "1"}}'


def nomad_with(**jobs: Owner | None) -> Any:
    """Stand in for a Nomad with jobs of some owners."""
    nomad = Mock(job_prefix="nomad-testkit-", namespace="apps")
    nomad.get.return_value = [{"ID": name, "Namespace": "apps", "Meta": {OWNER: ""}} for name in jobs]
    nomad.get.return_value += [{"ID": "production", "Namespace": "apps"}]
    nomad.in_namespace.return_value = nomad
    nomad.job.side_effect = lambda name: {"Meta": {OWNER: str(jobs[name])} if jobs[name] else None}
    return nomad


def left(nomad: Any, **facts: Any) -> list[str]:
    cluster = {"is_connected": True, "agents": ("nomad",), "nomad": nomad, "target": Mock(region="eu")}
    return left_jobs(cast(Cluster, SimpleNamespace(**cluster | facts)))


def test_only_on_a_cluster_of_others_a_job_says_whose_it_is() -> None:
    theirs = prepare(nomad_with(), BATCH)
    assert theirs["ID"].startswith("nomad-testkit-batch-")
    assert (theirs["Namespace"], theirs["Meta"]) == ("apps", {"own": "1", OWNER: str(Owner.this())})
    ours = prepare(Mock(job_prefix="", namespace="default"), BATCH)
    assert ours["ID"].startswith("batch-")
    assert (ours.get("Namespace"), ours["Meta"]) == (None, {"own": "1"})


def test_a_job_whose_process_was_killed_is_named_with_its_remedy() -> None:
    ended = subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE)
    owner = replace(Owner.this(), process=ended.pid)
    ended.kill()
    ended.communicate()
    reused = replace(Owner.this(), started="1")
    elsewhere = Owner("other.example", 7, "1")
    nomad = nomad_with(mine=Owner.this(), killed=owner, reused=reused, far=elsewhere, not_ours=None)
    remedy = "is left; `nomad job stop -purge -region eu -namespace apps {}` removes it"
    assert left(nomad) == [
        f"job killed of a killed process {remedy.format('killed')}",
        f"job reused of a killed process {remedy.format('reused')}",
        f"job far of process 7 on other.example {remedy.format('far')}",
    ]
    nomad.get.assert_called_with("/v1/jobs", meta="true", namespace="*")


@pytest.mark.parametrize("facts", [{"is_connected": False}, {"agents": ("consul",)}])
def test_other_clusters_are_not_asked(facts: dict[str, Any]) -> None:
    assert left(None, **facts) == []


def test_a_nomad_that_does_not_answer_stops_no_command() -> None:
    nomad = nomad_with(killed=Owner("", 1, ""))
    nomad.get.side_effect = AgentApiError("nomad", "http://x", 403, "Permission denied")
    assert left(nomad) == []
