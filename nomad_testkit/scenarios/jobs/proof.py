"""Watch jobs until each has shown that it works, or that it will not; all at the same time."""

from __future__ import annotations

import logging
import math
import re
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from typing import TYPE_CHECKING

from nomad_testkit.checks.causes import RecentLogs, explained_state
from nomad_testkit.checks.reachability import CloudRules
from nomad_testkit.checks.scheduling import awaits_scheduler, judge_state, why_no_place
from nomad_testkit.cluster.answers import FORBIDDEN
from nomad_testkit.cluster.check import seen_in
from nomad_testkit.errors import AgentApiError, HostError
from nomad_testkit.jobs.task_events import crash_reason
from nomad_testkit.jobs.task_output import failed_outputs
from nomad_testkit.redaction import redact
from nomad_testkit.results.values import digest, value_of
from nomad_testkit.scenarios.jobs import pages, placement
from nomad_testkit.scenarios.jobs.busy import why_too_busy
from nomad_testkit.scenarios.jobs.calls import Calls, call_job
from nomad_testkit.scenarios.jobs.crashes import CRASHES, Crashes, without_intended_exits
from nomad_testkit.scenarios.jobs.health import count_unhealthy, instances_of, why_unhealthy
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, WORKS, Outcome, State
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

if TYPE_CHECKING:
    from nomad_testkit.checks.allocations import ParsedAllocation
    from nomad_testkit.checks.job_state import Goal, JobState
    from nomad_testkit.checks.service_health import ServiceInstance
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.jobs.job import Job

logger = logging.getLogger(__name__)

SETTLE = 30.0
"""Seconds for which a service has to stay healthy without a restart."""
STARTS = 180.0
"""Seconds that a job may take to start on a busy machine."""
LONG_RUN = 60.0
"""Seconds after which a batch job that has never completed counts as one that runs for long."""
FIRST_GRACE, GRACE = 10.0, 30.0
"""Seconds for which a job has to look beyond repair: in its first proof, and once it has worked."""
STOPPED = "something other than the test has stopped it"
THREADS = 8
PROGRESS = 15.0
"""Seconds between two lines of progress."""
_INTERVAL, _LOOKS_A_SECOND = 1.0, 20
"""Many jobs are looked at less often: the looks take the processors that the jobs need to start."""
_QUEUE_SECONDS = 45.0
"""For so long after a job has come up, many that are pending are taken to wait for their turn, and are left alone."""
_NO_DATA = re.compile(r"Missing: |Vault: |Template failed: (vault|nomad|kv)\.")
_NO_DOWNLOAD = re.compile(r"Failed to pull|Failed Artifact Download")


