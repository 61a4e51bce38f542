"""Read a project's jobs: its files, and what Terraform has rendered."""

import re
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from functools import cached_property
from pathlib import Path
from typing import Any

from nomad_testkit.baseline.record import Facts
from nomad_testkit.baseline.views.job_services import service_facts
from nomad_testkit.checks.retries import once_started
from nomad_testkit.errors import AgentApiError, UsageError, WriteRefused, causes_of
from nomad_testkit.jobs.files import Text, assignments, canonical, check_var_files, read_source, shared_variables
from nomad_testkit.jobs.job import ID_TAKEN
from nomad_testkit.jobs.parsing import IN_HCL1, parse
from nomad_testkit.jobs.search import job_files
from nomad_testkit.jobs.templates import TERRAFORM, template_kind, unrendered
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, Outcome
from nomad_testkit.settings import values
lazy from nomad_testkit.cluster.cluster import Cluster

Json = dict[str, Any]
_LACKING = re.compile(
    r"Vault.*not enabled|nonexistent (node pool|namespace)|[Pp]ermission denied|Enterprise|is disabled"
)
"""A refusal that is about the cluster, not about the job."""


class Change(Enum):
    """What a review's branch has done to a job."""

    NEW = auto()
    EDITED = auto()
    DELETED = auto()


@dataclass(frozen=True)
class JobFile:
    """A job file, as the servers read it: it has a `spec`, or else an `obstacle`."""

    file: Path
    """For a job that Terraform has rendered, the address of its resource."""
    variables: str = field(default="", repr=False)
    spec: Json | None = field(default=None, repr=False)
    obstacle: Outcome | None = None
    rendered: str = field(default="", repr=False)
    """The text that takes the place of the file."""
    rendered_variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    is_resource: bool = False
    template: Path | None = None
    """The file from which Terraform has rendered it, if that is known."""
    is_asked_for: bool = True
    """Whether it is meant to run on this cluster."""
    environment: str = ""
    """The var file of another environment, with whose values a review tests it."""
    folder: Path | None = None
    """For a version of a review's base, the directory in its checkout that corresponds to the current one."""
    change: Change | None = field(default=None, compare=False)
    earlier: JobFile | None = field(default=None, compare=False, repr=False)
    """The base's version of an edited job."""

    @property
    def path(self) -> str:
        """Its path, relative to the current directory if it is below it."""
        here = self.folder or Path.cwd()
        return str(self.file.relative_to(here) if self.file.is_relative_to(here) else self.file)

    @property
    def key(self) -> tuple[str, str]:
        """Its namespace and id; if it is not parsed, its path."""
        return (self.spec.get("Namespace") or "default", self.spec["ID"]) if self.spec else ("", self.path)

    @property
    def versions(self) -> list[JobFile]:
        """The job, and the base's version if that is another."""
        return [self, self.earlier] if self.earlier else [self]

    @cached_property
    def services(self) -> Facts:
        """What it registers and looks up."""
        return service_facts(self.spec, str) if self.spec else {}

    @property
    def source(self) -> str | Path:
        """What `read_source` takes."""
        return self.rendered or self.file

    def in_environment(self, name: str) -> JobFile:
        """Return the job, and its base's version, as those of another environment."""
        return replace(self, environment=name, earlier=self.earlier and self.earlier.in_environment(name))

    def written_id(self) -> str:
        """Return its id, which even a file that cannot be parsed may show; else nothing."""
        if self.spec:
            return str(self.spec["ID"])
        with suppress(UsageError):
            if found := re.search(r'(?m)^\s*job\s+"([^"]+)"', read_source(self.source).text):
                return found[1]
        return ""

    def parsed(self, cluster: Cluster, *, with_defaults: bool = True) -> Json:
        """Let the cluster's present version of Nomad parse it. Raises UsageError and AgentApiError."""
        texts: dict[str, Any] = {name: Text(value) for name, value in self.rendered_variables.items()}
        with tempfile.TemporaryDirectory(prefix="nomad-testkit-") as folder:
            (own := Path(folder, "variables.hcl")).write_text(self.variables)
            var_files = [own] if self.variables else []
            try:
                return once_started(
                    lambda: parse(cluster.nomad, self.source, with_defaults, var_files=var_files, **texts)
                )
            except UsageError as error:
                if not _has_cause(error, IN_HCL1):
                    raise
        # A team that runs it with -hcl1 has a working job until Nomad 1.9, which a rollout has to show.
        return canonical(
            self.path, cluster.nomad.parse(read_source(self.source).text, hcl1=True, canonicalize=with_defaults)
        )


