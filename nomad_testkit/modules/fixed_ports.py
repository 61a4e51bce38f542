"""Port variables that must keep their defaults in a group whose agents run-consul or run-nomad starts."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal

from nomad_testkit.modules.cluster_tables import Fault
from nomad_testkit.modules.cluster_variables import ClusterModule
from nomad_testkit.modules.extra_modules import ExtraRules

Role = Literal["consul_servers", "nomad_servers", "nomad_clients"]
_ANY: tuple[Role, ...] = ("consul_servers", "nomad_servers", "nomad_clients")
_CONSUL: tuple[Role, ...] = ("consul_servers",)
_SERVERS: tuple[Role, ...] = ("nomad_servers",)


@dataclass(frozen=True, slots=True)
class FixedPort:
    """A variable that must keep its default, the reason, and the roles of the groups to which this applies."""

    variable: str
    use: str
    roles: tuple[Role, ...]
    tls: bool | None = None
    """Whether it applies to clusters with or without TLS; None for both."""


_API = "where the agent's API listens"
# cli_rpc_port and serf_wan_port are missing: in one datacenter nothing uses them.
FIXED_PORTS = (
    FixedPort("http_api_port", _API, _ANY, tls=False),
    FixedPort("https_api_port", _API, _ANY, tls=True),
    FixedPort("http_port", _API, _ANY),
    FixedPort("server_rpc_port", "where Consul's Raft peers listen", _CONSUL),
    FixedPort("serf_lan_port", "where all Consul agents gossip", _ANY),
    FixedPort("dns_port", "where Consul's DNS listens", _ANY),
    FixedPort("rpc_port", "where Nomad's Raft peers listen", _SERVERS),
    FixedPort("serf_port", "where Nomad's servers gossip", _SERVERS),
)


def fixed_port_fault(module: ClusterModule | ExtraRules, roles: Iterable[str], *, tls: bool) -> Fault | None:
    """Return a port of a module on which no agent would listen, or None."""
    has = set(roles)
    for fixed in FIXED_PORTS:
        port = getattr(type(module), fixed.variable, None)
        found = getattr(module, fixed.variable, None)
        if found != port and has & set(fixed.roles) and fixed.tls in (None, tls):
            return fixed.variable, str(found), f"{port}, {fixed.use}: run-consul and run-nomad use it"
    return None
