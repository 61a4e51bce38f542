"""Send requests to the services of a project's jobs during a rollout, and measure how long each was away.

All services share one budget of requests, so that hundreds of jobs cost no more than twenty. Each request leaves from
the instance's own host, which every security group admits.
"""

import math
import threading
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from itertools import cycle
from typing import Any

from nomad_testkit.events import StepEvent, listen
from nomad_testkit.jobs.lookups import restarts_with_services
from nomad_testkit.jobs.services import group_services
from nomad_testkit.operations.http_traffic.discovery import Discovery, Endpoint
from nomad_testkit.operations.http_traffic.flow import PASSING_ERRORS, REFRESH_SECONDS, own_copy, repeat
from nomad_testkit.operations.http_traffic.results import BLIND_SECONDS, STALE_SECONDS, Attempt, Results
from nomad_testkit.operations.http_traffic.routes import FOREIGN_ADDRESS, OWN_HOST, Routes
from nomad_testkit.operations.http_traffic.senders import NO_INSTANCE, OK, TCP, UNMEASURED, Outcome, Request
lazy from nomad_testkit.cluster.calls import Page
lazy from nomad_testkit.cluster.cluster import Cluster

Json = Mapping[str, Any]

_INTERVAL, _MOST_A_SECOND = 0.5, 10
"""Seconds between two requests to one service, unless all together would then get more requests than that."""
_TIMEOUT = 30.0
_THREADS, _THREAD_NAME = 16, "nomad-testkit traffic"
_OUTAGE = 2
"""So many lost requests are an outage. A single one may be a slip of the application."""
_LONGEST_GAP = 60.0
"""Seconds without a measured request outside of a drain. Lookups fail for a while during each election."""
_LEAST_DELAY = STALE_SECONDS + 1
"""Seconds of shutdown_delay in which callers learn that an instance leaves."""


@dataclass
class Watch:
    """The time that the requests have to cover, in seconds since the epoch."""

    began: float = 0.0
    ended: float = math.inf
    turn: float = _INTERVAL
    """Seconds between two requests to one service."""
    drains: list[StepEvent] = field(default_factory=list)


@dataclass
class Service:
    """The requests to one service."""

    request: Request
    discovery: Discovery
    results: Results = field(default_factory=Results)
    watch: Watch = field(default_factory=Watch)
    endpoints: Sequence[Endpoint] = ()
    listed: float = 0.0
    """When the last lookup began that succeeded."""
    in_flight: Future[None] | None = None

    @property
    def losses(self) -> int:
        """How many requests were lost."""
        return len(self.results.losses)

    @property
    def longest_outage(self) -> float:
        """The most seconds from a lost request to the next one that succeeded."""
        longest, since = 0.0, None
        for attempt in self.results.measured:
            if attempt.outcome.cause != OK:
                since = since or attempt.began
                longest = max(longest, attempt.ended - since)
            elif since:
                longest, since = max(longest, attempt.began - since), None
        return longest


@contextmanager
def watching(cluster: Cluster, pages: Mapping[str, Page | None]) -> Iterator[Mapping[str, Service]]:
    """Request a page of each of some services during a block; those without one only get a connection."""
    if not pages:
        yield {}
        return
    with ExitStack() as stack:
        own = stack.enter_context(own_copy(cluster))
        routes = Routes(own, Request("", 0), timeout=_TIMEOUT, route=OWN_HOST)
        pause = max(_INTERVAL / len(pages), 1 / _MOST_A_SECOND)
        watch = Watch(time.time(), turn=pause * len(pages))
        services = {name: Service(_request(page), Discovery(own, name), watch=watch) for name, page in pages.items()}
        pool = stack.enter_context(ThreadPoolExecutor(_THREADS, thread_name_prefix=_THREAD_NAME))
        stack.callback(routes.close)  # before the pool is awaited: it ends the requests in flight
        stopped, turns = threading.Event(), cycle(services.values())

        def launch() -> None:
            service = next(turns)
            if service.in_flight is None or service.in_flight.done():
                service.in_flight = pool.submit(_send, routes, service)

        def follow_hosts() -> None:
            own.refresh()
            routes.maintain([endpoint for service in services.values() for endpoint in service.endpoints])

        def note_drain(event: object) -> None:
            if isinstance(event, StepEvent) and event.drain and event.run_id == cluster.run_id:
                watch.drains.append(event)

        stack.callback(listen(note_drain))
        for work, seconds in ((launch, pause), (follow_hosts, REFRESH_SECONDS)):
            thread = threading.Thread(target=repeat, args=(work, seconds, stopped), name=_THREAD_NAME, daemon=True)
            thread.start()
            stack.callback(thread.join)
        stack.callback(stopped.set)
        yield services
        watch.ended = time.time()


def _request(page: Page | None) -> Request:
    return Request("", 0, page.path, page.headers) if page else Request("", 0, scheme=TCP)


