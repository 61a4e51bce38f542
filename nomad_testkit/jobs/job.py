"""Jobs of a test: submitted under a unique name, and removed when the test is over."""

import math
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from nomad_testkit.changes.log import ChangeLog
from nomad_testkit.errors import AgentApiError, Cause, JobError, UsageError, WaitTimeout, near_miss, stable
from nomad_testkit.jobs import changes
from nomad_testkit.jobs.allocation import GONE, Allocation, HostFinder
from nomad_testkit.jobs.base import BaseJob
from nomad_testkit.jobs.changes import WITHIN
from nomad_testkit.jobs.copies import isolate
from nomad_testkit.jobs.crashes import CrashWatch, require_no_crash
from nomad_testkit.jobs.deployments import Deployment
from nomad_testkit.jobs.failures import explaining, note_allocations
from nomad_testkit.jobs.inputs import JobInputs, Source, as_source, check_count, variables_given
from nomad_testkit.jobs.owner import OWNER, SUBMITTED, Owner
from nomad_testkit.jobs.parsing import parse as parse
from nomad_testkit.jobs.postponed import PostponedStops
from nomad_testkit.jobs.services import services_of
from nomad_testkit.jobs.stopping import SUBMISSION, Stop, submission_of
from nomad_testkit.jobs.task_output import note_failed_tasks
from nomad_testkit.jobs.task_records import TaskRecord, note_tasks, read_records
from nomad_testkit.jobs.task_runs import started_tasks
from nomad_testkit.jobs.versions import submitted_version
from nomad_testkit.slips import with_block
from nomad_testkit.wait import Deadline
lazy from nomad_testkit.agents.clients.nomad import NomadClient

Json = dict[str, Any]

ID_TAKEN = "job-id-taken"
"""The kind of cause if a job keeps its id, and another job has it."""
STOP_WITHIN = 180.0
_MARKS = (SUBMISSION, OWNER, SUBMITTED)
"""The keys in a meta block that say whose job it is."""


