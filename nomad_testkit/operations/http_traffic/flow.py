"""Steady requests to a service during operations and faults."""

import re
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from itertools import count
from typing import NamedTuple
from urllib.parse import urlsplit

from requests.utils import requote_uri

from nomad_testkit.cluster.check import own_jobs_of
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.steps import note_hosts
from nomad_testkit.errors import AgentApiError, CheckFailed, TestkitError, UsageError, WaitTimeout
from nomad_testkit.events import CheckEvent, Event, StepEvent, TrafficEvent, WaitEvent, emit, listen, steps_under_way
from nomad_testkit.faults.arguments import number
from nomad_testkit.jobs.own_jobs import OwnJobs
from nomad_testkit.operations.health import WITHIN
from nomad_testkit.operations.http_traffic.discovery import AllocationWatch, Discovery, Endpoint
from nomad_testkit.operations.http_traffic.results import Attempt, Loss, Results, unexcused
from nomad_testkit.operations.http_traffic.routes import Routes
from nomad_testkit.operations.http_traffic.senders import NO_INSTANCE, Outcome, Request
from nomad_testkit.results.of_errors import with_results
from nomad_testkit.results.result import CHECK, FAILED, Result
from nomad_testkit.slips import with_block
from nomad_testkit.targets.aws.errors import AWS_ERRORS
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, pending_if_transient, pending_on, wait_until

LOOKUP_SECONDS = 0.5
"""Callers cache what discovery lists; one that looked up before each request would hide a missing shutdown_delay."""
REFRESH_SECONDS = 3.0
_BACKLOG = 5
"""An instance has fallen behind with so many open requests, or with those of half a second if they are more."""
PASSING_ERRORS = (TestkitError, *AWS_ERRORS)
"""Errors of the cluster's APIs, which are to be expected while it changes."""


def repeat(work: Callable[[], None], seconds: float, end: threading.Event) -> None:
    """Begin some work every so many seconds until `end` is set, also after an error of the cluster's APIs."""
    while not end.is_set():
        pause = Deadline.after(seconds)
        with suppress(*PASSING_ERRORS):
            work()
        end.wait(pause.remaining())


class _InFlight(NamedTuple):
    endpoint: Endpoint
    began: float
    thread: threading.Thread


