"""The clients of python-nomad and python-consul2 over our own session, for calls that ours lack."""

from __future__ import annotations

from typing import Any
from warnings import catch_warnings, simplefilter

import consul.base
import consul.std
import nomad
from nomad.api.base import Requester

from nomad_testkit.agents.clients.session import AgentSession


def python_nomad(session: AgentSession) -> Any:
    """Return python-nomad's client."""
    made = nomad.Nomad(address=session.address, timeout=session.timeout, verify=session.verify, session=session)
    _forget_environment(made)
    return made


def _forget_environment(client: Any) -> None:
    """Remove what python-nomad read from NOMAD_TOKEN, NOMAD_NAMESPACE, NOMAD_REGION and NOMAD_CLIENT_CERT.

    Its constructor takes None as "read the environment", so this has to be done afterwards. Our token is a header of
    the session.
    """
    for value in vars(client).values():
        if isinstance(value, Requester):
            value.token = value.namespace = value.region = None
            value.cert = ()
        if type(value).__module__.startswith("nomad.api."):
            _forget_environment(value)
    if isinstance(client, nomad.Nomad):
        client.token = client.region = None
        client.cert = ()


def python_consul2(session: AgentSession) -> Any:
    """Return python-consul2's client."""
    return _Consul(session)


class _Http(consul.std.HTTPClient):  # type: ignore[misc]
    connections_timeout = None  # py-consul's, instead of our session's own

    def __init__(self, session: AgentSession) -> None:
        consul.base.HTTPClient.__init__(self, verify=session.verify, cert=session.cert)
        self.base_uri = session.address
        self.session = session


class _Consul(consul.std.Consul):  # type: ignore[misc]
    """python-consul2's client, built without its constructor.

    The constructor prefers CONSUL_HTTP_ADDR, _TOKEN, _SSL and _SSL_VERIFY to its arguments, and raises for an address
    that it cannot split. The package py-consul has the same module: installed after python-consul2, it replaces it.
    """

    _PARTS = (
        *("ACL", "Agent", "Catalog", "Config", "Connect", "Coordinate", "DiscoveryChain", "Event", "Health", "KV"),
        *("Operator", "Query", "Session", "Snapshot", "Status", "Txn"),
    )

    def __init__(self, session: AgentSession) -> None:
        # Our token is a header of the session.
        self.token = self.dc = None
        self.consistency = "default"
        self.scheme = session.address.partition(":")[0]
        self.http = _Http(session)
        with catch_warnings():
            simplefilter("ignore", DeprecationWarning)  # of two parts, even if they are not used
            for part in self._PARTS:
                # Nested in python-consul2's class, beside py-consul's.
                made = getattr(consul.base.Consul, part, None) or getattr(consul.base, part)
                setattr(self, part.lower(), made(self))
        self.discovery_chain = self.discoverychain
