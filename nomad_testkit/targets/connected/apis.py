"""The APIs of an existing cluster, each behind its guard, and the hosts that they list."""

import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any
from urllib.parse import urlsplit

lazy import requests

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.agents.clients.consul import ConsulClient
from nomad_testkit.agents.clients.nomad import JOB_PREFIX, NomadClient
from nomad_testkit.agents.clients.session import READ_TIMEOUT, AgentSession, in_path
from nomad_testkit.agents.clients.transport import UNIX, Dial, SharedTransport
from nomad_testkit.agents.inventory import with_port
from nomad_testkit.errors import AgentApiError, WrongCluster
from nomad_testkit.targets.connected.connection import Connection, store_identity
from nomad_testkit.targets.connected.credentials import Gate
from nomad_testkit.targets.connected.environment import ApiOptions, options_of, proxy_of
from nomad_testkit.targets.connected.members import Member, hidden_servers, members
from nomad_testkit.targets.connected.writes import WritePolicy


@dataclass(frozen=True)
class Endpoint:
    """One address of an agent, and the guard of all its clients: no request reaches a cluster by another way."""

    gate: Gate
    writes: WritePolicy
    arguments: Mapping[str, Any]
    """Those of a session; they contain no credential."""

    def admit(self, session: AgentSession, request: requests.PreparedRequest) -> None:
        """Add the credentials that a request may carry; raise if it must not be sent."""
        self.writes.admit(session, request)
        self.gate.admit(request, session.timeout)

    def explain(self, status: int) -> str:
        """Name the credentials that a refused request did not get."""
        return self.gate.explain(status)