class Traffic:
    """The requests to one service, so far or in all; see `traffic`."""

    def __init__(
        self,
        cluster: Cluster,
        service: str,
        request: Request,
        *,
        rate: float,
        timeout: float,
        jobs: OwnJobs | None = None,
    ) -> None:
        self.service = service
        """The service's name, or its URL without the query."""
        self._cluster, self._interval = cluster, 1 / rate
        self._routes = Routes(cluster, request, timeout=timeout)
        self._discovery = None if request.address else Discovery(cluster, service, jobs)
        self._endpoints: Sequence[Endpoint] = [Endpoint(request.address, request.port)] if request.address else []
        self._listed = 0.0
        self._served: set[str] = set()
        self._allocations = AllocationWatch(cluster) if "nomad" in cluster.agents else None
        self._results = Results()
        self._turns = count()
        self._began = time.time()
        self._threads: list[threading.Thread] = []
        self._in_flight: list[_InFlight] = []
        self._stopping, self._stopped = threading.Event(), threading.Event()
        self._failures: list[str] = []

    @property
    def sent(self) -> int:
        """The number of requests that succeeded or were lost."""
        return len(self._results.measured)

    @property
    def lost(self) -> int:
        """The number of requests without a successful response."""
        return len(self.losses)

    @property
    def losses(self) -> Sequence[Loss]:
        """The lost requests, each with its time, cause and step."""
        return self._results.losses

    @property
    def unmeasured(self) -> int:
        """The number of further requests that say nothing about the service: their sender failed or was late."""
        return len(self._results.attempts) - self.sent

    @property
    def longest_gap(self) -> float:
        """The most seconds without a successful response."""
        return self._results.longest_gap

    @property
    def undrained(self) -> Sequence[str]:
        """The allocations that went down with hosts that nobody had drained; known once the traffic has stopped."""
        return [f"{one.allocation} on {one.host}" for one in self._results.undrained]

    def __str__(self) -> str:
        unmeasured = f", {count} more not measured" if (count := self.unmeasured) else ""
        return (
            f"{self.lost} of {self.sent} requests to {self.service} were lost{unmeasured}; "
            f"longest gap {self.longest_gap:.1f} s; sent from {self._routes.route}"
        )

    def await_requests(self, requests: int = 10, *, within: float = WITHIN) -> None:
        """Wait until so many requests that are sent from now on have succeeded or were lost. Raises WaitTimeout."""
        since = time.time()

        def probe() -> Ok[None] | Pending | Broken:
            if self._failures or self._stopping.is_set():
                return Broken(next(iter(self._failures), "the traffic has stopped"))
            ended = sum(attempt.began >= since for attempt in self._results.measured)
            if ended >= requests:
                return Ok(None)
            return Pending(f"{ended} have ended")

        wait_until(f"{requests} requests to {self.service}", probe, deadline=Deadline.after(within))

    def require_no_loss(self) -> None:
        """Stop sending. Raise CheckFailed, with causes and steps, if a request was lost or a host was not drained."""
        __tracebackhide__ = True
        self._stop()
        self._require_proof()
        lines = self._results.explain(discovered=self._discovery is not None)
        seen = "\n  ".join([str(self), *lines])
        lasted = time.time() - self._began
        emit(CheckEvent(self._cluster.run_id, "Traffic", "no request lost", seen, not lines, self._began, lasted))
        if self.undrained and not self.lost:
            seen = f"hosts of {self.service} were taken away without a drain, although {seen}"
        if lines:
            # A share below the floor varies too much. Without a drain, it is luck whether any request is lost.
            value, floor = ("hosts are not drained", 15) if self.undrained else ("requests are lost", 2)
            percent = max(floor, round(100 * self.lost / self.sent))
            item = f"{value}: up to <{percent} +100%> in 100 requests"
            raise with_results(
                CheckFailed(seen), [Result(CHECK, "Traffic", FAILED, values=(item,), sentences=(value,))]
            )

    def _require_proof(self) -> None:
        __tracebackhide__ = True
        reasons = [*self._failures, self._results.blindness(), "" if self.sent else "no request was sent"]
        if reason := next(filter(None, reasons), ""):
            raise CheckFailed(f"the traffic to {self.service} proves nothing: {reason} ({self})")

    def _start(self, within: float) -> None:
        tries = count()

        @pending_if_transient
        def probe() -> Ok[None] | Pending:
            self._look_up()
            if self._discovery and not self._endpoints:
                return Pending(self._discovery.explain_absence())
            if self._allocations:
                self._allocations.look()
            return self._routes.choose(self._endpoints, patient=next(tries) > 0)

        self._cluster.refresh()
        try:
            wait_until("a response", probe, deadline=Deadline.after(within), interval=0.5)
        except WaitTimeout as error:
            raise CheckFailed(f"{self.service} never responded: {error}") from None
        with suppress(*PASSING_ERRORS):
            self._look_up()  # trying the routes took some time
        note_hosts(self._cluster)
        self._began = time.time()
        self._threads = [
            self._spawn(partial(repeat, self._launch, self._interval, self._stopping)),
            self._spawn(partial(repeat, self._look_up, LOOKUP_SECONDS, self._stopped)),
            self._spawn(partial(repeat, self._follow_hosts, REFRESH_SECONDS, self._stopped)),
        ]

    def _spawn(self, work: Callable[[], None]) -> threading.Thread:
        def run() -> None:
            try:
                work()
            except Exception as error:  # reported by the test's thread
                self._failures.append(f"its sender died: {error!r}")

        thread = threading.Thread(target=run, name="nomad-testkit traffic", daemon=True)
        thread.start()
        return thread

    def _launch(self, *, always: bool = False) -> None:
        """Send a request without waiting for earlier ones, as independent callers do.

        An instance that falls behind gets ever fewer requests, or the traffic itself would overload a slow host.
        """
        self._hear(None)
        endpoints, now = self._endpoints, time.time()
        if not endpoints:
            self._results.attempts.append(Attempt(now, now, None, Outcome(NO_INSTANCE)))
            return
        endpoint = endpoints[next(self._turns) % len(endpoints)]
        self._in_flight = [one for one in self._in_flight if one.thread.is_alive()]
        waiting = [one.began for one in self._in_flight if one.endpoint == endpoint]
        excess = len(waiting) - max(_BACKLOG, 0.5 / self._interval)
        if always or excess < 0 or now - waiting[-1] >= 2**excess:
            thread = self._spawn(partial(self._request, endpoint, now))
            self._in_flight.append(_InFlight(endpoint, now, thread))

    def _request(self, endpoint: Endpoint, began: float) -> None:
        host = self._routes.host_of(endpoint)
        host = host or next(
            (old for old in list(self._cluster.former_hosts.values()) if endpoint.address in old.addresses), None
        )
        outcome = self._routes.send(endpoint)
        names = (host.instance_id, host.name) if host else ()
        self._results.attempts.append(Attempt(began, time.time(), endpoint, outcome, *names))

    def _look_up(self) -> None:
        """Update the instances. While discovery fails, the last ones get the requests, as with most callers."""
        if self._discovery is None:
            return
        began = time.time()
        try:
            found = self._discovery.passing()
        except AgentApiError as error:
            if error.status is not None:  # every caller keeps its old instances, so requests to them are not late
                self._listed = time.time()
            raise
        self._results.note_lookup(self._endpoints, self._listed, found)
        self._served.update(endpoint.allocation for endpoint in found)
        self._endpoints, self._listed = found, began

    def _follow_hosts(self) -> None:
        before, gone = list(self._cluster.hosts), len(self._cluster.former_hosts)
        try:
            self._cluster.refresh()
        finally:
            self._routes.maintain(self._endpoints)
        if list(self._cluster.hosts) != before:
            note_hosts(self._cluster)
        if self._allocations and len(self._cluster.former_hosts) > gone:
            self._allocations.look()

    def _hear(self, event: Event | WaitEvent | None) -> None:
        """Record the steps under way, and one that has just ended."""
        run_id = self._cluster.run_id
        ended = [event] if isinstance(event, StepEvent) and event.run_id == run_id else []
        for step in (*steps_under_way(run_id), *ended):
            self._results.steps[step.what, step.began] = step

    def _stop(self, *, at_once: bool = False) -> None:
        """Stop sending and, unless `at_once`, wait for the outcomes of all requests."""
        if self._stopping.is_set():
            return
        self._stopping.set()
        try:
            if self._threads and not at_once:
                self._finish()
        finally:
            self._stopped.set()
            self._routes.close()
            if self._threads:
                facts = (self.sent, self.longest_gap, str(self), tuple(self._results.outages()), tuple(self.undrained))
                emit(TrafficEvent(self._cluster.run_id, self.service, self._began, time.time(), *facts))

    def _finish(self) -> None:
        self._threads[0].join()
        for _ in range(len(self._endpoints) or 1):  # the state in which the block left each instance counts too
            self._launch(always=True)
        for request in self._in_flight:
            request.thread.join()
        self._stopped.set()
        for thread in self._threads:
            thread.join()
        with suppress(*PASSING_ERRORS):
            self._look_up()
        try:
            deadline = Deadline.after(WITHIN)
            wait_until("Nomad's allocations", self._find_undrained, deadline=deadline, interval=1.0)
        except WaitTimeout as error:
            self._failures.append(f"it is unknown whether the hosts were drained: {error}")

    @pending_on(*PASSING_ERRORS)
    def _find_undrained(self) -> Ok[None] | Pending:
        self._cluster.refresh()
        if self._allocations is None or not self._cluster.former_hosts:
            return Ok(None)
        self._allocations.look()
        found = self._allocations.undrained(self._served if self._discovery else None, self._name)
        self._results.undrained = unexcused(found, self._results.steps)
        # A host may still drain itself while it shuts down.
        leaving = {one.instance_id for one in self._cluster.stopped if one.state in ("shutting-down", "stopping")}
        waiting = [one.host for one in self._results.undrained if one.instance_id in leaving]
        if waiting:
            return Pending(f"{waiting[0]} is shutting down")
        return Ok(None)

    def _name(self, instance_id: str) -> str:
        name = self._cluster.names.get(instance_id, instance_id)
        return name if name == instance_id else f"{name} ({instance_id})"


