"""Every check fails on a cluster that is broken in the way it looks for, and says where and how."""

import re
import shlex
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import pytest
from support.cases.verdicts import pending
from support.eventually import SECONDS, eventually

from nomad_testkit import Cluster, Host
from nomad_testkit.checks import (
    CHECKS,
    AdvertisedAddresses,
    AllocationsRunning,
    AutopilotHealthy,
    BatchCompleted,
    Check,
    HealthyServers,
    Leader,
    NodesReady,
    NoFailedMembers,
    NotSplit,
    OwnNodeIds,
    RaftPeers,
    Registered,
    ServiceGone,
    ServiceHealthy,
    ServiceResolves,
    Spread,
    UnitsActive,
)
from nomad_testkit.cli.check import wait_for_checks
from nomad_testkit.cluster.check import HostRef
from nomad_testkit.errors import CheckFailed
from nomad_testkit.faults import Faults
from nomad_testkit.operations import require_healthy
from nomad_testkit.wait import Ok, Pending

SERVERS, CLIENTS = 3, 2


def verdict_of(cluster: Cluster, check: Check[Any]) -> str:
    """Wait until a check fails, and give what it says then."""

    eventually(f"{check} to fail", lambda: check.verdict(cluster), lambda verdict: not isinstance(verdict, Ok))
    with pytest.raises(CheckFailed) as caught:
        cluster.require(check, within=0)
    return str(caught.value)


@contextmanager
def stopped(host: Host, unit: str) -> Iterator[None]:
    """Kill an agent the hard way, and start it again at the end, without waiting until it is ready.

    It may not leave: Serf can take an agent that left and came back for one that leaves, for good.
    """
    host.run(f"systemctl kill --signal=KILL {unit} && systemctl stop {unit}", sudo=True)
    try:
        yield
    finally:
        host.run(f"systemctl reset-failed {unit}; systemctl start --no-block {unit}", sudo=True)


OF_SERVERS = (RaftPeers(SERVERS), Leader(), HealthyServers(), NoFailedMembers(), UnitsActive(), NotSplit())
DEAD: dict[str, tuple[Check[Any], ...]] = {
    "nomad server": (*OF_SERVERS, Registered("nomad", SERVERS)),
    "consul server": (AutopilotHealthy(), RaftPeers(SERVERS), Registered("consul", SERVERS)),
    "consul client": (NoFailedMembers(), Registered("nomad-client", CLIENTS)),
}


@pytest.mark.parametrize("which", DEAD)
def test_the_host_of_a_dead_agent_is_named(which: str, cluster: Cluster) -> None:
    agent, kind = which.split()
    leader = (cluster.nomad if agent == "nomad" else cluster.consul).leader()
    hosts = cluster.servers if kind == "server" else cluster.clients
    victim = next(host for host in hosts if not leader.startswith(host.private_ip))
    with stopped(victim, agent):
        for check in DEAD[which]:
            assert victim.instance_id in verdict_of(cluster, check)


def test_two_clients_have_the_same_node_id(cluster: Cluster) -> None:
    """As hosts of an AMI that was made of a host whose agents had run."""
    path = "/opt/consul/data/node-id"
    one, other = cluster.clients
    twin, own = (host.run(f"cat {path}", sudo=True).stdout for host in (one, other))

    def become(node_id: str) -> None:
        with stopped(other, "consul"):
            other.run(f"sh -c 'printf {node_id} > {path}'", sudo=True)

    cluster.require(OwnNodeIds(), within=0)
    become(twin)
    try:
        assert re.search(r"clients-0 .*, clients-1 .* have the same Consul node id", verdict_of(cluster, OwnNodeIds()))
    finally:
        become(own)


def test_a_client_takes_no_work(cluster: Cluster) -> None:
    victim = cluster.clients[0]
    victim.run("nomad node eligibility -self -disable")
    try:
        said = verdict_of(cluster, NodesReady(CLIENTS))
        assert victim.instance_id in said
        assert "ineligible" in said
    finally:
        victim.run("nomad node eligibility -self -enable")


def test_checks_of_jobs(cluster: Cluster) -> None:
    with cluster.submitted("bundled:web", count=CLIENTS) as job:
        cluster.require(AllocationsRunning(job), ServiceHealthy(job.name, CLIENTS), within=SECONDS)
        assert "2 clients" in verdict_of(cluster, Spread(job, clients=CLIENTS + 1))
        assert job.name in verdict_of(cluster, ServiceHealthy(job.name, CLIENTS + 1))
        assert "NXDOMAIN" in verdict_of(cluster, ServiceResolves("no-such-service"))
        assert job.name in verdict_of(cluster, ServiceGone(job.name))
        victim = cluster.clients[0]
        with stopped(victim, "nomad"):
            # Its tasks run on; it is Nomad that does not know of them any more.
            assert "nomad" in verdict_of(cluster, UnitsActive())
    with cluster.submitted("bundled:batch", message="hello") as job:
        cluster.require(BatchCompleted(job, output="hello"), within=SECONDS)
        assert "goodbye" in verdict_of(cluster, BatchCompleted(job, output="goodbye"))


