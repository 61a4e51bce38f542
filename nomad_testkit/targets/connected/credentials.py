"""The one place that decides whether a request to a connected cluster may carry a credential.

It may if both are true:

- The credential belongs to this cluster: `connect` used it, or the environment names this cluster's address beside it.
- The address has just shown, without the credential, that it leads to this cluster.
"""

import hashlib
import os
import secrets
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache, cached_property, partial
from typing import Any

import requests
from requests.auth import HTTPBasicAuth

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.agents.clients.session import TOKEN_HEADERS, AgentSession, describe_request_error
from nomad_testkit.errors import AgentApiError, SettingsError, WrongCluster
from nomad_testkit.targets.connected import identity
from nomad_testkit.targets.connected.connection import Connection, connections
from nomad_testkit.targets.connected.environment import ADDRESS, LOGIN, TOKEN, ApiOptions, address_of, requires_tls
from nomad_testkit.wait import Deadline

VALID_SECONDS = 1.0
"""How long the verification of an address counts for reads: a tunnel may be redirected while tests run."""
_UNAUTHORIZED, _FORBIDDEN = 401, 403
_PEERS = "/v1/status/peers"


def fingerprint(secret: str, salt: str = "") -> str:
    """Return a salted hash by which a credential is recognized later."""
    salt = salt or secrets.token_hex(8)
    return f"{salt}:{_hash(secret, salt)}"


@cache
def _hash(secret: str, salt: str) -> str:
    # Slow on purpose: a password, or a token that a person chose, can be guessed.
    return hashlib.scrypt(os.fsencode(secret), salt=salt.encode(), n=2**14, r=8, p=1, dklen=16).hex()


def _used(connection: Connection, secret: str) -> bool:
    return any(fingerprint(secret, known.partition(":")[0]) == known for known in connection.fingerprints or ())


def objection(connection: Connection, agent: AgentName, secret: str) -> str:
    """Return why a credential in the environment does not belong to a cluster; empty if it does."""
    url = str(connection.url(agent))
    if requires_tls(agent) and url.startswith("http://"):
        return f"CONSUL_HTTP_SSL asks for TLS, and {connection.label} was connected without it"
    if _used(connection, secret):
        return ""
    others = [other for other in connections() if other.url(agent) and not connection.same_cluster(other, agent)]
    if owner := next((other for other in others if _used(other, secret)), None):
        return f"it belongs to {owner.label}"
    with suppress(SettingsError):
        if address_of(agent) == url:
            return ""
    # Release 0.3 recorded no fingerprints, and needed only the token at each use.
    if connection.fingerprints is None and not others and not os.environ.get(ADDRESS[agent]):
        return ""
    return f"`connect` did not use it, and {ADDRESS[agent]} is not {url}"


def foreign_variables(connection: Connection, agent: AgentName, options: ApiOptions) -> Iterator[tuple[str, str]]:
    """Yield the variables whose credentials do not belong to a cluster, each with the reason."""
    for variables, secret in ((TOKEN[agent], options.token), ([LOGIN[agent]], ":".join(options.login or ()))):
        if secret and (why := objection(connection, agent, secret)):
            yield from ((variable, why) for variable in variables if os.environ.get(variable))


