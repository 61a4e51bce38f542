"""Which agent runs where: what the checks make of the agents' own words."""

from dataclasses import replace

import pytest
from support.cases.verdicts import pending
from support.fakes.recorded_cluster import recorded

from nomad_testkit.agents.agent import RPC_PORTS, AgentName
from nomad_testkit.checks import ConsulAgents, SeparateServers
from nomad_testkit.checks.raft import RaftView
from nomad_testkit.checks.topology import ConsulAgentsView
from nomad_testkit.cluster.check import Answer, HostRef
from nomad_testkit.wait import Broken, Ok, Pending

ONE, TWO, THREE = (HostRef(f"i-{n}", f"172.31.16.{n}", f"127.31.16.{n}") for n in (1, 2, 3))


def agents(*answers: dict[HostRef, str]) -> ConsulAgentsView:
    said = ({place.instance_id: role for place, role in answer.items()} for answer in answers)
    return ConsulAgentsView((ONE, TWO, THREE), (ONE,), tuple(Answer(ONE, roles) for roles in said))


@pytest.mark.parametrize(
    ("observed", "verdict"),
    [
        (agents({ONE: "consul", TWO: "node", THREE: "node"}), Ok("1 Consul servers and 2 clients are one cluster")),
        (agents({ONE: "consul", TWO: "consul"}), Broken(f"a Consul server on {TWO}")),
        (agents({ONE: "node", TWO: "node", THREE: "node"}), Broken(f"a Consul client on {ONE}")),
        (
            agents({ONE: "consul", TWO: "node", THREE: "node"}, {ONE: "consul", TWO: "node"}),
            Pending(f"no Consul client on {THREE} (asked on {ONE})"),
        ),
        (agents(), Pending("no Consul servers")),
    ],
)
def test_consul_agents(observed: ConsulAgentsView, verdict: Ok[str] | Pending | Broken) -> None:
    assert ConsulAgents().judge(observed) == verdict


def test_a_client_whose_servers_were_all_replaced_is_named_with_what_to_do() -> None:
    cluster = recorded("healthy")
    old = [host.instance for host in cluster.hosts if host in cluster.clients]
    new = [host.instance for host in cluster.servers]
    members = [one for one in cluster.servers[0].consul.members() if one["Tags"]["role"] == "consul"]
    cluster = cluster.with_answer("consul", "/v1/agent/members", members)
    for host in cluster.hosts:
        host.instance = replace(host.instance, launched="2026-02-01" if host.instance in new else "2026-01-01")
    assert "restart consul" not in str(ConsulAgents().verdict(cluster))  # as while a deployment boots
    cluster = replace(cluster, stopped=[replace(new[0], state="terminated")])
    assert str(ConsulAgents().verdict(cluster)).count("no Consul client on") == len(old)
    assert str(ConsulAgents().verdict(cluster)).count("restart consul and nomad there") == len(old)


def test_an_agent_that_leaves_is_still_there() -> None:
    cluster = recorded("healthy")
    members = cluster.servers[0].consul.members()
    last = next(one for one in members if one["Tags"]["role"] == "node")
    for status, verdict in ((2, ConsulAgents().verdict(cluster)), (3, pending("no Consul client"))):
        last["Status"] = status
        assert ConsulAgents().verdict(cluster.with_answer("consul", "/v1/agent/members", members)) == verdict


def raft(consul: dict[HostRef, list[HostRef]], nomad: dict[HostRef, list[HostRef]]) -> tuple[RaftView, ...]:
    def view(agent: AgentName, peers: dict[HostRef, list[HostRef]]) -> RaftView:
        said = tuple(Answer(at, tuple(f"{one.private_ip}:{RPC_PORTS[agent]}" for one in peers[at])) for at in peers)
        return RaftView(agent, tuple(peers), said)

    return view("consul", consul), view("nomad", nomad)


@pytest.mark.parametrize(
    ("observed", "verdict"),
    [
        (
            raft({ONE: [ONE]}, {TWO: [TWO, THREE], THREE: [TWO, THREE]}),
            Ok("1 Consul peers and 2 Nomad peers have no host in common"),
        ),
        (raft({ONE: [ONE]}, {TWO: [TWO, ONE]}), Broken("peers of both Consul and Nomad: i-1 (127.31.16.1)")),
        (raft({ONE: [ONE]}, {TWO: []}), Pending("no nomad server has peers yet")),
    ],
)
def test_separate_servers(observed: tuple[RaftView, ...], verdict: Ok[str] | Pending | Broken) -> None:
    assert SeparateServers().judge(observed) == verdict