@with_block
def traffic(
    cluster: Cluster,
    service: str,
    *,
    path: str = "/",
    headers: Mapping[str, str] | None = None,
    rate: float = 10.0,
    timeout: float = 60.0,
    within: float = 120.0,
) -> Iterator[Traffic]:
    """Send `rate` GET requests a second to a service during a `with` block, and record which of them are lost.

    `service` is the name of a service in Consul or Nomad, whose passing instances get `path` in turn, or the URL of a
    load balancer. Of a name that the test's jobs register, only their instances count. Each request has a new
    connection and is never retried. It is lost unless a complete response with a status below 400 arrives within
    `timeout` seconds. Nothing on the cluster is changed.

    Raises CheckFailed if the service does not respond `within` so many seconds before the block, and after the block if
    the senders failed; UsageError for a bad argument. Lost requests raise only in `Traffic.require_no_loss`.

    >>> with traffic(cluster, "web") as requests:  # doctest: +SKIP
    ...     replace_servers(cluster)
    >>> requests.require_no_loss()  # doctest: +SKIP
    """
    __tracebackhide__ = True
    name, request = parse_target(service, path, headers or {})
    rate = number("rate", rate, least=0.1, most=100, unit="requests a second")
    timeout, within = number("timeout", timeout, least=0.1, unit="s"), number("within", within, least=0, unit="s")
    with ExitStack() as stack:
        own = stack.enter_context(own_copy(cluster))
        flow = Traffic(own, name, request, rate=rate, timeout=timeout, jobs=own_jobs_of(cluster))
        stack.callback(listen(flow._hear))
        stack.callback(flow._stop, at_once=True)
        flow._start(within)
        try:
            yield flow
        except Exception as error:
            flow._stop(at_once=True)
            if flow.lost:
                error.add_note(str(flow))
            raise
        flow._stop()
        flow._require_proof()


