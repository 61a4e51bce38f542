"""Submit a project's jobs under their own ids, and start the runs of batch jobs."""

import json
import logging
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.agents.clients.nomad import JOB_PREFIX
from nomad_testkit.checks.retries import once_started
from nomad_testkit.errors import AgentApiError, JobError, UsageError
from nomad_testkit.jobs.copies import own_namespace
from nomad_testkit.jobs.demands import Needs, ready_clients
from nomad_testkit.jobs.job import Job
from nomad_testkit.scenarios.api_errors import as_api_errors
from nomad_testkit.scenarios.jobs.ignored import ignored_settings
from nomad_testkit.scenarios.jobs.misfits import declared_example
from nomad_testkit.scenarios.jobs.outcome import NOT_JUDGED, Outcome
from nomad_testkit.scenarios.jobs.placeholders import STAND_IN
from nomad_testkit.scenarios.jobs.prerequisites import provide_namespace
from nomad_testkit.targets.embedded.registry import load_job_images
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.scenarios.jobs.sources import JobFile

logger = logging.getLogger(__name__)

Json = dict[str, Any]
_OWN = re.compile(rf"{JOB_PREFIX}|probe-(batch|service|http)-[0-9a-f]{{6}}$")
_LONGEST_HEALTHY_TIME = 10 * 10**9
"""Nomad's default min_healthy_time, in nanoseconds. A review waits that long for each step of a deployment."""
_AGAIN = re.compile(r"No cluster leader|leadership lost|not the leader|connection refused|connection reset|EOF\s*$")


