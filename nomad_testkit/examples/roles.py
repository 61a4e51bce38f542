"""Which groups of hosts run which agents."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal

from nomad_testkit.errors import near_miss
from nomad_testkit.examples.tables import example_error, toml_type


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


def check_roles(file: Path, roles: Roles, groups: Mapping[str, object]) -> None:
    """Raise ExampleError unless the roles name groups, and form a cluster."""
    for role, names in asdict(roles).items():
        if not names and (role == "consul_servers") != bool(roles.nomad_servers or roles.nomad_clients):
            expected = 'a list of groups such as ["servers"]; an example has Consul, both roles of Nomad, or all three'
            raise example_error(file, f"roles.{role}", "no groups", expected)
        for name in names:
            if name not in groups:
                raise example_error(file, f"roles.{role}", toml_type(name), near_miss(name, groups))
