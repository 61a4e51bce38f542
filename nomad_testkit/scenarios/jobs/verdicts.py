"""The verdict on each of a project's jobs: on one cluster, or before and after a change of it."""

import logging
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from typing import Any

from nomad_testkit.checks.retries import once_started
from nomad_testkit.errors import AgentApiError, CheckFailed, DeployError, NothingLookedAt, TestkitError, UsageError
from nomad_testkit.events import JobEvent, emit
from nomad_testkit.jobs.lookups import data_missed_in, data_read_by, looked_up_services
from nomad_testkit.operations.rollout.blame import blamed
from nomad_testkit.results.values import value_of
from nomad_testkit.scenarios.jobs import outages, prerequisites, stopped
from nomad_testkit.scenarios.jobs.excuses import (
    misses_rendered_variables,
    missing_dependencies,
    missing_rights,
    reads_computed_path,
    starts_from_values,
)
from nomad_testkit.scenarios.jobs.images import judge_images
from nomad_testkit.scenarios.jobs.limits import exceeded_limits
from nomad_testkit.scenarios.jobs.markers import Markers
from nomad_testkit.scenarios.jobs.misfits import judge_drivers, judge_fit
from nomad_testkit.scenarios.jobs.options import JobOptions
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, WORKS, Outcome
from nomad_testkit.scenarios.jobs.own_checks import OwnChecks
from nomad_testkit.scenarios.jobs.placeholders import JobData
from nomad_testkit.scenarios.jobs.proof import PROGRESS, SETTLE, STARTS, THREADS, Proof, prove
from nomad_testkit.scenarios.jobs.rows import Row, in_waves, none_judged, require_none_failed, require_share_judged
from nomad_testkit.scenarios.jobs.shortfalls import STOPPED
from nomad_testkit.scenarios.jobs.sources import JobFile, refusal
from nomad_testkit.scenarios.jobs.submission import Submission
from nomad_testkit.scenarios.jobs.unprovided import described_datum, unregistered_services
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.jobs.job import Job

logger = logging.getLogger(__name__)

ROLLOUT = "rollout"
"""The change that drains hosts and replaces them."""
_SAME_PLACEHOLDERS = "Correct it: the earlier version had the same placeholders."
_DEFAULTS = JobOptions()
_FAILED: dict[tuple[str, str], tuple[JobFile, JobOptions, Outcome]] = {}
"""By run and name, the jobs that have failed in this process without any change of their cluster."""


