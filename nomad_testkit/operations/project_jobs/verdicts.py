"""The verdict on each of a project's jobs: on one cluster, or before and after a change of it."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from nomad_testkit.checks.allocations import Allocation
from nomad_testkit.cluster.groups import names_alone, with_names
from nomad_testkit.errors import AgentApiError, CheckFailed, DeployError, NothingLookedAt, TestkitError, UsageError
from nomad_testkit.events import JobEvent, emit
from nomad_testkit.operations.health import once_started
from nomad_testkit.operations.project_jobs.proof import (
    CRASHES,
    FAILS,
    NOT_JUDGED,
    PROGRESS,
    SETTLE,
    STARTS,
    THREADS,
    WORKS,
    Outcome,
    Proof,
    prove,
)
from nomad_testkit.operations.project_jobs.submission import JobFile, Submission, refusal
from nomad_testkit.redaction import redact

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster

logger = logging.getLogger(__name__)

_LONGEST = 900
"""Characters of a cause."""


@dataclass
class Row:
    """One job and what it has shown."""

    submission: Submission
    before: Outcome | None = None
    after: Outcome | None = None
    warnings: tuple[str, ...] = ()

    @property
    def has_worked(self) -> bool:
        """Whether it is expected to work after the change."""
        return self.before is not None and (self.before.state == WORKS or self.before.runs_long)


class ProvedJobs:
    """Jobs that were proved on a cluster; `verify` proves them again after its change."""

    def __init__(self, cluster: Cluster, change: str, settle: float, within: float) -> None:
        self._cluster, self._change, self._settle, self._within = cluster, change, settle, within
        self._nodes: set[str] = set()
        self._cancelled = threading.Event()
        self.rows: list[Row] = []
        self.is_reported = False

    @property
    def ids(self) -> set[tuple[str, str]]:
        """The namespace and id of each job."""
        return {key for row in self.rows if (key := row.submission.key)}

    def submit(self, files: Sequence[JobFile], present: Iterable[Mapping[str, Any]], namespaces: ExitStack) -> None:
        """Submit the files, and add the jobs that are `present`."""
        self.rows += [Row(Submission.present(self._cluster, stub)) for stub in present]
        # Services come first, as they have after a change: a batch job gets the room that they leave.
        for file in sorted(files, key=lambda file: (file.spec or {}).get("Type") in ("batch", "sysbatch")):
            row = Row(Submission(self._cluster, file), before=file.obstacle)
            twins = [one.submission for one in self.rows if one.submission.key == row.submission.key]
            self.rows.append(row)
            if file.spec and twins and twins[0].source:
                row.before = Outcome(NOT_JUDGED, f"{file.path} has the same id as {twins[0].source.path}")
            elif file.spec:
                try:
                    row.before = row.submission.submit(file.spec, namespaces)
                except (UsageError, AgentApiError) as error:
                    row.before = refusal(error)

    def prove_first(self) -> None:
        """Prove the jobs before the change."""
        if not self.rows:
            return
        self._nodes = {node["ID"] for node in once_started(lambda: self._cluster.nomad.nodes())}
        for row, outcome in self._proved([row for row in self.rows if row.before is None]):
            row.before = outcome
            if outcome.state == FAILS and row.submission.excuse:
                row.before = Outcome(NOT_JUDGED, f"{row.submission.excuse}, {outcome.seen}")

    def cancel(self) -> None:
        """End a proof in another thread, without a verdict on the jobs that it is still watching."""
        self._cancelled.set()

    def _proved(self, rows: Sequence[Row]) -> Iterator[tuple[Row, Outcome]]:
        proofs = []
        for row in rows:
            try:
                started = row.submission.started()
            except (UsageError, AgentApiError) as error:
                started = refusal(error)
            if isinstance(started, Outcome):
                yield row, started
            else:
                proofs.append((row, Proof(self._cluster, started, self._settle, row.before)))
        if proofs:
            logger.info("jobs: proving %s", ", ".join(row.submission.name for row, _ in proofs))
            prove(self._cluster, [proof for _, proof in proofs], self._within, self._cancelled.is_set)
        yield from ((row, proof.conclusion()) for row, proof in proofs if proof.done or not self._cancelled.is_set())

    def make_room(self) -> None:
        """Stop what would hold up a drain, or take the room of a working job on a new host."""
        _at_once([row.submission.stop_runs if row.has_worked else row.submission.stop for row in self.rows])

    def stop(self) -> None:
        """Stop all that was submitted."""
        _at_once([row.submission.stop for row in self.rows])

    def verify(self) -> None:
        """Prove the jobs again, and report them. Raises CheckFailed with each job that worked and no longer does."""
        __tracebackhide__ = True
        for row in (row for row in self.rows if row.before and row.before.state != FAILS):
            try:
                row.warnings = row.submission.submit_again(run=row.has_worked)
            except (UsageError, AgentApiError) as error:
                row.after = Outcome(FAILS, f"its file is no longer accepted: {refusal(error).seen}")
        self._prove_again([row for row in self.rows if row.has_worked and row.after is None])
        self._prove_files()
        _raise(self.report(), f"after the {self._change}")

    def _prove_again(self, rows: Sequence[Row], when: str = "") -> None:
        for row, outcome in self._proved(rows):
            works = outcome.state == WORKS or outcome.runs_long
            row.after = outcome if works else Outcome(FAILS, when + outcome.seen)

    def _prove_files(self) -> None:
        """Prove the next deployment of each job that has survived, if it will not be the job that has just worked."""
        when = "it survived, but fails when its file is submitted again: "
        rows = [row for row in self.rows if row.has_worked and row.submission.redefined]
        rows = [row for row in rows if row.after and row.after.state != FAILS]
        _at_once([row.submission.stop for row in rows])
        for row in rows:
            try:
                row.submission.submit_redefined()
            except (UsageError, AgentApiError) as error:
                row.after = Outcome(FAILS, when + refusal(error).seen)
        self._prove_again([row for row in rows if row.after and row.after.state != FAILS], when)

    def abandon(self, error: BaseException) -> None:
        """Report the jobs after a change that has stopped, and add them to its error."""
        for row in (row for row in self.rows if row.has_worked and row.after is None):
            row.after = Outcome(NOT_JUDGED, f"the {self._change} stopped")
            with suppress(TestkitError):  # the cluster may be broken
                row.after = (isinstance(error, Exception) and self._on_new_hosts(row)) or row.after
        events = [event for event in self.report() if event.before == WORKS]
        if events and isinstance(error, CheckFailed | DeployError):
            lines = [f"- the job {event.job} fails: {event.cause}" for event in events if event.failed]
            if others := ", ".join(event.job for event in events if not event.failed):
                lines.append(f"- not judged, since the {self._change} stopped: {others}")
            error.args = ("\n".join([str(error), *lines]),)

    def _on_new_hosts(self, row: Row) -> Outcome | None:
        """Return the failure of a job on a new host, which Nomad still knows after a rollback."""
        for listed in row.submission.job.allocations() if row.submission.job else ():
            alloc, healthy = Allocation.parse(listed), (listed.get("DeploymentStatus") or {}).get("Healthy")
            if alloc.node_id not in self._nodes and (
                alloc.status == "failed" or alloc.restarts >= CRASHES or healthy is False
            ):
                return Outcome(FAILS, f"on a new host, {alloc}{'; it did not become healthy' * (healthy is False)}")
        return None

    def report(self) -> list[JobEvent]:
        """Emit a row for each job, and return them."""
        self.is_reported = True
        events = [self._event(row) for row in self.rows]
        for event in events:
            emit(event)
            logger.info(
                "job %s: %s: %s", event.job, " -> ".join(filter(None, (event.before, event.after))), event.cause
            )
        return events

    def _event(self, row: Row) -> JobEvent:
        own, first = row.submission, row.before or Outcome(NOT_JUDGED, "its proof was interrupted")
        last = (row.after or replace(first, state=NOT_JUDGED)) if self._change else first
        cause = self._line("; ".join([last.seen, *own.notes]))
        warnings = tuple(map(self._line, row.warnings if self._change else own.warnings or ()))
        file, before = own.source.path if own.source else "", first.state if self._change else ""
        facts = (self._cluster.run_id, own.name, file, self._change, before, last.state, cause)
        return JobEvent(*facts, failed=last.state == FAILS, warnings=warnings)

    def _line(self, text: str) -> str:
        line = " ".join(names_alone(with_names(redact(text), self._cluster.names)).split())
        line = "".join(filter(str.isprintable, line))  # a task's output may have what a terminal obeys
        return line if len(line) <= _LONGEST else f"{line[: _LONGEST // 2]} ... {line[-_LONGEST // 2 :]}"


def _at_once(actions: Sequence[Callable[[], None]]) -> None:
    """Call all actions in parallel, and then raise the first one's error."""
    with ThreadPoolExecutor(THREADS, thread_name_prefix="nomad-testkit-jobs") as pool:
        futures = [pool.submit(action) for action in actions]
        while running := wait(futures, timeout=PROGRESS).not_done:
            logger.info("jobs: waiting for %d to stop", len(running))
    for future in futures:
        future.result()


