"""Watch jobs until each has shown that it works, or that it will not; all at the same time."""

import logging
import math
import re
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial

from nomad_testkit.checks.causes import RecentLogs, explained_state
from nomad_testkit.checks.job_state import Goal, JobState
from nomad_testkit.checks.reachability import CloudRules
from nomad_testkit.checks.scheduling import awaits_scheduler, judge_state, why_no_place
from nomad_testkit.cluster.answers import FORBIDDEN
from nomad_testkit.cluster.groups import names_alone, with_names
from nomad_testkit.errors import AgentApiError, HostError
from nomad_testkit.jobs.changes import promote_canaries
from nomad_testkit.jobs.deployments import Deployment, deployment_of, why_failed
from nomad_testkit.jobs.task_output import failed_outputs
from nomad_testkit.redaction import redact
from nomad_testkit.results.values import value_of
from nomad_testkit.scenarios.jobs import conclusions, pages, placement, shortfalls
from nomad_testkit.scenarios.jobs.busy import why_too_busy
from nomad_testkit.scenarios.jobs.calls import Calls, call_job, judge_calls
from nomad_testkit.scenarios.jobs.conclusions import Working
from nomad_testkit.scenarios.jobs.crashes import Crashes, without_intended_exits
from nomad_testkit.scenarios.jobs.health import first_unhealthy, instances_of
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, WORKS, Outcome
from nomad_testkit.scenarios.jobs.shortfalls import Shortfall, Unhealthy
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.jobs.job import Job

logger = logging.getLogger(__name__)

SETTLE = 30.0
"""Seconds for which a service has to stay healthy without a restart."""
STARTS = 180.0
"""Seconds that a job may take to start on a busy machine."""
LONG_RUN = 60.0
"""Seconds after which a batch job that has never completed counts as one that runs for long."""
FIRST_GRACE, GRACE = 10.0, 30.0
"""Seconds for which a job has to look beyond repair: in its first proof, and once it has worked."""
THREADS = 8
PROGRESS = 15.0
"""Seconds between two lines of progress."""
_INTERVAL, _LOOKS_A_SECOND = 1.0, 20
"""Many jobs are looked at less often: the looks take the processors that the jobs need to start."""
_QUEUE_SECONDS = 45.0
"""For so long after a job has come up, many that are pending are taken to wait for their turn, and are left alone."""
_PULL_SECONDS = 300.0
"""Nomad's default image_pull_timeout. For so long, the time to start begins only once the images are unpacked."""
_PULLING = re.compile(r"Driver: (Downloading image|Docker image pull progress)")
_UNSEEN = Outcome(FAILS, "it was not looked at")