class ProvedJobs:
    """Jobs that were proved on a cluster; `verify` proves them again after its change."""

    def __init__(self, cluster: Cluster, change: str, settle: float, within: float, options: JobOptions) -> None:
        self._cluster, self._change, self._settle, self._within = cluster, change, settle, within
        self._options = options
        self._stack = stack = ExitStack()
        """Removes all that the jobs have needed, once they are stopped."""
        self._specifications = prerequisites.Specifications(cluster, (), stack)
        self._data = JobData(cluster, options.vault, stack)
        self._checks = OwnChecks(cluster, options.checks, stack)
        self._markers = Markers(cluster)
        stack.callback(self._markers.remove)
        self._traffic = stack.enter_context(ExitStack())
        self._services: Mapping[str, outages.Service] = {}
        self._nodes: set[str] = set()
        self._proofs: dict[str, Proof] = {}
        """The last proof of each job, by its name."""
        self._cancelled = threading.Event()
        self.rows: list[Row] = []
        self.is_reported = False

    @property
    def ids(self) -> set[tuple[str, str]]:
        """The namespace and id of each job."""
        return {key for row in self.rows if (key := row.submission.key)}

    @contextmanager
    def running(self, files: Sequence[JobFile], present: Iterable[Mapping[str, Any]] = ()) -> Iterator[ProvedJobs]:
        """Submit the jobs for a block, and stop them on every exit."""
        __tracebackhide__ = True
        with self._stack:
            try:
                self.submit(files, present)
                yield self
            except BaseException as error:
                self._cluster._lost_quorum.look()
                if not self.is_reported:
                    self.abandon(error)
                try:
                    self.stop()
                except TestkitError as second:
                    error.add_note(f"then a job could not be stopped: {second}")
                raise
            self.stop()

    @contextmanager
    def proving(
        self, files: Sequence[JobFile], present: Iterable[Mapping[str, Any]]
    ) -> Iterator[Callable[[], ProvedJobs]]:
        """Run the jobs for a block, and prove them in the background. Call the yielded function before the change.

        `present` are jobs of GET /v1/jobs to judge as well.
        """
        __tracebackhide__ = True
        with self.running(files, present), ThreadPoolExecutor(1, thread_name_prefix="nomad-testkit-jobs") as thread:

            def await_proof() -> ProvedJobs:
                proof.result()
                self.make_room()
                return self

            try:
                proof = thread.submit(self.prove_first)
                yield await_proof
            finally:
                self._cancelled.set()  # the jobs that it is still watching get no verdict

    # -- before the change

    def submit(self, files: Sequence[JobFile], present: Iterable[Mapping[str, Any]]) -> None:
        """Bring what the files need, submit them, and add the jobs that are `present`."""
        __tracebackhide__ = True
        self._prepare(files, present)
        self._start(files)

    def _prepare(self, files: Sequence[JobFile], present: Iterable[Mapping[str, Any]]) -> None:
        __tracebackhide__ = True
        self.rows += [Row(Submission.present(self._cluster, stub)) for stub in present]
        if self._options.checks or self._options.once:
            self._options.require_known({row.id for row in self.rows} | {file.written_id() for file in files})
        if any(file.spec for file in files):
            self._specifications = prerequisites.Specifications(self._cluster, files, self._stack)
            self._specifications.apply(self._options.paths)
            if self._options.pre_script:
                prerequisites.run_pre_script(self._cluster, self._options.pre_script)

    def _start(self, files: Sequence[JobFile]) -> None:
        firsts: dict[tuple[str, str] | None, JobFile] = {}
        # Services come first, as they have after a change: a batch job gets the room that they leave.
        for file in sorted(files, key=lambda file: (file.spec or {}).get("Type") in ("batch", "sysbatch")):
            row = Row(Submission(self._cluster, file), before=file.obstacle)
            self.rows.append(row)
            if file.spec and (first := firsts.setdefault(row.submission.key, file)) is not file:
                row.before = Outcome(NOT_JUDGED, f"{file.path} has the same id as {first.path}", is_crowded_out=True)
        self._submit_all(in_waves(self.rows)[0])

    def _submit_all(self, rows: Sequence[Row]) -> None:
        for row in rows:
            if row.before is None and (source := row.submission.source) and source.spec:
                try:
                    row.before = self._submit(row, source.spec)
                except (UsageError, AgentApiError) as error:
                    row.before = refusal(error)

    def _submit(self, row: Row, spec: dict[str, Any]) -> Outcome | None:
        """Submit one job; return its outcome if it needs no proof."""
        row.runs_only_once = row.id in self._options.once
        if row.runs_only_once and not self._cluster.has("dedicated"):
            return Outcome(NOT_JUDGED, "it runs only once, and a connected cluster may have had that run")
        if row.runs_only_once and prerequisites.has_happened(self._cluster, _only_run(row)):
            return Outcome(WORKS, "it runs only once, and has worked on this cluster before")
        known = _FAILED.get((self._cluster.run_id, row.submission.name))
        if self._change and known and known[:2] == (row.submission.source, self._options):
            return known[2]  # a change is judged only by the jobs that work
        if misfit := judge_drivers(self._cluster, spec) or self._misfit(row.submission.source, spec):
            return misfit
        if self._may_fill_in:
            prerequisites.provide_namespace(self._cluster, spec.get("Namespace") or "default", self._stack)
            self._data.fill(row.submission.name, data_read_by(spec))
        return row.submission.submit(spec, self._stack)

    def _misfit(self, source: JobFile | None, spec: dict[str, Any]) -> Outcome | None:
        """The declared clients are those of one environment. They count for another only if its base fits them."""
        if source and source.environment:
            earlier = source.earlier.spec if source.earlier else None
            if earlier is None or judge_fit(self._cluster, earlier):
                return None
        return judge_fit(self._cluster, spec)

    @property
    def _may_fill_in(self) -> bool:
        return self._options.placeholders and self._cluster.has("dedicated")

    def prove_first(self) -> None:
        """Prove the jobs before the change."""
        if not self.rows:
            return
        self._nodes = {node["ID"] for node in once_started(lambda: self._cluster.nomad.nodes())}
        first, second = in_waves(self.rows)
        self._prove_before(first)
        if not self._cancelled.is_set():
            self._submit_all(second)
            self._prove_before(second)
        if self._cancelled.is_set():
            return
        self._conclude(self.rows, self._checks)
        if not self._change and self._cluster.has("dedicated"):
            self._note_unprovided()

    def _conclude(self, rows: Sequence[Row], checks: OwnChecks) -> None:
        """Run the project's checks of the jobs that have had their first proof, and settle their outcomes."""
        proved = [row for row in rows if row.watched and row.before]
        self._set_aside_stopped(proved)
        for row, why in checks.failures([row for row in proved if _state(row.before) == WORKS], "before"):
            row.before = Outcome(FAILS, why)
        unjudged = [row for row in self.rows if row.watched and _state(row.before) == NOT_JUDGED]
        specs = [row.submission.job.spec for row in unjudged if row.submission.job]
        for row in proved:
            self._conclude_first(row, specs)
            if row.watched and _state(row.before) == NOT_JUDGED:
                row.before = judge_images(self._cluster, row.watched.spec) or row.before

    def _note_unprovided(self) -> None:
        read = [(row, file.spec) for row in self.rows if (file := row.submission.source) and file.spec]
        services = unregistered_services(self._cluster, {str(number): spec for number, (_, spec) in enumerate(read)})
        for number, (row, spec) in enumerate(read):
            data = [described_datum(datum, spec) for datum in self._data.unprovided(row.submission.name, spec)]
            row.unprovided = [*data, *services[str(number)]]

    def _prove_before(self, rows: Sequence[Row]) -> None:
        for row, outcome in self._proved([row for row in rows if row.before is None]):
            row.before = outcome

    def _set_aside_stopped(self, rows: Sequence[Row]) -> None:
        """Take back the verdict on each job that was stopped after its proof, as by a batch job that updates it."""
        with suppress(AgentApiError):  # the token of a connected cluster may not list jobs
            listed = self._cluster.nomad.get("/v1/jobs", namespace="*")
            keys = {(job["Namespace"], job["ID"]) for job in listed if job["Stop"]}
            for row in rows:
                if row.submission.key in keys and _state(row.before) == WORKS:
                    row.before = Outcome(NOT_JUDGED, STOPPED)

    def _conclude_first(self, row: Row, unjudged: Sequence[Mapping[str, Any]]) -> None:
        """Excuse a failure that may be the test's, and say what a job that is not judged needs."""
        assert row.before is not None
        assert row.watched is not None
        state, seen, spec = row.before.state, row.before.seen, row.watched.spec
        if state == WORKS and row.runs_only_once:
            prerequisites.record(self._cluster, _only_run(row))
        excuses = [row.submission.excuse] if row.submission.excuse else []
        if placeholders := ", ".join(map(str, self._data.placeholders_of(row.submission.name))):
            if state != FAILS:
                row.notes.append(f"it has a placeholder for {placeholders}")
            elif not self._had_same_placeholders(row):
                excuses.append(f"with a placeholder for {placeholders}")
            elif not row.submission.is_update:  # which has its own remedy
                row.before = replace(row.before, remedy=_SAME_PLACEHOLDERS)
        missing = missing_dependencies(self._cluster, spec, unjudged) if state == FAILS else []
        if refusals := row.before.refusals:
            # Neither a lower count nor an absent service causes a refusal, but a made-up value in its path may.
            excuses = excuses if reads_computed_path(spec, refusals) else []
            missing = missing_rights(self._cluster, refusals, self._specifications.skipped_policies)
        excuses += missing
        depends_on_values = starts_from_values(spec) or misses_rendered_variables(spec, seen)
        is_its_own_fault = row.before.cannot_run and not depends_on_values
        is_excused = state == FAILS and bool(excuses) and not is_its_own_fault
        if is_excused:
            row.before = Outcome(
                NOT_JUDGED,
                f"{' and '.join(excuses)}, {seen}",
                reason=", ".join([row.before.reason or seen, *missing]),
                failures=row.before.failures or (value_of(seen),),
                has_crashed=row.before.has_crashed,
                is_excused=True,
            )
        may_lack_data = state == NOT_JUDGED or (is_excused and refusals)
        if may_lack_data and self._cluster.has("dedicated") and (remedy := self._data.remedy(spec, seen)):
            row.notes.insert(0, remedy)
        key = self._cluster.run_id, row.submission.name
        _FAILED.pop(key, None)
        if state == FAILS and row.submission.source and not self._change:
            _FAILED[key] = row.submission.source, self._options, row.before

    def _had_same_placeholders(self, row: Row) -> bool:
        """Return whether the baseline has judged a job, and had each of its placeholders too."""
        name, source = row.submission.name, row.submission.source
        if not (name in self._options.judged_before and source and source.spec):
            return False
        own = [described_datum(datum, source.spec) for datum in self._data.placeholders_of(name)]
        return all(one in self._options.unprovided_before for one in own)

    def _proved(self, rows: Sequence[Row]) -> Iterator[tuple[Row, Outcome]]:
        watched = []
        for row in rows:
            if obstacle := self._begin_proof(row):
                yield row, obstacle
            else:
                watched.append(row)
        if watched:
            logger.info("jobs: proving %s", ", ".join(row.submission.name for row in watched))
            self._watch(watched)
        proofs = [(row, self._proofs[row.submission.name]) for row in watched]
        for row, proof in proofs:
            row.has_run = row.has_run or proof.has_run
        yield from ((row, proof.conclusion()) for row, proof in proofs if proof.done or not self._cancelled.is_set())

    def _begin_proof(self, row: Row) -> Outcome | None:
        """Give a job a new proof, or return why it can have none."""
        try:
            started = row.submission.started()
        except (UsageError, AgentApiError) as error:
            return refusal(error)
        if isinstance(started, Outcome):
            return started
        row.watched = started
        self._proofs[row.submission.name] = self._proof(row, started)
        return None

    def _watch(self, rows: Sequence[Row]) -> None:
        proofs = [self._proofs[row.submission.name] for row in rows]
        prove(self._cluster, proofs, self._within, self._cancelled.is_set)

    def _proof(self, row: Row, job: Job) -> Proof:
        def provide(event: str) -> bool:
            may_fill_in = self._may_fill_in and row.submission.source is not None
            return may_fill_in and self._data.fill(row.submission.name, data_missed_in(event, job.spec))

        return Proof(self._cluster, job, self._settle, row.before, provide)

    def make_room(self) -> None:
        """Mark the jobs' data. Stop what would hold up a drain, or take the room of a working job on a new host."""
        stops = []
        for row in self.rows:
            own = row.submission
            if row.runs_only_once and _state(row.before) == WORKS:
                row.after = Outcome(NOT_JUDGED, "it runs only once")
            if row.has_worked and row.watched and own.key:
                row.notes += self._markers.put(own.key, row.watched)
                if self._change == ROLLOUT and own.source and self._specifications.binds_to_a_host(row.watched.spec):
                    own.is_paused = True
                    row.warnings.append("its dynamic host volume goes with its host; the test stopped it meanwhile")
            stops.append(own.stop_runs if row.has_worked and not own.is_paused else own.stop)
        _at_once(stops)

    def send_traffic(self) -> None:
        """Send requests to the services of the working jobs, until `verify`."""
        serving = [row.before for row in self.rows if row.before and row.has_worked and not row.submission.is_paused]
        pages = {name: page for outcome in serving for name, page in outcome.services.items()}
        self._services = self._traffic.enter_context(outages.watching(self._cluster, pages))

    def stop(self) -> None:
        """Stop all that was submitted."""
        self._traffic.close()
        _at_once([row.submission.stop for row in self.rows])

    # -- after the change

    def verify(self) -> None:
        """Prove the jobs again, and report them. Raises CheckFailed with each job that worked and no longer does."""
        __tracebackhide__ = True
        self._traffic.close()
        self._specifications.restore_volumes()
        for wave in in_waves([row for row in self.rows if row.before and row.before.state != FAILS]):
            for row in wave:
                try:
                    row.warnings += row.submission.submit_again(run=row.has_worked)
                except (UsageError, AgentApiError) as error:
                    row.fail(f"its file is no longer accepted: {refusal(error).seen}")
            self._prove_again([row for row in wave if row.has_worked and row.after is None])
        survivors = [row for row in self.rows if row.has_survived]
        for row in survivors:
            self._look_for_markers(row)
            self._judge_outages(row)
        for row, why in self._checks.failures([row for row in survivors if _state(row.before) == WORKS], "after"):
            row.fail(why)
        self._prove_files()
        events = self.report()
        require_none_failed(events, f"after the {self._change}")
        require_share_judged([event for event in events if event.file], self._options.min_judged)

    def _prove_again(self, rows: Sequence[Row], when: str = "") -> None:
        for row, outcome in self._proved(rows):
            stands = outcome.state == WORKS or outcome.runs_long or outcome.is_machine_busy
            reason = when + outcome.reason if outcome.reason else ""
            row.after = outcome if stands else replace(outcome, state=FAILS, seen=when + outcome.seen, reason=reason)

    def _look_for_markers(self, row: Row) -> None:
        assert row.watched is not None
        assert row.submission.key is not None
        were_drained = self._change == ROLLOUT and not row.submission.is_paused
        found = self._markers.look(row.submission.key, row.watched, were_drained=were_drained)
        row.notes += found.notes
        row.warnings += found.warnings
        for failure in found.failures:
            row.fail(failure)

    def _judge_outages(self, row: Row) -> None:
        assert row.before is not None
        assert row.watched is not None
        spec = row.watched.spec
        away = {name for name in looked_up_services(spec) if name in self._services and self._services[name].losses}
        for name in row.before.services.keys() & self._services.keys():
            verdict = outages.judge(name, self._services[name], outages.remedies(spec, name, away))
            if verdict.fails:
                row.fail(verdict.text)
            else:
                row.notes.append(verdict.text)

    def _prove_files(self) -> None:
        """Prove the next deployment of each job that has survived, if it will not be the job that has just worked."""
        when = "it survived, but fails when its file is submitted again: "
        rows = [row for row in self.rows if row.has_survived and row.submission.redefined]
        _at_once([row.submission.stop for row in rows])
        for row in rows:
            try:
                row.submission.submit_redefined()
            except (UsageError, AgentApiError) as error:
                row.fail(when + refusal(error).seen)
        self._prove_again([row for row in rows if row.has_survived], when)

    def abandon(self, error: BaseException) -> None:
        """Report the jobs after a change that has stopped, and add them to its error."""
        culprits = blamed(error)
        for row in (row for row in self.rows if row.has_worked and row.after is None):
            row.after = Outcome(NOT_JUDGED, f"the {self._change} stopped")
            if (key := row.submission.key) and key in culprits:
                row.fail(f"it stopped the {self._change}: {culprits[key]}")
            elif isinstance(error, Exception) and row.watched and not self._cluster._lost_quorum.persists():
                with suppress(TestkitError):  # the cluster may be broken
                    if why := stopped.failure_on_new_hosts(self._cluster, row.watched, self._nodes):
                        row.fail(why)
        events = [event for event in self.report() if event.before == WORKS]
        if events and isinstance(error, CheckFailed | DeployError):
            lines = [f"- the job {event.job} fails: {event.cause}" for event in events if event.failed]
            if others := ", ".join(event.job for event in events if not event.failed):
                lines.append(f"- not judged, since the {self._change} stopped: {others}")
            error.args = ("\n".join([str(error), *lines]),)

    def report(self) -> list[JobEvent]:
        """Emit a row for each job, and return them."""
        self.is_reported = True
        events = [row.event(self._cluster, self._change) for row in self.rows]
        for event in events:
            emit(event)
            logger.info(
                "job %s: %s: %s", event.job, " -> ".join(filter(None, (event.before, event.after))), event.cause
            )
        return events


