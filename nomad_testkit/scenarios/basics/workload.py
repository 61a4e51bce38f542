"""Tasks that run on a client while it is disturbed, and what became of their processes."""

import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial

from nomad_testkit.checks.probe_tasks import Client
from nomad_testkit.checks.retries import PATIENCE
from nomad_testkit.cluster.check import Verdict
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.errors import AgentApiError, Cause, HostError, JobError
from nomad_testkit.jobs.allocation import GONE, Allocation
from nomad_testkit.jobs.job import Job
from nomad_testkit.jobs.probes import Probe, submit
from nomad_testkit.scenarios.actions.results import Action
from nomad_testkit.scenarios.basics import remedies
from nomad_testkit.scenarios.basics.attempts import Attempt, until
from nomad_testkit.scenarios.basics.probing import (
    SECOND,
    TASK,
    await_allocation,
    await_process,
    main_pids,
    processes_of,
    service_spec,
)
from nomad_testkit.wait import Broken, Deadline, Ok, Pending

ORPHANED, RESTARTED, LOST = "task-orphaned", "task-restarted", "allocation-lost"
_REMEDIES = {ORPHANED: remedies.for_orphan, RESTARTED: remedies.for_ended_task, LOST: remedies.for_lost_task}
_NOT_STOPPED = "Read in the client's log why it did not stop the task."
_NOT_ADOPTED = re.compile(r"task not running|unknown allocation", re.IGNORECASE)
_ADOPTION_SECONDS = 10.0
"""A client adopts its tasks before it serves its API, so this is only a margin."""
_STARTS = "Run a task with this driver by hand, and read the client's log."


@dataclass(frozen=True, slots=True)
class Running:
    """A task that runs."""

    driver: str
    allocation: Allocation
    pid: int


def fate(task: Running, status: str, pids: Sequence[int]) -> Broken | None:
    """Judge a task by the status of its allocation, and by its main processes."""
    if task.pid in pids and len(pids) > 1:
        return _failure(ORPHANED, task, "was started a second time, and its first process is an orphan")
    if status in (GONE, "lost", "unknown"):
        state = "no longer known to the servers" if status == GONE else status
        return _failure(LOST, task, f"has an allocation that is {state}")
    if not pids:
        return _failure(RESTARTED, task, "has lost its process")
    if task.pid not in pids:
        return _failure(RESTARTED, task, "was restarted, not adopted")
    if status not in ("running", "pending"):
        return _failure(ORPHANED, task, f"counts as {status}, but its process runs on as an orphan")
    return None


def judge_refusal(task: Running, refusal: str, *, is_late: bool) -> Pending | Broken:
    """Judge a task that has its process, but that its client refuses to signal."""
    orphan = _failure(ORPHANED, task, f"is an orphan that its client cannot signal ({refusal})")
    if is_late and _NOT_ADOPTED.search(refusal):
        return orphan
    return Pending(orphan.reason, Cause(ORPHANED, task.driver, remedy=_STARTS))


def judge_leftovers(drivers: Collection[str], event: str) -> Verdict:
    """Require that no process outlives an event; `drivers` are those of the tasks that have one."""
    if not drivers:
        return Ok("no process is left")
    causes = tuple(Cause(ORPHANED, driver, remedy=_NOT_STOPPED) for driver in sorted(drivers))
    return Pending(f"an orphan of the {' and '.join(sorted(drivers))} task outlives {event}", causes)


def _failure(kind: str, task: Running, what: str) -> Broken:
    return Broken(f"the {task.driver} task {what}", Cause(kind, task.driver))