class Job(BaseJob):
    """One job in Nomad, from `Cluster.submitted` or `Cluster.job`.

    The methods that change it return once Nomad has accepted the change; a check then waits for the result. They raise
    JobError, with the cause and a task's last output.

    >>> with cluster.submitted("bundled:web", count=2) as job:  # doctest: +SKIP
    ...     job.scale(3)
    ...     cluster.require(AllocationsRunning(job))
    """

    def __init__(
        self, nomad: NomadClient, spec: Mapping[str, Any], *, original_id: str = "", may_crash: bool | None = None
    ) -> None:
        super().__init__(nomad, spec, original_id=original_id)
        self._inputs: dict[int | None, JobInputs] = {}
        """What the test has submitted, by version."""
        self._suffix = ""
        """What keeps a submitted job apart from others; empty for one that was only found."""
        self._dispatched: list[Job] = []
        self.crashes = CrashWatch(self, may_crash=None if may_crash is None else _is_true("may_crash", may_crash))
        self._postponed = PostponedStops()
        self._is_in_test: Callable[[], bool] = bool
        self._last_records: Sequence[TaskRecord] = ()

    def _join(
        self,
        host_of: HostFinder,
        host_names: Mapping[str, str],
        disturbed: Callable[[], bool],
        log: ChangeLog,
        is_in_test: Callable[[], bool],
    ) -> None:
        """Take from its cluster the hosts, whether a fault or an operation has touched it, its log, and the test."""
        self._host_of, self._host_names, self.crashes.is_disturbed = host_of, host_names, disturbed
        self.changes, self._is_in_test = log, is_in_test

    @property
    def status(self) -> str:
        """Its status now: pending, running or dead; ``gone`` once it is purged. A dead batch job may have failed."""
        self._postponed.stop_caught()
        with explaining(self, f"read {self.id}"):
            stored = self.nomad.find_job(self.id)
        return str(stored["Status"]) if stored else GONE

    def allocations(self) -> list[Allocation]:
        """List its allocations, including those that have ended. Raises AgentApiError."""
        self._postponed.stop_caught()
        self.history.see(listed := self.nomad.job_allocations(self.id))
        return [Allocation(self, one, self._host_of) for one in listed]

    def running(self, group: str | None = None) -> list[Allocation]:
        """List the allocations whose tasks run now, of any version, by name; without those that Nomad is stopping.

        If a task then crashes within its `min_healthy_time`, the end of the job's `with` block fails.
        """
        __tracebackhide__ = True
        groups = None if group is None else self._chosen_groups(group)
        with explaining(self, f"list the allocations of {self.id}"):
            listed = [one for one in self.allocations() if groups is None or one.group in groups]
        running = [one for one in listed if self._is_running(one)]
        if running:
            self.crashes.rely()
        return sorted(running, key=lambda one: (one.group, len(one.name), one.name, one["CreateIndex"]))

    def _is_running(self, allocation: Allocation) -> bool:
        """Nomad calls an allocation running as soon as one task does, such as a prestart hook."""
        groups = [group for group in self.spec["TaskGroups"] if group["Name"] == allocation.group]
        tasks = [task for group in groups for task in group["Tasks"]]
        last = {task["Name"] for task in tasks if (task.get("Lifecycle") or {}).get("Hook") == "poststop"}
        pending = {name for name, state in allocation["TaskStates"].items() if state["State"] == "pending"}
        return (allocation["DesiredStatus"], allocation["ClientStatus"]) == ("run", "running") and pending <= last

    def logs(self, *, task: str | None = None, stream: str = "stdout") -> dict[str, str]:
        """Return the output of one task, or of all tasks joined, by allocation id. Raises AgentApiError.

        A task that has not started has no output.
        """
        tasks = {
            str(group["Name"]): [str(facts["Name"]) for facts in group["Tasks"] if task in (None, facts["Name"])]
            for group in self.spec["TaskGroups"]
        }
        return {
            alloc["ID"]: "".join(
                self.nomad.logs(alloc["ID"], name, stream=stream)
                for name in tasks.get(alloc["TaskGroup"], ())
                if name in started_tasks(alloc["TaskStates"])
            )
            for alloc in self.allocations()
        }

    def update(
        self,
        source: Source | None = None,
        /,
        *,
        count: int | None = None,
        datacenters: Sequence[str] | None = None,
        var_files: Sequence[str | Path] | None = None,
        may_crash: bool | None = None,
        variables: Mapping[str, Any] | None = None,
        **more_variables: Any,
    ) -> None:
        """Submit a new version: with other variables or options, or from another file. Checks then follow it.

        The arguments are those of `Cluster.submitted`. What is not given stays as it is, also a count from `scale`.
        Another file gets the earlier options and the variables that it declares, but no count from `scale`. The job
        keeps its id and its namespace.
        """
        __tracebackhide__ = True
        earlier = self._inputs.get(self.version) or JobInputs(as_source(self.spec))
        inputs = earlier if source is None else earlier.with_source(source)
        options = {"count": count, "datacenters": datacenters, "var_files": var_files, "may_crash": may_crash}
        given = variables_given(inputs.source, variables, more_variables, options, inputs.variables)
        inputs = inputs.changed(count, datacenters, var_files, given)
        self._before_new_version(may_crash)
        with explaining(self, f"update {self.id}"):
            spec = self._as_new_version(inputs.parsed(self.nomad))
            stored = submitted_version(self, self.nomad.register(spec))
            self._note_new_version(spec, stored, inputs.located())
        self.crashes.note_update()

    def revert(self, version: int | None = None) -> None:
        """Submit an earlier version again, by default the one before the current one. Checks then follow it."""
        __tracebackhide__ = True
        with explaining(self, f"revert {self.id}"):
            version = self._stored("revert")["Version"] - 1 if version is None else version
            if type(version) is not int or version < 0:
                raise UsageError(f"cannot revert {self.id}: expected an earlier version, 0 or more; found {version!r}")
            self._before_new_version(None)
            stored = submitted_version(self, self.nomad.revert_job(self.id, version))
        self._note_new_version(stored, stored, self._inputs.get(version))
        self.crashes.note_update()

    def scale(self, count: int, *, group: str | None = None, within: float | Deadline = WITHIN) -> None:
        """Set the count of a task group, or of each. Checks then follow it.

        Nomad refuses this during a deployment, so it waits for the end of that; `within` is in seconds.
        """
        __tracebackhide__ = True
        check_count(count)
        for name in self._chosen_groups(group):
            answer = changes.scale(self, name, count, within, self.crashes)
            with explaining(self, f"read {self.id}"):
                stored = submitted_version(self, answer)
            inputs = self._inputs.get(self.version)
            scaled = inputs and replace(inputs, scaled={**inputs.scaled, name: count})
            self._note_new_version(stored, stored, scaled)

    def promote(self, *, within: float | Deadline = WITHIN) -> None:
        """Wait until its canaries are healthy, and promote them; `within` is in seconds."""
        __tracebackhide__ = True
        changes.promote(self, within)
        self.note_verb()

    def deployment(self, *, within: float | Deadline = WITHIN) -> Deployment:
        """Return the deployment of its current version; if Nomad has reverted an update, the one that failed.

        It waits until the scheduler has created the deployment, not until that has ended; `within` is in seconds.
        """
        __tracebackhide__ = True
        deployment = changes.current_deployment(self, within)
        if deployment.status == "failed":
            self.history.is_failure_news = False
        return deployment

    def dispatch(self, *, meta: Mapping[str, str] | None = None, payload: str | bytes = b"") -> Job:
        """Dispatch a parameterized job, or launch a periodic one now, and return the child. It is stopped with it."""
        __tracebackhide__ = True
        spec = changes.start_child(self, meta or {}, payload)
        child = Job(self.nomad, spec, original_id=self.original_id, may_crash=self.crashes.may_crash)
        child.follow(self._server, gone=self._gone, leaderless=self._leaderless)
        child._join(self._host_of, self._host_names, self.crashes.is_disturbed, self.changes, self._is_in_test)
        child.note_verb(index=0, is_submission=True)
        child.crashes.note_dispatch(self.crashes)
        self._dispatched.append(child)
        return child

    def _chosen_groups(self, group: str | None) -> list[str]:
        if group is not None and group not in self.groups:
            raise UsageError(f"{self.id} has no group {group!r}: {near_miss(group, self.groups)}")
        return list(self.groups) if group is None else [group]

    def _stored(self, verb: str) -> Json:
        """Return the job as Nomad has it. A change must neither revive a purged job, nor replace somebody else's."""
        stored = self.nomad.find_job(self.id)
        if stored is None:
            raise JobError(f"cannot {verb} {self.id}: Nomad no longer has it, as after the end of its `with` block")
        if submission_of(stored) != submission_of(self.spec):
            raise JobError(f"cannot {verb} {self.id}: somebody else has submitted its current version")
        return stored

    def _before_new_version(self, may_crash: bool | None) -> None:
        """Report a crash that has happened so far: the new version would hide it."""
        __tracebackhide__ = True
        require_no_crash([self.crashes], longest=0)
        if may_crash is not None:
            self.crashes.may_crash = _is_true("may_crash", may_crash)

    def _as_new_version(self, spec: Json) -> Json:
        """Give a parsed job the identity of this one, and keep it apart from others in the same way."""
        stored = self._stored("update")
        marks = {key: value for key, value in (stored.get("Meta") or {}).items() if key in _MARKS}
        spec |= {"ID": self.id, "Name": self.name}
        if marks:
            spec["Meta"] = {**(spec.get("Meta") or {}), **marks}
        if prefix := self.nomad.job_prefix:
            # The guard of a connected cluster trusts any job with the prefix to be isolated.
            suffix = self._suffix or (self.id.rpartition("-")[2] if self.id.startswith(prefix) else "")
            if suffix:
                isolate(spec, self.original_id, self.nomad, suffix, own=[name for name, _ in services_of(self.spec)])
        return spec | {"Namespace": self.namespace}

    def _note_version(self, spec: Json, version: int, inputs: JobInputs | None) -> None:
        self.spec, self._version = spec, version
        if inputs:
            self._inputs[version] = inputs

    def _note_new_version(self, spec: Json, stored: Json, inputs: JobInputs | None) -> None:
        is_new = stored["Version"] != self.version  # Nomad stores none for an unchanged job
        if is_new:
            self.history.note_version(name for name, _ in services_of(self.spec))
        self._note_version(spec, stored["Version"], inputs)
        self.note_verb(index=stored["JobModifyIndex"] if is_new else math.inf)

    def note_verb(self, *, index: float = math.inf, is_submission: bool = False) -> None:
        """Also watch the tasks that the verb starts."""
        super().note_verb(index=index, is_submission=is_submission)
        self.crashes.note_change()

    def with_dispatched(self) -> list[Job]:
        """List the job, and the children that the test has dispatched."""
        return [self, *(job for child in self._dispatched for job in child.with_dispatched())]

    def stop(self, *, purge: bool = True, within: float | Deadline = STOP_WITHIN) -> None:
        """Stop the job and its children, and wait until none of their allocations runs; `within` is in seconds.

        The job itself is stopped first, so that it starts no more children. Raises AgentApiError, and WaitTimeout that
        names the allocations that still run. A job that kept its id is left alone once somebody else has replaced it.
        Allocations on hosts that are gone are not awaited.
        """
        if self._leaderless():
            raise WaitTimeout(f"{self.id} is left in the cluster, which has no leader")
        for job in self.with_dispatched():
            job.crashes.save_crash()
        deadline = within if isinstance(within, Deadline) else Deadline.after(within)
        BaseJob.note_verb(self)  # it starts no tasks to watch
        Stop(self).run(deadline, purge=purge, before_purge=self._keep_records)
        for job in self.with_dispatched() if purge else ():
            self.changes.note_purge(job)

    def _keep_records(self) -> None:
        """The test may still fail, and Nomad then no longer has the output."""
        if self._is_in_test() and (records := read_records(self)):
            self._last_records = records

    def note_tasks(self, error: BaseException) -> None:
        """Add the events and the last output of its tasks to the error of a test, also after its purge."""
        note_tasks(error, self, self._last_records)


