"""What `status` says that each agent does: the servers know it and, of an agent that was just stopped, its systemd."""

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest

from nomad_testkit.agents.agent import RPC_PORTS, AgentName
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import UnitState
from nomad_testkit.cluster.state import ClusterState, state_of
from nomad_testkit.errors import AgentApiError, HostError
from nomad_testkit.examples.roles import Roles

REFUSED = AgentApiError("agent", "", None, "refused")


class FakeHost:
    """A host whose agents and systemd say what they are told to."""

    has_ssh = True

    def __init__(self, number: int, group: str, *, answers: bool = True, **units: str) -> None:
        self.instance_id, self.private_ip = f"i-{number}", f"10.0.0.{number}"
        self.address = self.private_ip
        self.instance = SimpleNamespace(group=group, availability_zone="a")
        self.units = units
        consul = [{"Name": f"i-{one}", "Addr": f"10.0.0.{one}", "Status": 1, "Tags": {}} for one in (1, 2, 3)]
        nodes = [
            {"Name": "i-2", "Status": "ready", "Drain": True},
            {"Name": "named-by-its-image", "Address": "10.0.0.3", "Status": "ready"},
        ]
        servers = [{"Name": "i-1.global", "Status": "alive", "Tags": {"region": "global"}}]
        self.consul = Mock(**{"leader.return_value": "10.0.0.1:8300", "members.return_value": consul})
        self.nomad = Mock(**{"leader.return_value": "", "members.return_value": servers, "nodes.return_value": nodes})
        self.nomad.get.return_value = []
        if not answers:
            for agent in (self.consul, self.nomad):
                for name in ("leader", "members", "nodes", "get", "peers"):
                    getattr(agent, name).side_effect = REFUSED

    def api(self, agent: str) -> Any:
        return getattr(self, agent)

    def rpc_address(self, agent: str) -> str:
        return f"{self.private_ip}:{RPC_PORTS[cast(AgentName, agent)]}"

    def connect(self, deadline: object) -> None:
        if self.units.get("ssh") == "dead":
            raise HostError("no answer")

    def unit_states(self, *names: str) -> list[UnitState]:
        return [UnitState(name, self.units.get(name, "active"), "", "success", 0, 0) for name in names]


def state(*hosts: FakeHost, agents: Sequence[str] = ("consul", "nomad"), **more: Any) -> ClusterState:
    """Read the state of a cluster whose first servers lead it, or led it until they were killed."""
    servers = [host for host in hosts if host.instance.group == "s"]
    cluster = SimpleNamespace(
        agents=agents,
        hosts=hosts,
        own_hosts=hosts,
        consul_servers=servers,
        nomad_servers=servers,
        consul=servers[0].consul,
        nomad=servers[0].nomad,
        roles=Roles(("s",) if "consul" in agents else (), ("s",), ("c",)),
    )
    return state_of(cast(Cluster, cluster), **more)


def test_what_agents_do_is_asked_of_the_servers_and_of_each_hosts_systemd() -> None:
    clients = [FakeHost(2, "c"), FakeHost(3, "c", nomad="inactive"), FakeHost(4, "c", ssh="dead")]
    found = state(FakeHost(5, "s", answers=False, nomad="failed"), FakeHost(1, "s"), *clients, units=True)
    assert {host.instance_id: host.agents for host in found.hosts} == {
        "i-5": ("consul server not there", "nomad server failed"),
        "i-1": ("consul server leader", "nomad server alive"),
        "i-2": ("consul client alive", "nomad client draining"),
        "i-3": ("consul client alive", "nomad client stopped"),
        "i-4": ("consul client not there", "nomad client not there"),
    }
    assert [len(host.down) for host in found.hosts] == [2, 0, 0, 1, 2]
    assert (found.leader("consul"), found.leader("nomad")) == ("i-1", None)
    assert [problem for problem in found.problems if "agents on" not in problem] == []


def test_a_server_without_ssh_is_asked_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FakeHost, "has_ssh", False)
    killed = FakeHost(1, "s", answers=False)
    found = state(FakeHost(2, "s"), killed, FakeHost(3, "c"), agents=("nomad",), units=True)
    assert [host.agents[0] for host in found.hosts] == [
        "nomad server not there",
        "nomad server does not answer",
        "nomad client ready",
    ]
    assert [bool(host.down) for host in found.hosts] == [True, True, False]


def test_an_agent_is_not_down_because_nobody_may_tell() -> None:
    server = FakeHost(1, "s")
    server.nomad.nodes.side_effect = AgentApiError("nomad", "", 403, "Permission denied")
    found = state(server, FakeHost(2, "c"), agents=("nomad",))
    assert [host.agents for host in found.hosts] == [("nomad server alive",), ("nomad client unknown",)]
    assert [host.down for host in found.hosts] == [(), ()]
    assert found.problems == ("Nomad's nodes: nomad at  answered 403: Permission denied",)
