"""What the log notes of actions and faults, and after which events `require` first wants a response from the agents."""

import math
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

import pytest
import requests
from nomad.api.exceptions import BaseNomadException
from support.cases.verdicts import pending
from support.fakes.recorded_cluster import recorded
from support.labs.fault_lab import cluster_of, recording_hosts

from nomad_testkit import Cluster, Host
from nomad_testkit.agents.clients.transport import Transport
from nomad_testkit.changes.log import ChangeLog
from nomad_testkit.changes.outages import Outage
from nomad_testkit.checks import (
    AllocationsRunning,
    AutopilotHealthy,
    Check,
    ConsulAgents,
    Leader,
    NodesReady,
    NoFailedMembers,
    Ok,
    Registered,
)
from nomad_testkit.cluster.freshness import Outages, Unnoticed
from nomad_testkit.cluster.steps import step
from nomad_testkit.errors import AgentApiError
from nomad_testkit.faults import Faults, impact
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.jobs.own_jobs import OwnJobs


def test_hosts_are_in_doubt_after_the_last_fault_and_after_a_step() -> None:
    server, client, other = recording_hosts(servers=1, clients=2)
    cluster = cluster_of([server, client, other])
    faults = Faults(cluster)
    with faults.block_port(4647, server):
        with faults.block_port(4647, client):
            pass
        assert cluster.fresh_evidence() == []
    assert cluster.changes.pending().keys() == {"i-1", "i-2"}
    with step(cluster, "restart", cluster.hosts[2]):
        assert "i-3" not in cluster.changes.pending()
    assert ("i-3" in cluster.changes.pending(), len(cluster.fresh_evidence())) == (True, 1)


def test_a_response_does_not_count_for_a_later_event() -> None:
    disturbances, hosts = ChangeLog(), cluster_of(recording_hosts(servers=1, clients=1)).hosts
    disturbances.touch(hosts)
    asked = disturbances.pending()
    disturbances.touch(hosts[1:])
    disturbances.settle(asked)
    assert disturbances.pending().keys() == {"i-2"}


def cut_off(cluster: Cluster) -> set[str]:
    """Return the agents that are cut off, such as "consul 4" for Consul on i-4."""
    pairs = [(agent, host.instance_id) for agent in cluster.agents for host in cluster.hosts]
    return {f"{agent} {host[2:]}" for agent, host in pairs if Outages(cluster).cuts_off(agent, host.lower)}


@pytest.mark.parametrize(
    ("inject", "agents"),
    [
        (lambda faults, h: faults.isolate(h[4]), {"consul 4", "nomad 4"}),
        (lambda faults, h: faults.lose(1, h[4]), {"consul 4", "nomad 4"}),
        (lambda faults, h: faults.lose(0.5, h[4]), set()),
        (lambda faults, h: faults.partition([h[4]], [h[5]]), set()),
        (lambda faults, h: faults.partition([h[4]], [h[1], h[2]]), set()),
        (
            lambda faults, h: faults.partition([h[2], h[3], h[5]], [h[1], h[4]]),
            {"consul 1", "nomad 1", "consul 4", "nomad 4"},
        ),
        (lambda faults, h: faults.block_port(8301, h[4]), {"consul 4"}),
        (lambda faults, h: faults.block_port(4647, h[4]), set()),
        (lambda faults, h: faults.block_port(4647, h[1]), {"nomad 1"}),
        (lambda faults, h: faults.block_port(4647, h[1], h[2]), {f"nomad {n}" for n in range(1, 6)}),
    ],
)
def test_a_fault_cuts_off_the_agents_that_reach_no_quorum(inject: Any, agents: set[str]) -> None:
    cluster = cluster_of(recording_hosts(servers=3, clients=2))
    with inject(Faults(cluster), dict(enumerate(cluster.hosts, 1))):
        assert cut_off(cluster) == agents
        assert cluster.changes.acted_at() > -math.inf  # on every host
    assert cut_off(cluster) == set()