def _send(routes: Routes, service: Service) -> None:
    """Look a service up, and send one request to the instance whose turn it is."""
    began, results = time.time(), service.results
    try:
        found = service.discovery.passing()
    except PASSING_ERRORS as error:  # whether it has an instance is unknown
        results.attempts.append(Attempt(began, time.time(), None, Outcome(UNMEASURED, str(error))))
        return
    results.note_lookup(service.endpoints, service.listed, found)
    service.endpoints, service.listed = found, began
    endpoint = found[len(results.attempts) % len(found)] if found else None
    outcome = routes.send_at_home(endpoint, service.request) if endpoint else Outcome(NO_INSTANCE)
    results.attempts.append(Attempt(began, time.time(), endpoint, outcome))


@dataclass(frozen=True, slots=True)
class Verdict:
    """What a job's row says about one of its services."""

    text: str
    fails: bool = False


def judge(name: str, service: Service, lacking: Sequence[str], change: str = "a drain") -> Verdict:
    """Judge the requests to a service; `lacking` is what it would need to survive the change."""
    if not lacking and (why := _why_unproven(service.results, service.watch)):
        return Verdict(
            f"the outage of {name} is not measured, although it is built to survive {change}: {why}", fails=True
        )
    sent = len(service.results.measured)
    if not sent:
        return Verdict(f"the outage of {name} is not measured: no request could be sent")
    if not service.losses:
        return Verdict(f"{name} had no outage in {sent} requests")
    seen = f"{name} lost {service.losses} of {sent} requests, with a longest outage of {service.longest_outage:.1f} s"
    if lacking:
        return Verdict(f"{seen}; to survive {change} it needs {', '.join(lacking)}")
    if service.losses < _OUTAGE:
        return Verdict(seen)
    causes = "; ".join(service.results.explain(discovered=True)[:2])
    return Verdict(f"{seen}, although it is built to survive {change}: {causes}", fails=True)


def _why_unproven(results: Results, watch: Watch) -> str:
    """Return why an outage may have gone unnoticed, because requests failed to leave; empty if none did for long."""
    # A lookup fails during each election, and a stranger's address is left alone on purpose: no sender has failed.
    is_foreign = any(one.outcome.detail == FOREIGN_ADDRESS for one in results.attempts)
    by_senders = [one for one in results.attempts if one.endpoint and one.outcome.detail != FOREIGN_ADDRESS]
    if blindness := replace(results, attempts=by_senders).blindness():
        return blindness
    if is_foreign:
        return ""
    if measured := results.measured:
        return _why_uncovered(measured, watch)
    if results.attempts:
        return f"no request could be sent: {results.attempts[-1].outcome.detail}"
    return "no request could be sent"


def _why_uncovered(measured: Sequence[Attempt], watch: Watch) -> str:
    """Describe the first gap between measured requests in which an outage could have been; empty without one."""
    starts = [watch.began, *(one.ended for one in measured)]
    ends = [*(one.began for one in measured), watch.ended]
    for start, end in zip(starts, ends, strict=True):
        if end - start > _LONGEST_GAP + watch.turn:
            return f"no request was measured for more than {_LONGEST_GAP:g} s"
        for drain in watch.drains:
            seconds = min(end, drain.ended) - max(start, drain.began)
            if seconds > BLIND_SECONDS + 2 * watch.turn:
                return f"no request was measured for {seconds:.0f} s of the step {drain.what}"
    return ""


def remedies(spec: Json, service: str, fragile: Collection[str]) -> list[str]:
    """List what a service lacks to survive a drain; `fragile` are those that its job needs, and that were away."""
    if spec["Type"] != "service":
        return ["to be a service job: a drain does not move a system job"]
    lacking = [f"{name} to survive it too" for name in sorted(fragile)]
    for group in spec["TaskGroups"]:
        for block in (block for name, block in group_services(spec, group) if name == service or "${" in name):
            lacking += _lacks_of_group(group, block)
    return list(dict.fromkeys(lacking))


def _lacks_of_group(group: Json, service: Json) -> Iterator[str]:
    migrate = group.get("Migrate") or {}
    if group["Count"] <= (at_once := migrate.get("MaxParallel") or 1):
        yield f"a count above {at_once}"
    if not service.get("Checks") or migrate.get("HealthCheck") == "task_states":
        yield "a check that its migrate block waits for"
    yield from lacks_to_leave(group, service, others_move=True)


def lacks_to_leave(group: Json, service: Json, *, others_move: bool) -> Iterator[str]:
    """Yield what a group lacks, so that its allocations stop only when no caller uses them any more."""
    # A group's delay is for the group's services, and a task's for those of the task.
    owner = next((task for task in group["Tasks"] if any(one is service for one in task.get("Services") or ())), group)
    if (owner.get("ShutdownDelay") or 0) < _LEAST_DELAY * 1e9:
        yield f"a shutdown_delay of {_LEAST_DELAY:g}s or more in {owner['Name']}"
    if others_move and restarts_with_services(group):
        yield "a change_mode other than restart for the template that lists services"