@dataclass
class Proof:
    """The proof of one job, which is a batch job's new run. `before` is what it showed before a change."""

    cluster: Cluster
    job: Job
    settle: float
    before: Outcome | None = None
    provide: Callable[[str], bool] = lambda event: False
    """Gets the event of a task that waits for data, and returns whether it has provided some."""
    outcome: Outcome = field(default_factory=lambda: Outcome(FAILS, "it was not looked at"))
    """What it has shown so far."""
    done: bool = False
    has_come_up: bool = False
    _logs: RecentLogs = field(default_factory=RecentLogs)
    _state: JobState | None = None
    _up_since: float | None = None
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
        self._crashes.forgive()
        self._stuck_since = None

    @property
    def _window(self) -> float:
        # After a crash it takes longer, or a task that crashes at longer intervals would pass between two.
        if self._crashes.count:
            return 2 * self.settle
        return self.settle

    @property
    def _exits_as_intended(self) -> bool:
        return self._shortest_run != math.inf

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
                self._waits(f"it needs a token with more rights: {error}", now, stuck=True, state=NOT_JUDGED)

    def _observe(self, now: float) -> JobState:
        state = explained_state(self.cluster, self.job.nomad, self.job, logs=self._logs)
        allocations = tuple(without_intended_exits(alloc, self.before) for alloc in state.allocations)
        self._state = state = replace(state, allocations=allocations)
        self._shortest_run = min([self._shortest_run, *(one.intended_exits.shortest_run for one in state.running)])
        if self._crashes.note(state, now):
            self._up_since = None
        return state

    def _judge(self, state: JobState, now: float, rules: Callable[[], CloudRules]) -> None:
        if self._up_since and awaits_scheduler(state):
            return  # each change of a client causes an evaluation, which says nothing about the job yet
        goal: Goal = "complete" if self._is_batch else "running"
        verdict = judge_state(state, goal, asked_version=state.version, has_consul=self.cluster.has("consul"))
        if not isinstance(verdict, Ok):
            self._not_yet(state, verdict, now)
        elif stale := placement.on_former_hosts(self.cluster, state):
            self._waits(stale, now)
        elif self.before and (lost := placement.losses(self.cluster, self.job, state, self.before)):
            self._waits(lost, now, stuck=True)
        elif self._is_batch:
            self._works(state, Outcome(WORKS, "a new run completed", crashes=self._crashes.count))
        else:
            self._serves(state, now, rules)

    def _waits(self, seen: str, now: float, *, stuck: bool = False, state: State = FAILS) -> None:
        """Note why the job is not up; its settling time will begin anew."""
        self._up_since = None
        self._falls_short(seen, now, stuck=stuck, state=state)

    def _falls_short(
        self, seen: str, now: float, *, stuck: bool = False, state: State = FAILS, extent: int = 1
    ) -> None:
        self.outcome = Outcome(state, seen, extent=extent)
        if not stuck:
            self._stuck_since = None
        elif not self._stuck_since:
            self._stuck_since = now

    def _works(self, state: JobState, outcome: Outcome, *, is_final: bool = True) -> None:
        places, facts = placement.places(self.cluster, state), placement.known_node_facts(self.job, state)
        self.outcome = replace(outcome, places=places, node_facts=facts)
        self.has_come_up = True
        self.done = is_final
        self._stuck_since = None

    def _not_yet(self, state: JobState, verdict: Pending | Broken, now: float) -> None:
        """Judge a job whose allocations do not all run, or have not all completed."""
        is_broken = isinstance(verdict, Broken)
        seen = seen_in(verdict)
        unfinished = _unfinished(state)
        if self._may_run_long and not is_broken and _run_quietly(unfinished):
            self._runs_on(now)
        elif self.before:  # it has worked on this cluster, so the cluster is no excuse
            self._fails(state, seen, now, is_broken=is_broken)
        elif self._is_lacking(state, seen):
            self._waits(seen, now, stuck=not self.provide(seen), state=NOT_JUDGED)
        elif state.is_stopped:
            self._waits(STOPPED, now, stuck=True, state=NOT_JUDGED)
        elif why_no_place(state):
            self._waits(seen, now, stuck=is_broken, state=NOT_JUDGED)
        else:
            self._fails(state, seen, now, is_broken=is_broken)

    @property
    def _may_run_long(self) -> bool:
        """Whether it is a batch job that is not known to complete soon."""
        return self._is_batch and (not self.before or self.before.runs_long)

    def _fails(self, state: JobState, seen: str, now: float, *, is_broken: bool) -> None:
        """Note that the job is down by its own fault."""
        self._waits(seen, now, stuck=is_broken or _has_failed_for_good(state))
        if is_broken and state.status == "dead" and _unfinished(state):  # Nomad has given up, so no grace can help
            self._stuck_since = now - GRACE

    def _is_lacking(self, state: JobState, seen: str) -> bool:
        """Return whether the job needs data, a download or a feature that the test's cluster does not have."""
        if any(alloc.hits_embedded_limit for alloc in state.allocations if alloc.version == state.version):
            return True
        if _NO_DATA.search(seen):
            return True
        return bool(_NO_DOWNLOAD.search(seen)) and self.cluster.has("embedded")

    def _runs_on(self, now: float) -> None:
        """Watch a batch job that runs without trouble."""
        self._up_since = self._up_since or now
        self._stuck_since = None
        seconds = now - self._up_since
        self.done = seconds >= max(LONG_RUN, self.settle)
        self.outcome = Outcome(NOT_JUDGED, f"its run has not ended after {seconds:.0f} s", runs_long=self.done)

    def _serves(self, state: JobState, now: float, rules: Callable[[], CloudRules]) -> None:
        """Judge a job whose allocations run: its checks, the settling time, its ports, and then its pages."""
        instances = instances_of(self.cluster, self.job, state.running)
        if not (self._is_healthy(state, instances, now) and self._has_settled(state, now)):
            return
        required = self.before.responding if self.before else ()
        calls = call_job(self.cluster, self.job, state, instances, required, rules)
        if calls.defects:
            self._falls_short("; ".join(calls.defects[:2]), now, stuck=calls.has_cause, extent=len(calls.defects))
            return
        if self.before:
            answers = pages.ask(self.before.pages, calls.listeners)
            is_final = True
            if fallen := list(pages.fallen(self.before.pages, answers)):
                self._falls_short("; ".join(fallen[:2]), now, stuck=True)
                return
        else:
            answers, is_final = self._first_answers(calls, now)
        outcome = Outcome(
            WORKS,
            self._summary(state, instances, calls, answers),
            responding=frozenset(calls.responding),
            allocations=frozenset(alloc.id for alloc in state.running),
            ports=frozenset(listener.names[-1] for listener in calls.listeners),
            pages=answers,
            services=pages.pages_of_services(answers, calls.listeners),
            shortest_run=self._shortest_run if self._exits_as_intended else self._window,
        )
        self._works(state, outcome, is_final=is_final)

    def _is_healthy(self, state: JobState, instances: Sequence[ServiceInstance], now: float) -> bool:
        for alloc in state.running:
            if why := why_unhealthy(self.cluster, self.job, alloc, instances):
                # The job's own healthy_deadline says how slowly it may start.
                status = self.job.nomad.get(f"/v1/allocation/{alloc.id}").get("DeploymentStatus") or {}
                seen = f"{alloc.name} on {alloc.node}: {why}"
                extent = count_unhealthy(self.job, state.running, instances)
                self._falls_short(seen, now, stuck=status.get("Healthy") is False, extent=extent)
                self.outcome = replace(self.outcome, reason=why)
                if not alloc.intended_exits.restarts:  # after each of those its checks fail for a moment
                    self._up_since = None
                return False
        return True

    def _has_settled(self, state: JobState, now: float) -> bool:
        self.has_come_up = True
        self._up_since = self._up_since or now
        seconds = now - self._up_since
        if seconds < self._window:
            troubled = [str(alloc) for alloc in state.running if alloc.troubled]
            self._falls_short("; ".join([f"up for {seconds:.0f} of {self._window:g} s", *troubled[:1]]), now)
        return seconds >= self._window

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

    def _summary(
        self, state: JobState, instances: Sequence[ServiceInstance], calls: Calls, answers: Mapping[str, pages.Answers]
    ) -> str:
        """Describe what a working service has shown."""
        running = f"{len(state.running)} running"
        if self._window:
            mishap = "crash" if self._exits_as_intended else "restart"
            running += f" for {self._window:g} s without a {mishap}"
        shown = [running]
        if any(one.checks for one in instances):
            shown.append("checks pass")
        if calls.responding:
            shown.append("responds to other hosts")
        if statuses := _statuses(answers):
            shown.append(f"answers HTTP {statuses}")
        return "; ".join([", ".join(shown), *self._remarks(state, calls, answers)])

    def _remarks(self, state: JobState, calls: Calls, answers: Mapping[str, pages.Answers]) -> list[str]:
        """List what is odd about a working service."""
        notes = [f"{name} is not reached: {why}" for name, why in calls.silent.items()]
        notes += [f"{name} answers {one.shown()}" for name, one in answers.items() if one.has_server_error]
        if self.before:
            notes += pages.changed_bodies(self.before.pages, answers)
        troubled = [alloc for alloc in state.running if alloc.troubled]
        if self._crashes.count and troubled:
            notes.append(f"it crashed once before: {troubled[0].event}")
        if self._exits_as_intended:
            notes.append(f"it exits with 0 after {self._shortest_run:.0f} s, as its restart block intends")
        return notes

    def conclusion(self) -> Outcome:
        """Return the outcome; that of a failure has what its task wrote."""
        seen = self.outcome.seen
        if self.outcome.state == NOT_JUDGED:
            return replace(self.outcome, reason=self._why_down())
        if self.outcome.state != FAILS:
            return self.outcome
        if self._state and self.cluster.has("embedded") and (busy := why_too_busy(self._state, seen)):
            return Outcome(NOT_JUDGED, f"{busy}: {seen}", is_machine_busy=True)
        failure = self._how_it_fails()
        if self._crashes.count >= CRASHES:
            seen = f"it keeps crashing: {seen}"
        written = ""
        with suppress(AgentApiError):
            for output in failed_outputs(self.job.nomad, self.job.allocations())[:1]:
                written = output.cause
                seen += f"; its task {output.task} wrote: {output.cause}"
                failure += f" (output {digest(value_of(output.cause))})"
        extent = max(self.outcome.extent, _count_failing(self._state) if self._state else 0)
        crash = self._last_crash()
        reason = crash_reason(crash, written) if crash else self.outcome.reason or self._why_down()
        return Outcome(FAILS, seen, failures=(failure,), extent=extent, reason=reason, has_crashed=bool(crash))

    def _last_crash(self) -> str:
        """Return the event of the latest crash; empty if the job has recovered, and fails for another reason."""
        if self._state is None:
            return ""
        is_down = not all(alloc.running for alloc in _unfinished(self._state)) or not self._state.running
        crashed = [one for one in self._state.allocations if one.event and (one.restarts or one.status == "failed")]
        if crashed and (is_down or self._crashes.count >= CRASHES):
            return max(crashed, key=lambda alloc: alloc.changed_at).event
        return ""

    def _why_down(self) -> str:
        """Return why the job has no place, or what a task waits for, if that is a part of what was seen."""
        if self._state is None:
            return ""
        events = [alloc.event for alloc in _unfinished(self._state) if not alloc.running]
        return next((why for why in (why_no_place(self._state), *events) if why and why in self.outcome.seen), "")

    def _how_it_fails(self) -> str:
        """A task's event is the same in each round of a crash loop, whereas the job's state is not."""
        allocations = self._state.allocations if self._state else ()
        events = [one.event for one in allocations if one.event and (one.restarts or one.status == "failed")]
        if events:
            return min(value_of(event, with_numbers=True) for event in events)
        return value_of(self.outcome.seen.partition("; ")[0])


