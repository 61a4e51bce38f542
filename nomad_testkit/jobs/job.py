"""Jobs of a test: submitted under a unique name, and removed when the test is over."""

from __future__ import annotations

import logging
import secrets
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from nomad_testkit.errors import AgentApiError, Cause, UsageError, WaitTimeout, stable
from nomad_testkit.jobs.copies import isolate
from nomad_testkit.jobs.owner import OWNER, Owner
from nomad_testkit.jobs.parsing import parse as parse
from nomad_testkit.jobs.services import allocation_variables, group_services, interpolated, services_of
from nomad_testkit.jobs.task_output import TaskOutput, failed_outputs, note_outputs
from nomad_testkit.old_names import OldJob
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

if TYPE_CHECKING:
    from nomad_testkit.agents.clients.nomad import NomadClient

logger = logging.getLogger(__name__)

Json = dict[str, Any]

ID_TAKEN = "job-id-taken"
"""The kind of cause if a job keeps its id, and another job has it."""
STOP_WITHIN = 180.0
_ENDED = ("complete", "failed", "lost", "unknown")
"""Nomad cannot stop what is on a client that it has lost; it does so if that client comes back."""
_SUBMISSION = "nomad_testkit_submission"
"""The key in the meta block of a job that keeps its id; a random value tells it from another job with that id."""


