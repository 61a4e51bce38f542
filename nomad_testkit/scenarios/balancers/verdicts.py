"""Judge each route of a deployment's load balancers.

A route that works is a passed check, which a night remembers. One that does not work fails if it worked on the last
good night, or if its defect is certain. Otherwise it is not tested.
"""

import time
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from http import HTTPStatus

from nomad_testkit.checks.retries import settled
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.events import CheckEvent, emit
from nomad_testkit.results.result import CHECK, DEFECT, FAILED, JOB, NOT_JUDGED, PASSED, Result, id_of
from nomad_testkit.results.values import digest, value_of
from nomad_testkit.scenarios.balancers.diagnosis import OUT_OF_ZONE, Kind, Obstacle, diagnose
from nomad_testkit.scenarios.balancers.observation import Observation, Observer
from nomad_testkit.scenarios.balancers.routes import Balancer, Route, deployed_balancers, read_balancer
from nomad_testkit.scenarios.balancers.services import Services
from nomad_testkit.scenarios.reboot.coming_back import not_tried
from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error
from nomad_testkit.targets.base import as_target
from nomad_testkit.wait import Pending

GRACE, PATIENCE = 10.0, 30.0
"""Seconds for which an obstacle has to last: one that the look explains, and one that may be a slow start."""
_THREADS = 8
_REMEDY = "Correct the load balancer or the service behind it. Remove a listener that is no longer needed."


def try_balancers(cluster: Cluster, services: Services, earlier: Sequence[Result]) -> list[Result]:
    """Report a check for each route, and return the failures. `earlier` is what the last good night remembered."""
    if not cluster.has("dedicated", "ec2", "shell"):
        return []
    target, passed = as_target(cluster.target), {one.id for one in earlier if one.outcome == PASSED}
    agents = [agent for host in cluster.hosts for agent in host.known_agents.values()]
    http_ports = services.ports | {port for agent in agents for port in (agent.http_port, agent.https_port)}
    trials: list[Future[list[Result]]] = []
    with ThreadPoolExecutor(_THREADS, thread_name_prefix="nomad-testkit-balancers") as pool:
        for resource in deployed_balancers(cluster.run_id, target):
            try:
                balancer = read_balancer(target.client, resource)
                observer = Observer(cluster, balancer, http_ports)
            except AWS_ERRORS as error:
                not_tried(cluster, resource.address, _unreadable(error))
                continue
            for route in balancer.routes:
                trial = Trial(cluster.run_id, balancer, route, services, passed, cluster.has("embedded"))
                trials.append(pool.submit(trial.run, observer.look))
    return [result for trial in trials for result in trial.result()]


def _unreadable(error: Exception) -> str:
    return f"cannot be read: {describe_error(error)}; see `nomad-testkit iam-policy --terraform`"


