"""Choose the jobs that a change concerns: the edited ones, those that look them up, and all that these need."""

from collections.abc import Iterable, Sequence
from pathlib import Path

from nomad_testkit.baseline.views.job_services import looks_up
from nomad_testkit.baseline.wording import checksum
from nomad_testkit.jobs.lookups import commanded_jobs
from nomad_testkit.jobs.search import files_among
from nomad_testkit.jobs.specifications import specifications
from nomad_testkit.scenarios.jobs.base_versions import content_of
from nomad_testkit.scenarios.jobs.sources import Change, JobFile

SPECIFICATIONS = "the specifications"
DIGITS = 6
"""Those of a checksum: too few to reveal a secret in a job."""


def checksums_of(jobs: Iterable[JobFile]) -> dict[str, str]:
    """Return a checksum of each job as parsed, by its path."""
    return {job.path: checksum(content_of(job), DIGITS) for job in jobs}


def specifications_checksum(paths: Iterable[Path]) -> str:
    """Return one checksum of all specifications among some job files, directories and globs. Raises OSError."""
    texts = sorted(one.file.read_text(errors="replace") for one in specifications(files_among(paths)))
    return checksum("\n".join(texts), DIGITS)


def concerned(jobs: Sequence[JobFile]) -> list[JobFile]:
    """List the new and edited jobs, and those that look up one that is new, edited or deleted."""
    # Nomad never gets a version that it cannot parse, so the users of that job notice nothing.
    changed = [job for job in jobs if job.change and job.spec]
    edited = [job for job in jobs if job.change in (Change.NEW, Change.EDITED)]
    return [*edited, *(job for job in jobs if not job.change and any(needs(job, other) for other in changed))]


def with_needed(chosen: Sequence[JobFile], every: Sequence[JobFile]) -> list[JobFile]:
    """Add the jobs that some jobs need, and those that these need in turn, but no second file of one job."""
    found, keys = list(chosen), {job.key for job in chosen}
    for job in found:  # which grows
        for other in every:
            if other.key not in keys and needs(job, other):
                found.append(other)
                keys.add(other.key)
    return found


def left_out(chosen: Sequence[JobFile], every: Sequence[JobFile]) -> list[JobFile]:
    """List the other jobs that can run beside the chosen ones."""
    keys = {job.key for job in chosen}
    return [job for job in every if job.spec and not job.change and job.key not in keys]


def needs(job: JobFile, other: JobFile) -> bool:
    """Return whether a job looks up a service of another, or names it in a command, in either version of the two."""
    return any(_needs(one, two) for one in job.versions for two in other.versions)


def _needs(job: JobFile, other: JobFile) -> bool:
    if not (job.spec and other.spec):
        return False
    return looks_up(job.services, other.services) or bool(commanded_jobs(job.spec, [other.spec["ID"]]))


def in_order(jobs: Sequence[JobFile]) -> list[list[JobFile]]:
    """Divide jobs into waves, so that each comes after those that it needs. Jobs that need each other share one."""
    waves, pending = [], list(jobs)
    while pending:
        awaited = {job.path: with_needed([job], pending) for job in pending}
        wave = [job for job in pending if all(job in awaited[other.path] for other in awaited[job.path])] or pending
        waves.append(wave)
        pending = [job for job in pending if job not in wave]
    return waves
