"""The HTTP session for one agent, used by python-nomad, by python-consul2 and by our own calls.

It ignores the environment: no proxy, netrc, CA bundle, NOMAD_* or CONSUL_* variable changes a request's destination or
content.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, ClassVar, Protocol
from urllib.parse import quote, urlsplit

import requests
import urllib3

from nomad_testkit.agents.clients.snapshots import check_snapshot
from nomad_testkit.agents.clients.structs import with_zero_values
from nomad_testkit.agents.clients.transport import UNIX, Dial, Transport
from nomad_testkit.errors import AgentApiError, root_cause
from nomad_testkit.wait import Deadline

LibraryCall = Callable[[Any], Any]
"""Calls one method of the client of python-nomad or python-consul2 that it is given, and returns the body."""

CONNECT_TIMEOUT = 3.0
READ_TIMEOUT = 10.0
SNAPSHOT_TIMEOUT = 60.0
_ENDLESS = 24 * 3600.0
"""How long an agent that is watched may log nothing."""
TOKEN_HEADERS = {"consul": "X-Consul-Token", "nomad": "X-Nomad-Token"}
_QUERIES = re.compile(r"/v1/(jobs/(parse|statuses)|job/.+/plan|validate/job|search(/fuzzy)?|internal/acl/authorize)$")
"""The requests that change nothing, although they have a body."""


class Guard(Protocol):
    """Stands between a session and a cluster that others use."""

    def admit(self, session: AgentSession, request: requests.PreparedRequest) -> None:
        """Add the credentials that a request may carry; raise if it must not be sent."""
        ...

    def explain(self, status: int) -> str:
        """Return what the agent cannot know about an error with this status, as the end of a message."""
        ...


class AgentSession(requests.Session):
    """A requests session with time-outs and with TLS settings that neither callers nor the environment override.

    `request` raises the errors of requests, as the libraries expect behind a client's `raw`; `fetch` and `get_json` are
    for the clients' methods and raise AgentApiError.
    """

    def __init__(
        self,
        agent: str,
        address: str,
        *,
        verify: bool | str,
        cert: tuple[str, str] | None,
        timeout: float,
        params: Mapping[str, str] | None = None,
        server_name: str = "",
        login: tuple[str, str] | None = None,
        complete: bool = False,
        guard: Guard | None = None,
        transport: Transport | None = None,
        proxy: str = "",
        dial: Dial | None = None,
    ) -> None:
        super().__init__()
        self.agent, self.address, self.timeout = agent, address.rstrip("/"), timeout
        self.always = dict(params or {})
        """Parameters of every request that has none of the same name."""
        self.after_write: Callable[[], None] = lambda: None
        """Called after each request that may have changed something, also if it got no answer."""
        self._complete, self._guard, self._owns_transport = complete, guard, transport is None
        # With trust_env, requests reads HTTP_PROXY, REQUESTS_CA_BUNDLE and ~/.netrc.
        self.trust_env = False
        self.verify, self.cert = verify, cert
        # For each compressed answer an agent allocates more than a megabyte, which its garbage collector then clears.
        self.headers["Accept-Encoding"] = "identity"
        self.auth = login
        self.proxies = {"all": proxy} if proxy else {}
        # requests sends only to HTTP URLs; the transport knows the path of a socket.
        self._origin = "http://localhost" if address.startswith(UNIX) else self.address
        transport = transport or Transport(self.address, server_name, dial)
        self.mount("http://", transport)
        self.mount("https://", transport)

    def request(self, method: str | bytes, url: str | bytes, *args: Any, **kwargs: Any) -> requests.Response:
        """Send a request with this session's own time-outs, CA, certificate and parameters."""
        given = {name: value for name, value in (kwargs.get("params") or {}).items() if value is not None}
        kwargs["params"] = given | {name: value for name, value in self.always.items() if name not in given}
        kwargs["verify"], kwargs["cert"] = self.verify, self.cert
        kwargs["timeout"] = (CONNECT_TIMEOUT, _seconds(kwargs.get("timeout")) or self.timeout)
        return super().request(method, str(url).replace(self.address, self._origin, 1), *args, **kwargs)

    def send(self, request: requests.PreparedRequest, **options: Any) -> requests.Response:
        """Send a request that the guard admits. A redirect to another host is followed without credentials."""
        if self.is_elsewhere(request):
            for header in TOKEN_HEADERS.values():  # requests removes only Authorization
                request.headers.pop(header, None)
        elif self._guard is not None:
            self._guard.admit(self, request)
        try:
            return super().send(request, **options)
        finally:
            if request.method not in ("GET", "HEAD") and not _QUERIES.search(urlsplit(str(request.url)).path):
                self.after_write()

    def is_elsewhere(self, request: requests.PreparedRequest) -> bool:
        """Return whether a request goes to another host or port than this session's, as after a redirect."""
        return bool(self.should_strip_auth(self._origin, str(request.url)))  # type: ignore[no-untyped-call]

    def close(self) -> None:
        """Close the connections, unless other sessions share them."""
        if self._owns_transport:
            super().close()

    def fetch(
        self,
        method: str,
        path: str,
        *,
        params: Mapping[str, Any] | None = None,
        json: Any = None,
        data: bytes | str | None = None,
        accept: tuple[int, ...] = (),
        timeout: float | None = None,
        stream: bool = False,
        token: str | None = None,
    ) -> requests.Response:
        """Send one request; a status of 400 or more is an error unless `accept` lists it.

        `token` replaces the session's token; an empty one sends none.
        Raises AgentApiError with the agent's own message, or with status None if it did not answer.
        """
        url = f"{self.address}{path}"
        headers = {} if token is None else {TOKEN_HEADERS[self.agent]: token or None}
        how = {"timeout": timeout, "stream": stream, "headers": headers}
        try:
            response = self.request(method, url, params=params, json=json, data=data, **how)
        except requests.RequestException as error:
            raise AgentApiError(self.agent, url, None, describe_request_error(error)) from error
        if response.status_code >= 400 and response.status_code not in accept:
            raise self._error(url, response.status_code, response.text or response.reason)
        # Consul leaves out what the token may not see, and answers 200.
        if self._complete and response.headers.get("X-Consul-Results-Filtered-By-ACLs") == "true":
            raise self._error(url, 403, "the token may see only a part of the answer")
        return response

    def _error(self, url: str, status: int, message: str) -> AgentApiError:
        more = self._guard.explain(status) if self._guard else ""
        return AgentApiError(self.agent, url, status, f"{message.strip()}{more}" if more else message)

    def get_json(self, path: str, params: Mapping[str, Any] | None = None, *, accept: tuple[int, ...] = ()) -> Any:
        """Read one JSON answer. Raises AgentApiError, also if the body is not JSON."""
        response = self.fetch("GET", path, params=params, accept=accept)
        return self.decode(response)

    def decode(self, response: requests.Response) -> Any:
        """Decode a JSON body by its struct. Raises AgentApiError for anything else, such as an error page."""
        try:
            body = response.json()
        except ValueError as error:
            message = f"expected JSON, found {response.text[:200]!r}"
            raise AgentApiError(self.agent, response.url, response.status_code, message) from error
        return self.with_zero_values(response, body)

    def with_zero_values(self, response: requests.Response, body: Any) -> Any:
        """Complete the parsed body of a response by its struct."""
        if response.request.method != "GET":
            return body
        return with_zero_values(self.agent, urlsplit(response.url).path, body)