def job_paths(patterns: Iterable[str | Path]) -> list[Path]:
    """Make some files, directories and globs absolute. Raises UsageError for one without any job."""
    require_list("jobs", patterns)
    try:
        return [values.jobs(str(pattern)) for pattern in patterns]
    except values.Wrong as expected:
        raise UsageError(f"expected {expected}") from None
    except OSError as error:
        raise UsageError(f"{error.filename} cannot be read: {error.strerror}") from error


def require_list(option: str, given: object) -> None:
    """Raise UsageError for a single text or path, which would be taken apart."""
    if isinstance(given, str | Path):
        raise UsageError(f"{option}={given!r}: expected a list, such as [{str(given)!r}]")


def read_jobs(cluster: Cluster, patterns: Iterable[str | Path], var_files: Iterable[str | Path] = ()) -> list[JobFile]:
    """Parse the jobs of some files, directories and globs. Raises UsageError for a path without any."""
    require_list("job_var_files", var_files)
    try:
        paths = job_files(job_paths(patterns))
        shared = [values.file(str(file)) for file in var_files]
        for file in shared:  # or else every job would be listed as one that has never worked
            assignments(file)
        check_var_files(shared, paths)
    except values.Wrong as expected:
        raise UsageError(f"expected {expected}") from None
    except OSError as error:
        raise UsageError(f"{error.filename} cannot be read: {error.strerror}") from error
    return [job if job.obstacle else with_spec(cluster, job) for job in unparsed_jobs(paths, shared)]


def unparsed_jobs(patterns: Iterable[Path], var_files: Sequence[Path]) -> list[JobFile]:
    """List the jobs of some files, directories and globs, each with its variables. Raises OSError."""
    jobs, paths = list[JobFile](), job_files(patterns)
    for path in paths:
        try:
            jobs.append(JobFile(path, shared_variables(path, var_files, paths)))
        except UsageError as error:
            jobs.append(JobFile(path, obstacle=refusal(error)))
    return jobs


def with_spec(cluster: Cluster, job: JobFile) -> JobFile:
    """Return a job with its spec, or with the reason why it has none."""
    try:
        parsed = replace(job, spec=job.parsed(cluster))
    except (UsageError, AgentApiError) as error:
        return replace(job, obstacle=_unparsed(job, error))
    # Nomad accepts a template whose tags are all within strings.
    if not job.rendered and (kind := unrendered(read_source(job.file).text, job.file)):
        return replace(job, obstacle=_template(job, kind))
    return parsed


def _has_cause(error: Exception, kind: str) -> bool:
    return any(cause.kind == kind for cause in causes_of(error))


def _unparsed(job: JobFile, error: Exception) -> Outcome:
    if isinstance(error, UsageError) and not job.rendered:
        with suppress(UsageError):  # a file that cannot even be read
            if kind := template_kind(read_source(job.file).text, job.file):
                return _template(job, kind)
    if "Unset variable" in str(error):
        names = ", ".join(sorted(set(re.findall(r'Unset variable "([^"]+)"', str(error)))))  # Nomad's order varies
        return _skipped(job, f"its variable {names} has no value", "see --nomad-job-var-file")
    return refusal(error)


def _template(job: JobFile, kind: str) -> Outcome:
    remedy = "name the configuration with its nomad_job in --nomad-jobs" if kind == TERRAFORM else "render it first"
    return _skipped(job, f"it is a template of {kind}", remedy)


def _skipped(job: JobFile, why: str, remedy: str) -> Outcome:
    """Such a job is called by its file's name, which the files in other directories may have too."""
    seen = f"{why}; {remedy} ({job.path})"
    return Outcome(NOT_JUDGED, seen, failures=(f"{job.path}: {why}",), reason=f"{why}; {remedy}")


def refusal(error: Exception) -> Outcome:
    """Return the outcome of a job that was not accepted."""
    text = error.message if isinstance(error, AgentApiError) else str(error)
    lacking = isinstance(error, WriteRefused) or _has_cause(error, ID_TAKEN) or _LACKING.search(text)
    return Outcome(NOT_JUDGED if lacking else FAILS, f"Nomad rejects it: {text}" if text != str(error) else text)