class Job(OldJob):
    """One job in Nomad, in the JSON form that was registered.

    >>> with submitted(host.nomad, "web.nomad.hcl", count=6) as job:  # doctest: +SKIP
    ...     job.id
    'web-3f9a1c'
    """

    def __init__(self, nomad: NomadClient, spec: Mapping[str, Any], *, original_id: str = "") -> None:
        self.spec = dict(spec)
        self.id = str(spec["ID"])
        self.original_id = original_id or self.id
        """The id in its file, before `submitted` renamed it."""
        self._placements: list[tuple[str, Mapping[str, str]]] = []
        self.nomad = nomad

    @property
    def nomad(self) -> NomadClient:
        """The API of a server, in the job's namespace."""
        return self._server().in_namespace(self.namespace)

    @nomad.setter
    def nomad(self, nomad: NomadClient) -> None:
        self.follow(lambda: nomad)

    def follow(
        self,
        server: Callable[[], NomadClient],
        *,
        gone: Callable[[], Collection[str]] = tuple,
        leaderless: Callable[[], bool] = bool,
    ) -> None:
        """Call `server` for the API from now on, since a job may outlive the server that it was submitted to.

        `gone` returns the addresses of hosts that no longer run, which Nomad may take minutes to notice. `leaderless`
        returns whether a wait for a leader has been in vain, so that `stop` need not repeat it.
        """
        self._server, self._gone, self._leaderless = server, gone, leaderless

    @property
    def name(self) -> str:
        """Its name, which `submitted` makes the same as its id; the bundled jobs name their service after it."""
        return str(self.spec["Name"])

    @property
    def namespace(self) -> str:
        """The Nomad namespace that it belongs to."""
        return str(self.spec.get("Namespace") or "default")

    @property
    def everywhere(self) -> bool:
        """Whether it runs on every client that it fits: a system or sysbatch job."""
        return self.spec.get("Type") in ("system", "sysbatch")

    @property
    def launches(self) -> str:
        """``periodic`` or ``parameterized`` for a job that only starts others, its children; else empty."""
        if self.spec.get("Periodic"):
            return "periodic"
        return "parameterized" if self.spec.get("ParameterizedJob") and not self.spec.get("Dispatched") else ""

    def __repr__(self) -> str:
        return f"<Job {self.id}>"

    @property
    def version(self) -> int | None:
        """The job's version if `spec` is Nomad's own answer (`NomadClient.job`), else None."""
        return int(self.spec["Version"]) if self.spec.get("JobModifyIndex") else None

    @property
    def groups(self) -> dict[str, int]:
        """How many allocations each task group should have."""
        return {str(group["Name"]): int(group["Count"]) for group in self.spec["TaskGroups"]}

    @property
    def count(self) -> int:
        """How many allocations the job should have in total."""
        return sum(self.groups.values())

    @property
    def services(self) -> tuple[str, ...]:
        """The names of its services, with references such as ``${JOB}`` or ``${NOMAD_META_tier}`` filled in.

        A name that depends on the allocation or its client, as with ``${node.datacenter}``, is listed with each value
        that it has. Until the job is placed it keeps the reference, and checks of that name fail.
        """
        if any("${" in name for name, _ in services_of(self.spec)):
            with suppress(AgentApiError):
                # Nomad forgets them with the job, and a test then still checks that its services are gone.
                self._placements = self._placed() or self._placements
        names: list[str] = []
        for group in self.spec["TaskGroups"]:
            placed = [variables for name, variables in self._placements if name == group["Name"]]
            for name, _ in group_services(self.spec, group):
                names += sorted({interpolated(name, variables) for variables in placed}) or [name]
        return tuple(names)

    def _placed(self) -> list[tuple[str, Mapping[str, str]]]:
        """List the group and the variables of each allocation that has not ended."""
        live = [alloc for alloc in self.allocations() if alloc["ClientStatus"] not in _ENDED]
        nodes = {node: self.nomad.node(node) for node in {alloc["NodeID"] for alloc in live}}
        region = str(self.nomad.job(self.id).get("Region")) if live else ""
        return [(alloc["TaskGroup"], allocation_variables(alloc, nodes[alloc["NodeID"]], region)) for alloc in live]

    def evaluations(self) -> list[Json]:
        """List its evaluations. Raises AgentApiError."""
        return self.nomad.job_evaluations(self.id)

    def allocations(self) -> list[Json]:
        """List its allocations, including those that have ended. Raises AgentApiError."""
        return self.nomad.job_allocations(self.id)

    def logs(self, *, task: str | None = None, stream: str = "stdout") -> dict[str, str]:
        """Return the output of one task, or of all tasks joined, by allocation id. Raises AgentApiError."""
        tasks = {
            str(group["Name"]): [str(facts["Name"]) for facts in group["Tasks"] if task in (None, facts["Name"])]
            for group in self.spec["TaskGroups"]
        }
        return {
            alloc["ID"]: "".join(
                self.nomad.logs(alloc["ID"], name, stream=stream) for name in tasks.get(alloc["TaskGroup"], ())
            )
            for alloc in self.allocations()
        }

    def children(self) -> list[Json]:
        """List the jobs that a periodic or parameterized job has started (GET /v1/jobs). Raises AgentApiError."""
        return [job for job in self._family() if job["ID"] != self.id]

    def _family(self) -> list[Json]:
        """List the job, if Nomad has it, and its children."""
        if not self.launches:  # a list would need the capability list-jobs
            return [job] if (job := self.nomad.find_job(self.id)) else []
        jobs = self.nomad.get("/v1/jobs", prefix=self.id)
        return [job for job in jobs if self.id in (job["ID"], job.get("ParentID"))]

    def stop(self, *, purge: bool = True, within: float | Deadline = STOP_WITHIN) -> None:
        """Stop the job and its children, and wait until none of their allocations runs; `within` is in seconds.

        The job itself is stopped first, so that it starts no more children. Raises AgentApiError, and WaitTimeout that
        names the allocations that still run. A job that kept its id is left alone once somebody else has replaced it.
        Allocations on hosts that are gone are not awaited.
        """
        if self._leaderless():
            raise WaitTimeout(f"{self.id} is left in the cluster, which has no leader")
        deadline = within if isinstance(within, Deadline) else Deadline.after(within)
        if not wait_until(f"the owner of {self.id}", self._is_own, deadline=deadline):
            return
        wait_until(f"deregistration of {self.id}", lambda: self._deregister(self.id), deadline=deadline)
        children = wait_until(f"the end of {self.id}", self._ended, deadline=deadline, where=self.nomad.address)
        # Only now: since 1.8, Nomad forgets a purged job's allocations at once, while their tasks still run.
        for job_id in (*children, self.id) if purge else ():
            wait_until(f"purge of {job_id}", partial(self._deregister, job_id, purge=True), deadline=deadline)

    def _is_own(self) -> Ok[bool] | Pending:
        """Return whether the job in Nomad is this submission; a job with a unique id always is."""
        if (submission := _submission(self.spec)) is None:
            return Ok(True)
        try:
            current = self.nomad.find_job(self.id)
        except AgentApiError as error:
            if not error.is_transient:
                raise
            return Pending(str(error))
        if current is not None and _submission(current) != submission:
            logger.warning("the job %s is not stopped: somebody else has submitted its current version", self.id)
        return Ok(current is not None and _submission(current) == submission)

    def _deregister(self, job_id: str, *, purge: bool = False) -> Ok[None] | Pending:
        try:
            self.nomad.deregister(job_id, purge=purge)
        except AgentApiError as error:
            if error.is_transient:
                return Pending(str(error))
            if error.status != 404:
                raise
        return Ok(None)

    def _ended(self) -> Ok[list[str]] | Pending:
        """Return the ids of all children once no allocation is left; stop those that are alive or were just started.

        The job itself is among them: Nomad can overwrite its stop with what it was when its deployment succeeded.
        """
        try:
            jobs = self._family()
            alive = [str(job["ID"]) for job in jobs if not job.get("Stop")]
            for job_id in alive:
                waits = self._deregister(job_id)
                if isinstance(waits, Pending):
                    return waits
            ids = [str(job["ID"]) for job in jobs if job["ID"] != self.id]
            left = [
                allocation
                for job_id in (self.id, *ids)
                for allocation in self.nomad.job_allocations(job_id)
                if allocation["ClientStatus"] not in _ENDED
            ]
            dead = self._dead_nodes() if left else ()
            left = [allocation for allocation in left if allocation["NodeID"] not in dead]
            # A job that is purged before its last evaluation can leave a deployment, of which servers of 1.11.3 crash.
            if not left and any(
                evaluation["Status"] == "pending"
                for job in jobs
                for evaluation in self.nomad.job_evaluations(job["ID"])
            ):
                return Pending("Nomad has not evaluated its end")
        except AgentApiError as error:
            if not error.is_transient:
                raise
            return Pending(str(error))
        if not left:
            # Their allocations are only known at the next look.
            return Pending(f"{', '.join(alive)} was just stopped") if alive else Ok(ids)
        names = (
            f"{alloc['Name']} on {alloc.get('NodeName') or alloc['NodeID']} is {alloc['ClientStatus']}"
            for alloc in left
        )
        return Pending("; ".join(names))

    def _dead_nodes(self) -> set[str]:
        """List the nodes that will not report the end of an allocation, which Nomad then shows as running for good."""
        with suppress(AgentApiError):  # a token may lack node:read
            gone = self._gone()
            return {node["ID"] for node in self.nomad.nodes() if node["Status"] == "down" or node["Address"] in gone}
        return set()


