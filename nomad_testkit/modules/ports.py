"""The ports of Consul and Nomad in every cluster: the agents' defaults, which no setting changes."""

from dataclasses import dataclass
from typing import Literal

CONSUL_HTTP, CONSUL_HTTPS, CONSUL_RPC = 8500, 8501, 8300
NOMAD_HTTP, NOMAD_RPC = 4646, 4647
"""Nomad serves HTTPS on the same port as HTTP. Raft uses the RPC ports too."""


@dataclass(frozen=True, slots=True)
class Port:
    """A port to open."""

    protocol: Literal["tcp", "udp"]
    number: int
    purpose: str
    """Shown in the rule: AWS allows letters, digits, spaces and ``._-:/()#,@[]+=&;{}!$*``."""
    last: int = 0
    """The end of a range that begins with `number`; 0 for a single port."""