class AgentClient:
    """A client of one agent's HTTP API, independent of environment variables.

    `token` is an ACL token, `verify` False or the path of a CA bundle, `cert` a (certificate, key) pair of paths,
    `timeout` the seconds for one answer. `params` are sent with every request; `server_name` is the name in the agent's
    certificate, if it is not that of its address; `login` is a user and password for a proxy before it. With
    `complete`, an answer that Consul has cut to what the token may see is an error. Every method raises AgentApiError.
    """

    product: ClassVar[str]
    token_header: ClassVar[str]
    snapshot_path: ClassVar[str]
    stale: ClassVar[Mapping[str, str]] = {"stale": "true"}
    """The parameter with which a server answers itself, instead of forwarding the question to the leader."""

    def __init__(
        self,
        address: str,
        token: str | None = None,
        *,
        verify: bool | str = True,
        cert: tuple[str, str] | None = None,
        timeout: float = READ_TIMEOUT,
        **more: Any,
    ) -> None:
        self.address = address.rstrip("/")
        self._session = AgentSession(self.product, address, verify=verify, cert=cert, timeout=timeout, **more)
        self.guard: Guard | None = more.get("guard")
        """None on a cluster that nobody else uses."""
        if token:
            self._session.headers[self.token_header] = token

    def report_writes(self, listener: Callable[[], None]) -> None:
        """Call `listener` after each request that may have changed something, also those of `raw`."""
        self._session.after_write = listener

    def get(self, path: str, **params: Any) -> Any:
        """Read the JSON answer of any path, such as get("/v1/agent/metrics")."""
        return self._session.get_json(path, params)

    def put(self, path: str, body: Any) -> None:
        """Send JSON to any path, such as put("/v1/operator/autopilot/configuration", {...})."""
        self._session.fetch("PUT", path, json=body)

    def delete(self, path: str, **params: Any) -> None:
        """Delete what any path names, such as delete("/v1/operator/raft/peer", id=...)."""
        self._session.fetch("DELETE", path, params=params)

    def send(self, method: str, path: str, body: Any = None, *, token: str | None = None) -> requests.Response:
        """Send JSON to any path and return the response; `token` replaces this client's; an empty one is none."""
        return self._session.fetch(method, path, json=body, token=token)

    def _call(self, call: LibraryCall, **options: Any) -> Any:
        """Send one request through the agent's library; `options` are those of `call_library`."""
        raise NotImplementedError

    def _read(
        self,
        source: str | LibraryCall,
        params: Mapping[str, Any] | None = None,
        *,
        stale: bool = False,
        optional: bool = False,
    ) -> Any:
        """Read state that the servers replicate, by a path or a library; with `optional`, None if it does not exist.

        With `stale` this server answers from its own state. If it knows no leader, which the header
        ``X-Nomad-Knownleader`` or ``X-Consul-Knownleader`` says, that state may be long out of date, and an
        AgentApiError is raised.
        """
        params = {**(params or {}), **(self.stale if stale else {})}
        check = partial(self._check_read, stale=stale, optional=optional)
        if callable(source):
            return self._call(source, params=params, accept=(404,), check=check)
        response = self._session.fetch("GET", source, params=params, accept=(404,))
        check(response)
        return None if response.status_code == 404 else self._session.decode(response)

    def _check_read(self, response: requests.Response, *, stale: bool, optional: bool) -> None:
        if (index := f"x-{self.product}-index") not in response.headers:
            why = f"the answer lacks {index!r}" if response.ok else response.text.strip()
            raise self._doubt(response.url, response.status_code, why)
        if response.status_code == 404:
            if optional:
                return
            raise AgentApiError(self.product, response.url, response.status_code, response.text)
        if stale and response.headers.get(f"X-{self.product}-Knownleader", "true") != "true":
            why = "it knows no leader, so its answer may be out of date"
            raise AgentApiError(self.product, response.url, response.status_code, why)

    def _ask[T](self, path: str, read: Callable[[Any], T], call: LibraryCall | None = None) -> T:
        """Read an answer that every agent has; any other form is that of another program on its port.

        With `call`, the library requests the path.
        """
        try:
            return read(self._call(call) if call else self._session.get_json(path))
        except AgentApiError as error:
            if error.status != 404:
                raise
            raise self._doubt(error.url, error.status, error.message.strip()) from error
        except (ValueError, TypeError, LookupError, AttributeError) as error:
            raise self._doubt(f"{self.address}{path}", None, f"the answer has an unexpected form ({error})") from error

    def _doubt(self, url: str, status: int | None, why: str) -> AgentApiError:
        return AgentApiError(self.product, url, status, f"{why}; is this a {self.product.capitalize()} agent?")

    def monitor(self, params: Mapping[str, str], *, seconds: float | None = None) -> Iterator[str]:
        """Yield the lines that an agent logs from now on (GET /v1/agent/monitor); with `seconds`, for about so long."""
        path, ends = "/v1/agent/monitor", Deadline.after(seconds or _ENDLESS)
        try:
            # The agent answers only once it logs something.
            with self._session.fetch("GET", path, params=params, timeout=ends.remaining(), stream=True) as response:
                response.encoding = "utf-8"
                for line in response.iter_lines(chunk_size=None, decode_unicode=True):
                    yield str(line)
                    if ends.passed:
                        return
        except (AgentApiError, requests.RequestException) as error:
            if "Read timed out" in str(error.__cause__ or error):
                return
            if isinstance(error, AgentApiError):
                raise
            raise AgentApiError(self.product, path, None, describe_request_error(error)) from error

    def autopilot_health(self) -> dict[str, Any]:
        """Return autopilot's view of every server (GET /v1/operator/autopilot/health).

        An unhealthy cluster's answer has status 429 and the same body, so that is not an error.
        """
        return dict(self._session.get_json("/v1/operator/autopilot/health", accept=(429,)))

    def bootstrap_acls(self) -> str:
        """Bootstrap the ACLs, which works once, and return the management token (PUT /v1/acl/bootstrap)."""
        return str(self._session.decode(self._session.fetch("PUT", "/v1/acl/bootstrap"))["SecretID"])

    def save_snapshot(self) -> bytes:
        """Take a snapshot of the servers' state, a gzipped tar (GET /v1/snapshot or /v1/operator/snapshot)."""
        return self._session.fetch("GET", self.snapshot_path, timeout=SNAPSHOT_TIMEOUT).content

    def restore_snapshot(self, snapshot: bytes) -> None:
        """Replace the servers' state with a snapshot (PUT, same path).

        A damaged snapshot is not sent, but raises UsageError.
        """
        check_snapshot(snapshot, self.product)
        self._session.fetch("PUT", self.snapshot_path, data=snapshot, timeout=SNAPSHOT_TIMEOUT)

    def close(self) -> None:
        """Close the connections."""
        self._session.close()


