"""Consul is upgraded in place, host by host, while the cluster is used. The new servers start from old snapshots.

    pytest -m operations

These tests have a cluster to themselves. The bundled image gets an older Consul for them; the Consul of your own image
is upgraded to --nomad-consul-version or --nomad-consul-binary, if that is newer.
"""

import logging
from collections.abc import Iterator
from contextlib import nullcontext
from dataclasses import replace

import pytest

from nomad_testkit import Cluster, Example, Host, Settings
from nomad_testkit.checks import AllocationsRunning, RunsVersion, ServiceHealthy, leader_of
from nomad_testkit.downloads.agents.versions import is_newer
from nomad_testkit.faults import watching_leaders, writing
from nomad_testkit.jobs.probes import probe_job
from nomad_testkit.operations import Agent, aged, get_agent, upgrade
from nomad_testkit.suite.own_clusters import need_agent, need_clients, own_cluster
from nomad_testkit.targets import Target, open_target

log = logging.getLogger(__name__)

pytestmark = [
    pytest.mark.operations,
    pytest.mark.nomad_topology("colocated"),
    pytest.mark.usefixtures("nomad_topology"),
    pytest.mark.xdist_group("small clusters"),
]

OLD = "1.14.0"
CLIENTS = 1
HEALS = 180.0


@pytest.fixture(scope="module")
def nomad_target(nomad_settings: Settings, nomad_example: Example) -> Iterator[Target]:
    """A target whose own image has the older Consul."""
    need_agent(nomad_example, "consul")
    settings = nomad_settings if nomad_settings.ami else replace(nomad_settings, consul_version=OLD, consul_binary=None)
    with open_target(settings, progress=log.info) as target:
        yield target


@pytest.fixture(scope="module")
def nomad_cluster(nomad_settings: Settings, nomad_example: Example, nomad_target: Target) -> Iterator[Cluster]:
    """A cluster for these tests alone."""
    with own_cluster(nomad_settings, nomad_example, nomad_target, clients=CLIENTS) as cluster:
        yield cluster


@pytest.fixture(name="new", scope="module")
def new_fixture(nomad_settings: Settings) -> Agent:
    version, binary = nomad_settings.consul_version, nomad_settings.consul_binary
    return get_agent("consul", None if binary else version, binary=binary, progress=log.info)


@pytest.mark.nomad_needs("nomad")
def test_consul_is_upgraded_host_by_host_and_nothing_is_lost(nomad_cluster: Cluster, new: Agent) -> None:
    if not is_newer(new.version, old := nomad_cluster.consul.version()):
        pytest.skip(f"needs a Consul newer than the image's {old}, found {new.version}; see --nomad-consul-version")
    need_clients(nomad_cluster, 1)
    clients, servers = len(nomad_cluster.clients), nomad_cluster.consul_servers
    followers, steps = set(servers) - {leader_of(nomad_cluster, "consul")}, []
    with (
        aged(nomad_cluster) if nomad_cluster.has("dedicated") else nullcontext(),
        probe_job(nomad_cluster, "http", count=clients) as job,
        watching_leaders(nomad_cluster) as watch,
        writing(nomad_cluster) as workload,
    ):
        nomad_cluster.require(AllocationsRunning(job), ServiceHealthy(job.name, clients), within=HEALS)
        before = {alloc["ID"] for alloc in job.allocations()}

        def step(host: Host) -> None:
            steps.append(host)
            if followers.issuperset(steps):
                watch.verify_throughout()
            workload.await_writes(HEALS)

        upgrade(nomad_cluster, new, between=step)
        workload.verify(HEALS)
        watch.verify_throughout("nomad")
        nomad_cluster.require(AllocationsRunning(job), ServiceHealthy(job.name, clients), within=HEALS)
        assert {alloc["ID"] for alloc in job.allocations()} == before
    (old_leader,) = set(servers) - followers
    assert set(steps[: len(followers)]) == followers
    assert steps[len(followers) :] == [old_leader, *(host for host in nomad_cluster.hosts if host not in servers)]
    # The last server's step costs an election; a server that is quickly back may win it itself.
    assert len({claim.term for claim in watch.claims if claim.agent == "consul"}) > 1
    assert watch.leaders("consul")[:1] == (old_leader.instance_id,)
    assert len(watch.leaders("consul")) <= 2
    nomad_cluster.require(RunsVersion("consul", new.version), within=HEALS)
    builds = [member["Tags"]["build"].partition(":")[0] for member in nomad_cluster.consul.members()]
    assert builds == [new.version] * len(nomad_cluster.hosts)