class Gate:
    """Lets requests through to one address of a cluster, and gives them its credentials. Thread-safe.

    `probe` is a session of that address without credentials; `current` returns the connection as it is known now.
    """

    def __init__(
        self, agent: AgentName, probe: AgentSession, options: ApiOptions, current: Callable[[], Connection]
    ) -> None:
        self._agent, self._probe, self._options, self._current = agent, probe, options, current
        self._is_entry = probe.address == current().url(agent)
        self._lock = threading.Lock()
        self._valid = Deadline.after(0)
        self._failure: Exception | None = None
        self._timeout = probe.timeout

    @cached_property
    def _token(self) -> dict[str, str]:
        token = self._options.token
        return (
            {TOKEN_HEADERS[self._agent]: token} if token and not objection(self._current(), self._agent, token) else {}
        )

    @cached_property
    def _login(self) -> HTTPBasicAuth | None:
        """The login is for the reverse proxy at the address that the user gave, and so for no agent."""
        login = self._options.login if self._is_entry else None
        if login is None or objection(self._current(), self._agent, ":".join(login)):
            return None
        return HTTPBasicAuth(*map(os.fsencode, login))

    def admit(self, request: requests.PreparedRequest, timeout: float) -> None:
        """Verify the address, anew for each write, and add the credentials. Raises WrongCluster and as requests."""
        if not self._lock.acquire(timeout=timeout):
            raise requests.ReadTimeout("the verification of the address still waits for a response")
        try:
            if self._valid.passed or request.method != "GET":
                self._timeout = timeout
                self._failure = self._verification()  # shared, or each waiting thread would wait for its own time-out
                self._valid = Deadline.after(VALID_SECONDS)
            if self._failure is not None:
                raise self._failure
        finally:
            self._lock.release()
        request.headers.update(self._token)
        if self._login is not None:
            self._login(request)

    def explain(self, status: int) -> str:
        """Name the credentials that were withheld, if the status is that of a refusal."""
        if status not in (_UNAUTHORIZED, _FORBIDDEN):
            return ""
        withheld = foreign_variables(self._current(), self._agent, self._options)
        return "".join(f"; {variable} was not sent: {why}" for variable, why in withheld)

    def identify(self) -> dict[str, list[str]]:
        """Read the identity of the cluster, at an address that has just been admitted; empty if it does not answer."""
        connection = self._current()
        recorded = connection.identity.get(self._agent, {})
        anonymous, authorized = partial(self._get, headers={}), partial(self._get, headers=self._token)
        try:
            found = identity.identify(
                recorded, self._agent, connection.region, anonymous=anonymous, authorized=authorized
            )
        except requests.RequestException:
            return {}
        # A tunnel that was redirected meanwhile must not replace the identity.
        return found if self._verification() is None else {}

    def has_acls(self) -> bool:
        """Return whether the agent may need a token. Raises AgentApiError if it cannot be reached."""
        try:
            if self._probe.proxies and not isinstance(self._get(_PEERS, {}), list):
                found = f"expected an agent behind the proxy, found HTTP {self._send(_PEERS, {}).status_code}"
                raise AgentApiError(self._agent, self._probe.address, None, found)
            return "ACL support disabled" not in self._send("/v1/acl/policies", {}).text
        except requests.RequestException as error:
            raise AgentApiError(self._agent, self._probe.address, None, describe_request_error(error)) from error

    def _verification(self) -> Exception | None:
        try:
            self._verify()
        except (AgentApiError, requests.RequestException) as error:
            return error
        return None

    def _verify(self) -> None:
        connection = self._current()
        recorded = connection.identity.get(self._agent, {})
        if not recorded and self._is_entry:  # `connect` trusts the address that the user gave
            return
        if not self._is_entry and not recorded.get("addresses"):
            raise WrongCluster(self._agent, self._probe.address, f"it cannot be verified as part of {connection.label}")
        responses: dict[str, requests.Response] = {}
        anonymous, authorized = partial(self._get, headers={}, seen=responses), partial(self._get, headers=self._token)
        differs = partial(identity.difference, recorded, self._agent, connection.region, authorized=authorized)
        if not (found := differs(anonymous=anonymous)):
            return
        peers = responses.get(_PEERS)
        if self._is_entry and peers is not None and self._needs_token(peers) and not differs(anonymous=authorized):
            return
        # Errors prove no other cluster: an agent may have lost its servers, or a proxy its agent.
        for path, response in reversed(responses.items()):
            if response.status_code >= 500 or (path == _PEERS and response.status_code not in (200, 404)):
                message = f"{(response.text or response.reason).strip()}{self.explain(response.status_code)}"
                raise AgentApiError(self._agent, f"{self._probe.address}{path}", response.status_code, message)
        remedy = ""
        if self._is_entry:
            remedy = f"; if that is right, run `nomad-testkit connect {connection.label}` again"
        raise WrongCluster(self._agent, self._probe.address, f"expected {connection.label}, found {found}{remedy}")

    def _needs_token(self, peers: requests.Response) -> bool:
        """Return whether the user's address shows nothing without the token, although it may well be the cluster's."""
        if peers.status_code == 500:  # a Consul client whose servers are down, just when `status` is needed most
            return "X-Consul-Default-Acl-Policy" in peers.headers
        # A proxy that demands the token for every path; release 0.3 did not record that.
        return peers.status_code in (_UNAUTHORIZED, _FORBIDDEN) and self._current().fingerprints is None

    def _get(self, path: str, headers: dict[str, str], seen: dict[str, requests.Response] | None = None) -> Any:
        response = self._send(path, headers)
        if seen is not None:
            seen[path] = response
        with suppress(ValueError):
            return response.json() if response.ok else None
        return None

    def _send(self, path: str, headers: dict[str, str]) -> requests.Response:
        # Stale, so that a server without a leader answers too.
        url = f"{self._probe.address}{path}"
        send = partial(self._probe.get, url, params={"stale": ""}, headers=headers, timeout=self._timeout)
        response = send(allow_redirects=False)
        # A redirect to HTTPS is followed, one to a sign-in page elsewhere is not.
        if response.next is not None and not self._probe.is_elsewhere(response.next):
            response = send()
        # A reverse proxy that wants a login shows nothing without it.
        return send(auth=self._login) if response.status_code == _UNAUTHORIZED and self._login else response