def _submission(spec: Mapping[str, Any]) -> str | None:
    return (spec.get("Meta") or {}).get(_SUBMISSION)


@contextmanager
def submitted(
    nomad: NomadClient,
    source: str | Path,
    *,
    name: str | None = None,
    count: int | None = None,
    datacenters: Sequence[str] | None = None,
    var_files: Sequence[str | Path] = (),
    stop_within: float | Deadline = STOP_WITHIN,
    keep_id: bool = False,
    **variables: Any,
) -> Iterator[Job]:
    """Run a job for the duration of a `with` block, then purge it and wait until none of its allocations runs.

    `source` is a job file, the file name of a bundled job, or the text itself; HCL, or JSON as printed by
    `nomad job inspect` and `nomad job run -output`. A relative path is looked for in the current directory, then beside
    the calling code, and last among the bundled jobs. `file("...")` and similar functions read files relative to the
    job file. The job's id is `name`, by default the one in the file, with a random suffix. `count` applies to every
    task group. `datacenters` replace those in the file; without either, Nomad chooses. All other arguments are
    variables of the job. They take precedence over `var_files`, and these over NOMAD_VAR_name in the environment, as
    with Nomad's own command line. `stop_within` is in seconds. The children of a periodic or parameterized job are
    stopped too. On a connected cluster the job is kept apart from those of others; see `job_copies.isolate`.

    With `keep_id` the id has no suffix, so the job can read its own variables (``nomad/jobs/ID``) and Vault secrets.
    It never replaces or purges another job with that id, even a stopped one.

    Raises UsageError for a job that Nomad cannot parse, a variable that it does not declare or an id that is taken,
    AgentApiError if Nomad rejects the job, and WaitTimeout if it does not stop. An error while stopping never hides
    one from the block.
    """
    if not isinstance(keep_id, bool):
        raise UsageError(f"keep_id={keep_id!r}: expected True or False; name= sets the id")
    spec = _with_options(nomad, source, count, datacenters, var_files, variables)
    original = str(spec["ID"])
    job = Job(nomad, _as_copy(nomad, spec, name, keep_id=keep_id), original_id=original)
    if keep_id and job._family():
        raise _taken(job)
    try:
        # Inside the try: a request that timed out may still have registered the job.
        if keep_id:
            _register_new(job)
        else:
            job.nomad.register(job.spec)
        yield job
    except BaseException as error:
        if not isinstance(error, KeyboardInterrupt | SystemExit | GeneratorExit):
            note_failed_tasks(error, job)
        try:
            job.stop(within=stop_within)
        except Exception as second:
            error.add_note(f"then {job.id} could not be stopped: {second}")
        raise
    else:
        job.stop(within=stop_within)