@dataclass
class Submission:
    """A job to prove: one from a `source`, or one that the cluster has already. Only the first kind is ever stopped."""

    cluster: Cluster
    source: JobFile | None = None
    job: Job | None = None
    changes: Json = field(default_factory=dict)
    """The fields that differ from the file, so that it fits the test's cluster."""
    notes: list[str] = field(default_factory=list)
    moves: list[str] = field(default_factory=list)
    """Those of `notes` that say where it ran, and are wrong if it never did."""
    warnings: tuple[str, ...] | None = None
    """What the servers said about the file; None unless they have accepted it."""
    excuse: str = ""
    """What the test has made up or taken away, so that a failure need not be the job's."""
    redefined: Json | None = field(default=None, repr=False)
    """Its file, if the servers after a change would make another job of it than the one that they have."""
    is_paused: bool = False
    """Whether it was stopped for the time of a change, and is submitted again afterwards."""
    is_update: bool = False
    """Whether its file replaces the version that `job` runs."""
    _may_shrink: bool = True
    _had_room: bool = True
    _is_refused: bool = False
    _edits: frozenset[str] = frozenset()
    _first: tuple[str, Json] | None = field(default=None, repr=False)
    """The version of the servers that accepted the file first, and the job as they stored it."""
    _counts: dict[str, int] = field(default_factory=dict)
    _submitted: ExitStack = field(default_factory=ExitStack)
    _runs: list[Job] = field(default_factory=list)

    @classmethod
    def present(cls, cluster: Cluster, stub: Mapping[str, Any]) -> Submission:
        """Return a job of GET /v1/jobs. Raises AgentApiError."""
        return cls(cluster, job=_existing(cluster, stub["Namespace"], stub["ID"]))

    @property
    def key(self) -> tuple[str, str] | None:
        """Its namespace and id; None for a file that cannot be parsed."""
        spec = self.job.spec if self.job else self.source and self.source.spec
        return (own_namespace(spec) or "default", str(spec["ID"])) if spec else None

    @property
    def name(self) -> str:
        """Its id, with a namespace other than the default one; or else its file."""
        if self.key is None:
            name = self.source.file.name if self.source else ""
        else:
            name = self.key[1] if self.key[0] == "default" else f"{self.key[1]} in {self.key[0]}"
        return f"{name} with {self.source.environment}" if self.source and self.source.environment else name

    @property
    def is_short_of_room(self) -> bool:
        """Whether the test's cluster is too small for its counts, or for any update of the version before."""
        return bool(self._counts) or not self._had_room

    def successor(self, file: JobFile) -> Submission:
        """Return the submission that updates this one's job to another file. Raises as `Job.stop`."""
        self._stop_children()
        # Declared clients that had room for the old version stand for production, which needs room for the new one.
        may_shrink = bool(self._counts) or not declared_example(self.cluster)
        return Submission(
            self.cluster,
            file,
            self.job,
            is_update=True,
            _may_shrink=may_shrink,
            _had_room=self._has_room_for_update(),
            _submitted=self._submitted,
        )

    def _has_room_for_update(self) -> bool:
        """Return whether Nomad could place an update that changes nothing but a meta key, with its canaries."""
        if self.job is None:
            return True
        with suppress(AgentApiError):  # then an update without a place fails
            meta = {**(self.job.spec.get("Meta") or {}), f"{JOB_PREFIX}plan": "1"}
            return not self._plan(self.job.spec | {"Meta": meta}).get("FailedTGAllocs")
        return True

    def is_only_refused_as_update(self) -> bool:
        """Return whether Nomad has refused it as an update, and would accept it as a new job."""
        if not (self._is_refused and self.source and self.source.spec):
            return False
        spec = self._fitted(self.source.spec)
        try:
            self._plan(spec | {"ID": f"{JOB_PREFIX}{spec['ID']}"})
        except AgentApiError:
            return False
        return True

    def submit(self, spec: Json, namespaces: ExitStack) -> Outcome | None:
        """Submit its file, unless the id is taken; return what keeps it from running. Raises as `submitted`."""
        cluster, namespace = self.cluster, own_namespace(spec) or "default"
        for place in {namespace, cluster.nomad.namespace} if not cluster.has("dedicated") else {namespace}:
            if not self.is_update and cluster.nomad.in_namespace(place).find_job(spec["ID"]):
                return Outcome(NOT_JUDGED, f"the namespace {place} has a job with its id, which is left alone")
        if cluster.has("dedicated"):
            provide_namespace(cluster, namespace, namespaces)
            self._move(spec)
            with suppress(AgentApiError):  # the submission gets the same error, and a hint
                self._shrink(spec)
        load_job_images(cluster.target, spec, logger.info)
        self._register(spec)
        with suppress(UsageError, AgentApiError):  # the token of a connected cluster may not allow a plan
            self.warnings, self._edits = self._review(spec)
            if cluster.has("dedicated"):
                self._first = cluster.nomad.version(), _existing(cluster, namespace, spec["ID"]).spec
        return None

    def _move(self, spec: Json) -> None:
        """Move a job from production's region and datacenters to those of the test's cluster."""
        if spec.get("Region") not in (None, "", "global", self.cluster.nomad.agent()["config"]["Region"]):
            self.changes["Region"] = None
            self.moves.append(f"it ran in the cluster's region, not in {spec['Region']}")
        wanted = Needs("", tuple(spec.get("Datacenters") or ("*",)))
        if (clients := ready_clients(self.cluster.nomad.nodes())) and not wanted.in_datacenters(clients):
            self.changes["Datacenters"] = ["*"]
            self.moves.append(f"it ran in any datacenter, since no client is in {', '.join(wanted.datacenters)}")
        self.notes += self.moves

    def _shrink(self, spec: Json) -> None:
        """Lower the counts that the test's few clients have no room for, to at most one allocation for each client."""
        if spec["Type"] != "service" or not self._may_shrink:
            return
        clients = len(self.cluster.nomad_clients)
        # A canary without room is no reason for a lower count.
        failed = self._plan(_with_updates(self._fitted(spec), lambda _: {"Canary": 0})).get("FailedTGAllocs") or {}
        for group in (group for group in spec["TaskGroups"] if group["Name"] in failed):
            if (room := group["Count"] - 1 - failed[group["Name"]]["CoalescedFailures"]) > 0:
                self._counts[group["Name"]] = count = min(room, clients)
                self.notes.append(f"group {group['Name']!r} had room for {count} of {group['Count']} allocations")
                self.excuse = "with a lower count"

    def _fitted(self, spec: Json) -> Json:
        lower = {name: {"Count": count, "Scaling": None} for name, count in self._counts.items()}
        spec = spec | self.changes | {"TaskGroups": [one | lower.get(one["Name"], {}) for one in spec["TaskGroups"]]}
        if self.source and (self.source.earlier or self.source.folder):
            return _with_updates(spec, _shorter_healthy_time)
        return spec

    def _register(self, spec: Json) -> None:
        text = json.dumps(self._fitted(spec))
        if not (self.is_update and self.job):
            self.job = self._submitted.enter_context(self.cluster.submitted(text, keep_id=True))
            return
        try:
            self.job.update(text, may_crash=True)  # the proof counts its crashes
        except JobError as error:
            if not isinstance(error.__cause__, AgentApiError):
                raise UsageError(str(error)) from error
            self._is_refused = error.__cause__.status is not None
            raise error.__cause__ from None

    def _plan(self, spec: Json) -> Json:
        """Let the servers validate and schedule a job as for a submission, without a change. Raises AgentApiError."""

        def plan() -> Json | AgentApiError:
            try:
                return self.cluster.nomad.in_namespace(spec.get("Namespace") or "default").plan(spec, diff=True)
            except AgentApiError as error:
                if error.status is None or _AGAIN.search(error.message):
                    raise
                return error  # Nomad rejects an invalid job with 500, too

        if isinstance(answer := once_started(plan), AgentApiError):
            raise answer
        return answer

    def _review(self, spec: Json) -> tuple[tuple[str, ...], frozenset[str]]:
        """Return the servers' warnings about a file, and what its submission would change in the job."""
        # On a connected cluster the copy differs from its file, and may be in another namespace.
        planned = self._fitted(spec) if self.cluster.has("dedicated") or not self.job else self.job.spec
        plan = self._plan(planned)
        text = re.sub(r"(?m)^\d+ warnings?:$", "", plan.get("Warnings") or "")
        warnings = tuple(" ".join(part.split()) for part in re.split(r"(?m)^\s*\* ", text) if part.strip())
        return warnings, frozenset(_edits(plan.get("Diff") or {}))

    def submit_again(self, *, run: bool) -> tuple[str, ...]:
        """Give the file to the present servers, and return their new warnings. Raises as `submitted`.

        Only a plain batch job or a paused one gets a new `run`: the others have to work as the former servers stored
        them.
        """
        if self.source is None or self.job is None:
            return ()
        spec, known = self.source.parsed(self.cluster), self.warnings
        if self._counts:  # production submits the full counts, which servers may reject
            self._plan(spec | self.changes)
        warnings, edits = ((), self._edits) if known is None else self._review(spec)
        warnings += self._ignored(spec)
        if run and (self.is_paused or _is_plain_batch(self.job)):
            self.stop_runs()
            self._register(spec)
        elif edits != self._edits:
            self.redefined = spec
        return tuple(one for one in warnings if one not in (known or ()))

    def _ignored(self, spec: Json) -> tuple[str, ...]:
        """Return a warning about the settings that another version of Nomad drops."""
        if self._first is None or self._first[0] == (version := once_started(lambda: self.cluster.nomad.version())):
            return ()
        try:
            ignored = ignored_settings(self.cluster, self._fitted(spec), self._first[1])
        except AgentApiError as error:  # the servers have accepted the job itself
            return (f"whether Nomad {version} ignores a setting is unknown: {error}",)
        return (f"Nomad {version} ignores {', '.join(ignored)}",) if ignored else ()

    def submit_redefined(self) -> None:
        """Submit the `redefined` job after `stop`: an update may wait for a manual promotion. Raises as `submitted`."""
        assert self.redefined is not None
        self._register(self.redefined)

    def started(self) -> Job | Outcome:
        """Return the job to watch, a new child of a periodic or parameterized one; or why there is none."""
        assert self.job is not None
        job = _existing(self.cluster, self.job.namespace, self.job.id)  # with the servers' defaults and sidecars
        if self.source is None and _is_plain_batch(job):
            return Outcome(NOT_JUDGED, "a batch job is run again only from its file")
        if not job.count:
            return Outcome(NOT_JUDGED, "its count is 0")
        if (job.spec.get("Periodic") or {}).get("Enabled") is False:
            return Outcome(NOT_JUDGED, "its periodic block is disabled")
        if (wants := job.spec.get("ParameterizedJob")) is not None and not job.spec.get("Dispatched"):
            meta = dict.fromkeys(wants.get("MetaRequired") or (), STAND_IN)
            payload = STAND_IN if wants.get("Payload") == "required" else ""
            self.excuse = f"with {STAND_IN!r} as its required meta or payload" if meta or payload else ""
            if self.excuse and not self.cluster.has("dedicated"):
                return Outcome(
                    NOT_JUDGED, "it needs meta keys or a payload, which are not made up on a connected cluster"
                )
            job = self._run(job, meta, payload)
        if job.spec.get("Periodic"):
            job = self._run(job)
        # Servers drop the keys of a vault block that they ignore, and these explain a denied read.
        vaults = {key: task.get("Vault") for key, task in _tasks(self.job).items()}
        for key, task in _tasks(job).items():
            task["Vault"] = vaults.get(key)
        return job

    def _run(self, parent: Job, meta: Mapping[str, str] | None = None, payload: str = "") -> Job:
        with as_api_errors():
            self._runs.append(parent.dispatch(meta=meta, payload=payload))
        return self._runs[-1]

    def stop_runs(self) -> None:
        """Stop the runs that were started: a drain would wait for them. Raises as `Job.stop`."""
        self._stop_children()
        if self.job and _is_plain_batch(self.job):
            self._submitted.close()

    def _stop_children(self) -> None:
        while self._runs:
            self._runs.pop().stop()

    def stop(self) -> None:
        """Stop and purge all that was submitted or launched. Raises as `Job.stop`."""
        with self._submitted:
            self.stop_runs()


