"""The credentials for the APIs of one cluster's agents: CA, certificate and tokens."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.modules import ports
lazy from nomad_testkit.agents.agent import AgentName
lazy from nomad_testkit.agents.clients.consul import ConsulClient
lazy from nomad_testkit.agents.clients.nomad import NomadClient

CONSUL_HTTP_PORT, CONSUL_HTTPS_PORT, NOMAD_HTTP_PORT = ports.CONSUL_HTTP, ports.CONSUL_HTTPS, ports.NOMAD_HTTP


@dataclass(frozen=True, slots=True)
class Https:
    """How one kind of agent is reached over TLS."""

    ca_path: Path
    cert_paths: tuple[Path, Path] | None = None
    server_name: str = ""
    """The name in its certificate, if that lacks its address."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """Scheme, CA, certificate and tokens; by default plain HTTP without tokens.

    >>> Credentials().nomad_url("127.31.16.5")
    'http://127.31.16.5:4646'
    >>> Credentials(ca_path=Path("ca.pem")).consul_url("127.31.16.5")
    'https://127.31.16.5:8501'
    """

    ca_path: Path | None = None
    """The CA of the agents' certificates; None for plain HTTP."""
    cert_paths: tuple[Path, Path] | None = None
    """The certificate and key for agents that ask for one."""
    consul_token: str | None = field(default=None, repr=False)
    nomad_token: str | None = field(default=None, repr=False)
    https: Mapping[str, Https] = field(default_factory=dict, hash=False)
    """By agent, what replaces `ca_path` and `cert_paths`."""

    def tls(self, agent: AgentName) -> Https | None:
        """Return how an agent is reached over TLS; None for plain HTTP."""
        return self.https.get(agent) or (Https(self.ca_path, self.cert_paths) if self.ca_path else None)

    def port(self, agent: AgentName) -> int:
        """Return the default port of an agent's API."""
        return NOMAD_HTTP_PORT if agent == "nomad" else CONSUL_HTTPS_PORT if self.tls(agent) else CONSUL_HTTP_PORT

    def consul_url(self, address: str, port: int = 0) -> str:
        """Return the URL of a Consul agent's API."""
        return f"{'https' if self.tls('consul') else 'http'}://{address}:{port or self.port('consul')}"

    def nomad_url(self, address: str, port: int = 0) -> str:
        """Return the URL of a Nomad agent's API."""
        return f"{'https' if self.tls('nomad') else 'http'}://{address}:{port or self.port('nomad')}"

    def consul(self, address: str, *, port: int = 0, **how: Any) -> ConsulClient:
        """Create a client of a Consul agent; `how` may contain its `timeout`, and `dial`."""
        return ConsulClient(self.consul_url(address, port), self.consul_token, **self._options("consul"), **how)

    def nomad(self, address: str, *, port: int = 0, **how: Any) -> NomadClient:
        """Create a client of a Nomad agent; `how` as for `consul`."""
        return NomadClient(self.nomad_url(address, port), self.nomad_token, **self._options("nomad"), **how)

    def _options(self, agent: AgentName) -> dict[str, Any]:
        if (tls := self.tls(agent)) is None:
            return {}
        cert = (str(tls.cert_paths[0]), str(tls.cert_paths[1])) if tls.cert_paths else None
        return {"verify": str(tls.ca_path), "cert": cert, "server_name": tls.server_name}
