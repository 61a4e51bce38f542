"""Deploy a branch's jobs as production will: start the base's versions, and submit the branch's as their updates."""

import logging
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from nomad_testkit.errors import AgentApiError, UsageError
from nomad_testkit.events import JobEvent
from nomad_testkit.results.of_events import of_job
from nomad_testkit.results.values import value_of
from nomad_testkit.scenarios.jobs.left_out import WithLeftOutJobs
from nomad_testkit.scenarios.jobs.misfits import declared_example
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, WORKS, Outcome
from nomad_testkit.scenarios.jobs.own_checks import OwnChecks
from nomad_testkit.scenarios.jobs.proof import Proof
from nomad_testkit.scenarios.jobs.rows import Row
from nomad_testkit.scenarios.jobs.selection import in_order, needs, with_needed
from nomad_testkit.scenarios.jobs.sources import Change, JobFile, refusal
from nomad_testkit.scenarios.jobs.submission import Submission
from nomad_testkit.scenarios.jobs.update_outages import UpdateTraffic
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.jobs.job import Job

logger = logging.getLogger(__name__)

_STOP_FIRST = "If you will stop the job before you deploy this, accept it. Otherwise change the job."
_MORE_ROOM = "If your cluster has the room, raise the count, cpu or memory of its declared clients."
_CORRECT = "Correct the job: its earlier version worked here, and this one was submitted as its update."
_MAY_NEED_STOP = "If it only cannot run beside that one, stop the job before you deploy it, and accept this."


@dataclass
class UpdateRow(Row):
    """The row of a job in a review."""

    on_base: JobEvent | None = None
    """What its base's version has shown; None for a new job."""
    why_fresh: str = ""
    """Why an edited job was not tested as an update."""
    objection: Outcome | None = None
    """Why Nomad has not carried out its update."""

    def event(self, cluster: Cluster, change: str) -> JobEvent:
        """Add how it has started, and how its base fails."""
        failures = of_job(self.on_base)[0].values if self.on_base and self.on_base.failed else ()
        return replace(super().event(cluster, change), why_fresh=self.why_fresh, failures_on_base=failures)


@dataclass(frozen=True)
class _Way:
    """One job, with the row of its base's version and that of the branch's."""

    file: JobFile
    old: Row | None
    row: UpdateRow