@with_block
def submitted(
    nomad: NomadClient,
    source: Source,
    *,
    name: str | None = None,
    count: int | None = None,
    datacenters: Sequence[str] | None = None,
    var_files: Sequence[str | Path] = (),
    stop_within: float | Deadline = STOP_WITHIN,
    keep_id: bool = False,
    may_crash: bool | None = None,
    variables: Mapping[str, Any] | None = None,
    _prepare: Callable[[Mapping[str, Any]], object] = lambda spec: None,
    **more_variables: Any,
) -> Iterator[Job]:
    """Run a job on one server for the duration of a `with` block; `Cluster.submitted` explains the arguments."""
    __tracebackhide__ = True
    if not isinstance(keep_id, bool):
        raise UsageError(f"keep_id={keep_id!r}: expected True or False; name= sets the id")
    options = {"name": name, "count": count, "datacenters": datacenters, "var_files": var_files or None}
    options |= {"keep_id": keep_id or None, "may_crash": may_crash}
    given = variables_given(as_source(source), variables, more_variables, options)
    inputs = JobInputs(as_source(source), count, datacenters, var_files, given)
    spec, suffix = inputs.parsed(nomad), secrets.token_hex(3)
    original = str(spec["ID"])
    job = Job(nomad, _as_copy(nomad, spec, name, suffix, keep_id=keep_id), original_id=original, may_crash=may_crash)
    if keep_id and job._family():
        raise _taken(job)
    _prepare(job.spec)
    job._suffix = suffix
    job._note_version(job.spec, 0, inputs.located())
    job.crashes.note_submission()
    try:
        # Inside the try: a request that timed out may still have registered the job.
        if keep_id:
            _register_new(job)
        else:
            job.nomad.register(job.spec)
        job.note_verb(index=0, is_submission=True)
        yield job
        if not job._leaderless():  # else `stop` reports that
            require_no_crash(one.crashes for one in job.with_dispatched())
    except BaseException as error:
        for one in job.with_dispatched():
            one.crashes.forget()
        if isinstance(error, WaitTimeout):
            note_allocations(error, job)
        if not isinstance(error, KeyboardInterrupt | SystemExit | GeneratorExit):
            note_failed_tasks(error, job)
            job.note_tasks(error)
            if job._postponed.postpone(partial(job.stop, within=stop_within), error):
                raise
        try:
            job.stop(within=stop_within)
        except Exception as second:
            error.add_note(f"then {job.id} could not be stopped: {second}")
        raise
    else:
        job.stop(within=stop_within)


