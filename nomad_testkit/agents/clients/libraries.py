"""python-nomad and python-consul2 over our own session: for our clients' methods, and as their `raw` for users."""

from collections.abc import Callable, Iterable, Mapping
from copy import copy
from types import SimpleNamespace
from typing import Any
from warnings import catch_warnings, simplefilter

import requests

from nomad_testkit.agents.clients.session import AgentSession, LibraryCall
from nomad_testkit.agents.clients.shadowing import unshadowed

with unshadowed("consul", "std.py"), unshadowed("nomad", "api/base.py"):
    import consul.base
    import consul.std
    import nomad
    from nomad.api.base import Requester
    from nomad.api.exceptions import URLNotFoundNomadException

Send = Callable[..., requests.Response]
"""Sends a library's request: its method, path and parameters, and perhaps a JSON body."""


def call_library(
    session: AgentSession,
    parts: Callable[[Send], Any],
    call: LibraryCall,
    *,
    params: Mapping[str, str] | None = None,
    check: Callable[[requests.Response], None] = lambda _: None,
    **options: Any,
) -> Any:
    """Pass a library's `parts` to `call`, and return its result with zero values. Raises AgentApiError.

    The library builds the request and parses the response. `session.fetch` sends it, with `options` and the further
    `params`. `check` sees the response first, since the libraries return neither its status nor its headers.
    """
    responses: list[requests.Response] = []

    def send(method: str, path: str, given: Mapping[str, Any], body: Any = None) -> requests.Response:
        response = session.fetch(method, path, params={**given, **(params or {})}, json=body, **options)
        check(response)
        responses.append(response)
        return response

    # Building the few parts takes microseconds, and then a call shares nothing with other threads or with `raw`.
    library = parts(send)
    try:
        result = call(library)
    except URLNotFoundNomadException:  # `options` and `check` have accepted this status
        return None
    except ValueError, consul.ConsulException:
        if responses:
            session.decode(responses[-1])  # raises our error for a body that is not JSON
        raise
    return session.with_zero_values(responses[-1], result)


def nomad_parts(send: Send) -> Any:
    """Return the parts of python-nomad's client that we call; unlike the whole, they do not read the environment."""
    # The session's time-outs, TLS settings and redirects apply, instead of the library's.
    session = SimpleNamespace(
        get=lambda url, params, **_: send("GET", url, params),
        post=lambda url, params, json, **_: send("POST", url, params, json),
    )
    settings = {"address": "", "session": session}  # without an address, a URL is a path
    return SimpleNamespace(
        status=nomad.api.Status(**settings), jobs=nomad.api.Jobs(**settings), job=nomad.api.Job(**settings)
    )


def consul_parts(send: Send) -> Any:
    """Return python-consul2's client with the parts that we call."""
    return _Consul(_CallHttp(send), ("Catalog", "Health", "Status"))


class _CallHttp(consul.std.HTTPClient):  # type: ignore[misc]
    """Sends a path as it is: the library's own quoting would leave the slashes of a name, so callers quote names."""

    def __init__(self, send: Send) -> None:
        self._send = send

    def get(self, callback: Callable[[Any], Any], path: str, params: Any = None, **_: Any) -> Any:
        response = self._send("GET", path, dict(params or ()))
        return callback(self.response(copy(response)))  # it overwrites the encoding, which our errors use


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
    with catch_warnings():
        simplefilter("ignore", DeprecationWarning)  # of two parts, even if they are not used
        made = _Consul(_Http(session), _Consul.PARTS)
    made.scheme = session.address.partition(":")[0]
    made.discovery_chain = made.discoverychain
    return made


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

    PARTS = (
        *("ACL", "Agent", "Catalog", "Config", "Connect", "Coordinate", "DiscoveryChain", "Event", "Health", "KV"),
        *("Operator", "Query", "Session", "Snapshot", "Status", "Txn"),
    )

    def __init__(self, http: Any, parts: Iterable[str]) -> None:
        # Our token is a header of the session.
        self.token = self.dc = None
        self.consistency = "default"
        self.http = http
        for part in parts:
            # Nested in python-consul2's class, beside py-consul's.
            made = getattr(consul.base.Consul, part, None) or getattr(consul.base, part)
            setattr(self, part.lower(), made(self))
