"""Read a project's job files, submit them under their own ids, and start the runs of batch jobs."""

from __future__ import annotations

import json
import logging
import re
import tempfile
from base64 import b64encode
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from nomad_testkit.agents.clients.session import in_path
from nomad_testkit.errors import AgentApiError, UsageError, WriteRefused
from nomad_testkit.jobs.copies import own_namespace
from nomad_testkit.jobs.demands import Needs, ready_clients
from nomad_testkit.jobs.files import TEMPLATED, read_source, shared_variables
from nomad_testkit.jobs.job import Job
from nomad_testkit.jobs.parsing import parse
from nomad_testkit.operations.health import once_started
from nomad_testkit.operations.project_jobs.proof import FAILS, NOT_JUDGED, Outcome
from nomad_testkit.settings import values
from nomad_testkit.settings.job_files import job_files
from nomad_testkit.targets.embedded.registry import load_job_images

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster

logger = logging.getLogger(__name__)

Json = dict[str, Any]
STAND_IN = "1"
"""The value of a parameterized job's required meta keys and payload: a number, a word and JSON alike."""
_LACKING = re.compile(
    r"Vault.*not enabled|nonexistent (node pool|namespace)|[Pp]ermission denied|Enterprise|is disabled"
)
"""A refusal that is about the cluster, not about the job."""
_AGAIN = re.compile(r"No cluster leader|leadership lost|not the leader|connection refused|connection reset|EOF\s*$")


@dataclass(frozen=True)
class JobFile:
    """A job file, as the servers read it: it has a `spec`, or else an `obstacle`."""

    file: Path
    variables: str = field(default="", repr=False)
    spec: Json | None = field(default=None, repr=False)
    obstacle: Outcome | None = None

    @property
    def path(self) -> str:
        """Its path, relative to the current directory if it is below it."""
        return str(self.file.relative_to(Path.cwd()) if self.file.is_relative_to(Path.cwd()) else self.file)

    def parsed(self, cluster: Cluster) -> Json:
        """Let the cluster's present version of Nomad parse it. Raises UsageError and AgentApiError."""
        with tempfile.TemporaryDirectory(prefix="nomad-testkit-") as folder:
            (own := Path(folder, "variables.hcl")).write_text(self.variables)
            return once_started(lambda: parse(cluster.nomad, self.file, var_files=[own] if self.variables else []))


def read_jobs(cluster: Cluster, patterns: Iterable[str | Path], var_files: Iterable[str | Path] = ()) -> list[JobFile]:
    """Parse the jobs of some files, directories and globs. Raises UsageError for a path without any."""
    for option, given in (("jobs", patterns), ("job_var_files", var_files)):
        if isinstance(given, str | Path):
            raise UsageError(f"{option}={given!r}: expected a list, such as [{str(given)!r}]")
    try:
        paths = job_files([values.jobs(str(pattern)) for pattern in patterns])
        shared = [values.file(str(file)) for file in var_files]
    except values.Wrong as expected:
        raise UsageError(f"expected {expected}") from None
    except OSError as error:
        raise UsageError(f"{error.filename} cannot be read: {error.strerror}") from error
    jobs: list[JobFile] = []
    for path in paths:
        job = JobFile(path)
        try:
            job = replace(job, variables=shared_variables(path, shared, paths))
            jobs.append(replace(job, spec=job.parsed(cluster)))
        except (UsageError, AgentApiError) as error:
            jobs.append(replace(job, obstacle=_unparsed(path, error)))
    return jobs


def _unparsed(path: Path, error: Exception) -> Outcome:
    if "Unset variable" in str(error):
        names = ", ".join(dict.fromkeys(re.findall(r'Unset variable "([^"]+)"', str(error))))
        return Outcome(NOT_JUDGED, f"its variable {names} has no value; see --nomad-job-var-file")
    if "cannot parse" in str(error) and TEMPLATED.search(read_source(path).text):
        return Outcome(NOT_JUDGED, "it is a template of Levant or Nomad Pack; render it first")
    return refusal(error)


def refusal(error: Exception) -> Outcome:
    """Return the outcome of a job that was not accepted."""
    text = error.message if isinstance(error, AgentApiError) else str(error)
    lacking = isinstance(error, WriteRefused) or _LACKING.search(text)
    return Outcome(NOT_JUDGED if lacking else FAILS, f"Nomad rejects it: {text}" if text != str(error) else text)