class UpdatedJobs(WithLeftOutJobs):
    """Jobs that reach the branch's version from the base's. Without a `change`, they are only started."""

    _files: Sequence[JobFile] = ()

    def submit(self, files: Sequence[JobFile], present: Iterable[Mapping[str, Any]]) -> None:
        """Bring what the branch's files need, and submit the base's."""
        __tracebackhide__ = True
        current = [file for file in files if file.change != Change.DELETED]
        self._files = with_needed(current, files)
        self._prepare(current, present)
        self._start([first for file in self._files if (first := self._first_version(file))])

    def _first_version(self, file: JobFile) -> JobFile | None:
        if not file.change or file.change == Change.DELETED or file.written_id() in self._options.once:
            return file
        return file.earlier if file.spec else None

    def prove_first(self) -> None:
        """Prove the base's jobs, and then the branch's. Afterwards the rows are the branch's."""
        changed = [file for file in self._files if file.change]
        if any(file.earlier for file in changed):
            logger.info("jobs: starting the base's versions")
        super().prove_first()
        if not changed:
            return
        ways = [self._way_of(file) for file in self._files]
        self.rows = [way.row for way in ways]
        self._trust(way.row for way in ways)
        users = [way for way in ways if not way.file.change and any(needs(way.file, other) for other in changed)]
        working = [way.row for way in users if way.row.has_worked]
        self._retry_waiting(users, ways)
        leaving = [(way.old, way.file) for way in ways if way.old and way.file.change]
        with UpdateTraffic(self._cluster, leaving) as traffic:
            self._stop_deleted(ways)
            deployed = self._deploy_in_order(ways)
        # A team may accept an objection or an outage, so neither spares the users their proof.
        self._prove_users(working)
        for row in deployed:
            row.before = _concluded(row)
            traffic.judge(row)
        self._note_unprovided()

    def _retry_waiting(self, users: Sequence[_Way], ways: Sequence[_Way]) -> None:
        """Purge the users that may have failed on the base only for the absence of a job that the branch brings."""
        absent = [way.file for way in ways if way.file.change and not (way.old and way.old.has_worked)]
        for user in users:
            has_had_its_turn = user.row.before is not None and not user.row.before.is_crowded_out
            if has_had_its_turn and not user.row.has_worked and any(needs(user.file, other) for other in absent):
                self._start_over(user.row)

    def _stop_deleted(self, ways: Sequence[_Way]) -> None:
        for way in ways:
            if way.file.change == Change.DELETED:
                way.row.submission.stop()
                self.rows.remove(way.row)

    def _deploy_in_order(self, ways: Sequence[_Way]) -> list[UpdateRow]:
        """Deploy the jobs that have no outcome yet, each after those that it looks up; return their rows."""
        due = {way.file.path: way for way in ways if way.row.before is None}
        for wave in in_order([way.file for way in due.values()]):
            self._deploy([due[file.path].row for file in wave])
        return [way.row for way in due.values()]

    def _way_of(self, file: JobFile) -> _Way:
        first = self._first_version(file)
        old = next((row for row in self.rows if row.submission.source is first), None)
        return _Way(file, old, self._row_after_base(file, old))

    def _row_after_base(self, file: JobFile, old: Row | None) -> UpdateRow:
        """Return the row of a branch's job. It has an outcome already unless the job is still to be submitted."""
        if old is None:
            return UpdateRow(Submission(self._cluster, file), before=self._obstacle_of_new(file))
        event = old.event(self._cluster, "")
        if old.submission.source is file:
            return UpdateRow(**vars(old), on_base=None if file.change else event)
        row = UpdateRow(old.submission.successor(file), on_base=event)
        if self._is_crowded_out(old, file):  # it gets another round
            row.before = old.before
        elif not old.has_worked:
            self._start_over(row, f"the base's version does not work here: {event.reason or event.cause}")
        return row

    def _obstacle_of_new(self, file: JobFile) -> Outcome | None:
        if file.obstacle and file.earlier and file.earlier.spec:
            # The test's variables were enough for the base, so production's would not be for the branch.
            return replace(file.obstacle, state=FAILS)
        running = [one for one in self._files if one.change != Change.DELETED]
        first = min((one for one in running if one.key == file.key), key=lambda one: one.change == Change.NEW)
        if file.spec and first is not file:
            return Outcome(NOT_JUDGED, f"{file.path} has the same id as {first.path}", is_crowded_out=True)
        return file.obstacle

    def _is_crowded_out(self, old: Row, file: JobFile) -> bool:
        """Return whether a job that it does not need may have kept the base's version from running."""
        needed = {one.key for one in with_needed([file], self._files)}
        others = [row.submission.source for row in self.rows if row.has_worked]
        has_rival = any(other and (other.key == file.key or other.key not in needed) for other in others)
        return bool(old.before and old.before.is_crowded_out) and has_rival

    def _trust(self, rows: Iterable[UpdateRow]) -> None:
        """A placeholder with which the base's version was judged is no excuse for the branch's."""
        events = [row.on_base for row in rows if row.on_base]
        self._options = replace(
            self._options,
            judged_before={*self._options.judged_before, *(event.job for event in events if event.is_judged)},
            unprovided_before={*self._options.unprovided_before, *(one for row in events for one in row.unprovided)},
        )

    def _start_over(self, row: UpdateRow, why: str = "") -> None:
        """Purge a job, so that its next submission is its first."""
        row.submission.stop()
        row.submission = Submission(self._cluster, row.submission.source)
        row.before, row.watched, row.notes, row.why_fresh = None, None, [], why

    def _proof(self, row: Row, job: Job) -> Proof:
        proof = super()._proof(row, job)
        is_base = any(row.submission.source is file.earlier for file in self._files)
        if row.before is None and (is_base or row.submission.is_update):
            # An update has to find a finished deployment, and must finish its own.
            proof.deploys = job.version
        return proof

    def _deploy(self, rows: Sequence[UpdateRow]) -> None:
        """Submit and prove jobs that do not wait for each other."""
        if updates := [row.submission.name for row in rows if row.submission.is_update]:
            logger.info("jobs: updating %s", ", ".join(updates))
        self._submit_all(rows)
        refused = [row for row in rows if row.before and row.submission.is_only_refused_as_update()]
        self._prove_before(rows)
        unplaced = [row for row in rows if row.submission.is_update and self._why_unplaced(row)]
        # An accepted objection must not leave the new version untested.
        for row in (*refused, *unplaced):
            row.objection = self._objection(row)
            self._start_over(row, "" if row.objection else "the test's cluster has no room for its update")
        self._submit_all(rows)
        self._prove_before(rows)
        updated = [row for row in rows if row.submission.is_update and row.before and row.before.state == WORKS]
        for checked, why in self._checks.failures(updated, "after"):
            checked.before = Outcome(FAILS, why)
        self._conclude(rows, OwnChecks(self._cluster, self._options.checks, self._stack))

    def _why_unplaced(self, row: Row) -> str:
        proof = self._proofs.get(row.submission.name)
        is_waiting = row.watched and row.before and row.before.state == NOT_JUDGED
        return proof.why_unplaced if proof and is_waiting else ""

    def _objection(self, row: Row) -> Outcome | None:
        """Return why Nomad does not carry out an update; None if the test's small cluster may be the cause."""
        assert row.before is not None
        if not (why := self._why_unplaced(row)):
            seen = f"Nomad refuses its update: {row.before.seen.removeprefix('Nomad rejects it: ')}"
            return Outcome(FAILS, seen, failures=(value_of(seen),), remedy=_STOP_FIRST)
        if row.submission.is_short_of_room:
            return None
        remedy = f"{_STOP_FIRST} {_MORE_ROOM}" if declared_example(self._cluster) else _STOP_FIRST
        seen = f"Nomad cannot place its update: {why}"
        return Outcome(FAILS, seen, failures=("Nomad cannot place its update",), remedy=remedy)

    def _prove_users(self, users: Sequence[UpdateRow]) -> None:
        """Prove the working jobs again that look up a changed one. Only a plain batch job is submitted, for a run."""
        broken = [file for row in self.rows if (file := row.submission.source) and file.change and not row.has_worked]
        due = []
        for row in users:
            assert row.submission.source is not None
            if failed := [file.written_id() for file in broken if needs(row.submission.source, file)]:
                row.notes.append(f"that was before the update of {', '.join(failed)}, which does not work")
            elif not row.runs_only_once:
                due.append(row)
        for row in due:
            try:
                row.submission.submit_again(run=True)
            except (UsageError, AgentApiError) as error:
                row.fail(refusal(error).seen)
        self._prove_again([row for row in due if row.after is None], "after the update of a job that it needs, ")
        for checked, why in self._checks.failures([row for row in due if row.has_survived], "after"):
            checked.fail(why)
        for row in due:
            row.before, row.after = row.after, None


def _concluded(row: UpdateRow) -> Outcome:
    """Return a job's outcome, given Nomad's objection to its update and what its fresh start has shown then."""
    own, objection = row.before, row.objection
    assert own is not None
    if objection is None:
        if row.submission.is_update and own.state == WORKS:
            row.notes.append("as an update of the base's version")
        if own.remedy or not (row.submission.is_update and own.state == FAILS):
            return own
        return replace(own, remedy=f"{_CORRECT} {_MAY_NEED_STOP}" if own.has_crashed else _CORRECT)
    if row.has_worked:
        row.notes.append("it works if it is stopped first")
        return replace(own, state=FAILS, seen=objection.seen, failures=objection.failures, remedy=objection.remedy)
    seen = f"{objection.seen}; nor does it work if it is stopped first: {own.reason or own.seen}"
    return Outcome(FAILS, seen, failures=(*objection.failures, *(own.failures or [value_of(own.seen)])))
