"""Watch jobs until each has shown that it works, or that it will not; all at the same time."""

from __future__ import annotations

import logging
import re
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING, Literal

from nomad_testkit.checks.causes import explained_state
from nomad_testkit.checks.listeners import host_of
from nomad_testkit.checks.reachability import CloudRules
from nomad_testkit.checks.scheduling import judge_state, why_no_place
from nomad_testkit.cluster.answers import FORBIDDEN
from nomad_testkit.cluster.matching import HostIndex, Listed, gone_ids
from nomad_testkit.errors import AgentApiError, HostError
from nomad_testkit.jobs.task_output import failed_outputs
from nomad_testkit.operations.project_jobs.calls import call_job
from nomad_testkit.operations.project_jobs.health import instances_of, why_unhealthy
from nomad_testkit.redaction import redact
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

if TYPE_CHECKING:
    from nomad_testkit.checks.job_state import JobState
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.jobs.job import Job

logger = logging.getLogger(__name__)

State = Literal["works", "fails", "not judged"]
WORKS: State = "works"
FAILS: State = "fails"
NOT_JUDGED: State = "not judged"

SETTLE = 30.0
"""Seconds for which a service has to stay healthy without a restart."""
STARTS = 180.0
"""Seconds that a job may take to start on a busy machine."""
LONG_RUN = 60.0
"""Seconds after which a batch job that has never completed counts as one that runs for long."""
FIRST_GRACE, GRACE = 10.0, 30.0
"""Seconds for which a job has to look beyond repair: in its first proof, and once it has worked."""
CRASHES = 2
"""With how many crashes of one allocation a job is given up."""
_ONE_CRASH = 10.0
"""Seconds within which crashes count as one: a task may exit a few times while it waits for something."""
THREADS = 8
PROGRESS = 15.0
"""Seconds between two lines of progress."""
_INTERVAL = 1.0
_NO_DATA = re.compile(r"Missing: |Vault: |Template failed: (vault|nomad|kv)\.")
_NO_DOWNLOAD = re.compile(r"Failed to pull|Failed Artifact Download")


@dataclass(frozen=True, slots=True)
class Outcome:
    """What a job has shown."""

    state: State
    seen: str
    responding: frozenset[str] = frozenset()
    """The ports and services that other hosts reached."""
    places: frozenset[tuple[str, str]] = frozenset()
    """For a system job, each task group with each group of hosts on which it ran."""
    allocations: frozenset[str] = frozenset()
    """The ids of those that ran."""
    crashes: int = 0
    runs_long: bool = False
    """Whether a batch job ran without a failure, but did not end."""