@dataclass
class Submission:
    """A job to prove: one from a `source`, or one that the cluster has already. Only the first kind is ever stopped."""

    cluster: Cluster
    source: JobFile | None = None
    job: Job | None = None
    changes: Json = field(default_factory=dict)
    """The fields that differ from the file, so that it fits the test's cluster."""
    notes: list[str] = field(default_factory=list)
    warnings: tuple[str, ...] | None = None
    """What the servers said about the file; None unless they have accepted it."""
    has_stand_ins: bool = False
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
            return self.source.path if self.source else ""
        return self.key[1] if self.key[0] == "default" else f"{self.key[1]} in {self.key[0]}"

    def submit(self, spec: Json, namespaces: ExitStack) -> Outcome | None:
        """Submit its file, unless the id is taken; return what keeps it from running. Raises as `submitted`."""
        cluster, namespace = self.cluster, own_namespace(spec) or "default"
        for place in {namespace, cluster.nomad.namespace} if not cluster.has("dedicated") else {namespace}:
            if cluster.nomad.in_namespace(place).find_job(spec["ID"]):
                return Outcome(NOT_JUDGED, f"the namespace {place} has a job with its id, which is left alone")
        if cluster.has("dedicated"):
            self._fit(spec)
            _provide_namespace(cluster, namespace, namespaces)
        load_job_images(cluster.target, spec, logger.info)
        self._register(spec)
        self.warnings = self._planned(self.job.spec if self.job else spec)
        return None

    def _fit(self, spec: Json) -> None:
        """Move a job from production's region and datacenters to those of the test's cluster."""
        if spec.get("Region") not in (None, "", "global", self.cluster.nomad.agent()["config"]["Region"]):
            self.changes["Region"] = None
            self.notes.append(f"it ran in the cluster's region, not in {spec['Region']}")
        wanted = Needs("", tuple(spec.get("Datacenters") or ("*",)))
        if (clients := ready_clients(self.cluster.nomad.nodes())) and not wanted.in_datacenters(clients):
            self.changes["Datacenters"] = ["*"]
            self.notes.append(f"it ran in any datacenter, since no client is in {', '.join(wanted.datacenters)}")

    def _register(self, spec: Json) -> None:
        self.job = self._submitted.enter_context(self.cluster.submitted(json.dumps(spec | self.changes), keep_id=True))

    def _planned(self, spec: Json) -> tuple[str, ...]:
        """Let the servers validate a job as for a submission, and return their warnings. Raises AgentApiError."""

        def plan() -> Json | AgentApiError:
            try:
                return self.cluster.nomad.in_namespace(spec.get("Namespace") or "default").plan(spec)
            except AgentApiError as error:
                if error.status is None or _AGAIN.search(error.message):
                    raise
                return error  # Nomad rejects an invalid job with 500, too

        if isinstance(answer := once_started(plan), AgentApiError):
            raise answer
        parts = re.split(r"(?m)^\s*\* ", re.sub(r"(?m)^\d+ warnings?:$", "", answer.get("Warnings") or ""))
        return tuple(" ".join(part.split()) for part in parts if part.strip())

    def submit_again(self, *, run: bool) -> tuple[str, ...]:
        """Give the file to the present servers, and return their new warnings. Raises as `submitted`.

        Only a plain batch job is replaced, for a new `run`: the others have to work as the former servers stored them.
        """
        if self.source is None or self.warnings is None or self.job is None:
            return ()
        spec = self.source.parsed(self.cluster)
        # On a connected cluster the submitted copy differs from its file, which must not be planned over a real job.
        warnings = self._planned(spec | self.changes if self.cluster.has("dedicated") else self.job.spec)
        if run and self.job.spec["Type"] in ("batch", "sysbatch") and not self.job.launches:
            self.stop()
            self._register(spec)
        return tuple(warning for warning in warnings if warning not in self.warnings)

    def started(self) -> Job | Outcome:
        """Return the job to watch, a new child of a periodic or parameterized one; or why there is none."""
        assert self.job is not None
        job = _existing(self.cluster, self.job.namespace, self.job.id)  # with the servers' defaults and sidecars
        if not job.count:
            return Outcome(NOT_JUDGED, "its count is 0")
        if (job.spec.get("Periodic") or {}).get("Enabled") is False:
            return Outcome(NOT_JUDGED, "its periodic block is disabled")
        if (wants := job.spec.get("ParameterizedJob")) is not None and not job.spec.get("Dispatched"):
            meta = dict.fromkeys(wants.get("MetaRequired") or (), STAND_IN)
            payload = b64encode(STAND_IN.encode()).decode() if wants.get("Payload") == "required" else None
            self.has_stand_ins = bool(meta or payload)
            if self.has_stand_ins and not self.cluster.has("dedicated"):
                return Outcome(
                    NOT_JUDGED, "it needs meta keys or a payload, which are not made up on a connected cluster"
                )
            answer = job.nomad.send("PUT", f"{_path(job)}/dispatch", {"Meta": meta, "Payload": payload}).json()
            job = self._run(answer["DispatchedJobID"])
        if job.spec.get("Periodic"):
            answer = job.nomad.send("PUT", f"{_path(job)}/periodic/force").json()
            job = self._run(job.nomad.get(f"/v1/evaluation/{answer['EvalID']}")["JobID"])
        return job

    def _run(self, job_id: str) -> Job:
        assert self.job is not None
        self._runs.append(_existing(self.cluster, self.job.namespace, job_id))
        return self._runs[-1]

    def stop_runs(self) -> None:
        """Stop the children that `started` has launched: a drain would wait for them. Raises as `Job.stop`."""
        while self._runs:
            self._runs.pop().stop()

    def stop(self) -> None:
        """Stop and purge all that was submitted or launched. Raises as `Job.stop`."""
        with self._submitted:
            self.stop_runs()


def _path(job: Job) -> str:
    return f"/v1/job/{in_path(job.id)}"


def _existing(cluster: Cluster, namespace: str, job_id: str) -> Job:
    spec = once_started(lambda: cluster.nomad.in_namespace(namespace).job(job_id))
    job = Job(cluster.nomad, spec)
    job.follow(lambda: cluster.nomad)
    return job


def _provide_namespace(cluster: Cluster, name: str, stack: ExitStack) -> None:
    def delete() -> None:
        try:
            cluster.nomad.delete(path)
        except AgentApiError as error:  # such as one in which somebody has put a job meanwhile
            logger.warning("the namespace %s is left in the cluster: %s", name, error)

    path = f"/v1/namespace/{in_path(name)}"
    if name != "default" and name not in {one["Name"] for one in cluster.nomad.get("/v1/namespaces")}:
        cluster.nomad.put(path, {"Name": name})
        stack.callback(delete)
