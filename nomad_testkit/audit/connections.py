"""The connections that agents and jobs need between hosts."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Literal

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.audit.facts import ClusterFacts, HostFacts
from nomad_testkit.audit.rule import NotChecked
from nomad_testkit.modules.ports import Port
from nomad_testkit.results.subject import Subject

JOBS = "the ports of jobs"


@dataclass(frozen=True, slots=True)
class Connection:
    """A port of one host that another has to reach."""

    sender: HostFacts
    receiver: HostFacts
    port: Port
    agent: AgentName
    """Whose port it is."""

    @property
    def subject(self) -> Subject:
        """What a finding about it is compared by."""
        groups = {"sender": self.sender.group, "receiver": self.receiver.group}
        return Subject(self.agent, **groups, protocol=self.port.protocol, port=self.port.number)


def connections(cluster: ClusterFacts) -> list[Connection]:
    """List a sample that has every host as a sender and as a receiver, and grows linearly with the cluster."""
    servers, clients = cluster.with_role("nomad_servers"), cluster.with_role("nomad_clients")
    members = [host for host in cluster.hosts if "consul" in host.agents]
    found = [
        *_to(_all([*servers, *clients], servers), "nomad", "Ports.RPC", "Nomad RPC", "tcp"),
        *_to(_all(servers, servers), "nomad", "Ports.Serf", "Nomad Serf", "tcp", "udp"),
        *_to(_all(members, cluster.with_role("consul_servers")), "consul", "ServerPort", "Consul server RPC", "tcp"),
        *_to(_sample(members), "consul", "SerfPortLAN", "Consul Serf LAN", "tcp", "udp"),
    ]
    pairs = _sample(clients) or [(host, host) for host in clients]  # a single one stands for the next of its group
    for bound in ("Client.MinDynamicPort", "Client.MaxDynamicPort"):
        found += _to(pairs, "nomad", bound, JOBS, "tcp")
        if len(clients) == 1:  # its connections to itself pass its firewall
            found += _to(_all(servers, clients)[:1], "nomad", bound, JOBS, "tcp")
    if cluster.cloud.exists:
        found += _to(pairs, "nomad", "Client.MinDynamicPort", JOBS, "udp")
    return list(dict.fromkeys(found))


def _all(senders: Sequence[HostFacts], receivers: Sequence[HostFacts]) -> list[tuple[HostFacts, HostFacts]]:
    return [(sender, receiver) for sender in senders for receiver in receivers if sender is not receiver]


def _sample(hosts: Sequence[HostFacts]) -> list[tuple[HostFacts, HostFacts]]:
    """Pair each host with its neighbour, and each group with every other."""
    ring = [(host, hosts[at - 1]) for at, host in enumerate(hosts) if len(hosts) > 1]
    ones = list({host.group: host for host in hosts}.values())
    return [*ring, *_all(ones, ones)]


def _to(
    pairs: Sequence[tuple[HostFacts, HostFacts]],
    agent: AgentName,
    setting: str,
    purpose: str,
    *protocols: Literal["tcp", "udp"],
) -> Iterator[Connection]:
    for sender, receiver in pairs:
        with suppress(NotChecked, KeyError):  # the rules report an agent whose ports are unknown
            if number := receiver.agents[agent].setting(setting, 0):
                yield from (Connection(sender, receiver, Port(one, number, purpose), agent) for one in protocols)