def _register_new(job: Job) -> None:
    try:
        job.nomad.register(job.spec, only_new=True)
    except AgentApiError as error:
        if "job already exists" in error.message:
            raise _taken(job) from error
        raise


def _taken(job: Job) -> UsageError:
    return UsageError(
        f"keep_id=True: expected no job {job.id!r} in the namespace {job.namespace}, found one (a stopped job or "
        "a child job counts too); purge it if it is yours, or omit keep_id"
    ).with_causes([Cause(ID_TAKEN, stable(job.id))])


def prepare(
    nomad: NomadClient,
    source: str | Path,
    *,
    name: str | None = None,
    count: int | None = None,
    datacenters: Sequence[str] | None = None,
    var_files: Sequence[str | Path] = (),
    variables: Mapping[str, Any] | None = None,
    **more_variables: Any,
) -> Json:
    """Parse a job as `submitted` does, without submitting it. Raises UsageError and AgentApiError."""
    given = variables_given(source, variables, more_variables, {"name": name, "count": count})
    spec = JobInputs(source, count, datacenters, var_files, given).parsed(nomad)
    return _as_copy(nomad, spec, name, secrets.token_hex(3))


def _as_copy(nomad: NomadClient, spec: Json, name: str | None, suffix: str, *, keep_id: bool = False) -> Json:
    """Make a parsed job the test's own, by its id or by its meta block."""
    original = str(spec["ID"])
    if not keep_id:
        spec["ID"] = spec["Name"] = f"{nomad.job_prefix}{name or original}-{suffix}"
    else:
        spec |= {"ID": name, "Name": name} if name else {}
        spec["Meta"] = {**(spec.get("Meta") or {}), SUBMISSION: secrets.token_hex(8)}
    if nomad.job_prefix:  # others use this cluster too
        spec["Meta"] = {**(spec.get("Meta") or {}), OWNER: str(Owner.this())}
        isolate(spec, original, nomad, suffix)
    return spec


def _is_true(option: str, value: object) -> bool:
    if not isinstance(value, bool):
        raise UsageError(f"{option}={value!r}: expected True or False")
    return value