FLAPPING = "nomad-testkit-flapping"
NO_LIMIT = "/run/systemd/system/nomad.service.d/no-limit.conf"


@contextmanager
def flapping(host: Host) -> Iterator[None]:
    """Let Nomad end every few seconds, and systemd start it again each time, however often it is."""
    unlimited = f"mkdir -p {NO_LIMIT.rpartition('/')[0]} && printf '[Unit]\\nStartLimitIntervalSec=0\\n' > {NO_LIMIT}"
    loop = "while :; do systemctl kill --signal=KILL nomad; sleep 4; done"
    begin = f"{unlimited} && systemctl daemon-reload && systemd-run --unit={FLAPPING} sh -c '{loop}'"
    host.run(f"sh -c {shlex.quote(begin)}", sudo=True)
    try:
        yield
    finally:
        end = f"systemctl stop {FLAPPING}; rm -f {NO_LIMIT}; systemctl daemon-reload; systemctl start nomad"
        host.run(f"sh -c {shlex.quote(end)}", sudo=True)


def test_a_client_whose_nomad_is_started_again_and_again(cluster: Cluster) -> None:
    victim = cluster.clients[0]
    said = list[str]()
    before = victim.unit_state("nomad").restarts

    def restarts() -> int:
        return victim.unit_state("nomad").restarts - before

    def restarts_while_it_fails() -> int:
        verdict = UnitsActive().verdict(cluster)
        assert isinstance(verdict, Pending), verdict
        said.append(verdict.seen)
        return restarts()

    with flapping(victim):
        eventually("the first restart of Nomad", restarts)
        eventually("four restarts of Nomad", restarts_while_it_fails, lambda count: count >= 4)
    assert all(victim.instance_id in one for one in said)
    assert any("restarted" in one and "times" in one for one in said)


def test_servers_that_are_cut_off_from_each_other_are_not_believed(cluster: Cluster) -> None:
    with cluster.submitted("bundled:web", count=CLIENTS) as job:
        stale: tuple[Check[Any], ...] = (
            NodesReady(CLIENTS),
            Registered("nomad-client", CLIENTS),
            AllocationsRunning(job),
            ServiceHealthy(job.name, CLIENTS),
            ServiceResolves(job.name),
        )
        raft = (RaftPeers(SERVERS), NotSplit())
        cluster.require(*stale, *raft, within=SECONDS)
        with Faults(cluster) as faults, ExitStack() as stack:
            for server in cluster.servers:
                stack.enter_context(faults.isolate(server))
            stack.enter_context(faults.stop_instance(*cluster.clients))

            def believed() -> list[str]:
                seen = [f"{one}: {one.verdict(cluster)}" for one in (*stale, ServiceGone(job.name), *raft)]
                return [one for one in seen if not re.search("knows no leader|peers may be out of date", one)]

            eventually("no server to be believed", believed, lambda seen: seen == [])
        require_healthy(cluster, within=SECONDS)


def test_no_check_holds_while_every_server_is_stopped(cluster: Cluster) -> None:
    with Faults(cluster) as faults, faults.stop_instance(*cluster.servers):
        judged = wait_for_checks(cluster, tuple(CHECKS), 0)
        assert [one.name for one in judged if one.word == "ok"] == []
        for one in judged:
            assert f"0 of {SERVERS} hosts of servers run" in one.seen
            assert one.seen.count("is stopped") == SERVERS
    cluster.refresh()
    require_healthy(cluster, within=SECONDS)


def test_a_client_whose_nomad_advertises_an_address_that_is_not_its_own(cluster: Cluster) -> None:
    victim, other = cluster.clients
    path, check = "/opt/nomad/config/zz-advertised.hcl", AdvertisedAddresses()
    # systemd allows five starts in ten seconds. One more than here can be needed: after a reboot, Nomad kills the
    # processes whose numbers its tasks had before, and one of them can be its own.
    restart = "systemctl reset-failed nomad; systemctl restart nomad"
    cluster.require(check, within=SECONDS)
    try:
        # Each with a restart, after which the address is another one than before.
        for address, purpose, text in (
            ("127.0.0.1", "HTTP", 'advertise { http = "127.0.0.1" }'),
            (other.private_ip, "HTTP", f'advertise {{ http = "{other.private_ip}" }}'),
            ("127.0.0.1", "allocations", 'client { network_interface = "lo" }'),
        ):
            write = f"echo {shlex.quote(text)} > {path}; chmod 644 {path}"
            victim.run(f"sh -c {shlex.quote(f'{write}; {restart}')}", sudo=True)
            wanted = pending(f"{HostRef.of(victim)} has {address} for {purpose} instead of {victim.private_ip}")
            eventually(f"{address} to be told", lambda: check.verdict(cluster), wanted.__eq__)
    finally:
        victim.run(f"sh -c 'rm -f {path}; {restart}'", sudo=True)
    cluster.require(check, within=SECONDS)
