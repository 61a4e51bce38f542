"""A cluster heals after failures of its agents, its instances and its network.

    pytest -m faults

These tests have a cluster of each topology to themselves, which has to be healthy before and after each test.
"""

import logging
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest

from nomad_testkit import Cluster, Deadline, Example, Host, Settings
from nomad_testkit.checks import (
    AgentName,
    AllocationsRunning,
    DeploymentSucceeds,
    Leader,
    LeaderReelected,
    NodeGone,
    NodesReady,
    RefusesWrites,
    RunsElsewhere,
    SameNodes,
    ServiceHealthy,
    UnitsActive,
    leader_of,
    node_ids,
)
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.faults import Fault, Faults, Workload, watching_leaders, writing
from nomad_testkit.jobs.probes import probe_job
from nomad_testkit.operations import require_healthy
from nomad_testkit.suite.own_clusters import (
    leaves_consul,
    need_clients,
    need_nftables,
    need_spare_server,
    own_cluster,
    require_forgotten,
)

if TYPE_CHECKING:
    from nomad_testkit.targets import Target

log = logging.getLogger(__name__)

pytestmark = [
    pytest.mark.faults,
    pytest.mark.nomad_topology("colocated", "separate"),
    pytest.mark.usefixtures("nomad_topology", "healthy"),
]

CLIENTS = 3

Report = Callable[[str, object], None]


@pytest.fixture(scope="module")
def nomad_cluster(
    nomad_settings: Settings, nomad_topology: str, nomad_example: Example, nomad_target: Target
) -> Iterator[Cluster]:
    """A cluster for these tests alone, with as many clients as they need unless the user sets a number."""
    # The user's example is that of both topologies, and is tested once.
    if (nomad_example.roles.topology == "separate") != (nomad_topology == "separate"):
        pytest.skip(f"needs a {nomad_topology} cluster; the same test runs on this cluster under the other topology")
    with own_cluster(nomad_settings, nomad_example, nomad_target, clients=CLIENTS) as cluster:
        yield cluster


@pytest.fixture
def healthy(nomad_cluster: Cluster, heal: float, request: pytest.FixtureRequest) -> Iterator[None]:
    """Require a healthy cluster before each test, and after it: a host that stays broken is that test's failure."""
    require_health(nomad_cluster, heal)
    failures = request.session.testsfailed
    yield
    if request.session.testsfailed == failures:
        require_health(nomad_cluster, heal)


@pytest.fixture(name="heal")
def heal_fixture(nomad_settings: Settings) -> float:
    return nomad_settings.heal_timeout


@pytest.fixture(name="record")
def record_fixture(request: pytest.FixtureRequest) -> Report:
    """Return a function that adds a figure to the report; record_property warns for the xunit2 family."""
    return lambda name, value: request.node.user_properties.append((name, value))


@pytest.fixture(name="workload")
def workload_fixture(nomad_cluster: Cluster, healthy: None, heal: float, record: Report) -> Iterator[Workload]:
    """Write to registers throughout the test; no acknowledged write may be lost at its end."""
    with writing(nomad_cluster) as workload:
        yield workload
        workload.verify(heal)
    record("workload", str(workload))
    log.info("%s", workload)


def require_health(cluster: Cluster, within: float) -> None:
    units = [UnitsActive()] if cluster.has("shell") else []
    require_healthy(cluster, *units, within=within)


@pytest.fixture(name="require_reelected")
def require_reelected_fixture(nomad_cluster: Cluster, nomad_settings: Settings, record: Report) -> Callable[..., None]:
    """Return a function that requires a new leader in time, and reports how long the election took."""
    need_spare_server(nomad_cluster)

    def require(fault: Fault, agent: AgentName, old: Host, *without: Host) -> None:
        deadline = Deadline.after(nomad_settings.election_timeout)
        nomad_cluster.require(LeaderReelected(agent, old, without), within=deadline)
        record(f"{agent}_election_seconds", round(fault.seconds, 1))
        log.info("%s: %s has a new leader after %.1f s", fault.what, agent, fault.seconds)

    return require


@pytest.mark.nomad_needs("nomad")
def test_killed_leaders_are_replaced_and_a_deployment_in_progress_goes_on(
    nomad_cluster: Cluster,
    nomad_faults: Faults,
    require_reelected: Callable[..., None],
    workload: Workload,
    heal: float,
) -> None:
    need_clients(nomad_cluster, 1)
    before = node_ids(nomad_cluster)
    old = {agent: leader_of(nomad_cluster, agent) for agent in nomad_cluster.agents}
    clients = len(nomad_cluster.clients)
    with probe_job(nomad_cluster, "http", count=clients, min_healthy_time=30) as job:
        nomad_cluster.require(AllocationsRunning(job), within=heal)
        deployment = job.deployment()
        assert deployment.status == "running"
        with ExitStack() as faults:
            killed = {agent: faults.enter_context(nomad_faults.kill(agent, old[agent])) for agent in reversed(old)}
            for agent, fault in killed.items():
                require_reelected(fault, agent, old[agent])
            workload.await_writes(heal)
        nomad_cluster.require(
            DeploymentSucceeds(job, deployment.id),
            AllocationsRunning(job),
            ServiceHealthy(job.name, clients),
            SameNodes(before, tuple(old.values())),
            within=heal,
        )


