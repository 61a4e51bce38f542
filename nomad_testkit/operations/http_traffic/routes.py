"""Where the requests of traffic are sent from, so that security groups admit them and no single host is needed."""

import threading
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from itertools import count

import requests

from nomad_testkit.cluster.calls import is_loopback
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.http import http_session
from nomad_testkit.cluster.matching import HostIndex, Listed
from nomad_testkit.operations.http_traffic.discovery import Endpoint
from nomad_testkit.operations.http_traffic.senders import OK, UNMEASURED, HostSender, Outcome, Request, send_directly
from nomad_testkit.wait import Ok, Pending

HERE, OTHER_HOSTS, OWN_HOST = "this machine", "other hosts", "each instance's own host"
FOREIGN_ADDRESS = "its address is not that of its host"
"""The detail of a request that was not sent, since a stranger might have received it."""
_SENDERS = 3
"""They take turns, so that requests keep flowing while one host goes away."""
_TRIAL_SECONDS = 5.0
"""How long a route gets to show that it is open. A slow one is only passed over: no request counts as lost."""


class Routes:
    """The senders of one traffic; `cluster` is a copy that only the traffic uses."""

    def __init__(self, cluster: Cluster, request: Request, *, timeout: float, route: str = HERE) -> None:
        self._cluster, self._request, self._timeout = cluster, request, timeout
        self.route = route
        self._groups: Sequence[str] = ()
        """The groups whose hosts reach the service."""
        self._senders: dict[str, HostSender] = {}
        self._turns: defaultdict[Endpoint, Iterator[int]] = defaultdict(count)
        self._lock = threading.Lock()
        self._closed = False

    def choose(self, endpoints: Sequence[Endpoint], *, patient: bool) -> Ok[None] | Pending:
        """Take the first route on which all endpoints respond; with `patient` each gets the whole time-out."""
        timeout = self._timeout if patient else min(self._timeout, _TRIAL_SECONDS)
        failures = []
        for route, trial in self._trials(endpoints):
            if not (failure := trial(timeout)):
                self.route = route
                self.maintain(endpoints)
                return Ok(None)
            failures.append(f"from {route}: {failure}")
        return Pending("; ".join(failures))

    def _trials(self, endpoints: Sequence[Endpoint]) -> Iterator[tuple[str, Callable[[float], str]]]:
        here = (HERE, partial(_first_failure, self._from_here, endpoints))
        is_url = bool(self._request.address)
        if is_url:  # a load balancer is meant for callers outside
            yield here
        if self._request.scheme == "http" and self._shells():
            if not any(is_loopback(endpoint.address) for endpoint in endpoints):
                yield OTHER_HOSTS, partial(self._find_groups, endpoints)
            if not is_url:
                yield OWN_HOST, partial(_first_failure, self._from_own_host, endpoints)
        if not is_url:
            yield here

    def _find_groups(self, endpoints: Sequence[Endpoint], timeout: float) -> str:
        """Try one host of each group. Requests to a host's own instances say nothing about its security group."""
        homes = [self.host_of(endpoint) for endpoint in endpoints]
        hosts = sorted(self._shells(), key=homes.count, reverse=True)
        tried = {host.instance.group: host for host in hosts if homes.count(host) < len(homes)}
        with ThreadPoolExecutor() as pool:
            failures = list(
                pool.map(lambda host: _first_failure(partial(self._from, host), endpoints, timeout), tried.values())
            )
        self._groups = [group for group, failure in zip(tried, failures, strict=True) if not failure]
        return "" if self._groups else next(iter(failures), "there is none")

    def maintain(self, endpoints: Sequence[Endpoint]) -> None:
        """Close the senders that are not needed or whose hosts are gone, and start those that are missing."""
        wanted: list[Host] = []
        if self.route == OWN_HOST:
            homes = [self.host_of(endpoint) for endpoint in endpoints]
            wanted = [host for host in self._shells() if host in homes or self._is_alive(host)]
        elif self.route == OTHER_HOSTS:
            hosts = [host for host in self._shells() if host.instance.group in self._groups]
            # Servers come first because they are replaced one at a time; a host whose sender failed comes last.
            hosts.sort(
                key=lambda host: (
                    not self._is_alive(host),
                    host.instance_id in self._senders,
                    host not in self._cluster.servers,
                )
            )
            wanted = hosts[:_SENDERS]
        with self._lock:
            for instance_id in self._senders.keys() - {host.instance_id for host in wanted}:
                self._senders.pop(instance_id).close("its host is gone")
        for host in wanted:
            self._sender(host, revive=True)

    def send(self, endpoint: Endpoint) -> Outcome:
        """Send one request; the senders take turns for each endpoint."""
        if self.route != OTHER_HOSTS:
            return (self._from_here if self.route == HERE else self._from_own_host)(endpoint, self._timeout)
        with self._lock:
            alive = [(key, sender) for key, sender in self._senders.items() if not sender.failure]
        if not (senders := [(key, sender) for key, sender in alive if sender.responsive] or alive):
            return Outcome(UNMEASURED, "no host can send")
        instance_id, sender = senders[next(self._turns[endpoint]) % len(senders)]
        return replace(sender.send(self._to(endpoint), self._timeout), sender=instance_id)

    def send_at_home(self, endpoint: Endpoint, request: Request) -> Outcome:
        """Send any request to an instance from its own host, unless its address is a stranger's."""
        return self._from_own_host(endpoint, self._timeout, request, host_addresses_only=True)

    def host_of(self, endpoint: Endpoint) -> Host | None:
        """Return the running host of an instance."""
        node = endpoint.node if endpoint.node.name else Listed("", endpoint.address)
        return HostIndex(self._cluster.hosts).host(node)

    def close(self) -> None:
        """End all senders."""
        with self._lock:
            self._closed = True
            for sender in self._senders.values():
                sender.close()

    def _shells(self) -> list[Host]:
        return [host for host in self._cluster.own_hosts if host.has_ssh]

    def _is_alive(self, host: Host) -> bool:
        return (sender := self._senders.get(host.instance_id)) is not None and not sender.failure

    def _sender(self, host: Host, *, revive: bool) -> HostSender:
        with self._lock:
            if host.instance_id not in self._senders or (revive and not self._is_alive(host)):
                self._senders[host.instance_id] = HostSender(host.ssh)
            if self._closed:
                self._senders[host.instance_id].close()
            return self._senders[host.instance_id]

    def _to(self, endpoint: Endpoint, request: Request | None = None) -> Request:
        return replace(request or self._request, address=endpoint.address, port=endpoint.port)

    def _from(self, host: Host, endpoint: Endpoint, timeout: float, request: Request | None = None) -> Outcome:
        return self._sender(host, revive=self.route == HERE).send(self._to(endpoint, request), timeout)

    def _from_own_host(
        self, endpoint: Endpoint, timeout: float, request: Request | None = None, *, host_addresses_only: bool = False
    ) -> Outcome:
        host = self.host_of(endpoint)
        if host is None or host not in self._shells():
            return Outcome(UNMEASURED, "its host has no SSH, or does not run")
        is_on_host = endpoint.address in host.addresses or is_loopback(endpoint.address)
        if host_addresses_only and not is_on_host:
            return Outcome(UNMEASURED, FOREIGN_ADDRESS)
        return self._from(host, endpoint, timeout, request)

    def _from_here(self, endpoint: Endpoint, timeout: float) -> Outcome:
        if self._request.address:
            return send_directly(partial(http_session, self._cluster), self._request, timeout)
        host, request = self.host_of(endpoint), self._to(endpoint)
        if host is not None and endpoint.address in host.addresses and not is_loopback(endpoint.address):
            request = replace(request, address=host.address)
        elif self._cluster.has("dedicated") or (
            is_loopback(endpoint.address) and not (host and is_loopback(host.address))
        ):
            # Here the address would be that of a stranger.
            return Outcome(UNMEASURED, "this machine has no route to that address")
        return send_directly(_without_proxy, request, timeout)


def _first_failure(send: Callable[[Endpoint, float], Outcome], endpoints: Sequence[Endpoint], timeout: float) -> str:
    """Describe the first endpoint that does not respond; empty if all do."""
    for endpoint in endpoints:
        if (outcome := send(endpoint, timeout)).cause != OK:
            words = [outcome.detail] if outcome.cause == UNMEASURED else [outcome.cause, outcome.detail]
            return f"{endpoint}: {', '.join(filter(None, words))}"
    return ""


def _without_proxy() -> requests.Session:
    session = requests.Session()
    session.trust_env = False
    return session
