"""Which groups of hosts run which agents."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True, slots=True)
class Roles:
    """The names of the groups whose hosts run each kind of agent."""

    consul_servers: tuple[str, ...] = ()
    nomad_servers: tuple[str, ...] = ()
    nomad_clients: tuple[str, ...] = ()

    @property
    def agents(self) -> tuple[Literal["consul", "nomad"], ...]:
        """The agents that it has: both, or one of them alone."""
        servers: Mapping[Literal["consul", "nomad"], tuple[str, ...]]
        servers = {"consul": self.consul_servers, "nomad": self.nomad_servers}
        return tuple(agent for agent, groups in servers.items() if groups)

    @property
    def topology(self) -> str:
        """``colocated`` if the same hosts run the servers of both, ``separate`` if none does, otherwise ``mixed``.

        A cluster without Nomad is ``consul``, one without Consul ``nomad``.

        >>> Roles(("servers",), ("servers",), ("clients",)).topology
        'colocated'
        """
        consul, nomad = set(self.consul_servers), set(self.nomad_servers)
        if not (nomad and consul):
            return "nomad" if nomad else "consul"
        return "colocated" if consul == nomad else "mixed" if consul & nomad else "separate"


@dataclass(frozen=True, slots=True)
class AgentCounts:
    """How many hosts run each kind of agent."""

    consul_servers: int
    nomad_servers: int
    nomad_clients: int
