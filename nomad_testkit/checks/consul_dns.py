"""The DNS interface of a Consul agent, wherever its configuration puts it."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, Self
from urllib.parse import urlsplit

from nomad_testkit.cluster.host import CONSUL_DNS_PORT, Host
from nomad_testkit.errors import AgentApiError, NeedsAccess

if TYPE_CHECKING:
    from nomad_testkit.agents.clients.dns import DnsAnswer

_NEEDS = "Consul's DNS port"
_ANY = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104 - read from a configuration, not bound


@dataclass
class ConsulDns:
    """One agent's DNS server. It is queried directly or, if that fails, from its host."""

    host: Host
    may_log_in: bool
    address: str = "127.0.0.1"
    """Where it listens, as its host sees it."""
    port: int = CONSUL_DNS_PORT
    domain: str = "consul"
    direct: bool = True
    shared: bool = False
    """Whether others operate the cluster."""
    needs_token: bool = False
    """Whether ACLs hide services from DNS unless a token of the agent may read them."""

    @classmethod
    def of(cls, host: Host, *, may_log_in: bool) -> Self:
        """Read the agent's configuration; one that does not show it has the defaults. Raises NeedsAccess."""
        config = {}
        with suppress(AgentApiError):
            config = host.consul.agent()["DebugConfig"]
        if "DNSAddrs" not in config:
            return cls(host, may_log_in)
        if not (urls := [urlsplit(url) for url in config["DNSAddrs"] or ()]):
            raise NeedsAccess(str(host), f"{_NEEDS}, which is disabled")
        addresses = [str(url.hostname) for url in urls]
        direct = any(address in (*_ANY, host.private_ip, host.address) for address in addresses)
        domain = str(config["DNSDomain"]).strip(".")
        policy = (config.get("ACLResolverSettings") or config).get("ACLDefaultPolicy")
        denies = bool(config.get("ACLsEnabled")) and policy == "deny"
        address, port = _ANY.get(addresses[0], addresses[0]), int(urls[0].port or 0)
        return cls(host, may_log_in, address, port, domain, direct, needs_token=denies)

    def name(self, service: str) -> str:
        """Return the name of a service."""
        return f"{service}.service.{self.domain}"

    def ask(self, service: str, kind: Literal["A", "AAAA", "SRV"] = "A", *, tcp: bool = False) -> DnsAnswer:
        """Look a service up. Raises AgentApiError, and NeedsAccess if only a shell on the host would tell."""
        from nomad_testkit.agents.clients import dns

        if self.direct:
            with suppress(AgentApiError):  # a security group may close the port to this machine
                return dns.ask(self.host.address, self.port, self.name(service), kind, tcp=tcp)
            self.direct = False
        if not self.may_log_in:
            raise NeedsAccess(str(self.host), _NEEDS)
        try:
            return dns.ask(self.address, self.port, self.name(service), kind, dial=self.host.ssh.dial)
        except AgentApiError as error:
            if self.shared:  # its sshd may forward nothing, or the token may hide the port
                raise NeedsAccess(str(self.host), _NEEDS) from error
            raise