def _with_updates(spec: Json, changes: Callable[[Json], Json]) -> Json:
    """Return a job in which each update block has the fields that `changes` returns for it."""

    def changed(owner: Json) -> Json:
        return owner | {"Update": owner["Update"] | changes(owner["Update"])} if owner.get("Update") else owner

    return changed(spec) | {"TaskGroups": [changed(group) for group in spec["TaskGroups"]]}


def _shorter_healthy_time(update: Json) -> Json:
    is_long = (update.get("MinHealthyTime") or 0) > _LONGEST_HEALTHY_TIME
    return {"MinHealthyTime": _LONGEST_HEALTHY_TIME} if is_long else {}


def _edits(diff: Json, path: str = "") -> Iterator[str]:
    """List the fields that a plan's diff changes, without what it says about allocations."""
    path += f"/{diff.get('Name', '')}"
    yield from (f"{path}/{one['Name']}={one['New']}" for one in diff.get("Fields") or () if one["Type"] != "None")
    for part in (part for key in ("Objects", "TaskGroups", "Tasks") for part in diff.get(key) or ()):
        yield from _edits(part, path)


def _tasks(job: Job) -> dict[tuple[str, str], Json]:
    return {(group["Name"], task["Name"]): task for group in job.spec["TaskGroups"] for task in group["Tasks"]}


def _is_plain_batch(job: Job) -> bool:
    return job.spec["Type"] in ("batch", "sysbatch") and not job.launches


def present_jobs(cluster: Cluster) -> list[Json]:
    """List the jobs that a cluster has (GET /v1/jobs), without stopped ones, children and nomad_testkit's own."""
    listed = once_started(lambda: cluster.nomad.get("/v1/jobs", namespace="*")) if cluster.has("nomad") else ()
    return [job for job in listed if not (job["Stop"] or job["ParentID"] or _OWN.match(job["ID"]))]


def _existing(cluster: Cluster, namespace: str, job_id: str) -> Job:
    # Not `Cluster.job`: for a job that a change has lost, acceptances hold Nomad's own response.
    spec = once_started(lambda: cluster.nomad.in_namespace(namespace).job(job_id))
    job = Job(cluster.nomad, spec)
    job.follow(lambda: cluster.nomad, leaderless=cluster._lost_quorum.persists)
    return job
