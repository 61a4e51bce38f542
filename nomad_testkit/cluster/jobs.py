"""Jobs of a test: submitted under a unique name, and removed when the test is over."""

from __future__ import annotations

import os
import secrets
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from nomad_testkit.cluster import local_nomad
from nomad_testkit.cluster.job_copies import isolate
from nomad_testkit.cluster.job_files import explain_files, inline_files, needs_program, read_source, variables_of
from nomad_testkit.cluster.left_jobs import OWNER, Owner
from nomad_testkit.errors import AgentApiError, UsageError
from nomad_testkit.nodes.job_services import services_of
from nomad_testkit.old_names import OldJob
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

if TYPE_CHECKING:
    from nomad_testkit.nodes.clients.nomad import NomadClient

Json = dict[str, Any]

STOP_WITHIN = 180.0
_ENDED = ("complete", "failed", "lost", "unknown")
"""Nomad cannot stop what is on a client that it has lost; it does so if that client comes back."""


class Job(OldJob):
    """One job in Nomad, in the JSON form that was registered.

    >>> with submitted(host.nomad, "web.nomad.hcl", count=6) as job:  # doctest: +SKIP
    ...     job.id
    'web-3f9a1c'
    """

    def __init__(self, nomad: NomadClient, spec: Mapping[str, Any]) -> None:
        self.spec = dict(spec)
        self.id = str(spec["ID"])
        self.nomad = nomad.in_namespace(self.namespace)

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
        """The names of its services in Consul, with ``${JOB}`` and similar references filled in."""
        return tuple(name for name, _ in services_of(self.spec))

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
        names the allocations that still run.
        """
        deadline = within if isinstance(within, Deadline) else Deadline.after(within)
        wait_until(f"deregistration of {self.id}", lambda: self._deregister(self.id), deadline=deadline)
        children = wait_until(f"the end of {self.id}", self._ended, deadline=deadline, where=self.nomad.address)
        # Only now: since 1.8, Nomad forgets a purged job's allocations at once, while their tasks still run.
        for job_id in (*children, self.id) if purge else ():
            wait_until(f"purge of {job_id}", partial(self._deregister, job_id, purge=True), deadline=deadline)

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
            # A job that is purged before its last evaluation can leave a deployment, of which servers of 1.11.3 crash.
            if not left and any(
                evaluation["Status"] == "pending"
                for job_id in (self.id, *ids)
                for evaluation in self.nomad.job_evaluations(job_id)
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
    **variables: Any,
) -> Iterator[Job]:
    """Run a job for the duration of a `with` block, then purge it and wait until none of its allocations runs.

    `source` is a job file, the file name of a bundled job, or the text itself; HCL, or JSON as printed by
    `nomad job inspect` and `nomad job run -output`. `file("...")` and similar functions read files relative to the job
    file. The job's id is `name`, by default the one in the file, with a random suffix. `count` applies to every task
    group. `datacenters` replace those in the file; without either, Nomad chooses. All other arguments are
    variables of the job. They take precedence over `var_files`, and these over NOMAD_VAR_name in the environment, as
    with Nomad's own command line. `stop_within` is in seconds. The children of a periodic or parameterized job are
    stopped too. On a connected cluster the job is kept apart from those of others; see `job_copies.isolate`.

    Raises UsageError for a job that Nomad cannot parse or a variable that it does not declare, AgentApiError if Nomad
    rejects the job, and WaitTimeout if it does not stop. An error while stopping never hides one from the block.
    """
    spec = prepare(nomad, source, name=name, count=count, datacenters=datacenters, var_files=var_files, **variables)
    job = Job(nomad, spec)
    try:
        # Inside the try: a request that timed out may still have registered the job.
        job.nomad.register(job.spec)
        yield job
    except BaseException as error:
        try:
            job.stop(within=stop_within)
        except Exception as second:
            error.add_note(f"then {job.id} could not be stopped: {second}")
        raise
    else:
        job.stop(within=stop_within)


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
    original = str(spec["ID"])
    spec["ID"] = spec["Name"] = f"{nomad.job_prefix}{name or original}-{secrets.token_hex(3)}"
    if nomad.job_prefix:  # others use this cluster too
        spec["Meta"] = {**(spec.get("Meta") or {}), OWNER: str(Owner.this())}
        isolate(spec, original, nomad)
    return spec


def parse(nomad: NomadClient, source: str | Path, /, *, var_files: Sequence[str | Path] = (), **variables: Any) -> Json:
    """Let Nomad convert a job to JSON, with its own id. Raises UsageError and AgentApiError, as `submitted`."""
    job_source = read_source(source)
    if (job := job_source.json()) is not None:
        if given := [*variables, *map(str, var_files)]:
            raise UsageError(f"{job_source.label}: a job in JSON takes no variables, found {', '.join(given)}")
        return job
    if needs_program(job_source, variables, var_files, os.environ) and (program := local_nomad.find_program(nomad)):
        return local_nomad.convert(program, job_source, variables, var_files)
    text = variables_of(job_source, variables, var_files, os.environ)
    try:
        return nomad.parse(inline_files(job_source), variables=text)
    except AgentApiError as error:
        if error.status != 400:
            raise
        message = explain_files(error.message.strip()) + _hcl1_hint(nomad, job_source.text)
        raise UsageError(f"{job_source.label}: Nomad cannot parse this job: {message}") from error


def _hcl1_hint(nomad: NomadClient, text: str) -> str:
    """Say what to do with a job in HCL1, as Nomad's command line does; empty if it is none."""
    try:
        nomad.parse(text, hcl1=True)
    except AgentApiError:
        return ""
    return " (it is written in HCL1: convert it with `nomad job run -hcl1 -output`, and use the JSON)"