def note_failed_tasks(error: BaseException, job: Job) -> None:
    """Add the output of the failed tasks of a job and its children to an error; never raise."""

    def read() -> list[TaskOutput]:
        ids = [job.id, *(child["ID"] for child in (job.children() if job.launches else ()))]
        return failed_outputs(job.nomad, [alloc for job_id in ids for alloc in job.nomad.job_allocations(job_id)])

    note_outputs(error, job.id, read)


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
    **variables: Any,
) -> Json:
    """Parse a job as `submitted` does, without submitting it. Raises UsageError and AgentApiError."""
    return _as_copy(nomad, _with_options(nomad, source, count, datacenters, var_files, variables), name)


def _with_options(
    nomad: NomadClient,
    source: str | Path,
    count: int | None,
    datacenters: Sequence[str] | None,
    var_files: Sequence[str | Path],
    variables: Mapping[str, Any],
) -> Json:
    for option, given in (("datacenters", datacenters), ("var_files", var_files)):
        if isinstance(given, str | Path):
            raise UsageError(f"{option}={given!r}: expected a list, such as [{str(given)!r}]")
    if count is not None and (type(count) is not int or count < 0):
        raise UsageError(f"count={count!r}: expected an integer of 0 or more")
    spec = parse(nomad, source, var_files=var_files, **variables)
    if datacenters:
        spec["Datacenters"] = list(datacenters)
    if count is not None:
        for group in spec["TaskGroups"]:
            group["Count"] = count
    return spec


def _as_copy(nomad: NomadClient, spec: Json, name: str | None, *, keep_id: bool = False) -> Json:
    """Make a parsed job the test's own, by its id or by its meta block."""
    original, suffix = str(spec["ID"]), secrets.token_hex(3)
    if not keep_id:
        spec["ID"] = spec["Name"] = f"{nomad.job_prefix}{name or original}-{suffix}"
    else:
        spec |= {"ID": name, "Name": name} if name else {}
        spec["Meta"] = {**(spec.get("Meta") or {}), _SUBMISSION: secrets.token_hex(8)}
    if nomad.job_prefix:  # others use this cluster too
        spec["Meta"] = {**(spec.get("Meta") or {}), OWNER: str(Owner.this())}
        isolate(spec, original, nomad, suffix)
    return spec
