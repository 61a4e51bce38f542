"""Update the jobs once more for each var file that a review's branch has edited, and that the settings do not name."""

import logging
import shlex
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

import pytest

from nomad_testkit import Cluster, Settings
from nomad_testkit.events import JobEvent, emit
from nomad_testkit.plugin.baseline_hooks import tell
from nomad_testkit.plugin.night_request import ENVIRONMENT_TESTED, request_of
from nomad_testkit.results.of_events import of_job
from nomad_testkit.results.result import Result
from nomad_testkit.scenarios.jobs.base_versions import BaseJobs, with_base_versions
from nomad_testkit.scenarios.jobs.misfits import declared_example
from nomad_testkit.scenarios.jobs.outcome import WORKS
from nomad_testkit.scenarios.jobs.rounds import Rounds
from nomad_testkit.scenarios.jobs.rows import Row
from nomad_testkit.scenarios.jobs.selection import concerned, left_out, with_needed
from nomad_testkit.scenarios.jobs.sources import read_jobs, with_spec
from nomad_testkit.scenarios.jobs.updates import UpdateRow
from nomad_testkit.suite.own_jobs import job_options, provide_for

logger = logging.getLogger(__name__)


def in_other_environments(request: pytest.FixtureRequest, cluster: Cluster, settings: Settings) -> list[Row]:
    """Run the jobs that the change concerns there, and return the rows of those that it has affected."""
    __tracebackhide__ = True
    base = request_of(request.config).base
    if base is None or not cluster.has("dedicated"):
        return []
    rows: list[Row] = []
    for environment in base.environments:
        logger.info("jobs: testing the values of %s", environment.name)
        jobs = read_jobs(cluster, settings.jobs, environment.var_files)
        of_base = BaseJobs.of(base.folder, base.paths, environment.var_files_of_base)
        jobs = with_base_versions(jobs, of_base, partial(with_spec, cluster))
        every = [job.in_environment(environment.name) for job in jobs]
        chosen = with_needed(concerned(every), every)
        if not chosen:
            continue
        provide_for(request, cluster, chosen)
        options = replace(job_options(request, settings, every), left_out=left_out(chosen, every))
        rows += filter(_is_affected, Rounds(cluster, chosen, settings.job_settle_time, options).run())
        tell(request.node, ENVIRONMENT_TESTED, [environment.name])
        if not settings.job_pre_script:  # which may have filled them
            _empty_host_volumes(cluster)
    return rows


def _is_affected(row: Row) -> bool:
    """Return whether a job has changed, or has worked until another one did."""
    has_worked_on_base = isinstance(row, UpdateRow) and row.on_base is not None and row.on_base.after == WORKS
    return bool(row.submission.source and row.submission.source.change) or (has_worked_on_base and not row.has_worked)


def _empty_host_volumes(cluster: Cluster) -> None:
    """Remove what one environment has written to the declared volumes, since the next one has its own data."""
    example = declared_example(cluster)
    clients = example.declared.clients.values() if example and example.declared else ()
    declared = {name for client in clients for name in client.host_volumes}
    for host in cluster.nomad_clients if declared else ():
        volumes = host.nomad.agent()["config"]["Client"].get("HostVolumes") or ()
        if paths := [volume["Path"] for volume in volumes if volume["Name"] in declared]:
            host.run(shlex.join(["find", *paths, "-mindepth", "1", "-delete"]), sudo=True)


def without_repeats(cluster: Cluster, rows: Sequence[Row], own: Sequence[JobEvent]) -> list[Row]:
    """Leave out each row that only repeats one with the settings' values, so that a mistake is listed once."""

    def findings(event: JobEvent) -> tuple[object, ...]:
        return event.file, event.after, event.failures, event.statuses, event.unprovided, bool(event.why_fresh)

    known = list(map(findings, own))
    return [row for row in rows if findings(row.event(cluster, "")) not in known]


def reported(cluster: Cluster, rows: Sequence[Row]) -> list[Result]:
    """Emit some rows, and return their failures."""
    events = [row.event(cluster, "") for row in rows]
    for event in events:
        emit(event)
    return [result for event in events if event.failed for result in of_job(event)]
