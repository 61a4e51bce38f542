"""A running cluster is drained, scaled, replaced and restarted: it stays one cluster and loses nothing.

    pytest -m operations

These tests have one cluster to themselves; each leaves it healthy.
"""

import shlex
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

from nomad_testkit import Allocation, Cluster, Example, Host, Settings, wait_until
from nomad_testkit.checks import AllocationsRunning, Ok, Pending, SameNodes, Spread, node_ids
from nomad_testkit.errors import AgentApiError
from nomad_testkit.faults import watching_leaders, writing
from nomad_testkit.jobs.probes import probe_job
from nomad_testkit.operations import cut_power, drained, node_id, replace_servers, require_healthy, scale
from nomad_testkit.suite.own_clusters import (
    need_clients,
    need_spare_server,
    own_cluster,
    read_values,
    require_forgotten,
    write_value,
)

if TYPE_CHECKING:
    from nomad_testkit.targets import Target


pytestmark = [
    pytest.mark.operations,
    pytest.mark.nomad_topology("colocated"),
    pytest.mark.usefixtures("nomad_topology"),
    pytest.mark.xdist_group("operations"),
]

CLIENTS = 2
HEALS = 180.0


@pytest.fixture(scope="module")
def nomad_cluster(nomad_settings: Settings, nomad_example: Example, nomad_target: Target) -> Iterator[Cluster]:
    """A cluster for these tests alone."""
    with own_cluster(nomad_settings, nomad_example, nomad_target, clients=CLIENTS) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def healthy(nomad_cluster: Cluster) -> Iterator[None]:
    """Require a healthy cluster before and after each test."""
    require_healthy(nomad_cluster)
    yield
    require_healthy(nomad_cluster)


@pytest.mark.nomad_needs("nomad")
def test_a_drained_client_runs_nothing_and_is_used_again(nomad_cluster: Cluster) -> None:
    need_clients(nomad_cluster, 2)
    client = nomad_cluster.clients[0]
    node = node_id(client)

    def running_there() -> list[str]:
        allocations = nomad_cluster.nomad.get(f"/v1/node/{node}/allocations")
        return [alloc["ID"] for alloc in allocations if alloc["ClientStatus"] == "running"]

    with probe_job(nomad_cluster, "service", count=max(4, len(nomad_cluster.clients))) as job:
        nomad_cluster.require(AllocationsRunning(job), within=HEALS)
        assert running_there() != []
        with drained(nomad_cluster, client):
            assert running_there() == []
            assert nomad_cluster.nomad.node(node)["SchedulingEligibility"] == "ineligible"
            nomad_cluster.require(AllocationsRunning(job), within=HEALS)
    assert nomad_cluster.nomad.node(node)["SchedulingEligibility"] == "eligible"


def test_snapshots_bring_both_states_back(nomad_cluster: Cluster) -> None:
    write_value(nomad_cluster, "operations", "before")
    saved = {agent: getattr(nomad_cluster, agent).save_snapshot() for agent in nomad_cluster.agents}
    write_value(nomad_cluster, "operations", "after")
    for agent, snapshot in saved.items():
        getattr(nomad_cluster, agent).restore_snapshot(snapshot)
    require_healthy(nomad_cluster)
    assert read_values(nomad_cluster, "operations") == dict.fromkeys(nomad_cluster.agents, "before")


@pytest.mark.nomad_needs("scaling-group")
def test_servers_scaled_out_and_in_leave_no_stale_peer_and_the_leader_leads_throughout(nomad_cluster: Cluster) -> None:
    need_spare_server(nomad_cluster)
    group = nomad_cluster.servers[0].instance.group
    before = set(nomad_cluster.in_groups(group))
    with watching_leaders(nomad_cluster) as watch, writing(nomad_cluster) as workload:
        scale(nomad_cluster, group, len(before) + 1)
        grown = set(nomad_cluster.in_groups(group))
        assert (len(grown), grown > before) == (len(before) + 1, True)
        scale(nomad_cluster, group, len(before))
        workload.verify(HEALS)
        watch.verify_throughout()
    (ended,) = grown - set(nomad_cluster.hosts)
    require_forgotten(nomad_cluster, ended, HEALS)


@pytest.mark.nomad_needs("scaling-group")
def test_all_servers_are_replaced_one_by_one(nomad_cluster: Cluster) -> None:
    need_spare_server(nomad_cluster)
    before = set(nomad_cluster.servers)
    with writing(nomad_cluster) as workload:
        replace_servers(nomad_cluster)
        workload.verify(HEALS)
    assert before.isdisjoint(nomad_cluster.servers)


def test_a_cluster_without_power_comes_back_as_it_was(nomad_cluster: Cluster) -> None:
    write_value(nomad_cluster, "power", "on")
    nodes = node_ids(nomad_cluster)
    cut_power(nomad_cluster)
    nomad_cluster.require(SameNodes(nodes, tuple(nomad_cluster.hosts)), within=HEALS)
    assert read_values(nomad_cluster, "power") == dict.fromkeys(nomad_cluster.agents, "on")


@pytest.mark.nomad_needs("nomad", "scaling-group")
def test_a_client_drains_at_scale_in_but_not_at_a_restart(
    nomad_cluster: Cluster, nomad_settings: Settings, request: pytest.FixtureRequest
) -> None:
    """It comes last, because it leaves the cluster with one client less; an attached one gets a new client."""
    need_clients(nomad_cluster, 2)
    client = nomad_cluster.clients[0]
    group, unit = client.instance.group, shlex.quote(client.unit_of("nomad"))
    before = nomad_cluster.in_groups(group)
    if "drain_at_scale_in" not in client.run(f"systemctl show -p ExecStop {unit}").stdout:
        pytest.skip("needs clients that run-nomad has started with --drain-at-scale-in")
    nodes = {host: _started_node(host) for host in before}
    with probe_job(nomad_cluster, "service", count=None) as job:
        nomad_cluster.require(AllocationsRunning(job), Spread(job, clients=job.count), within=HEALS)
        placed = {alloc["NodeID"]: alloc.id for alloc in job.allocations()}

        def allocation_on(host: Host) -> Allocation:
            return next(alloc for alloc in job.allocations() if alloc.id == placed[nodes[host]])

        client.run(f"systemctl restart {unit}", sudo=True, timeout=HEALS)
        _started_node(client)
        assert nomad_cluster.nomad.node(nodes[client])["SchedulingEligibility"] == "eligible"
        assert allocation_on(client)["DesiredStatus"] == "run"

        if nomad_settings.attach:
            request.addfinalizer(lambda: scale(nomad_cluster, group, len(before)))
        scale(nomad_cluster, group, len(before) - 1)
        (ended,) = set(before) - set(nomad_cluster.hosts)

        def stopped() -> Ok[Allocation] | Pending:
            alloc = allocation_on(ended)
            return Pending("it is running") if alloc["ClientStatus"] == "running" else Ok(alloc)

        alloc = wait_until(f"the allocation on {ended} to stop", stopped, within=HEALS)
        assert (alloc["ClientStatus"], alloc.get("DesiredTransition", {}).get("Migrate")) == ("complete", True)
        nomad_cluster.require(AllocationsRunning(job), within=HEALS)


def _started_node(client: Host) -> str:
    """Return a client's node id once its agent reaches the servers, which list it as ready also while it restarts."""

    def probe() -> Ok[str] | Pending:
        try:
            return Ok(str(client.nomad.node(node_id(client))["ID"]))
        except AgentApiError as error:
            return Pending(str(error))

    return wait_until("Nomad to answer", probe, within=HEALS, where=str(client))