@dataclass
class Proof:
    """The proof of one job, which is a batch job's new run. `before` is what it showed before a change."""

    cluster: Cluster
    job: Job
    settle: float
    before: Outcome | None = None
    provide: Callable[[str], bool] = lambda event: False
    """Gets the event of a task that waits for data, and returns whether it has provided some."""
    deploys: int | None = None
    """The version whose deployment has to succeed. Its healthy canaries are promoted, as an operator would."""
    outcome: Outcome = _UNSEEN
    """What it has shown so far."""
    done: bool = False
    has_come_up: bool = False
    has_run: bool = False
    """Whether any of its tasks has started."""
    _logs: RecentLogs = field(default_factory=RecentLogs)
    _state: JobState | None = None
    _up_since: float | None = None
    _first_run: float | None = None
    _failing_check: Unhealthy | None = None
    """The last one that has held up its deployment; a revert stops that allocation."""
    _stuck_since: float | None = None
    _shortest_run: float = math.inf
    """Of the runs that ended as the job's restart block intends."""
    _asked: tuple[float, Mapping[str, pages.Answers]] | None = None
    """When its pages were first requested, and their latest answers."""

    def __post_init__(self) -> None:
        self._crashes = Crashes(self.before)

    def is_over(self, now: float, *, late: bool) -> bool:
        """Return whether nothing more is to be learned. If it is `late`, only a settling time is still finished."""
        if self.done or self._crashes.are_too_many or self._is_stuck(now):
            return True
        return late and not self._is_settling(now)

    @property
    def is_given_up(self) -> bool:
        """Whether it has failed before its time was up."""
        return not self.done and self.is_over(time.monotonic(), late=False)

    @property
    def is_settling(self) -> bool:
        """Whether it is up, and only has to stay so."""
        return self._up_since is not None and time.monotonic() - self._up_since < self._window

    @property
    def seconds_since_first_run(self) -> float:
        """How long ago its first task was seen to start; 0 if none has."""
        return 0 if self._first_run is None else time.monotonic() - self._first_run

    @property
    def why_unplaced(self) -> str:
        """Why Nomad has found no client for some of its allocations; empty if it has."""
        return why_no_place(self._state) if self._state else ""

    @property
    def is_pulling(self) -> bool:
        """Whether one of its tasks waits for its image."""
        waiting = shortfalls.unfinished(self._state) if self._state else []
        return any(_PULLING.search(alloc.event) for alloc in waiting if not alloc.running or alloc.idle)

    @property
    def steps(self) -> int:
        """How many allocations its deployment has found healthy."""
        return sum(alloc.healthy for alloc in self._own(self._state).allocations) if self._state and self.deploys else 0

    def _own(self, state: JobState) -> JobState:
        """Leave out the allocations of the version that its deployment replaces, or has reverted to."""
        if self.deploys is None:
            return state
        own = tuple(alloc for alloc in state.allocations if alloc.version == self.deploys)
        return replace(state, allocations=own)

    def _is_stuck(self, now: float) -> bool:
        if self._stuck_since is None:
            return False
        grace = GRACE if self.before else FIRST_GRACE
        return now - self._stuck_since >= grace

    def _is_settling(self, now: float) -> bool:
        if self._up_since is None:
            return False
        return now - self._up_since < self._window + GRACE + PROGRESS

    def forgive(self) -> None:
        """Start anew, since another job has come up, which this one may have waited for."""
        if not self.done:
            self._crashes.forgive()
            self._stuck_since = None
        # A proxy answers 502 until its upstream is there.
        if self._asked and any(one.has_server_error for one in self._asked[1].values()):
            self._asked, self.done = (time.monotonic(), self._asked[1]), False

    @property
    def _window(self) -> float:
        # After a crash it takes longer, or a task that crashes at longer intervals would pass between two.
        if self._crashes.count:
            return 2 * self.settle
        return self.settle

    @property
    def _is_batch(self) -> bool:
        return self.job.spec["Type"] in ("batch", "sysbatch")

    def look(self, now: float, rules: Callable[[], CloudRules]) -> None:
        """Look at the job once."""
        try:
            self._judge(self._observe(now), now, rules)
        except (AgentApiError, HostError) as error:  # it says nothing about the job, so its times go on
            self.outcome = Outcome(FAILS, str(error))
            if getattr(error, "status", None) == FORBIDDEN and not self.cluster.has("dedicated"):
                self._note(Shortfall(f"it needs a token with more rights: {error}", NOT_JUDGED, is_stuck=True), now)

    def _observe(self, now: float) -> JobState:
        state = explained_state(self.cluster, self.job.nomad, self.job, logs=self._logs)
        allocations = tuple(without_intended_exits(alloc, self.before) for alloc in state.allocations)
        version = state.version if self.deploys is None else self.deploys
        self._state = state = replace(state, allocations=allocations, version=version)
        own = self._own(state)
        self.has_run |= any(alloc.running or alloc.complete or alloc.started_at > 0 for alloc in own.allocations)
        if self.has_run and self._first_run is None:
            self._first_run = now
        self._shortest_run = min([self._shortest_run, *(one.intended_exits.shortest_run for one in own.running)])
        if self._crashes.note(own, now):
            self._up_since = None
        return state

    def _judge(self, state: JobState, now: float, rules: Callable[[], CloudRules]) -> None:
        if self._up_since and awaits_scheduler(state):
            return  # each change of a client causes an evaluation, which says nothing about the job yet
        goal: Goal = "complete" if self._is_batch else "running"
        verdict = judge_state(state, goal, asked_version=state.version, has_consul=self.cluster.has("consul"))
        if isinstance(verdict, Ok):
            self._has_started(state, now, rules)
        elif self._may_run_long and shortfalls.runs_quietly(state, verdict):
            self._runs_on(now)
        elif self.deploys is None:
            self._note(self._why_absent(state, verdict), now)
        else:
            self._note(self._why_not_deployed(state, verdict), now)

    def _why_not_deployed(self, state: JobState, verdict: Pending | Broken) -> Shortfall:
        """Judge a job whose deployment has not replaced all allocations, and promote its canaries if that is due."""
        deployment = deployment_of(state.deployments, state.version, state.version)
        if deployment and deployment.awaits_promotion([alloc.id for alloc in state.running]):
            if not deployment.unhealthy_canaries():
                promote_canaries(self.job, deployment)
            verdict = Pending(deployment.unhealthy_canaries() or "its canaries are promoted")
        shortfall = self._why_absent(self._own(state), verdict)
        if shortfall.state != FAILS or shortfall.reason:
            return shortfall
        if why_failed(state.deployments, state.version, state.version):
            failed = replace(shortfall, is_given_up=True)
            return shortfalls.with_failing_check(failed, self._failing_check) if self._failing_check else failed
        running = [alloc for alloc in self._own(state).running if not (alloc.healthy or alloc.idle or alloc.troubled)]
        instances = instances_of(self.cluster, self.job, running) if running else []
        self._failing_check = first_unhealthy(self.cluster, self.job, running, instances)
        return shortfalls.judge_health(self._failing_check) if self._failing_check else shortfall

    def _why_absent(self, state: JobState, verdict: Pending | Broken) -> Shortfall:
        has_worked, is_embedded = self.before is not None, self.cluster.has("embedded")
        shortfall = shortfalls.judge_absence(state, verdict, has_worked=has_worked, is_embedded=is_embedded)
        running = [alloc for alloc in state.running if not (alloc.healthy or alloc.idle or alloc.troubled)]
        if running and not shortfall.reason and why_failed(state.deployments, state.version):
            with suppress(AgentApiError):  # the deployment has failed all the same
                instances = instances_of(self.cluster, self.job, running)
                if unhealthy := first_unhealthy(self.cluster, self.job, running, instances):
                    return shortfalls.with_failing_check(shortfall, unhealthy)
        return shortfall

    def _has_started(self, state: JobState, now: float, rules: Callable[[], CloudRules]) -> None:
        """Look further at a job whose allocations all run, or have completed."""
        if stale := placement.on_former_hosts(self.cluster, state):
            self._note(Shortfall(stale), now)
        elif self.before and (lost := placement.losses(self.cluster, self.job, state, self.before)):
            self._note(Shortfall(lost, is_stuck=True), now)
        elif self._is_batch:
            self._works(state, Outcome(WORKS, "a new run completed", crashes=self._crashes.count))
        elif shortfall := self._serves(state, now, rules):
            self._note(shortfall, now)

    def _note(self, shortfall: Shortfall, now: float) -> None:
        """Keep why the job does not work, and since when."""
        was_provided = shortfall.is_lacking and self.provide(shortfall.seen)
        self.outcome = Outcome(
            shortfall.state,
            shortfall.seen,
            extent=shortfall.extent,
            reason=shortfall.reason,
            refusals=shortfall.refusals,
            is_crowded_out=shortfall.is_crowded_out,
            waits_for_data=shortfall.waits_for_data,
            failures=(shortfall.obstacle,) if shortfall.obstacle else (),
        )
        if not shortfall.is_up:
            self._up_since = None
        if shortfall.is_given_up:
            self._stuck_since = now - GRACE
        elif was_provided or not shortfall.is_stuck:
            self._stuck_since = None
        elif not self._stuck_since:
            self._stuck_since = now

    def _works(self, state: JobState, outcome: Outcome, *, is_final: bool = True) -> None:
        places, facts = placement.places(self.cluster, state), placement.known_node_facts(self.job, state)
        self.outcome = replace(outcome, places=places, node_facts=facts)
        self.has_come_up = True
        self.done = is_final
        self._stuck_since = None

    @property
    def _may_run_long(self) -> bool:
        """Whether it is a batch job that is not known to complete soon."""
        return self._is_batch and (not self.before or self.before.runs_long)

    def _runs_on(self, now: float) -> None:
        """Watch a batch job that runs without trouble."""
        self._up_since = self._up_since or now
        self._stuck_since = None
        seconds = now - self._up_since
        self.done = seconds >= max(LONG_RUN, self.settle)
        self.outcome = Outcome(NOT_JUDGED, f"its run has not ended after {seconds:.0f} s", runs_long=self.done)

    def _serves(self, state: JobState, now: float, rules: Callable[[], CloudRules]) -> Shortfall | None:
        """Look at a service's checks, the settling time, its ports, and then its pages; return the first shortfall."""
        instances = instances_of(self.cluster, self.job, state.running)
        if unhealthy := first_unhealthy(self.cluster, self.job, state.running, instances):
            return shortfalls.judge_health(unhealthy)
        self.has_come_up = True
        self._up_since = self._up_since or now
        if shortfall := shortfalls.judge_settling(state, now - self._up_since, self._window):
            return shortfall
        if self.deploys is not None and (going_on := _running_deployment(state)):
            return Shortfall(f"its {going_on} has not ended", is_up=True)
        required = self.before.responding if self.before else ()
        calls = judge_calls(call_job(self.cluster, self.job, state, instances, rules), required)
        if shortfall := shortfalls.judge_ports(calls):
            return shortfall
        if self.before:
            earlier, is_final = self.before.pages, True
            answers = pages.ask(earlier, calls.listeners)
        else:
            earlier = {}
            answers, is_final = self._first_answers(calls, now)
        if shortfall := shortfalls.judge_pages(earlier, answers, calls):
            return shortfall
        shortest_run = None if self._shortest_run == math.inf else self._shortest_run
        seen = Working(state, instances, calls, answers, earlier, self._window, self._crashes.count, shortest_run)
        self._works(state, conclusions.judge_service(seen), is_final=is_final)
        return None

    def _first_answers(self, calls: Calls, now: float) -> tuple[dict[str, pages.Answers], bool]:
        """Request its pages, and return whether the answers are final: only a second look shows the stable bodies."""
        if self._asked is None:
            found = pages.find_pages(self.job.spec, calls.listeners)
            self._asked = now, found
            return found, not found
        since, earlier = self._asked
        answers = pages.ask(earlier, calls.listeners)
        self._asked = since, answers
        # A task without a check may still be warming up.
        may_recover = any(one.has_server_error for one in answers.values()) and now - since < min(self.settle, GRACE)
        return answers, not may_recover

    def conclusion(self) -> Outcome:
        """Return the outcome; that of a failure has what its task wrote."""
        last, state = self.outcome, self._own(self._state or JobState("unknown"))
        if last.state == NOT_JUDGED:
            return replace(last, reason=conclusions.why_down(last, state))
        if last.state != FAILS:
            return last
        may_be_slow = self._state and self.cluster.has("embedded") and not last.refusals
        if may_be_slow and (busy := why_too_busy(state, last.seen)):
            return Outcome(NOT_JUDGED, f"{busy}: {last.seen}", is_machine_busy=True, failures=(value_of(busy),))
        output = None
        with suppress(AgentApiError):
            own = [one for one in self.job.allocations() if self.deploys in (None, one["JobVersion"])]
            output = next(iter(failed_outputs(self.job.nomad, own)), None)
        return conclusions.judge_failure(last, state, self._crashes.count, output)


