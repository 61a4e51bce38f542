"""The two agents: what is known of one on a host, and its status in a gossip pool."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields
from typing import Any, Literal

from nomad_testkit.modules.ports import CONSUL_RPC, NOMAD_RPC

AgentName = Literal["consul", "nomad"]
AGENTS: tuple[AgentName, ...] = ("consul", "nomad")
RPC_PORTS: Mapping[AgentName, int] = {"consul": CONSUL_RPC, "nomad": NOMAD_RPC}
"""The default RPC port of each agent's servers, which Raft uses too."""

_STATUS = {0: "none", 1: "alive", 2: "leaving", 3: "left", 4: "failed"}


@dataclass(frozen=True, slots=True)
class Agent:
    """A Consul or Nomad agent; a fact that is unknown is empty.

    >>> Agent("nomad", unit="nomad.service", binary="/usr/bin/nomad").unit
    'nomad.service'
    """

    name: AgentName

    # -- from the host

    unit: str = ""
    """The systemd unit that runs it, and nothing else."""
    enabled: bool = False
    """Whether its unit starts at boot."""
    binary: str = ""
    arguments: tuple[str, ...] = field(default=(), repr=False)
    """Its command line after the binary. It may contain secrets, and is not stored."""
    config_paths: tuple[str, ...] = ()
    """The files and directories from which it reads its configuration."""
    data_dir: str = ""
    user: str = ""
    pid: int = 0
    """0 if it did not run at the last look."""
    http_port: int = 0
    https_port: int = 0
    """Consul's. Nomad has one port for both."""
    route: str = ""
    """How this machine reaches its API: ``direct``, or through the host's ``shell``."""

    # -- from the agent

    server: bool = False
    client: bool = False
    node_name: str = ""
    node_id: str = ""
    """That of the client, if a Nomad agent is both."""
    datacenter: str = ""
    region: str = ""
    node_pool: str = ""
    version: str = ""
    address: str = ""
    """The address that it advertises."""
    rpc_address: str = ""
    """The address and port by which Raft knows a server."""
    dns_port: int = 0
    dns_domain: str = ""
    drivers: tuple[str, ...] = ()
    """The task drivers of a Nomad client that were healthy at the last look."""

    def describe(self) -> dict[str, Any]:
        """Return the known facts as JSON types, without secrets."""
        facts = {name: value for name, value in asdict(self).items() if value and name != "arguments"}
        return {name: list(value) if isinstance(value, tuple) else value for name, value in facts.items()}

    @classmethod
    def from_description(cls, facts: Mapping[str, Any]) -> Agent:
        """Read the result of `describe`, also that of a later release."""
        known: dict[str, Any] = {one.name: facts[one.name] for one in fields(cls) if one.name in facts}
        given: dict[str, Any] = {name: tuple(it) if isinstance(it, list) else it for name, it in known.items()}
        return cls(**given)


def serf_status(member: Mapping[str, Any]) -> str:
    """Return a gossip member's status in a word, which Consul gives as a number (serf.MemberStatus).

    >>> [serf_status({"Status": status}) for status in (1, 99, "alive")]
    ['alive', 'unknown', 'alive']
    """
    status = member["Status"]
    return status if isinstance(status, str) else _STATUS.get(status, "unknown")


def healthy_drivers(node: Mapping[str, Any]) -> list[str]:
    """List the healthy drivers of a node from Nomad's API."""
    return sorted(name for name, state in (node.get("Drivers") or {}).items() if state.get("Healthy"))


def node_name(member: Mapping[str, Any]) -> str:
    """Return a gossip member's name, without the region that Nomad's servers append to it.

    >>> node_name({"Name": "i-1.us-east-1", "Tags": {"region": "us-east-1"}})
    'i-1'
    """
    return str(member["Name"]).removesuffix(f".{member['Tags'].get('region')}")
