"""Pair the jobs of a review's branch with their versions on its base."""

import json
from collections.abc import Callable, Sequence
from contextlib import chdir, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from nomad_testkit.errors import UsageError
from nomad_testkit.files.git.command import repository_of
from nomad_testkit.jobs.files import needs_program, read_source
from nomad_testkit.jobs.search import has_jobs
from nomad_testkit.scenarios.jobs.sources import Change, JobFile, unparsed_jobs

Parser = Callable[[JobFile], JobFile]
"""Gives a job its spec, or the reason why it has none."""


@dataclass(frozen=True)
class BaseJobs:
    """The jobs in a checkout of the base; `folder` corresponds to the current directory."""

    folder: Path
    paths: Sequence[Path]
    var_files: Sequence[Path]

    @classmethod
    def of(cls, folder: str, paths: Sequence[str], var_files: Sequence[str] | None) -> BaseJobs:
        """Return those of one environment. `var_files` is None for one that the base does not have."""
        if var_files is None:
            return cls(Path(folder), (), ())
        return cls(Path(folder), list(map(Path, paths)), list(map(Path, var_files)))

    def unparsed(self) -> list[JobFile]:
        """List its jobs. The branch may have added a path or a var file, which the base then does not have."""
        with chdir(self.folder):
            jobs = unparsed_jobs(filter(has_jobs, self.paths), [file for file in self.var_files if file.is_file()])
        return [replace(job, folder=self.folder) for job in jobs]

    def parsed(self, jobs: Sequence[JobFile], parse: Parser) -> list[JobFile]:
        """Parse some of its jobs, with the base's own version of each file that they read."""
        with chdir(self.folder):
            return [job if job.obstacle else parse(job) for job in jobs]


def has_same_inputs(job: JobFile, other: JobFile | None) -> bool:
    """Return whether two versions of a job file are certain to be parsed alike."""
    if other is None or job.variables != other.variables:
        return False
    with suppress(UsageError):
        source = read_source(job.source)
        return source.text == read_source(other.source).text and not needs_program(source, {}, (), {})
    return False


def content_of(job: JobFile) -> str:
    """Return a job as parsed, or else its text, in a form that does not depend on the place of its checkout."""
    folder = job.folder or Path.cwd()
    top = repository_of(folder) or folder
    if job.spec:
        return json.dumps(job.spec, sort_keys=True).replace(f"{top}/", "./")
    with suppress(UsageError):  # its row says why it cannot be read
        return (read_source(job.source).text + job.variables).replace(f"{top}/", "./")
    return ""


def with_base_versions(jobs: Sequence[JobFile], base: BaseJobs, parse: Parser) -> list[JobFile]:
    """Mark the jobs that are new or edited, and add the deleted ones. Only what may differ is parsed."""
    today = {job.path: job for job in jobs}
    old = base.unparsed()
    same = {job.path for job in old if has_same_inputs(job, today.get(job.path))}
    others = base.parsed([job for job in old if job.path not in same], parse)
    differing = [job if job.spec or job.obstacle else parse(job) for job in jobs if job.path not in same]
    marked, deleted = paired(differing, others)
    today |= {job.path: job for job in marked}
    return [*today.values(), *deleted]


def paired(jobs: Sequence[JobFile], of_base: Sequence[JobFile]) -> tuple[list[JobFile], list[JobFile]]:
    """Return the jobs, each with its change, and those that only the base has.

    A job is the same one if it keeps its namespace and id, in whichever file. One that cannot be parsed has only that.
    """

    def is_in_place(job: JobFile, old: JobFile) -> bool:
        return job.path == old.path and (job.key == old.key or not (job.spec and old.spec))

    def has_moved(job: JobFile, old: JobFile) -> bool:
        return job.key == old.key if job.spec else content_of(job) == content_of(old)

    left, earlier = list(of_base), dict[str, JobFile]()
    for is_same_job in (is_in_place, has_moved):
        for job in (job for job in jobs if job.path not in earlier):
            if old := next((old for old in left if is_same_job(job, old)), None):
                earlier[job.path] = old
                left.remove(old)
    marked = [_marked(job, earlier.get(job.path)) for job in jobs]
    return marked, [replace(old, change=Change.DELETED) for old in left]


def _marked(job: JobFile, earlier: JobFile | None) -> JobFile:
    if earlier is None:
        return replace(job, change=Change.NEW)
    if content_of(job) == content_of(earlier):
        return job
    return replace(job, change=Change.EDITED, earlier=earlier)
