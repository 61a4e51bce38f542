"""The project's jobs in the session of a review's branch: each with its version on the base."""

from collections.abc import Sequence
from contextlib import chdir
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from nomad_testkit import Cluster, Settings
from nomad_testkit.baseline.record import JOB_SPECS, SUITES, UNPROVIDED, Group, Record
from nomad_testkit.baseline.record_files import read_record, write_record
from nomad_testkit.baseline.sources.jobs import job_sections
from nomad_testkit.baseline.views.jobs import ADDRESS, is_edited, jobs_in, origin_of
from nomad_testkit.events import JobEvent
from nomad_testkit.jobs.lookups import data_named_by
from nomad_testkit.plugin.baseline_hooks import baseline_of
from nomad_testkit.plugin.night_request import BaseRequest, request_of
from nomad_testkit.provision.terraform.jobs import RenderedJob, planned_jobs
from nomad_testkit.provision.terraform.stored import as_stored
from nomad_testkit.results.of_events import of_job
from nomad_testkit.results.result import JOB, NOT_JUDGED, Result
from nomad_testkit.results.verdict import remembered
from nomad_testkit.scenarios.jobs.base_versions import BaseJobs, with_base_versions
from nomad_testkit.scenarios.jobs.rows import Row
from nomad_testkit.scenarios.jobs.selection import checksums_of
from nomad_testkit.scenarios.jobs.sources import Change, JobFile, with_spec
from nomad_testkit.scenarios.jobs.submission import Submission
from nomad_testkit.scenarios.jobs.unprovided import described_datum
from nomad_testkit.scenarios.jobs.updates import UpdateRow
from nomad_testkit.scenarios.jobs.view import job_view
from nomad_testkit.suite.own_jobs import job_of_resource


def with_changes(
    request: pytest.FixtureRequest, cluster: Cluster, settings: Settings, jobs: Sequence[JobFile]
) -> list[JobFile]:
    """In a review, mark the new and the edited jobs, and add the deleted ones."""
    base = request_of(request.config).base
    if base is None or not cluster.has("dedicated"):
        return list(jobs)
    of_base = BaseJobs.of(base.folder, base.paths, base.var_files)
    files = with_base_versions([job for job in jobs if not job.is_resource], of_base, partial(with_spec, cluster))
    resources = [job for job in jobs if job.is_resource]
    templates = {job.template for job in resources}
    files = [job for job in files if Path(job.path).resolve() not in templates]  # the base has them as files too
    return [*_with_earlier_resources(request, cluster, settings, base, resources), *files]


def _with_earlier_resources(
    request: pytest.FixtureRequest, cluster: Cluster, settings: Settings, base: BaseRequest, jobs: Sequence[JobFile]
) -> list[JobFile]:
    """Give Terraform's edited jobs their base's versions. That takes a plan, so the baseline says which they are."""
    recorded = jobs_in(baseline_of(request.config) or Record({})) or {}
    if not recorded:
        return list(jobs)
    addresses = {
        str(facts[ADDRESS]): str(recorded[section].get(ADDRESS))
        for section, facts in job_view(cluster, [job for job in jobs if job.spec]).sections.items()
        if section in recorded and is_edited(recorded[section], facts)
    }
    if not addresses:
        return list(jobs)
    configuration = Path(base.configuration) if base.configuration else None
    var_files = as_stored(settings, configuration).var_file if configuration else ()
    rendered = {
        one.address: one for one in planned_jobs(cluster, list(map(Path, base.paths)), configuration, var_files)
    }

    def with_earlier(job: JobFile) -> JobFile:
        if job.path not in addresses:
            return job
        missing = RenderedJob(addresses[job.path], "", {}, None, "a plan of the base does not render it")
        earlier = job_of_resource(cluster, rendered.get(missing.address, missing))
        if earlier.spec and earlier.key != job.key:  # its id has a value that only the apply knows
            earlier = job_of_resource(cluster, missing)
        return replace(job, change=Change.EDITED, earlier=replace(earlier, folder=Path(base.folder)))

    return list(map(with_earlier, jobs))


def record_of_base(cluster: Cluster, base: BaseRequest, jobs: Sequence[JobFile], branch: Record) -> Record:
    """Record the base's job files, given those `with_changes` and the branch's record, which has the unchanged ones."""
    view = branch.views[JOB_SPECS][JOB_SPECS]
    changed = {job.path for job in jobs if job.change in (Change.NEW, Change.EDITED)}
    own = [job.earlier or job for job in jobs if job.earlier or job.change == Change.DELETED]
    with chdir(base.folder):
        sections = job_view(cluster, own).sections
    same = {section: facts for section, facts in view.sections.items() if origin_of(facts) not in changed}
    definitions = {path: checksum for path, checksum in view.definitions.items() if path not in changed}
    group = Group({**same, **sections}, definitions={**definitions, **checksums_of(own)})
    return replace(branch, views={JOB_SPECS: {JOB_SPECS: group}})


def data_of_base(jobs: Sequence[JobFile]) -> set[str]:
    """Describe the keys, variables and secrets that any job of the base reads."""
    specs = [old.spec for job in jobs if job.change != Change.NEW and (old := job.earlier or job).spec]
    return {described_datum(datum, spec) for spec in specs if spec for datum in data_named_by(spec)}


def add_results_of_base(cluster: Cluster, file: Path, jobs: Sequence[JobFile], rows: Sequence[Row]) -> None:
    """Add what the base's versions have shown to their record, so that the verdict can compare the two sides."""
    events: list[JobEvent] = []
    for row in rows:
        source = row.submission.source
        if isinstance(row, UpdateRow) and row.on_base:
            events.append(row.on_base)
        elif source and not source.change:
            events.append(row.event(cluster, ""))
    sections = job_sections(events)
    sections[UNPROVIDED] |= dict.fromkeys(data_of_base(jobs), True)
    results = remembered([result for event in events for result in of_job(event)])
    # The verdict asks whether each is really deleted, and not only missing from the settings.
    gone = [Submission(cluster, job).name for job in jobs if job.change == Change.DELETED and job.spec]
    results += [Result(JOB, name, NOT_JUDGED) for name in gone]
    write_record(replace(read_record(file), groups={SUITES: Group(sections)}, results=results), file)
