"""Tell a review's session where the base's jobs are, and decide whether any job has to run."""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

from nomad_testkit.downloads.agents.sources import get_agent
from nomad_testkit.errors import UsageError
from nomad_testkit.events import Progress
from nomad_testkit.jobs.files import assignments, check_var_files, read_source
from nomad_testkit.jobs.parsing import convert_with_values
from nomad_testkit.jobs.search import has_job_resources, job_configurations, job_files
from nomad_testkit.jobs.var_files import declared_by, job_variables_in
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.review.inputs import Change
from nomad_testkit.nightly.review.tree import Repository
from nomad_testkit.plugin.example_jobs import jobs_of_example
from nomad_testkit.plugin.night_request import BaseRequest, Environment
from nomad_testkit.scenarios.jobs.base_versions import BaseJobs, Parser, with_base_versions
from nomad_testkit.scenarios.jobs.selection import needs, specifications_checksum
from nomad_testkit.scenarios.jobs.sources import Change as JobChange
from nomad_testkit.scenarios.jobs.sources import JobFile, refusal, unparsed_jobs
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import IniFiles


def has_jobs(example: ExampleRun) -> bool:
    """Return whether an example's suites run any job of the project."""
    project, plan = example.planned
    if not (plan.example and plan.deploys):
        return False
    return bool(project.settings.jobs or jobs_of_example(plan.example)) or has_job_resources(plan.example.folder)


def needs_no_base_night(example: ExampleRun, change: Change, repository: Repository) -> bool:
    """Return whether all that a review compares is job files, whose base's versions its own session can run."""
    project, plan = example.planned
    settings = project.settings
    if not (plan.has_only_jobs and has_jobs(example)) or settings.tests or settings.baseline:
        return False
    may_render = any(map(repository.rule.may_render_jobs, change.files))
    return not (may_render or (_has_resources(settings) and not change.has_same_job_setup))


def _has_resources(settings: Settings) -> bool:
    return any(folder for path in settings.jobs for folder in job_configurations(path.absolute()))


def base_request(example: ExampleRun, change: Change, repository: Repository, checkout: Path) -> BaseRequest:
    """Locate the jobs and var files of a checkout of the base. Raise UsageError for a var file that no job can take."""
    (project, plan), top = example.planned, repository.top
    settings = project.settings

    def moved(path: Path) -> Path:
        path = Path(os.path.normpath(path.absolute()))
        return checkout / path.relative_to(top) if path.is_relative_to(top) else path

    (folder := moved(Path.cwd())).mkdir(parents=True, exist_ok=True)
    paths = _of_base(settings, "jobs", folder, moved) or list(map(moved, jobs_of_example(plan.example)))
    var_files = _of_base(settings, "job_var_file", folder, moved)
    environments = []
    # A further example has its own var files, which the rule knows.
    unread = [] if example.name else [top / name for name in change.files if not repository.rule.readers_of(name)]
    for file in _var_files_among(unread, settings, moved):
        own, earlier = _with(file, settings.job_var_file, moved(file)), _with(moved(file), var_files, file)
        check_var_files(own, job_files(settings.jobs))
        is_new = not moved(file).exists()
        environments.append(Environment(os.path.relpath(file), _texts(own), None if is_new else _texts(earlier)))
    return BaseRequest(str(folder), _texts(paths), _texts(var_files), environments)


def _of_base(settings: Settings, name: str, folder: Path, moved: Callable[[Path], Path]) -> list[Path]:
    """Return the paths of a setting as the base has them: an option or a variable applies to both sides."""
    if not settings.source(name).startswith(("option", "environment")):
        with suppress(UsageError):  # the branch may repair the file
            texts, file = IniFiles.find(folder).get(f"nomad_{name}")
            return [Path(os.path.normpath(file.parent / Path(text).expanduser())) for text in texts]
    return list(map(moved, getattr(settings, name)))


def _var_files_among(files: Sequence[Path], settings: Settings, moved: Callable[[Path], Path]) -> list[Path]:
    """List the var files of the jobs. The base's version counts too, since the branch may have broken one."""
    declared = declared_by(job_files(settings.jobs)) if files else set()
    existing = filter(Path.is_file, files)
    return [file for file in existing if job_variables_in(file, declared) or job_variables_in(moved(file), declared)]


def _with(file: Path, var_files: Sequence[Path], other_version: Path) -> list[Path]:
    """Put another environment's var file in the place of the one with the most similar keys, or else last."""
    keys = _keys_of(file) | _keys_of(other_version)

    def likeness(other: Path) -> tuple[float, bool]:
        own = _keys_of(other)
        return len(keys & own) / (len(keys | own) or 1), other.name == file.name or other.parent == file.parent

    alike = [other for other in var_files if keys & _keys_of(other)]
    replaced = max(reversed(alike), key=likeness, default=None)
    return [file if other == replaced else other for other in var_files] if replaced else [*var_files, file]


def _keys_of(file: Path) -> set[str]:
    with suppress(UsageError):  # one side may not have it
        return set(assignments(file))
    return set()


def _texts(paths: Sequence[Path]) -> list[str]:
    return [str(path.absolute()) for path in paths]


def has_same_specifications(settings: Settings, base: BaseRequest) -> bool:
    """Return whether the variables, policies and volumes among the jobs are the base's. Raise OSError."""
    earlier = [path for path in map(Path, base.paths) if path.parent.is_dir() or "*" in str(path)]
    return specifications_checksum(settings.jobs) == specifications_checksum(earlier)


def removed_if_none_runs(settings: Settings, base: BaseRequest, progress: Progress) -> list[str] | None:
    """Return the ids of the deleted jobs if no job is new or edited, and none needs a deleted one; otherwise None.

    Raise TestkitError and OSError.
    """
    nomad = cache(lambda: settings.nomad_binary or get_agent("nomad", settings.nomad_version, progress=progress).path)
    parse: Parser = partial(_parsed, nomad)
    removed = []
    for var_files, of_base in _sides(settings, base):
        every = with_base_versions(unparsed_jobs(settings.jobs, var_files), of_base, parse)
        deleted = [job for job in every if job.change == JobChange.DELETED]
        jobs = [job for job in every if job.change != JobChange.DELETED]
        # A file that is still there may only be too broken to count as a job.
        if any(job.change for job in jobs) or any(not job.spec or os.path.lexists(job.path) for job in deleted):
            return None
        if deleted and _has_resources(settings):  # only a session renders what these look up
            return None
        if deleted and any(needs(job, gone) for job in map(parse, jobs) for gone in deleted):
            return None
        removed += [job.written_id() for job in deleted]
    return sorted(set(removed))


def _sides(settings: Settings, base: BaseRequest) -> Iterator[tuple[Sequence[Path], BaseJobs]]:
    """Yield the branch's var files and the base's jobs, for each environment."""
    yield settings.job_var_file, BaseJobs.of(base.folder, base.paths, base.var_files)
    for one in base.environments:
        yield list(map(Path, one.var_files)), BaseJobs.of(base.folder, base.paths, one.var_files_of_base)


def _parsed(nomad: Callable[[], Path], job: JobFile) -> JobFile:
    """Parse a job without a cluster."""
    try:
        source = read_source(job.source)
        return replace(job, spec=source.json() or convert_with_values(nomad(), source, job.variables))
    except UsageError as error:
        return replace(job, obstacle=refusal(error))
