"""The task drivers of clients that should be alike. Nomad calls a client ready also if its Docker is dead."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import ClassVar

from nomad_testkit.agents.agent import healthy_drivers
from nomad_testkit.checks.capacity import first_few
from nomad_testkit.checks.nodes import CLIENTS
from nomad_testkit.cluster.check import Answer, Check, ClusterView, HostRef, Verdict, ask_every, merged
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex
from nomad_testkit.errors import NeedsAccess
from nomad_testkit.jobs.demands import Client, driver_fault, ready_clients
from nomad_testkit.wait import Ok, Pending

Peers = Mapping[tuple[str, str], Mapping[HostRef, Client]]
"""The ready clients, by group and AMI, and then by host."""


@dataclass(frozen=True)
class SameDrivers(Check[tuple[Answer[Peers], ...]]):
    """A task driver that is healthy on one client is healthy on all clients of the same group and AMI.

    >>> require(cluster, SameDrivers())  # doctest: +SKIP
    """

    required_agents = ("nomad",)
    only_deployed: ClassVar[bool] = True

    @property
    def wanted(self) -> str:
        return "the same healthy drivers on all clients of a group and AMI"

    def observe(self, cluster: ClusterView) -> tuple[Answer[Peers], ...]:
        """Ask every Nomad server for its nodes (GET /v1/nodes?stale)."""
        if not cluster.nomad_clients:
            raise NeedsAccess("the drivers", CLIENTS)
        index = HostIndex(cluster.nomad_clients)

        def ask(server: Host) -> Peers:
            nodes = index.current(ready_clients(server.nomad.nodes(stale=True)))
            peers: dict[tuple[str, str], dict[HostRef, Client]] = {}
            for host in (host for host in cluster.nomad_clients if host.instance_id in nodes):
                kind = (host.instance.group, host.instance.image_id)
                peers.setdefault(kind, {})[HostRef.of(host)] = nodes[host.instance_id]
            return peers

        return ask_every(cluster.nomad_servers, ask)

    def judge(self, observed: tuple[Answer[Peers], ...]) -> Verdict:
        if wrong := merged(observed, _differences):
            return Pending("; ".join(wrong))
        nodes = [node for answer in observed[:1] for peers in answer.value.values() for node in peers.values()]
        if not nodes:
            return Pending("no client is ready, so there are no drivers to compare")
        drivers = sorted({driver for node in nodes for driver in healthy_drivers(node)})
        return Ok(f"{len(nodes)} clients have the drivers of their groups: {', '.join(drivers) or 'none'}")


def _differences(kinds: Peers) -> Iterator[str]:
    for (group, _), peers in kinds.items():
        for driver in sorted({driver for node in peers.values() for driver in healthy_drivers(node)}):
            if faults := [f"{host}: {fault}" for host, node in peers.items() if (fault := driver_fault(node, driver))]:
                healthy = f"{len(peers) - len(faults)} of {len(peers)} hosts of {group}"
                yield f"only {healthy} have a healthy driver {driver}; {first_few(faults, '; ')}"
