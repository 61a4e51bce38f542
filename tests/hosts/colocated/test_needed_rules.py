"""Which security group rules a cluster cannot do without: taken from a running one, each breaks what is named."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any

import pytest
from support.cases.verdicts import pending
from support.eventually import SECONDS, eventually

from nomad_testkit import Cluster
from nomad_testkit.checks import Check, Leader, NodesReady, RaftPeers, ServiceReachable, ServiceResolves, UnitsActive
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import CheckFailed, HostError, NothingLookedAt
from nomad_testkit.jobs.probes import probe_job
from nomad_testkit.scenarios.actions import try_calls
from nomad_testkit.targets import as_target
from nomad_testkit.wait import Deadline

SERVERS, CLIENTS = 3, 2
DROPPED = "i/o timeout"
"""What an agent written in Go says of a packet that nobody answers."""


@dataclass(frozen=True)
class Needed:
    """A port of the servers' security group, and what breaks without its rules."""

    port: int
    breaks: Check[Any]
    says: str
    """What the check says then."""
    who: str = ""
    """Who needs the port, as the kit says of the missing rule: this machine, or the agents of a group."""
    purpose: str = ""
    agent: str | None = None
    """The agent to start anew, since rules do not end connections that stand; its journal then tells of the port."""


NEEDED = [
    Needed(4646, RaftPeers(SERVERS, ("nomad",)), "did not answer", "this machine", "Nomad HTTP API"),
    Needed(8500, RaftPeers(SERVERS, ("consul",)), "did not answer", "this machine", "Consul HTTP API"),
    Needed(8300, Leader(("consul",)), "no consul leader on", "servers", "Consul server RPC", "consul"),
    Needed(8301, UnitsActive(("consul",)), "activating", "clients", "Consul Serf LAN", "consul"),
    Needed(4647, NodesReady(CLIENTS), "1 node is ready", "clients", "Nomad RPC", "nomad"),
]


@contextmanager
def without(cluster: Cluster, group: str, *ports: int) -> Iterator[str]:
    """Take the rules of some ports from a group, and give them back; gives the security group's id."""
    ec2, group_id = as_target(cluster.target).client("ec2"), cluster.outputs[f"security_group_id_{group}"]
    (found,) = ec2.describe_security_groups(GroupIds=[group_id])["SecurityGroups"]
    rules = [rule for rule in found["IpPermissions"] if rule.get("FromPort") in ports]
    assert rules
    ec2.revoke_security_group_ingress(GroupId=group_id, IpPermissions=rules)
    try:
        yield str(group_id)
    finally:
        ec2.authorize_security_group_ingress(GroupId=group_id, IpPermissions=rules)


@contextmanager
def met_anew(cluster: Cluster) -> Iterator[Cluster]:
    """Hold the same cluster without any connection from before."""
    again = Cluster.from_description(cluster.describe(), target=cluster.target, example=cluster.example)
    try:
        yield again
    finally:
        again.close()


def restart(host: Host, agent: str) -> str:
    """Start an agent anew; gives the moment, as its journal counts."""
    moment = host.run("date +%s").stdout.strip()
    host.run(f"systemctl restart --no-block {agent}", sudo=True)
    return f"@{moment}"


def await_words(host: Host, agent: str, since: str, words: str) -> None:
    """Wait until an agent has said something."""
    command = f"journalctl --no-pager -o cat -u {agent} --since {since}"
    eventually(
        f"{agent} on {host} to say {words!r}",
        lambda: host.run(command, sudo=True).stdout,
        lambda said: words in said,
    )


def follower(cluster: Cluster) -> Host:
    """Choose a server that leads Consul no more than it leads Nomad."""
    leaders = {cluster.consul.leader().split(":")[0], cluster.nomad.leader().split(":")[0]}
    return next(host for host in cluster.servers if host.private_ip not in leaders)


@pytest.mark.parametrize("row", NEEDED, ids=lambda row: str(row.port))
def test_a_rule_that_is_needed(row: Needed, cluster: Cluster) -> None:
    chosen = cluster.clients[0] if row.who == "clients" else follower(cluster)
    with without(cluster, "servers", row.port) as group, met_anew(cluster) as anew:
        if row.agent:
            await_words(chosen, row.agent, restart(chosen, row.agent), DROPPED)
        eventually("the check to fail", lambda: row.breaks.verdict(anew), pending(row.says).__eq__)
        with pytest.raises(CheckFailed) as caught:
            anew.require(row.breaks, within=0)
        if row.who:
            missing = f"{row.who} cannot reach servers on tcp {row.port} ({row.purpose})"
            rule = f"no inbound rule of {group} ({anew.outputs['asg_name_servers']}) lets them in"
            assert f"{missing}: {rule}" in str(caught.value)
    if row.agent:
        restart(chosen, row.agent)  # agents try again ever more seldom
    cluster.require(row.breaks, NodesReady(CLIENTS), Leader(), within=SECONDS)
    assert cluster.missing_rules() == []


def test_dns_is_queried_through_ssh_without_its_rule(cluster: Cluster) -> None:
    with without(cluster, "servers", 8600), met_anew(cluster) as anew:
        anew.require(ServiceResolves("nomad"), within=SECONDS)


def test_the_ports_of_jobs_need_their_rule(cluster: Cluster) -> None:
    with probe_job(cluster, "http") as job:
        cluster.require(ServiceReachable(job.name), within=SECONDS)
        with without(cluster, "clients", 20000) as group:
            rule = f"no inbound rule of {group} ({cluster.outputs['asg_name_clients']}) lets them in"
            eventually("the check to fail", lambda: ServiceReachable(job.name).verdict(cluster), pending(rule).__eq__)
            with pytest.raises(CheckFailed, match=r"clients-\d.* cannot reach clients-\d.*, tcp \d+: no response"):
                cluster.require(ServiceReachable(job.name), within=0)


def test_a_job_is_called_from_a_group_that_its_rules_admit(cluster: Cluster) -> None:
    ec2, servers = as_target(cluster.target).client("ec2"), cluster.outputs["security_group_id_servers"]
    rule = {"IpProtocol": "tcp", "FromPort": 19999, "ToPort": 32000, "UserIdGroupPairs": [{"GroupId": servers}]}
    with without(cluster, "clients", 20000) as group:
        with pytest.raises(CheckFailed, match=rf"^clients-0: call of .*: no inbound rule of {group}"):
            try_calls(cluster)
        with pytest.raises(NothingLookedAt, match=r"needs a host that may reach the ports of jobs \(no inbound rule"):
            try_calls(replace(cluster, outputs={}))  # an example that never opened them
        ec2.authorize_security_group_ingress(GroupId=group, IpPermissions=[rule])
        try:
            try_calls(cluster)
        finally:
            ec2.revoke_security_group_ingress(GroupId=group, IpPermissions=[rule])


def test_ssh_needs_its_rule(cluster: Cluster) -> None:
    with without(cluster, "servers", 22), met_anew(cluster) as anew, pytest.raises(HostError, match="timed out"):
        anew.servers[0].ssh.ensure(Deadline.after(2))
