"""The identity of the agents: hosts of one AMI may have been born with the same node id."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from nomad_testkit.checks.per_agent import own_hosts
from nomad_testkit.cluster import node_ids
from nomad_testkit.cluster.check import Answer, Check, ClusterView, HostRef, Unanswered, Verdict, ask_every
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex, Listed
from nomad_testkit.cluster.needs import unmet
from nomad_testkit.wait import Ok, Pending


@dataclass(frozen=True)
class OwnNodeIds(Check[tuple[Answer[Mapping[str, str]], ...]]):
    """No two agents have the same node id.

    Hosts have it in common if their AMI contains the data of an agent. Consul and Nomad then take them for one node.

    >>> require(cluster, OwnNodeIds())  # doctest: +SKIP
    """

    wanted = "a node id of its own for each agent of Consul and Nomad"

    def observe(self, cluster: ClusterView) -> tuple[Answer[Mapping[str, str]], ...]:
        """Read the ids on every host, over SSH, or else those that the servers know; one that is missing is empty."""
        if unmet(cluster, "shell"):
            return tuple(answer for answer in _known_to_servers(cluster) if answer.value)
        homes = {
            node_ids.CONSUL: set(() if unmet(cluster, "consul") else cluster.hosts),
            node_ids.NOMAD_SERVER: set(cluster.nomad_servers),
            node_ids.NOMAD_CLIENT: set(cluster.nomad_clients),
        }

        def ids(host: Host) -> dict[str, str]:
            return {kind: "" for kind, hosts in homes.items() if host in hosts} | node_ids.read(host)

        answers = ask_every(own_hosts(cluster), ids)
        if all(all(answer.value.values()) for answer in answers):
            return answers
        # An agent in a container, or with its id in the configuration, has no file that tells.
        listed: dict[str, Mapping[str, str]] = {}
        with suppress(Unanswered):
            listed = {answer.host.instance_id: answer.value for answer in _known_to_servers(cluster)}
        return tuple(
            Answer(host, {kind: own[kind] or listed.get(host.instance_id, {}).get(kind, "") for kind in own})
            for host, own in ((answer.host, answer.value) for answer in answers)
        )

    def judge(self, observed: tuple[Answer[Mapping[str, str]], ...]) -> Verdict:
        """Look for equal ids; they are Broken, since an agent never changes its own."""
        if (same := node_ids.shared({str(answer.host): answer.value for answer in observed})) is not None:
            return same
        unread = [
            f"{one.host}: found no {kind} node id" for one in observed for kind in one.value if not one.value[kind]
        ]
        if unread or not any(answer.value for answer in observed):
            return Pending("; ".join(unread) or "found no node id")
        return Ok(f"the agents on {len(observed)} hosts have their own node ids")


def _known_to_servers(cluster: ClusterView) -> tuple[Answer[Mapping[str, str]], ...]:
    known: dict[str, Sequence[Mapping[str, Any]]] = {}
    if cluster.consul_servers:
        known[node_ids.CONSUL] = ask_every(cluster.consul_servers[:1], lambda host: host.consul.members())[0].value
    if cluster.nomad_servers:
        known[node_ids.NOMAD_SERVER] = ask_every(cluster.nomad_servers[:1], lambda host: host.nomad.members())[0].value
        known[node_ids.NOMAD_CLIENT] = ask_every(cluster.nomad_servers[:1], lambda host: host.nomad.nodes())[0].value

    hosts = HostIndex(cluster.hosts)
    current = {kind: hosts.current(agents) for kind, agents in known.items()}

    def ids(host: Host) -> dict[str, str]:
        members = {kind: agents.get(host.instance_id) for kind, agents in current.items()}
        return {kind: Listed.of(member).id for kind, member in members.items() if member}

    return tuple(Answer(HostRef.of(host), ids(host)) for host in cluster.hosts)
