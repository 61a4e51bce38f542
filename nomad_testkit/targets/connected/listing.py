"""How to reach one host of a connected cluster: at its own address, or else through the cluster's."""

import socket
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import closing
from functools import partial
from typing import Any, ClassVar
from urllib.parse import urlsplit

from nomad_testkit.agents.access import AccessPath
from nomad_testkit.agents.agent import AGENTS, AgentName, node_name
from nomad_testkit.agents.clients.consul import ConsulClient
from nomad_testkit.agents.clients.nomad import NomadClient
from nomad_testkit.agents.inventory import with_port
from nomad_testkit.errors import AgentApiError, HostError, Lacking, NeedsAccess
lazy from nomad_testkit.targets.connected.apis import ClusterApis
lazy from nomad_testkit.targets.connected.members import Member

QUICKLY = 1.0
"""Seconds in which an agent's own address must take a connection; behind a load balancer it never does."""
TRIES = 3
"""How many agents of a kind are tried at their own addresses."""


class _Shared:
    """A client of the cluster's address, used for one host: whichever agent is there answers."""

    member: Member
    product: ClassVar[str]
    through_shell: Callable[[], dict[str, Any] | None]

    def agent(self) -> dict[str, Any]:
        """Query the agent through its host's shell, since only it knows its configuration. Raises NeedsAccess."""
        if (facts := self.through_shell()) is None:
            raise NeedsAccess(f"{self.product} on {self.member.name}", "an address of the agent's own that answers")
        return facts

    def version(self) -> str:
        """Return the version that the agent advertises."""
        return self.member.versions.get(self.product, "")


class SharedNomadClient(_Shared, NomadClient):
    """Nomad's API at the cluster's address, used for one of its hosts."""


class SharedConsulClient(_Shared, ConsulClient):
    """Consul's API at the cluster's address, used for one of its hosts."""


class MemberListing:
    """The `Listing` of one host of a cluster that others use: every client has the guard of its address."""

    def __init__(self, source: ClusterApis, name: str) -> None:
        self._source, self._name = source, name

    @property
    def aliases(self) -> Iterable[str]:
        """The names and the node id that the member lists had for the host at the last look."""
        member = self._source.members.get(self._name)
        return (member.nomad_name, member.consul_name, member.node_id) if member else ()

    def agents(self) -> dict[AgentName, dict[str, Any]]:
        """Return what the member lists say of each of the host's agents, as fields of `Agent`."""
        member = self._source.member(self._name)
        return {
            agent: {
                "server": agent in member.rpc,
                "client": "nomad_clients" in member.roles if agent == "nomad" else agent not in member.rpc,
                "node_name": member.nomad_name if agent == "nomad" else member.consul_name,
                "node_id": member.node_id if agent == "nomad" else "",
                "datacenter": member.datacenter if agent == "nomad" else member.consul_datacenter,
                "region": self._source.region if agent == "nomad" else "",
                "version": member.versions[agent],
                "address": member.address,
                "rpc_address": member.rpc.get(agent, ""),
            }
            for agent in AGENTS
            if agent in member.versions
        }

    def rpc_address(self, agent: AgentName) -> str:
        """Return what Raft calls the server of an agent here; empty for a client."""
        return self._source.member(self._name).rpc.get(agent, "")

    def nomad(self, access: AccessPath) -> NomadClient:
        """Create a client of the host's Nomad agent."""
        return self._client(access, "nomad", self._source.nomad, self._source.nomad_at, SharedNomadClient)

    def consul(self, access: AccessPath, **how: Any) -> ConsulClient:
        """Create a client of the host's Consul agent; `how` may contain its `timeout`."""
        common = self._source.consul
        if common is None:
            raise Lacking(f"expected a cluster with Consul, found {self._source}")
        create = partial(self._source.consul_at, complete=True, **how)
        return self._client(access, "consul", common, create, SharedConsulClient)

    def _client[ClientT: (NomadClient, ConsulClient)](
        self,
        access: AccessPath,
        agent: AgentName,
        common: ClientT,
        create: Callable[..., ClientT],
        shared: type[ClientT],
    ) -> ClientT:
        """Create a client of the agent's own address, if it can be reached, or else a shared one of the cluster's."""
        source, member = self._source, self._source.member(self._name)
        if source.is_only_server(member, agent):
            return create(common.address)
        name = source.connection.own.get(member.kind(agent))
        # Nobody may answer in the place of an agent that the others miss.
        if name is not None or not member.runs(agent):
            return create(source.own_url(member, agent), server_name=name or "")
        client = create(common.address, kind=shared)
        assert isinstance(client, _Shared)
        client.member, client.through_shell = member, partial(self._own_facts, access, member, agent)
        return client

    def _own_facts(self, access: AccessPath, member: Member, agent: AgentName) -> dict[str, Any] | None:
        """Return GET /v1/agent/self through the shell; None without one, and on another team's host."""
        if not member.roles & {"nomad_servers", "nomad_clients"}:
            return None
        try:
            access.inventory.survey(access.ssh)
        except HostError:
            return None
        known, source = access.known(agent), self._source
        create = source.nomad_at if agent == "nomad" else source.consul_at
        # A load balancer may end TLS, so the cluster's address does not tell the agent's scheme.
        ways = []
        if known.http_port:
            ways.append(("http", known.http_port, ""))
        ways.append(("https", known.https_port or known.http_port, _certificate_name(source, member, agent)))
        for scheme, port, name in ways:
            url = f"{scheme}://{with_port(member.address, port)}"
            dial = partial(access.tunnel, agent, port=port)
            with closing(create(url, server_name=name, dial=dial)) as client:
                if _is(member, client):
                    return client.agent()
        return None