class Workload:
    """A service job with some probes on one client. Nomad replaces a task that a drain or a failure has ended."""

    def __init__(self, cluster: Cluster, client: Client, probes: Sequence[Probe]) -> None:
        self.cluster, self.client, self.host = cluster, client, client.host
        self.tasks: dict[str, Running] = {}
        """By task group."""
        self._probes = list(probes)
        self._drivers: dict[str, str] = {}
        """By id, of every allocation that has run."""
        self.job: Job

    @contextmanager
    def submitted(self) -> Iterator[None]:
        """Submit the job, and at the end purge it and kill what it has left."""
        spec = service_spec(self._probes)
        for group in spec["TaskGroups"]:
            group["ReschedulePolicy"] = {"Unlimited": True, "Delay": 5 * SECOND, "DelayFunction": "constant"}
            group["Update"] = {"MaxParallel": 0}  # a deployment would hold replacements back
        try:
            with submit(self.cluster, spec) as self.job:
                yield
        finally:
            with suppress(HostError):
                if self._drivers and (pids := [str(one.pid) for one in processes_of(self.host, self.job)]):
                    self.host.run(f"kill -KILL {' '.join(pids)}", sudo=True, check=False)

    def start(self) -> list[Action]:
        """Wait for a task of each probe that has none. Return the failures; their probes are not used again."""
        failures = []
        for probe in [probe for probe in self._probes if probe.name not in self.tasks]:
            result = Attempt(self.host, f"{probe.driver} task", partial(self._start, probe), _STARTS).run()
            if probe.name not in self.tasks:
                self._probes.remove(probe)
                failures.append(result)
        return failures

    def _start(self, probe: Probe) -> str:
        allocation = await_allocation(
            self.cluster, self.host, self.job, "running", group=probe.name, besides=self._drivers
        )
        self._drivers[allocation.id] = probe.driver
        self.tasks[probe.name] = Running(probe.driver, allocation, await_process(self.host, self.job, allocation.id))
        return "it runs"

    def fates(self) -> dict[str, Broken]:
        """Return what has happened to each task that was not adopted, by its group. Raises Stopped."""
        adoption = Deadline.after(_ADOPTION_SECONDS)
        fates = {group: until(partial(self._fate, task, adoption)) for group, task in self.tasks.items()}
        return {group: self._with_remedy(failures[0]) for group, failures in fates.items() if failures}

    def _with_remedy(self, failure: Broken) -> Broken:
        unit = remedies.properties_of(self.host, self.host.agent("nomad").unit)
        return Broken(failure.reason, tuple(replace(one, remedy=_REMEDIES[one.kind](unit)) for one in failure.causes))

    def _fate(self, task: Running, adoption: Deadline) -> list[Broken] | Pending:
        # A client can signal a task only once it has adopted the process, or has started another.
        # So its own agent is asked: a refusal by way of a server might be that of the server.
        is_late, path = adoption.passed, f"/v1/client/allocation/{task.allocation.id}/signal"
        try:
            self.host.nomad.put(path, {"Task": TASK, "Signal": "SIGCONT"})
            refusal = ""
        except AgentApiError as error:
            refusal = " ".join(error.message.split())
        status = task.allocation.status
        failure = fate(task, status, main_pids(processes_of(self.host, self.job), task.allocation.id))
        if failure is not None:
            return [failure]
        if not refusal:
            return []
        verdict = judge_refusal(task, refusal, is_late=is_late)
        return [verdict] if isinstance(verdict, Broken) else verdict

    def forget(self, groups: Sequence[str]) -> None:
        """Give up the tasks of some groups, and let Nomad replace them."""
        for group in groups:
            with suppress(JobError):  # it has ended already
                self.tasks.pop(group).allocation.stop()

    def await_end(self, event: str, within: float = PATIENCE) -> str:
        """Wait until the job has no process on the host. Raises Stopped."""

        def drivers() -> set[str]:
            return {self._drivers.get(one.allocation, "probe") for one in processes_of(self.host, self.job)}

        return until(lambda: judge_leftovers(drivers(), event), within).value

    def purge(self, within: float = PATIENCE) -> str:
        """Purge the job, and require that its processes end. Raises Stopped, AgentApiError and WaitTimeout."""
        self.job.stop()
        return self.await_end("the purge of its job", within)