def _unfinished(state: JobState) -> list[ParsedAllocation]:
    """List the allocations of the job's version that should run, and have not completed."""
    current = [alloc for alloc in state.allocations if alloc.version == state.version]
    return [alloc for alloc in current if alloc.desired == "run" and not alloc.complete]


def _count_failing(state: JobState) -> int:
    """Count the allocations that have crashed or do not run; a replacement counts as one with its predecessors."""
    down = [alloc for alloc in _unfinished(state) if alloc.troubled or not alloc.running]
    return len({(alloc.name, alloc.node_id if state.everywhere else "") for alloc in down})


def _run_quietly(allocations: Sequence[ParsedAllocation]) -> bool:
    return bool(allocations) and all(alloc.running and not alloc.troubled for alloc in allocations)


def _has_failed_for_good(state: JobState) -> bool:
    """Return whether it is a system job with a failed allocation, which Nomad does not replace."""
    if not state.everywhere or state.why_pending():
        return False
    return any(alloc.status == "failed" for alloc in _unfinished(state))


def _statuses(answers: Mapping[str, pages.Answers]) -> str:
    statuses = {status for one in answers.values() for status in one.statuses if status}
    return " and ".join(map(str, sorted(statuses)))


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
        self._next_progress = Deadline.after(PROGRESS)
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
        self._queue = Deadline.after(_QUEUE_SECONDS)
        # Jobs that take turns at settling must not prolong it for ever.
        longest = max([LONG_RUN, *(proof.settle for proof in self.proofs)])
        self._end = Deadline(self._start.at + 2 * longest + GRACE + PROGRESS)

    def _probe(self, end_of_wait: Deadline) -> Ok[bool] | Pending:
        """Look once. Return Ok(True) if all proofs are over, and Ok(False) if only this wait is."""
        unfinished = [proof for proof in self.proofs if not proof.done]
        self._look_at(unfinished)
        now = time.monotonic()
        waiting = [proof for proof in unfinished if not proof.is_over(now, late=self._start.passed)]
        if not waiting or self._end.passed or self.cancelled():
            return Ok(True)
        if end_of_wait.passed:
            return Ok(False)
        if self._next_progress.passed:
            self._next_progress = Deadline.after(PROGRESS)
            logger.info("jobs: waiting for %d of %d; %s", len(waiting), len(self.proofs), _brief(waiting[0]))
        return Pending("")

    def _look_at(self, proofs: Sequence[Proof]) -> None:
        down = [proof for proof in proofs if not proof.has_come_up]
        due = self._without_queued(proofs) if len(down) > THREADS else proofs
        list(self.pool.map(lambda proof: proof.look(time.monotonic(), self._rules), due))
        risen = [proof for proof in down if proof.has_come_up]
        for proof in proofs:
            if any(other is not proof for other in risen):
                proof.forgive()
        if 0 < len(risen) < len(down):  # many jobs on a small machine come up one after another
            self._renew_deadlines()

    def _without_queued(self, proofs: Sequence[Proof]) -> Sequence[Proof]:
        """Leave out the jobs that wait for their turn, as long as others keep coming up."""
        if self._queue.passed or self._start.passed:
            return proofs
        queued = placement.queued_jobs(self.cluster)
        return [proof for proof in proofs if (proof.job.namespace, proof.job.id) not in queued]


def _brief(proof: Proof) -> str:
    return redact(f"{proof.job.id}: {proof.outcome.seen}")[:200]