def _raise(events: Sequence[JobEvent], when: str) -> None:
    __tracebackhide__ = True
    failed = [event for event in events if event.failed]
    if len(failed) == 1:
        raise CheckFailed(f"the job {failed[0].job} fails {when}: {failed[0].cause}")
    if failed:
        first = f"{len(failed)} jobs fail {when}: {', '.join(event.job for event in failed)}"
        raise CheckFailed("\n".join([first, *(f"- {event.job}: {event.cause}" for event in failed)]))


@contextmanager
def _running(proved: ProvedJobs, files: Sequence[JobFile], present: Iterable[Mapping[str, Any]]) -> Iterator[None]:
    with ExitStack() as namespaces:
        try:
            proved.submit(files, present, namespaces)
            yield
        except BaseException as error:
            if not proved.is_reported:
                proved.abandon(error)
            try:
                proved.stop()
            except TestkitError as second:
                error.add_note(f"then a job could not be stopped: {second}")
            raise
        proved.stop()


def require_working(cluster: Cluster, files: Sequence[JobFile], *, settle: float = SETTLE) -> None:
    """Run and prove jobs. Raises CheckFailed with each that fails, and NothingLookedAt if none could be judged."""
    __tracebackhide__ = True
    proved = ProvedJobs(cluster, "", settle, STARTS)
    with _running(proved, files, ()):
        proved.prove_first()
        _raise(events := proved.report(), "on this cluster")
    if not any(event.after == WORKS for event in events):
        raise NothingLookedAt("; ".join(f"{event.job}: {event.cause}" for event in events))


