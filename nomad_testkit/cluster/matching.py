"""Which host a gossip member, a node or a service instance is on. An image may name its agents in any way."""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple, Self

from nomad_testkit.agents.agent import node_name, serf_status
from nomad_testkit.cluster.answers import HostRef
lazy from nomad_testkit.cluster.host import Host

Row = Mapping[str, Any]
"""An entry of GET /v1/agent/members, of Nomad's GET /v1/nodes, or of Consul's GET /v1/catalog/nodes."""

_INSTANCE_ID = re.compile(r"i-[0-9a-f]+")
_NONE: frozenset[HostRef] = frozenset()


class Listed(NamedTuple):
    """An agent as the servers list it; a fact that their list omits is empty."""

    name: str
    address: str = ""
    id: str = ""
    live: bool = True

    @classmethod
    def of(cls, row: Row) -> Self:
        """Read a member or a node.

        >>> Listed.of({"Name": "web", "Address": "10.0.0.5", "ID": "9f2c", "Status": "down"})
        Listed(name='web', address='10.0.0.5', id='9f2c', live=False)
        """
        live = "Status" not in row or serf_status(row) not in ("down", "failed", "left")
        if "Tags" in row:
            return cls(node_name(row), str(row.get("Addr", "")), str(row["Tags"].get("id", "")), live)
        return cls(str(row.get("Name") or row["Node"]), str(row.get("Address", "")), str(row.get("ID", "")), live)

    def __str__(self) -> str:
        return f"{self.name} ({self.address})" if self.address else self.name


class HostIndex:
    """Finds the host of an agent in constant time. `former` hosts no longer run; their addresses may be reused.

    >>> hosts = HostIndex([HostRef("i-1", "10.0.0.1", "203.0.113.1")])
    >>> [str(hosts.find(Listed("ip-10-0-0-1", address))) for address in ("10.0.0.1", "127.0.0.1")]
    ['i-1 (203.0.113.1)', 'None']
    """

    def __init__(self, hosts: Iterable[Host | HostRef], former: Iterable[Host | HostRef] = ()) -> None:
        self._given = {host.instance_id: host for host in hosts}
        self._former = frozenset(map(_ref, former))
        self._by_id = {host.instance_id: host for host in (*self._former, *map(_ref, self._given.values()))}
        self._former = frozenset(host for host in self._former if self._by_id[host.instance_id] is host)
        self._by_alias: dict[str, set[HostRef]] = {}
        self._by_address: dict[str, set[HostRef]] = {}
        self._found: dict[Listed, HostRef | None] = {}  # every server lists the same agents
        for host in self._by_id.values():
            for alias in filter(None, (host.instance_id, *host.aliases)):
                self._by_alias.setdefault(alias, set()).add(host)
            for address in filter(None, (host.private_ip, *host.addresses)):
                self._by_address.setdefault(address, set()).add(host)

    @classmethod
    def of(cls, cluster: Any) -> Self:
        """Index a cluster's hosts, and those that it has lost."""
        stopped = (HostRef(one.instance_id, one.private_ip, one.private_ip) for one in getattr(cluster, "stopped", ()))
        former = {host.instance_id: host for host in stopped} | dict(getattr(cluster, "former_hosts", {}))
        return cls(cluster.hosts, former.values())

    def find(self, agent: Listed) -> HostRef | None:
        """Return the host of an agent; None if it is on none of these hosts, or if several fit equally well.

        The strongest evidence decides, and weaker evidence breaks ties. The address comes before the name, since hosts
        of one image may share a name. An agent that advertises a wrong address is still found by its id or its name.
        """
        if agent not in self._found:
            self._found[agent] = self._find(agent)
        return self._found[agent]

    def host(self, agent: Listed) -> Host | None:
        """Return what `find` does as the running `Host` that the index was given."""
        host = self._given.get(found.instance_id) if (found := self.find(agent)) else None
        return None if isinstance(host, HostRef) else host

    def _find(self, agent: Listed) -> HostRef | None:
        by_id, by_name = self._by_alias.get(agent.id, _NONE), self._by_alias.get(agent.name, _NONE)
        by_address = self._by_address.get(agent.address, _NONE)
        named_after = {self._by_id[agent.name]} if agent.name in self._by_id and len(by_name) == 1 else _NONE
        found: set[HostRef] | frozenset[HostRef] = _NONE
        for hosts in (by_id, by_name & by_address, named_after, by_address, by_name):
            found = (found & hosts or found) if found else hosts
        if agent.live and not by_id and not named_after and found <= self._former:
            # A new host at the address of a former one has its default name too.
            found = by_address - self._former or found
        if len(found) > 1 and self._former:
            found = found & self._former if not agent.live else found - self._former
        if len(found) != 1:
            return None
        (host,) = found
        # An agent that is named after another instance ran on the one that had this address before.
        stranger = host not in by_id and host not in by_name
        return None if stranger and all(map(_INSTANCE_ID.fullmatch, (agent.name, host.instance_id))) else host

    def current(self, rows: Iterable[Row]) -> dict[str, Row]:
        """Return each host's entry in one list of members or nodes, by instance id.

        A host whose agent got a new id or name has several: that which is live counts, or else the newest.
        """
        best: dict[str, tuple[tuple[bool, bool, bool, int], Row]] = {}
        for row in rows:
            agent = Listed.of(row)
            if host := self.find(agent):
                has_id = agent.id in host.aliases
                has_name = agent.name in host.aliases or agent.name == host.instance_id
                rank = (has_id or has_name, agent.live, has_id, int(row.get("ModifyIndex") or 0))
                if host.instance_id not in best or rank > best[host.instance_id][0]:
                    best[host.instance_id] = (rank, row)
        return {instance_id: row for instance_id, (_, row) in best.items()}

    def keyed(self, rows: Sequence[Row]) -> dict[str, Row]:
        """Return all entries of a list: those of `current` by instance id, the others by their names and addresses."""
        keyed = self.current(rows)
        taken = {id(row) for row in keyed.values()}
        return keyed | {str(Listed.of(row)): row for row in rows if id(row) not in taken}

    def label(self, agent: Listed) -> str:
        """Return the instance id of an agent's host, or else the agent's name."""
        return host.instance_id if (host := self.find(agent)) else agent.name


def _ref(host: Host | HostRef) -> HostRef:
    return host if isinstance(host, HostRef) else HostRef.of(host)


def host_of(cluster: Any, node: Row) -> Host | None:
    """Return the host of a node of Nomad or Consul."""
    return HostIndex(cluster.hosts).host(Listed.of(node))


def gone_ids(cluster: Any) -> set[str]:
    """Return the instance ids of the hosts that a cluster has lost; one that was stopped and runs again is not lost."""
    return set(getattr(cluster, "former_hosts", ())) - {host.instance_id for host in cluster.hosts}