class ClusterApis:
    """Creates the clients of one connection, and remembers its members."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.region = connection.region
        self.members: dict[str, Member] = {}
        """What `look` last found."""
        self._looking, self._opening = threading.Lock(), threading.Lock()
        self._endpoints: dict[tuple[str, str, ApiOptions, bool], Endpoint] = {}
        self.writes = WritePolicy(self)

    def __str__(self) -> str:
        return str(self.connection)

    @cached_property
    def nomad(self) -> NomadClient:
        """Nomad's API at the address that the user gave, or of another server if that one does not answer."""
        urls = (self.connection.nomad_url, *self.connection.others.get("nomad", ()))
        name = self.connection.own.get("nomad server", "")
        return _first([self.nomad_at(url, server_name=name if number else "") for number, url in enumerate(urls)])

    @cached_property
    def consul(self) -> ConsulClient | None:
        """Consul's API, as `nomad`; None for a Nomad without Consul."""
        if self.connection.consul_url is None:
            return None
        urls = (self.connection.consul_url, *self.connection.others.get("consul", ()))
        name = self.connection.own.get("consul server", "")
        return _first([self.consul_at(url, server_name=name if number else "") for number, url in enumerate(urls)])

    def nomad_at(
        self, url: str, *, server_name: str = "", kind: type[NomadClient] = NomadClient, **how: Any
    ) -> NomadClient:
        """Create a client of a Nomad agent, for the region and namespace of the connection; `how` as for the class."""
        params = {"region": self.region, "namespace": self.connection.namespace}
        endpoint = self.endpoint("nomad", url, server_name, how.pop("dial", None))
        shared: dict[str, Any] = {"params": params, "job_prefix": JOB_PREFIX, "sharing": self.writes}
        return kind(url, guard=endpoint, **{**shared, **endpoint.arguments, **how})

    def consul_at(
        self, url: str, *, server_name: str = "", kind: type[ConsulClient] = ConsulClient, **how: Any
    ) -> ConsulClient:
        """Create a client of a Consul agent; `how` as for the class."""
        endpoint = self.endpoint("consul", url, server_name, how.pop("dial", None))
        return kind(url, guard=endpoint, **{**endpoint.arguments, **how})

    def endpoint(self, agent: AgentName, url: str, server_name: str = "", dial: Dial | None = None) -> Endpoint:
        """Return what all clients of an address share, with the credentials and TLS settings of the environment."""
        options = options_of(agent)
        options = replace(options, server_name=server_name or options.server_name)
        with self._opening:
            if (key := (agent, url, options, dial is None)) not in self._endpoints:
                self._endpoints[key] = self._open(agent, url, options, dial)
            return self._endpoints[key]

    def _open(self, agent: AgentName, url: str, options: ApiOptions, dial: Dial | None) -> Endpoint:
        proxied = dial is None and agent in self.connection.proxied and url == self.connection.url(agent)
        arguments: dict[str, Any] = {
            "verify": options.verify,
            "cert": options.cert,
            "transport": SharedTransport(url, options.server_name, dial),
            "proxy": proxy_of(url) if proxied else "",
        }
        params = {"region": self.region} if agent == "nomad" else {}
        probe = AgentSession(agent, url, timeout=READ_TIMEOUT, params=params, **arguments)
        return Endpoint(Gate(agent, probe, options, lambda: self.connection), self.writes, arguments)

    def look(self) -> dict[str, Member]:
        """Ask the agents for the hosts, by name. Raises AgentApiError."""
        for name in ("nomad", "consul"):  # the server that was asked last may have ended
            self.__dict__.pop(name, None)
        consul = self.consul_members()
        nodes = self.nomad.get("/v1/nodes", **self.nomad.stale)  # any server's list will do, also without a leader
        self.members = members(self.nomad.members(), nodes, consul)
        self._update_identity()
        return self.members

    def consul_members(self) -> list[dict[str, Any]]:
        """List Consul's members, if the cluster has Consul. Raises AgentApiError, also if the token sees none."""
        if (consul := self.consul) is None:
            return []
        # Consul lists those that the token may see, and refuses nobody. It tells only a real token that there are more.
        listed, filtered = consul.visible_members()
        if listed and filtered:
            listed += hidden_servers(listed, consul.peers())
        elif not listed or (not any(one["Tags"].get("role") == "consul" for one in listed) and _has_peers(consul)):
            message = f"it lists none of its {'servers' if listed else 'members'} to this token"
            more = consul.guard.explain(403) if consul.guard else ""
            raise AgentApiError("consul", f"{consul.address}/v1/agent/members", 403, f"{message}{more}")
        return listed

    def _update_identity(self) -> None:
        """Follow the cluster as its servers and keys are replaced over time."""
        known = self.connection.identity
        clients: Mapping[AgentName, NomadClient | ConsulClient | None] = {"nomad": self.nomad, "consul": self.consul}
        identity = {
            str(agent): {**known.get(agent, {}), **endpoint.gate.identify()}
            for agent, client in clients.items()
            if client is not None and isinstance(endpoint := client.guard, Endpoint)
        }
        if identity != known:
            store_identity(self.connection, identity)
            self.connection = replace(self.connection, identity=identity)

    def member(self, name: str) -> Member:
        """Return what the agents last said of a host; they know nothing of one that they have forgotten."""
        return self.look_once().get(name) or Member(name, "")

    def look_once(self) -> dict[str, Member]:
        """Return what `look` last found, and look if it has not."""
        with self._looking:  # hosts are asked from several threads
            return self.members or self.look()

    def own_url(self, member: Member, agent: AgentName) -> str:
        """Return the URL of an agent at its host's own address."""
        url = str(self.connection.url(agent))
        common = urlsplit("http://localhost" if url.startswith(UNIX) else url)
        port = common.port or (4646 if agent == "nomad" else 8500)
        if agent == "nomad" and member.node_id:  # a client may have any port; the servers know which
            node = self.nomad.get(f"/v1/node/{in_path(member.node_id)}", **self.nomad.stale)
            port = int(str(node["HTTPAddr"]).rpartition(":")[2])
        return f"{common.scheme}://{with_port(member.address, port)}"

    def is_only_server(self, member: Member, agent: AgentName) -> bool:
        """Return whether nobody but this host can answer at the cluster's address."""
        return [host for host in self.members.values() if agent in host.rpc] == [member]

    def close(self) -> None:
        """Close the connections that were opened."""
        with self._opening:
            for endpoint in self._endpoints.values():
                endpoint.arguments["transport"].close()


def _has_peers(consul: ConsulClient) -> bool:
    with suppress(AgentApiError):  # a client whose servers are all gone
        return bool(consul.peers())
    return False


def _first[ClientT: (NomadClient, ConsulClient)](clients: Sequence[ClientT]) -> ClientT:
    """Return the first client whose agent knows a leader, or else answers at all, or else the user's own.

    A server that has just started knows no token yet, and a client whose servers are gone can tell nothing.
    """
    answering = []
    for client in clients if len(clients) > 1 else ():
        try:
            if client.leader():
                return client
        except AgentApiError as error:
            # Another cluster at the user's address is reported, since `nomad` and `consul` would reach it too.
            if client is clients[0] and isinstance(error, WrongCluster):
                return client
            if error.status is None:
                continue
        answering.append(client)
    return (answering or clients)[0]