@contextmanager
def own_copy(cluster: Cluster) -> Iterator[Cluster]:
    """Yield a copy that has its own connections, and finds new hosts without changing `cluster` under a test's feet."""
    own = Cluster.from_description(cluster.describe(), target=cluster.target)
    own.names.update(cluster.names)
    for host in own.hosts:
        host.rename(own.names[host.instance_id])
    with closing(own):
        yield own


def parse_target(service: object, path: str, headers: Mapping[str, str]) -> tuple[str, Request]:
    """Return the name to show, and the request; that to a service has no address yet."""
    expected = "expected the name of a service, such as job.name, or a URL such as http://example.com/health"
    if not isinstance(service, str) or not service.strip():
        raise UsageError(f"service={service!r}: {expected}")
    if not isinstance(path, str) or not path.startswith("/"):
        raise UsageError(f"path={path!r}: expected a path that begins with /")
    for key, value in headers.items():
        if not (
            re.fullmatch(r"[\w-]+", key, re.ASCII) and isinstance(value, str) and re.fullmatch(r"([!-~][ -~]*)?", value)
        ):
            raise UsageError(f"headers[{key!r}]: expected a header's name, and one line of ASCII text as its value")
    if not re.search("[:/]", service):
        return service, Request("", 0, requote_uri(path), headers)
    try:
        url = urlsplit(service)
        port = url.port or {"http": 80, "https": 443}.get(url.scheme, 0)
    except ValueError:
        raise UsageError(f"service: found a URL with an invalid address or port; {expected}") from None
    if "@" in url.netloc:
        raise UsageError("service: found a URL with a login; expected it in headers={'Authorization': ...}")
    shown = service.partition("?")[0]
    if url.scheme not in ("http", "https") or not re.fullmatch(r"[\w.:-]+", url.hostname or ""):
        raise UsageError(f"service={shown!r}: {expected}")
    if path != "/" and (url.path.strip("/") or url.query):
        raise UsageError(f"found a path in both service={shown!r} and path=; expected only one")
    whole = path if path != "/" else (url.path or "/") + (f"?{url.query}" if url.query else "")
    return shown, Request(url.hostname or "", port, requote_uri(whole), headers, url.scheme)