def own_names(source: ClusterApis, found: Iterable[Member]) -> dict[str, str]:
    """Find which kinds of agents answer at their own addresses, and the name in the certificates of each kind.

    The name is empty where it is that of the address. Some members of each kind are tried.
    """
    names: dict[str, str] = {}
    tried: Counter[str] = Counter()
    for member in found:
        for agent in AGENTS:
            kind = member.kind(agent)
            if member.runs(agent) and kind not in names and tried[kind] < TRIES:
                tried[kind] += 1
                if (name := _own_name(source, member, agent)) is not None:
                    names[kind] = name
    return names


def _own_name(source: ClusterApis, member: Member, agent: AgentName) -> str | None:
    """Return the name in the certificate of an agent that answers at its own address; None if it does not."""
    url = source.own_url(member, agent)
    parts = urlsplit(url)
    try:
        socket.create_connection((parts.hostname, parts.port), QUICKLY).close()
    except OSError:
        return None
    create: Callable[..., NomadClient | ConsulClient] = source.nomad_at if agent == "nomad" else source.consul_at
    for name in ("", _certificate_name(source, member, agent)) if parts.scheme == "https" else ("",):
        with closing(create(url, server_name=name)) as client:
            if _is(member, client):
                return name
    return None


def _certificate_name(source: ClusterApis, member: Member, agent: AgentName) -> str:
    place = source.region if agent == "nomad" else member.consul_datacenter
    return f"{member.kind(agent).partition(' ')[2]}.{place}.{agent}"


def _is(member: Member, client: NomadClient | ConsulClient) -> bool:
    """Return whether a client's agent is that of a host, as far as the token may ask."""
    try:
        facts = client.agent()
    except AgentApiError as error:
        return error.status == 403
    if isinstance(client, ConsulClient):
        return bool(facts["Config"]["NodeName"] == member.consul_name)
    if "nomad" in member.rpc:
        return node_name(facts["member"]) == member.nomad_name
    return bool(facts["stats"]["client"]["node_id"] == member.node_id)