@contextmanager
def surviving(
    cluster: Cluster,
    change: str,
    files: Sequence[JobFile],
    *,
    present: Iterable[Mapping[str, Any]] = (),
    settle: float = SETTLE,
    within: float = STARTS,
) -> Iterator[ProvedJobs]:
    """Run and prove jobs before a block that changes the cluster, and then calls `verify`.

    `change` names it, such as ``reboot``. `present` are jobs of GET /v1/jobs to judge as well. Times are in seconds.
    """
    __tracebackhide__ = True
    proved = ProvedJobs(cluster, change, settle, within)
    with _running(proved, files, present):
        proved.prove_first()
        proved.make_room()
        yield proved


@contextmanager
def proving(
    cluster: Cluster,
    change: str,
    files: Sequence[JobFile],
    *,
    present: Iterable[Mapping[str, Any]] = (),
    settle: float = SETTLE,
    within: float = STARTS,
) -> Iterator[Callable[[], ProvedJobs]]:
    """Like `surviving`, but prove the jobs in the background. Call the yielded function before changing the cluster."""
    __tracebackhide__ = True
    proved = ProvedJobs(cluster, change, settle, within)
    with _running(proved, files, present), ThreadPoolExecutor(1, thread_name_prefix="nomad-testkit-jobs") as thread:

        def await_proof() -> ProvedJobs:
            proof.result()
            proved.make_room()
            return proved

        try:
            proof = thread.submit(proved.prove_first)
            yield await_proof
        finally:
            proved.cancel()
