"""Choose the jobs that a change concerns: the edited ones, those that look them up, and all that these need."""

import json
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from nomad_testkit.baseline.record import Facts, Group
from nomad_testkit.baseline.views.job_services import looks_up, service_facts
from nomad_testkit.baseline.views.jobs import origin_of
from nomad_testkit.baseline.wording import checksum
from nomad_testkit.errors import UsageError
from nomad_testkit.files.git.command import repository_of
from nomad_testkit.jobs.files import read_source
from nomad_testkit.jobs.lookups import commanded_jobs
from nomad_testkit.jobs.search import files_among
from nomad_testkit.jobs.specifications import specifications
from nomad_testkit.scenarios.jobs.sources import JobFile

SPECIFICATIONS = "the specifications"
DIGITS = 6
"""Those of a checksum: too few to reveal a secret in a job."""


def checksums_of(jobs: Iterable[JobFile], paths: Sequence[Path]) -> dict[str, str]:
    """Return a checksum of each job as parsed, by its path, and one of the specifications among `paths`."""
    top = repository_of(Path.cwd()) or Path.cwd()  # a review's base is in another directory
    found = {job.path: checksum(_content(job).replace(f"{top}/", "./"), DIGITS) for job in jobs}
    texts = sorted(one.file.read_text(errors="replace") for one in specifications(files_among(paths)))
    return {**found, SPECIFICATIONS: checksum("\n".join(texts), DIGITS)}


def _content(job: JobFile) -> str:
    if job.spec:
        return json.dumps(job.spec, sort_keys=True)
    with suppress(UsageError):  # its row says why it cannot be read
        return read_source(job.source).text + job.variables
    return ""


def concerned(jobs: Sequence[JobFile], checksums: Mapping[str, str], earlier: Group) -> list[JobFile]:
    """List the jobs that differ from an earlier record, and those that look up one that differs or is gone."""
    if checksums[SPECIFICATIONS] != earlier.definitions.get(SPECIFICATIONS):
        return list(jobs)
    paths = {path for path, _ in checksums.items() ^ earlier.definitions.items()}
    edited = [job for job in jobs if job.path in paths]
    former = [facts for facts in earlier.sections.values() if origin_of(facts) in paths]

    def is_user(job: JobFile) -> bool:
        return any(needs(job, other) for other in edited) or any(looks_up(_facts(job), facts) for facts in former)

    return [*edited, *(job for job in jobs if job not in edited and is_user(job))]


def with_needed(chosen: Sequence[JobFile], every: Sequence[JobFile]) -> list[JobFile]:
    """Add the jobs that some jobs need, and those that these need in turn, but no second file of one job."""
    found = list(chosen)
    for job in found:  # which grows
        for other in every:
            if needs(job, other) and _key(other) not in map(_key, found):
                found.append(other)
    return found


def needs(job: JobFile, other: JobFile) -> bool:
    """Return whether a job looks up a service of another, or names it in a command."""
    if not (job.spec and other.spec):
        return False
    return looks_up(_facts(job), _facts(other)) or bool(commanded_jobs(job.spec, [other.spec["ID"]]))


def _key(job: JobFile) -> tuple[str, str]:
    return (job.spec.get("Namespace") or "default", job.spec["ID"]) if job.spec else ("", job.path)


def _facts(job: JobFile) -> Facts:
    return service_facts(job.spec, str) if job.spec else {}