def in_path(name: str) -> str:
    """Encode a user's name, such as a job's id, as one part of a path: it may contain any character.

    >>> f"/v1/job/{in_path('what?now#1')}/allocations"
    '/v1/job/what%3Fnow%231/allocations'
    """
    return quote(name, safe="")


def _seconds(timeout: Any) -> float | None:
    """Return the read time-out from the forms that requests accepts: None, seconds, or (connect, read)."""
    value = timeout[1] if isinstance(timeout, tuple) else timeout
    return None if value is None else float(value)


def describe_request_error(error: BaseException) -> str:
    """Describe briefly why a request got no answer; urllib3's own text contains the addresses of objects.

    >>> describe_request_error(requests.exceptions.ReadTimeout("x"))
    'no answer in time'
    """
    if isinstance(error, requests.exceptions.ConnectTimeout):
        return f"no connection within {CONNECT_TIMEOUT:.0f} s"
    if isinstance(error, requests.exceptions.Timeout):
        return "no answer in time"
    if isinstance(error, requests.exceptions.SSLError):
        return f"TLS failed: {root_cause(error)}"
    root = root_cause(error)
    if isinstance(root, ConnectionRefusedError):
        return "connection refused"
    if isinstance(root, OSError) and root.strerror:
        return root.strerror
    return str(root) or type(root).__name__


def never_sent(error: AgentApiError) -> bool:
    """Whether a request certainly did not reach the agent, since no connection was made."""
    cause = error.__cause__
    if isinstance(cause, requests.exceptions.ConnectTimeout):
        return True
    return isinstance(cause, requests.exceptions.ConnectionError) and any(
        isinstance(getattr(inner, "reason", None), urllib3.exceptions.NewConnectionError) for inner in cause.args
    )
