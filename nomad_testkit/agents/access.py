"""How to reach one host: its shell, and its agents' APIs, directly or through that shell."""

import ipaddress
import socket
import threading
import time
from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from typing import Any, Protocol

from nomad_testkit.agents.agent import Agent, AgentName
from nomad_testkit.agents.credentials import Credentials
from nomad_testkit.agents.inventory import Inventory
from nomad_testkit.errors import HostError
from nomad_testkit.ssh import DIAL_PATIENCE, NoSsh, SshConnection
lazy from nomad_testkit.agents.clients.consul import ConsulClient
lazy from nomad_testkit.agents.clients.nomad import NomadClient

DIRECT, SHELL = "direct", "shell"
_SURVEY_INTERVAL = 3.0
"""Seconds for which a survey explains why an API does not answer: hosts that boot are polled often, and are busy."""
_LOCAL_SECONDS = 0.3
"""Seconds after which a listening port of a host on this machine counts as closed: the kernel alone accepts for it."""


class Listing(Protocol):
    """What an existing cluster lists of one host. Its clients carry the user's credentials, behind a guard."""

    @property
    def aliases(self) -> Iterable[str]: ...
    def agents(self) -> dict[AgentName, dict[str, Any]]: ...
    def rpc_address(self, agent: AgentName) -> str: ...
    def nomad(self, access: AccessPath) -> NomadClient: ...
    def consul(self, access: AccessPath, **how: Any) -> ConsulClient: ...


class AccessPath:
    """The way to one host. `api` has the credentials, which go to this host's agents and nowhere else.

    An API that this machine cannot connect to, since it listens on loopback or a security group closes it, is reached
    through the shell. Once it has answered directly, a failed connection is reported as it is. `is_local` says that
    the host runs on this machine. A host of an existing cluster has a `listing` instead of `api`, and may lack a shell.
    """

    def __init__(
        self,
        ssh: SshConnection,
        api: Credentials | None = None,
        agents: Iterable[Agent] = (),
        *,
        is_local: bool = False,
        listing: Listing | None = None,
    ) -> None:
        self._is_local, self.listing = is_local, listing
        self.ssh, self.inventory, self._api = ssh, Inventory(agents), api or Credentials()
        self._surveying = threading.Lock()
        self._surveyed = -_SURVEY_INTERVAL

    def nomad(self, address: str) -> NomadClient:
        """Create a client of the host's Nomad agent."""
        if self.listing:
            return self.listing.nomad(self)
        return self._api.nomad(address, port=self._port("nomad"), dial=partial(self._dial, "nomad", address))

    def consul(self, address: str, **how: Any) -> ConsulClient:
        """Create a client of the host's Consul agent; `how` may contain its `timeout`."""
        if self.listing:
            return self.listing.consul(self, **how)
        return self._api.consul(address, port=self._port("consul"), dial=partial(self._dial, "consul", address), **how)

    def use(self, api: Credentials) -> None:
        """Create clients with other credentials from now on."""
        self._api = api

    def rpc_address(self, agent: AgentName) -> str:
        """Return the address and port by which Raft knows the server of an agent; empty if unknown."""
        return self.listing.rpc_address(agent) if self.listing else self.known(agent).rpc_address

    def discover(self) -> None:
        """Survey the host, and query its running agents, or else the listing. Raises HostError."""
        if not isinstance(self.ssh, NoSsh):
            self.inventory.survey(self.ssh)
        if not self.listing:
            self.inventory.query(self.through_shell)  # a closed port would cost a time-out
            return
        for agent, facts in self.listing.agents().items():
            self.inventory.note(agent, **facts)
        self.inventory.complete = True

    def through_shell(self, agent: AgentName) -> NomadClient | ConsulClient:
        """Create a client of an agent that connects from the host itself."""
        return self.with_token(agent, self._api.consul_token if agent == "consul" else self._api.nomad_token)

    def with_token(self, agent: AgentName, token: str | None) -> NomadClient | ConsulClient:
        """Create a client with another token, which only ever travels through the shell."""
        api = replace(self._api, consul_token=token, nomad_token=token)
        create = api.consul if agent == "consul" else api.nomad
        return create(self.ssh.address, port=self._port(agent), dial=partial(self.tunnel, agent))

    def tunnel(self, agent: AgentName, timeout: float, *, port: int = 0) -> socket.socket:
        """Connect to an agent's API from its own host. Raises OSError."""
        port = port or self._port(agent)
        listening = self.inventory.listeners.get(port, ())
        address = next((one for one in listening if not ipaddress.ip_address(one).is_unspecified), "127.0.0.1")
        return self.ssh.dial(address, port, timeout=timeout)

    def known(self, agent: AgentName) -> Agent:
        """Return what is known of an agent without asking the host."""
        return self.inventory.known.get(agent) or Agent(agent)

    def _port(self, agent: AgentName) -> int:
        known = self.known(agent)
        port = known.https_port if agent == "consul" and self._api.tls(agent) else known.http_port
        return port or self._api.port(agent)

    def _listening(self, agent: AgentName) -> list[str]:
        return list(self.inventory.listeners.get(self._port(agent), ()))

    def _dial(self, agent: AgentName, address: str, timeout: float) -> socket.socket:
        route = self.known(agent).route
        if route == SHELL or self.ssh.only_way:
            if not self._listening(agent):  # it was down at the last survey, or another process has stored the route
                self._survey()
            return self.tunnel(agent, timeout)
        if self._is_local and not route and not self.inventory.listeners:
            self._survey()  # a new host; this is quicker than the time-out of a closed port
        port = self._port(agent)
        is_quick = self._is_local and not route and self._listening(agent)
        try:
            return self._direct(agent, address, min(timeout, _LOCAL_SECONDS) if is_quick else timeout)
        except OSError as error:
            if route == DIRECT and not self._is_on_loopback(agent):
                raise
            self._survey()
            if not self._listening(agent):
                raise
            # The agent may have just started, or turn out to have another port.
            again = isinstance(error, ConnectionRefusedError) or port != self._port(agent)
        if again and not self._is_on_loopback(agent):
            try:
                return self._direct(agent, address, timeout)
            except OSError:
                pass
        connection = self.tunnel(agent, timeout)
        self.inventory.note(agent, route=SHELL)
        return connection

    def _direct(self, agent: AgentName, address: str, timeout: float) -> socket.socket:
        connection = socket.create_connection((address, self._port(agent)), timeout)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.inventory.note(agent, route=DIRECT)
        return connection

    def _is_on_loopback(self, agent: AgentName) -> bool:
        listening = self._listening(agent)
        return bool(listening) and all(ipaddress.ip_address(address).is_loopback for address in listening)

    def _survey(self) -> None:
        """Survey the host unless that was just tried; a host without a working shell keeps what is known."""
        with self._surveying:
            if time.monotonic() - self._surveyed < _SURVEY_INTERVAL:
                return
            try:
                self.inventory.survey(self.ssh, timeout=min(self.ssh.patience, DIAL_PATIENCE))
            except HostError:
                self.inventory.listeners = {}
            self._surveyed = time.monotonic()