@dataclass
class Proof:
    """The proof of one job, which is a batch job's new run. `before` is what it showed before a change."""

    cluster: Cluster
    job: Job
    settle: float
    before: Outcome | None = None
    outcome: Outcome = Outcome(FAILS, "it was not looked at")
    """What it has shown so far."""
    done: bool = False
    has_come_up: bool = False
    _up_since: float | None = None
    _stuck_since: float | None = None
    _ends: Counter[str] | None = None
    """How often the tasks of each allocation and its predecessors have ended unasked."""
    _crashes: dict[str, list[float]] = field(default_factory=dict)

    @property
    def crashes(self) -> int:
        """How often one allocation has crashed since another job has come up, which it may have waited for."""
        return max(map(len, self._crashes.values()), default=0)

    def is_over(self, now: float, *, late: bool) -> bool:
        """Return whether nothing more is to be learned. If it is `late`, only a settling time is still finished."""
        grace = GRACE if self.before else FIRST_GRACE
        stuck = self._stuck_since is not None and now - self._stuck_since >= grace
        crashing = self.crashes >= CRASHES + (self.before.crashes if self.before else 0)
        settling = self._up_since is not None and now - self._up_since < self._window + PROGRESS
        return self.done or stuck or crashing or (late and not settling)

    def forgive(self) -> None:
        """Start anew, since another job has come up."""
        self._crashes.clear()
        self._stuck_since = None

    @property
    def _window(self) -> float:
        # After a crash it takes longer, or a task that crashes at longer intervals would pass between two.
        return self.settle * (2 if self.crashes else 1)

    def look(self, now: float, rules: Callable[[], CloudRules]) -> None:
        """Look at the job once."""
        try:
            state = explained_state(self.cluster, self.job.nomad, self.job)
            self._count_crashes(state, now)
            if self._up_since and state.everywhere and (state.in_flux or any(e.unfinished for e in state.evaluations)):
                return  # each change of a client causes an evaluation, which says nothing about the job yet
            finite = self.job.spec["Type"] in ("batch", "sysbatch")
            verdict = judge_state(
                state,
                "complete" if finite else "running",
                list(self.job.groups.items()),
                asked_version=state.version,
                has_consul=self.cluster.has("consul"),
            )
            if not isinstance(verdict, Ok):
                self._not_yet(state, verdict, now, finite=finite)
            elif stale := self._on_former_hosts(state):
                self._waits(stale, now)
            elif lost := self._lost_places(state):
                self._waits(lost, now, stuck=True)
            elif finite:
                self.has_come_up = self.done = True
                self.outcome = Outcome(WORKS, "a new run completed", places=self._places(state), crashes=self.crashes)
            else:
                self._serves(state, now, rules)
        except (AgentApiError, HostError) as error:  # it says nothing about the job, so its times go on
            self.outcome = Outcome(FAILS, str(error))
            if getattr(error, "status", None) == FORBIDDEN and not self.cluster.has("dedicated"):
                self._waits(f"it needs a token with more rights: {error}", now, stuck=True, state=NOT_JUDGED)

    def _waits(self, seen: str, now: float, *, stuck: bool = False, state: State = FAILS) -> None:
        self._up_since, self.outcome = None, Outcome(state, seen)
        self._stuck_since = (self._stuck_since or now) if stuck else None

    def _count_crashes(self, state: JobState, now: float) -> None:
        ends, asked, earlier = Counter[str](), set[str](), set[str]()
        for alloc in state.allocations:
            slot = f"{alloc.name} {alloc.node_id * state.everywhere}"
            ends[slot] += alloc.restarts + (alloc.status == "failed") + len(alloc.replaced_at) * state.everywhere
            if alloc.running and "re-rendered" in alloc.event:
                asked.add(slot)
            elif alloc.running and alloc.restarts and self.before and alloc.id not in self.before.allocations:
                earlier.add(slot)  # it has crashed on its new host, while nobody looked
        ended = earlier if self._ends is None else set(ends - self._ends)
        for slot in ended - asked:
            times = self._crashes.setdefault(slot, [])
            times += [now] if not times or now - times[-1] >= _ONE_CRASH else []
        self._ends, self._up_since = ends, None if ended else self._up_since

    def _not_yet(self, state: JobState, verdict: Pending | Broken, now: float, *, finite: bool) -> None:
        seen = verdict.seen if isinstance(verdict, Pending) else verdict.reason
        wanted = [alloc for alloc in state.allocations if alloc.desired == "run" and alloc.version == state.version]
        busy = [alloc for alloc in wanted if not alloc.complete]
        quiet = bool(busy) and all(alloc.running and not alloc.troubled for alloc in busy)
        if finite and quiet and isinstance(verdict, Pending) and (not self.before or self.before.runs_long):
            self._up_since, self._stuck_since = self._up_since or now, None
            self.outcome = Outcome(NOT_JUDGED, f"its run has not ended after {now - self._up_since:.0f} s")
            if now - self._up_since >= max(LONG_RUN, self.settle):
                self.done, self.outcome = True, Outcome(NOT_JUDGED, self.outcome.seen, runs_long=True)
            return
        # What the test's cluster lacks is no defect of the job, unless the job has had it.
        hits_limit = any(alloc.hits_embedded_limit for alloc in state.allocations if alloc.version == state.version)
        lacks = hits_limit or _NO_DATA.search(seen) or (_NO_DOWNLOAD.search(seen) and self.cluster.has("embedded"))
        if not self.before and (lacks or why_no_place(state)):
            self._waits(seen, now, stuck=isinstance(verdict, Broken) or bool(lacks), state=NOT_JUDGED)
        else:
            final = any(alloc.status == "failed" for alloc in busy) and state.everywhere and not state.why_pending()
            self._waits(seen, now, stuck=isinstance(verdict, Broken) or final)
            if isinstance(verdict, Broken) and state.status == "dead" and busy:  # Nomad has given up
                self._stuck_since = now - GRACE

    def _on_former_hosts(self, state: JobState) -> str:
        """Name the allocations that Nomad takes for running only because it has not missed their hosts yet."""
        index = HostIndex.of(self.cluster)
        hosts = {client["ID"]: index.find(Listed.of(client)) for client in state.clients}
        former = gone_ids(self.cluster)
        stale = [alloc for alloc in state.running if (host := hosts.get(alloc.node_id)) and host.instance_id in former]
        return "; ".join(f"{alloc.name} is on {alloc.node}, which is terminated" for alloc in stale)

    def _places(self, state: JobState) -> frozenset[tuple[str, str]]:
        hosts = {client["ID"]: host_of(self.cluster, client) for client in state.clients if state.everywhere}
        placed = [alloc for alloc in state.allocations if alloc.running or alloc.complete]
        return frozenset((alloc.group, host.instance.group) for alloc in placed if (host := hosts.get(alloc.node_id)))

    def _lost_places(self, state: JobState) -> str:
        """Name the hosts that a system job's constraints no longer select, about which Nomad says nothing."""
        lost = sorted(self.before.places - self._places(state)) if self.before else []
        return "; ".join(
            f"its group {group!r} ran on the hosts of {hosts}, and no longer fits them"
            for group, hosts in lost
            if self.cluster.in_groups(hosts)
        )

    def _serves(self, state: JobState, now: float, rules: Callable[[], CloudRules]) -> None:
        """Judge a job whose allocations run: its checks, the settling time, and then its ports."""
        instances = instances_of(self.cluster, self.job, state.running)
        for alloc in state.running:
            if why := why_unhealthy(self.cluster, self.job, alloc, instances):
                # The job's own healthy_deadline says how slowly it may start.
                status = self.job.nomad.get(f"/v1/allocation/{alloc.id}").get("DeploymentStatus") or {}
                self._waits(f"{alloc.name} on {alloc.node}: {why}", now, stuck=status.get("Healthy") is False)
                return
        self.has_come_up, self._up_since = True, self._up_since or now
        if now - self._up_since < self._window:
            troubled = "".join(f"; {alloc}" for alloc in [alloc for alloc in state.running if alloc.troubled][:1])
            self._stuck_since = None
            self.outcome = Outcome(FAILS, f"up for {now - self._up_since:.0f} of {self._window:g} s{troubled}")
            return
        calls = call_job(self.cluster, self.job, state, instances, self.before.responding if self.before else (), rules)
        if calls.defects:
            self._stuck_since = (self._stuck_since or now) if calls.has_cause else None
            self.outcome = Outcome(FAILS, "; ".join(calls.defects[:2]))
            return
        shown = [f"{len(state.running)} running for {self._window:g} s without a restart"]
        shown += ["checks pass"] * any(one.checks for one in instances)
        shown += ["responds to other hosts"] * bool(calls.responding)
        notes = [f"{name} is not reached: {why}" for name, why in calls.silent.items() if why]
        notes += [f"it crashed once before: {one.event}" for one in state.running if one.troubled][: self.crashes]
        seen, ids = "; ".join([", ".join(shown), *notes]), frozenset(alloc.id for alloc in state.running)
        self.done, self.outcome = True, Outcome(WORKS, seen, frozenset(calls.responding), self._places(state), ids)

    def conclusion(self) -> Outcome:
        """Return the outcome; that of a failure has what its task wrote."""
        if self.outcome.state != FAILS:
            return self.outcome
        seen = f"it keeps crashing: {self.outcome.seen}" if self.crashes >= CRASHES else self.outcome.seen
        with suppress(AgentApiError):
            for output in failed_outputs(self.job.nomad, self.job.allocations())[:1]:
                seen += f"; its task {output.task} wrote: {output.cause}"
        return Outcome(FAILS, seen)