def test_a_frozen_leader_is_replaced_and_never_leads_beside_the_new_one(
    nomad_cluster: Cluster,
    nomad_faults: Faults,
    require_reelected: Callable[..., None],
    workload: Workload,
    heal: float,
) -> None:
    old = {agent: leader_of(nomad_cluster, agent) for agent in nomad_cluster.agents}
    with watching_leaders(nomad_cluster):
        with ExitStack() as faults:
            frozen = {agent: faults.enter_context(nomad_faults.freeze(agent, old[agent])) for agent in old}
            for agent, fault in frozen.items():
                require_reelected(fault, agent, old[agent])
            workload.await_writes(heal)
        require_health(nomad_cluster, heal)


def test_a_minority_refuses_writes_and_has_no_leader(
    nomad_cluster: Cluster,
    nomad_faults: Faults,
    require_reelected: Callable[..., None],
    workload: Workload,
    heal: float,
) -> None:
    old = {agent: leader_of(nomad_cluster, agent) for agent in nomad_cluster.agents}
    need_nftables(nomad_cluster.hosts)
    servers = {agent: set(servers_of(nomad_cluster, agent)) for agent in old}
    # Both leaders together could be the majority of an agent's three servers.
    leaders = list(dict.fromkeys(old.values()))
    minority = leaders if all(len(hosts.intersection(leaders)) == 1 for hosts in servers.values()) else leaders[:1]
    with watching_leaders(nomad_cluster), nomad_faults.isolate(*minority) as fault:
        for agent, leader in old.items():
            if leader in minority:
                require_reelected(fault, agent, leader, *minority)
        cut_off = {agent: tuple(hosts.intersection(minority)) for agent, hosts in servers.items()}
        nomad_cluster.require(*(RefusesWrites(agent, hosts) for agent, hosts in cut_off.items() if hosts), within=heal)
        workload.await_writes(heal)


def test_all_servers_are_rebooted_at_once(
    nomad_cluster: Cluster, nomad_faults: Faults, workload: Workload, heal: float
) -> None:
    before = node_ids(nomad_cluster)
    servers = dict.fromkeys([*nomad_cluster.consul_servers, *nomad_cluster.nomad_servers])
    with nomad_faults.reboot_instance(*servers):
        pass
    nomad_cluster.require(SameNodes(before, tuple(servers)), Leader(), within=heal)
    workload.await_writes(heal)


@pytest.mark.nomad_needs("nomad", "scaling-group")
def test_lost_clients_work_is_done_elsewhere_and_they_are_replaced(
    nomad_cluster: Cluster, nomad_faults: Faults, heal: float
) -> None:
    need_clients(nomad_cluster, CLIENTS)
    left, lost, *_ = clients = nomad_cluster.clients
    names, count = (left.instance_id, lost.instance_id), len(clients)
    # A host without power cannot leave Consul, so an operator has to remove it.
    staying = [
        host for host in (left, lost) if nomad_cluster.has("consul") and (host is lost or not leaves_consul(host))
    ]
    to_remove = [host.consul.agent()["Config"]["NodeName"] for host in staying]
    with probe_job(nomad_cluster, "http", count=count) as job:
        nomad_cluster.require(AllocationsRunning(job), ServiceHealthy(job.name, count), within=heal)
        with nomad_faults.terminate_instance(lost, power_cut=True), nomad_faults.terminate_instance(left):
            nomad_cluster.require(RunsElsewhere(job, names), within=heal)
            for name in to_remove:
                nomad_cluster.consul.force_leave(name)
            for host in (left, lost):
                require_forgotten(nomad_cluster, host, heal)
            nomad_cluster.require(ServiceHealthy(job.name, count), within=heal)
        assert not {host.instance_id for host in nomad_cluster.clients} & set(names)
        nomad_cluster.require(NodesReady(count), within=heal)


@pytest.mark.nomad_needs("scaling-group")
def test_terminated_servers_are_replaced_and_leave_no_stale_peer(
    nomad_cluster: Cluster,
    nomad_faults: Faults,
    require_reelected: Callable[..., None],
    workload: Workload,
    heal: float,
) -> None:
    agent = nomad_cluster.agents[0]
    old = leader_of(nomad_cluster, agent)
    with watching_leaders(nomad_cluster), nomad_faults.terminate_instance(old, power_cut=True) as fault:
        require_reelected(fault, agent, old)
    assert old not in nomad_cluster.hosts
    require_health(nomad_cluster, heal)
    require_forgotten(nomad_cluster, old, heal)
    workload.await_writes(heal)


@pytest.mark.nomad_needs("nomad", "scaling-group")
def test_a_stopped_client_comes_back_as_the_same_node_or_is_replaced(
    nomad_cluster: Cluster, nomad_faults: Faults, heal: float
) -> None:
    need_clients(nomad_cluster, 2)
    back, away = nomad_cluster.clients[:2]
    leaves = nomad_cluster.has("consul") and leaves_consul(back)
    before = node_ids(nomad_cluster)
    with nomad_faults.stop_instance(back):
        if leaves:
            nomad_cluster.require(NodeGone(back.instance_id), within=heal)
    with nomad_faults.stop_instance(away, replaced=True):
        pass
    assert (back in nomad_cluster.hosts, away in nomad_cluster.hosts) == (True, False)
    nomad_cluster.require(SameNodes(before, (back,)), NodesReady(len(nomad_cluster.clients)), within=heal)