def _running_deployment(state: JobState) -> Deployment | None:
    deployment = deployment_of(state.deployments, state.version)
    return deployment if deployment and deployment.goes_on else None


def prove(cluster: Cluster, proofs: Sequence[Proof], within: float, cancelled: Callable[[], bool] = bool) -> None:
    """Look at jobs until all proofs are over; `within` is the time in seconds that the next job may take to come up.

    No job is given up while another one still starts, since it may need that one. Once `cancelled` returns True,
    the proofs stay unfinished.
    """
    with ThreadPoolExecutor(THREADS, thread_name_prefix="nomad-testkit-jobs") as pool:
        _Prover(cluster, proofs, within, cancelled, pool).run()


@dataclass
class _Prover:
    """Looks at several jobs in rounds. Its deadlines move whenever one of many jobs comes up."""

    cluster: Cluster
    proofs: Sequence[Proof]
    within: float
    cancelled: Callable[[], bool]
    pool: ThreadPoolExecutor

    def __post_init__(self) -> None:
        self._rules = cache(lambda: CloudRules(self.cluster, self.cluster.hosts))
        self._next_progress, self._pulls = Deadline.after(PROGRESS), Deadline.after(_PULL_SECONDS)
        self._queue = Deadline.after(_QUEUE_SECONDS)
        self._renew_deadlines()

    def run(self) -> None:
        """Return once all proofs are over."""
        interval = max(_INTERVAL, len(self.proofs) / _LOOKS_A_SECOND)
        is_over = False
        while not is_over:  # a wait has a fixed deadline, so another one follows if the end has moved
            end = self._end
            is_over = wait_until("the jobs", partial(self._probe, end), deadline=end, interval=interval)

    def _renew_deadlines(self) -> None:
        self._start = Deadline.after(self.within)
        """For the next job to come up."""
        # Jobs that take turns at settling must not prolong it for ever.
        longest = max([LONG_RUN, *(proof.settle for proof in self.proofs)])
        self._end = Deadline(self._start.at + 2 * longest + GRACE + PROGRESS)

    def _probe(self, end_of_wait: Deadline) -> Ok[bool] | Pending:
        """Look once. Return Ok(True) if all proofs are over, and Ok(False) if only this wait is."""
        self._look_at([proof for proof in self.proofs if not proof.done])
        now = time.monotonic()
        waiting = [proof for proof in self.proofs if not proof.is_over(now, late=self._start.passed)]
        if not waiting or self._end.passed or self.cancelled():
            return Ok(True)
        if end_of_wait.passed:
            return Ok(False)
        brief = names_alone(with_names(_brief(waiting), self.cluster.names))
        seen = f"{len(waiting)} of {len(self.proofs)} are not judged yet; {brief}"
        if self._next_progress.passed:
            self._next_progress = Deadline.after(PROGRESS)
            logger.info("jobs: %s", seen)
        return Pending(seen)

    def _look_at(self, proofs: Sequence[Proof]) -> None:
        down = [proof for proof in proofs if not proof.has_come_up]
        steps = sum(proof.steps for proof in proofs)
        due = self._without_queued(proofs) if len(down) > THREADS else proofs
        list(self.pool.map(lambda proof: proof.look(time.monotonic(), self._rules), due))
        risen = [proof for proof in down if proof.has_come_up]
        for proof in self.proofs:
            if any(other is not proof for other in risen):
                proof.forgive()
        # Many jobs on a small machine come up one after another, and so do the allocations of an update.
        has_advanced = 0 < len(risen) < len(down) or sum(proof.steps for proof in proofs) > steps
        if has_advanced:
            self._queue = Deadline.after(_QUEUE_SECONDS)
        if has_advanced or (not self._pulls.passed and any(proof.is_pulling for proof in proofs)):
            self._renew_deadlines()

    def _without_queued(self, proofs: Sequence[Proof]) -> Sequence[Proof]:
        """Leave out the jobs that wait for their turn, as long as others keep coming up."""
        if self._queue.passed or self._start.passed:
            return proofs
        queued = placement.queued_jobs(self.cluster)
        return [proof for proof in proofs if (proof.job.namespace, proof.job.id) not in queued]


def _brief(waiting: Sequence[Proof]) -> str:
    """Describe one of the awaited jobs: one that is down, rather than one that only has to settle."""
    proof = min(waiting, key=lambda proof: (proof.outcome is _UNSEEN, proof.has_come_up))
    return redact(f"{proof.job.id}: {proof.outcome.seen}").partition("\n")[0]
