"""What is stored about a connected cluster, in the record of its run."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from nomad_testkit.agents.agent import AGENTS, AgentName
from nomad_testkit.errors import TestkitError
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.connected.identity import Identity
from nomad_testkit.targets.source import is_connected


@dataclass(frozen=True)
class Connection:
    """What `connect` was told and found, without secrets: those are read from the environment at each use."""

    label: str
    """The user's name for the cluster."""
    nomad_url: str
    consul_url: str | None
    """None for a Nomad without Consul."""
    region: str
    namespace: str = "default"
    """The namespace of jobs."""
    ssh_config: str | None = None
    """The file from which `ssh` reads how to reach the hosts; empty for the user's own, None without SSH."""
    allows_faults: bool = False
    own: Mapping[str, str] = field(default_factory=dict)
    """The kinds of agents that answer at their own addresses, such as ``nomad server``, with the name in their
    certificates if it is not that of the address. The others are behind the cluster's address."""
    others: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """By agent, the URLs of servers to ask if that at the cluster's address does not answer."""
    identity: Mapping[str, Identity] = field(default_factory=dict)
    """By agent, what tells this cluster from others; empty until `connect` has found it."""
    fingerprints: Sequence[str] | None = None
    """Salted hashes of the credentials that `connect` used; None in a record of release 0.3."""
    proxied: Sequence[str] = ()
    """The agents whose address `connect` reached through the proxy in HTTPS_PROXY or HTTP_PROXY."""
    unsized: Sequence[str] = ()
    """The roles whose number of hosts the user did not give. Release 0.3 did not record that, so its numbers bind."""

    @classmethod
    def from_description(cls, description: Mapping[str, Any]) -> Connection:
        """Create it from the target in a run's record, which may have fields of a later release."""
        return cls(**{name: description[name] for name in cls.__dataclass_fields__ if name in description})

    def __post_init__(self) -> None:
        if self.namespace in ("", "*"):  # no job can run in all namespaces
            object.__setattr__(self, "namespace", "default")

    def same_cluster(self, other: Connection, agent: AgentName) -> bool:
        """Return whether another connection leads to the same cluster: by their identities, or else their addresses."""
        own, its = (connection.identity.get(agent, {}) for connection in (self, other))
        if kinds := [kind for kind in ("keys", "servers") if own.get(kind) and its.get(kind)]:
            return any(set(own[kind]).intersection(its[kind]) for kind in kinds)
        return self.url(agent) == other.url(agent)

    def url(self, agent: AgentName) -> str | None:
        """Return the address that the user gave for an agent."""
        return self.nomad_url if agent == "nomad" else self.consul_url

    def __str__(self) -> str:
        return f"{self.label}, which `connect` found at {self.nomad_url}"


def connections() -> list[Connection]:
    """List the connected clusters of this machine."""
    return [Connection.from_description(record["target"]) for _, record in Run.described() if is_connected(record)]


def with_identity(connection: Connection) -> Connection:
    """Give a connection of release 0.3 the identity that its record implies: the addresses of its servers."""
    if connection.identity or not (stored := _stored(connection)):
        return connection
    _, record = stored
    identity: dict[str, Identity] = {
        agent: {"addresses": addresses}
        for agent in AGENTS
        if (groups := record["roles"][f"{agent}_servers"])
        and (addresses := [host["private_ip"] for host in record["hosts"] if host["group"] in groups])
    }
    return replace(connection, identity=identity)


def store_identity(connection: Connection, identity: Mapping[str, Identity]) -> None:
    """Update the identity in a connection's record, unless `connect` has replaced that record meanwhile."""
    if stored := _stored(connection):
        run, record = stored
        with suppress(TestkitError, OSError):  # the record may be read-only; the old identity stays valid
            run.amend({"target": {**record["target"], "identity": identity}})


def _stored(connection: Connection) -> tuple[Run, dict[str, Any]] | None:
    for run in Run.every():
        with suppress(TestkitError):
            if run.name == connection.label and is_connected(record := run.description()) and record.get("hosts"):
                stored = Connection.from_description(record["target"])
                if replace(stored, identity=stored.identity or connection.identity) == connection:
                    return run, record
    return None