def test_a_restarted_agent_is_cut_off_until_it_responds_and_a_lost_host_for_good(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster, repairs = cluster_of(recording_hosts(servers=1, clients=3)), Repairs()
    repairs.add("anything", lambda: None)
    monkeypatch.setattr(impact, "responds", responds := Mock(return_value=False))
    impact.note_restart(cluster, cluster.hosts[1:2], repairs, ("nomad",))
    impact.note_loss(cluster, cluster.hosts[2:3])
    impact.note_loss(cluster, cluster.hosts[3:], after=3600)
    assert cut_off(cluster) == {"nomad 2", "consul 3", "nomad 3"}
    responds.return_value = True
    assert cut_off(cluster) == {"consul 3", "nomad 3"}


@pytest.mark.parametrize(
    ("check", "role", "agents"),
    [
        (NodesReady(3), "clients", {"nomad"}),
        (NoFailedMembers(), "clients", {"consul"}),
        (ConsulAgents(), "clients", {"consul"}),
        (Registered("nomad-client"), "clients", {"consul", "nomad"}),
        (Registered("consul"), "servers", {"consul"}),
        (Leader(("nomad",)), "servers", {"nomad"}),
        (AutopilotHealthy(), "servers", {"consul", "nomad"}),
        (Leader(), "clients", set()),
    ],
)
@pytest.mark.parametrize("agent", ["consul", "nomad"])
def test_no_check_passes_on_the_report_of_an_agent_that_is_cut_off(
    check: Check[Any], role: str, agents: set[str], agent: Any
) -> None:
    cluster = recorded("healthy")
    vars(cluster)["changes"] = changes = ChangeLog()
    changes.note_outage(Outage(frozenset({getattr(cluster, role)[0].instance_id}), lambda: False, (agent,)))
    assert isinstance(check.verdict(cluster), Unnoticed if agent in agents else Ok)


def test_an_allocation_on_a_client_that_is_cut_off_is_no_evidence() -> None:
    cluster = recorded("web-running")
    vars(cluster)["changes"] = changes = ChangeLog()
    for agent, expected in (("consul", Ok), ("nomad", Unnoticed)):
        changes.note_outage(Outage(frozenset({cluster.clients[0].instance_id}), lambda: False, (agent,)))  # type: ignore[arg-type]
        assert isinstance(AllocationsRunning(cluster.job).verdict(cluster), expected)


@pytest.mark.parametrize(
    ("call", "is_action"),
    [
        (lambda host: host.run("true"), True),
        (lambda host: host.put("text", "/file"), True),
        (lambda host: host.consul.put_key("key", "value"), True),
        (lambda host: host.nomad.in_namespace("other").delete_variable("path"), True),
        (lambda host: host.nomad.raw.jobs.register_job({}), True),
        (lambda host: host.nomad.execute("allocation", "task", ["true"], timeout=1), True),
        (lambda host: host.nomad.plan({"ID": "job"}), False),
        (lambda host: host.consul.health("web"), False),
        (lambda host: host.journal("nomad"), False),
    ],
)
def test_commands_and_writes_are_actions(call: Callable[[Host], object], is_action: bool) -> None:
    [model] = recording_hosts(servers=1, clients=0)
    host = Host(
        model.instance, address=model.address, ssh_user="admin", key_path=Path(), agents=model.known_agents.values()
    )
    host.ssh = Mock(**{"run.return_value.stdout": ""})
    cluster = cluster_of([host])
    with (
        patch.object(Transport, "send", side_effect=requests.ConnectionError),
        suppress(AgentApiError, BaseNomadException),
    ):
        call(host)
    assert (cluster.changes.acted_at() > -math.inf) is is_action


def test_a_wrong_name_of_a_service_gets_those_of_the_tests_jobs() -> None:
    cluster = recorded("web-running").with_answer("consul", "/v1/health/service/store?stale=", [])
    vars(cluster)["_own_jobs"] = own = OwnJobs()
    own.submitted.append(cluster.job)
    hint = f"0 instances, on no node\n    the test's jobs register only {cluster.job.services[0]}"
    assert Registered("store", 1).verdict(cluster) == pending(hint)


def test_a_service_whose_job_has_no_place_gets_nomads_reason() -> None:
    cluster = recorded("unplaceable-memory").with_answer("consul", "/v1/health/service/store?stale=", [])
    job = cluster.job
    job.spec["TaskGroups"][0]["Services"] = [{"Name": "store"}]
    vars(cluster)["_own_jobs"] = own = OwnJobs()
    own.submitted.append(job)
    verdict = Registered("store", 1).verdict(cluster)
    assert verdict == pending(f"0 instances, on no node\n    {job.id} is not placed: ")
    assert verdict == pending("memory")