def _state(outcome: Outcome | None) -> str:
    return outcome.state if outcome else ""


def _only_run(row: Row) -> str:
    return f"the job {row.submission.name} has worked"


def _at_once(actions: Sequence[Callable[[], None]]) -> None:
    """Call all actions in parallel, and then raise the first one's error."""
    with ThreadPoolExecutor(THREADS, thread_name_prefix="nomad-testkit-jobs") as pool:
        futures = [pool.submit(action) for action in actions]
        while running := wait(futures, timeout=PROGRESS).not_done:
            logger.info("jobs: waiting for %d to stop", len(running))
    for future in futures:
        future.result()


def require_working(
    cluster: Cluster,
    files: Sequence[JobFile],
    *,
    settle: float = SETTLE,
    options: JobOptions = _DEFAULTS,
    meanwhile: Callable[[Sequence[JobEvent]], object] = lambda events: None,
    kind: type[ProvedJobs] = ProvedJobs,
) -> None:
    """Run and prove jobs. Raises CheckFailed with each that fails, and if none could be judged.

    `meanwhile` gets their rows while they still run. Raises NothingLookedAt if the user has asked for none to run.
    """
    __tracebackhide__ = True
    with kind(cluster, "", settle, STARTS, options).running(files) as proved:
        proved.prove_first()
        exceeded = exceeded_limits(cluster, proved.rows) if cluster.has("dedicated") else []
        events = proved.report()
        meanwhile(events)
        if not any(event.failed for event in events):
            require_share_judged(events, options.min_judged)
        if not any(file.is_asked_for for file in files):
            raise NothingLookedAt("; ".join(f"{event.job}: {event.cause}" for event in events))
        require_none_failed(events, "on this cluster", [*exceeded, *none_judged(events)])


@contextmanager
def surviving(
    cluster: Cluster,
    change: str,
    files: Sequence[JobFile],
    *,
    settle: float = SETTLE,
    within: float = STARTS,
    options: JobOptions = _DEFAULTS,
) -> Iterator[ProvedJobs]:
    """Run and prove jobs before a block that changes the cluster, and then calls `verify`.

    `change` names it, such as ``reboot``. Times are in seconds.
    """
    __tracebackhide__ = True
    with ProvedJobs(cluster, change, settle, within, options).running(files) as proved:
        proved.prove_first()
        proved.make_room()
        yield proved