def prove(cluster: Cluster, proofs: Sequence[Proof], within: float, cancelled: Callable[[], bool] = bool) -> None:
    """Look at jobs until all proofs are over; `within` is the time in seconds that a job may take to come up.

    No job is given up while another one still starts, since it may need that one. Once `cancelled` returns True,
    the proofs stay unfinished.
    """
    rules, starts, told = cache(lambda: CloudRules(cluster, cluster.hosts)), Deadline.after(within), time.monotonic()

    def probe() -> Ok[None] | Pending:
        nonlocal told
        now, open_ = time.monotonic(), [proof for proof in proofs if not proof.done]
        down = [proof for proof in open_ if not proof.has_come_up]
        list(pool.map(lambda proof: proof.look(now, rules), open_))
        risen = [proof for proof in down if proof.has_come_up]
        for proof in (proof for proof in open_ if any(other is not proof for other in risen)):
            proof.forgive()
        waiting = [proof for proof in open_ if not proof.is_over(now, late=starts.passed)]
        if not waiting or end.passed or cancelled():
            return Ok(None)
        if time.monotonic() - told >= PROGRESS:
            told, first = time.monotonic(), waiting[0]
            logger.info("jobs: waiting for %d of %d; %s", len(waiting), len(proofs), _brief(first))
        return Pending("")

    # Jobs that take turns at settling must not prolong it for ever.
    end = Deadline(starts.at + 2 * max([LONG_RUN, *(proof.settle for proof in proofs)]) + PROGRESS)
    with ThreadPoolExecutor(THREADS, thread_name_prefix="nomad-testkit-jobs") as pool:
        wait_until("the jobs", probe, deadline=end, interval=_INTERVAL)


def _brief(proof: Proof) -> str:
    return redact(f"{proof.job.id}: {proof.outcome.seen}")[:200]