@dataclass
class Trial:
    """The test of one route."""

    run_id: str
    balancer: Balancer
    route: Route
    services: Services
    passed: Collection[str]
    """The ids of what passed on the last good night."""
    is_embedded: bool
    """There a target is in service a second after its service, however slow its health check is."""
    _began: float = field(default_factory=time.time)

    @property
    def _name(self) -> str:
        return f"the listener {self.route} of {self.balancer.name}"

    @property
    def _time_to_rise(self) -> float:
        """The seconds within which a host that passes the health check has to be in service."""
        return PATIENCE if self.is_embedded or self.route.pool is None else PATIENCE + self.route.pool.check.seconds

    def run(self, look: Callable[[Route], Observation]) -> list[Result]:
        """Look until the route works, or its obstacle has lasted. Return its failures."""
        if self.route.protocol in ("UDP", "GENEVE") or not self.balancer.nodes:
            self._report(self._name, why_not="needs TCP, and a network interface of the balancer")
            return []
        started = time.monotonic()

        def probe() -> tuple[Observation, Obstacle | None] | Pending:
            waited = time.monotonic() - started
            seen = look(self.route)
            obstacle = diagnose(self.balancer, self.route, seen, self.services.ports) or self._other_status(seen)
            if obstacle and waited < self.patience(obstacle):
                return Pending(obstacle.cause)
            return (seen, obstacle)

        try:
            last = settled(probe, within=self._time_to_rise + 2 * PATIENCE)
        except AWS_ERRORS as error:
            self._report(self._name, why_not=_unreadable(error))
            return []
        if isinstance(last, Pending):
            self._report(self._name, why_not=f"needs hosts that respond: {last.seen}")
            return []
        return self.conclude(*last)

    def patience(self, obstacle: Obstacle) -> float:
        """Return the seconds for which an obstacle may still go away."""
        if self._jobs_down(obstacle):
            return 0.0
        if obstacle.kind == Kind.RISING:
            return self._time_to_rise
        if self._is_certain(obstacle):
            return GRACE
        if self._has_passed(self._name):
            return PATIENCE
        return 0.0 if obstacle.kind == Kind.ABSENT else GRACE

    def conclude(self, seen: Observation, obstacle: Obstacle | None) -> list[Result]:
        """Report the last look, and return the failures."""
        obstacle = obstacle or self._other_status(seen)
        if obstacle is None:
            return self._works(seen)
        if down := self._jobs_down(obstacle):
            jobs = tuple(id_of(JOB, job) for job in down)
            why = f"needs the job {' or '.join(down)}"
            if not self._has_passed(self._name):
                self._report(self._name, why_not=why)
            return [Result(CHECK, _subject(self._name), NOT_JUDGED, f"{self._name} {why}", follows=jobs)]
        if self._is_certain(obstacle) or self._has_passed(self._name):
            return [self._failure(obstacle)]
        self._report(self._name, why_not=f"cannot be used here: {obstacle.cause}")
        return []

    def _works(self, seen: Observation) -> list[Result]:
        healthy = sum(one.is_healthy for one in seen.members)
        shown = [f"{healthy} of {len(seen.members)} targets in service"] if self.route.pool else []
        if seen.through is None:
            why_not = "needs a caller that the balancer admits, and a rule by host or path"
            self._report(f"a request through {self._name}", why_not=why_not)
        else:
            shown.append(f"a request gets {seen.through.status}" if seen.through.status else "it accepts a connection")
        if shown:
            self._report(self._name, "; ".join(shown))
        if seen.through and seen.through.status:
            self._report(self._with_status(seen.through.status), "later nights expect the same")
        zones = f"the zones of {self._name}"
        if seen.members and all(one.is_in_zone for one in seen.members):
            self._report(zones, "every target is in one of them")
        elif seen.members and self._has_passed(zones):
            return [self._failure(Obstacle(Kind.DEFECT, OUT_OF_ZONE, "so they get no requests"))]
        return []

    def _with_status(self, status: int) -> str:
        return f"the status {status} of {self._name}"

    def _other_status(self, seen: Observation) -> Obstacle | None:
        """Return an obstacle if a request gets another status than on the last good night, and no better one."""
        if seen.through is None or not (status := seen.through.status) or self._has_passed(self._with_status(status)):
            return None
        known = range(HTTPStatus.OK, HTTPStatus.INTERNAL_SERVER_ERROR)
        earlier = next((one for one in known if self._has_passed(self._with_status(one))), None)
        if earlier is None or status < HTTPStatus.BAD_REQUEST <= earlier:
            return None
        kind = Kind.SERVER_ERROR if status >= HTTPStatus.INTERNAL_SERVER_ERROR else Kind.OTHER_STATUS
        host = f"while the host itself responds with {seen.direct.status}" if seen.direct else "from the balancer"
        return Obstacle(kind, f"a request gets {status} instead of {earlier}", host)

    def _is_certain(self, obstacle: Obstacle) -> bool:
        if obstacle.kind == Kind.WRONG_STATUS:
            return self.services.are_all_judged
        if obstacle.kind == Kind.RISING:  # AWS may take minutes more to register a target
            return self.is_embedded
        return obstacle.kind in (Kind.DEFECT, Kind.OTHER_STATUS)

    def _has_passed(self, name: str) -> bool:
        return id_of(CHECK, _subject(name)) in self.passed

    def _jobs_down(self, obstacle: Obstacle) -> list[str]:
        """List the jobs whose failure would explain an obstacle."""
        if (pool := self.route.pool) is None:
            return []
        down = self.services.down_at({pool.port, pool.check.port} - {0}, or_unknown=obstacle.kind == Kind.ABSENT)
        if obstacle.kind == Kind.SERVER_ERROR:
            down = down or self.services.down
        if self._has_passed(self._name):  # it has worked without the others
            return [job for job in down if id_of(JOB, job) in self.passed]
        return down

    def _failure(self, obstacle: Obstacle) -> Result:
        """A balancer has one id, so that one acceptance covers all its listeners."""
        follows = []
        if self.route.pool and obstacle.kind == Kind.SERVER_ERROR:
            follows = self.services.failures_behind(self.route.pool.port)
        return Result(
            DEFECT,
            f"load-balancer: {self.balancer.name}",
            FAILED,
            f"{obstacle.cause}, {obstacle.effect} ({self.balancer.name}, listener {self.route})",
            _REMEDY,
            (f"{self.route}: {obstacle.cause}",),
            obstacle.details,
            follows=tuple(follows),
        )

    def _report(self, name: str, seen: str = "", *, why_not: str = "") -> None:
        wanted, seconds = "requests reach the hosts", time.time() - self._began
        facts = (self.run_id, name, wanted, seen or f"not looked at: {why_not}", not why_not, self._began, seconds)
        emit(CheckEvent(*facts, looked_at=not why_not, why_not=why_not, subject=_subject(name)))


def _subject(name: str) -> str:
    """Return the subject of a check. A subject has no numbers, so a checksum tells two ports apart."""
    return f"{value_of(name[:120])} (x{digest(name)})"
