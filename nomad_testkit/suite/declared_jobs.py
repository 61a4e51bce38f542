"""The test of a project's jobs on the cluster that it has declared. A review runs only some of them."""

from collections.abc import Sequence

import pytest

from nomad_testkit import Cluster, Settings
from nomad_testkit.baseline.record import JOB_SPECS
from nomad_testkit.events import emit
from nomad_testkit.plugin.baseline_hooks import baseline_of, tell
from nomad_testkit.plugin.night_request import JOB_LEFT, request_of
from nomad_testkit.results.result import JOB, PASSED
from nomad_testkit.scenarios.jobs.rounds import Rounds, require_judged, run_chosen
from nomad_testkit.scenarios.jobs.rows import Row
from nomad_testkit.scenarios.jobs.selection import checksums_of, concerned, with_needed
from nomad_testkit.scenarios.jobs.sources import JobFile
from nomad_testkit.scenarios.jobs.submission import Submission
from nomad_testkit.suite.own_jobs import all_jobs, job_options, provide_for


def judge_declared_jobs(request: pytest.FixtureRequest, cluster: Cluster, settings: Settings) -> None:
    """Run and judge the jobs, and report those that are left to the night. Raises CheckFailed."""
    __tracebackhide__ = True
    every, asked, base = all_jobs(cluster, settings), request_of(request.config), baseline_of(request.config)
    job_options(request, settings, every).require_known({job.written_id() for job in every})

    def run(jobs: Sequence[JobFile]) -> list[Row]:
        provide_for(request, cluster, jobs)
        return Rounds(cluster, jobs, settings.job_settle_time, job_options(request, settings, every)).run()

    chosen, edited, worked = every, set[str](), set[str]()
    if asked.is_branch and base and (earlier := base.views.get(JOB_SPECS, {}).get(JOB_SPECS)):
        checksums = checksums_of(every, settings.jobs)
        edited = {path for path, _ in checksums.items() - earlier.definitions.items()}
        worked = {one.subject for one in base.results if one.kind == JOB and one.outcome == PASSED}
        if asked.may_leave_jobs:
            chosen = with_needed(concerned(every, checksums, earlier), every)

    def is_blamed(row: Row) -> bool:
        own = row.submission
        return own.name in worked or (own.source is not None and own.source.path in edited)

    rows = run_chosen(run, chosen, every, is_blamed)
    ran = [row.submission.source for row in rows]
    left = [Submission(cluster, job).name for job in every if job not in ran]
    tell(request.node, JOB_LEFT, left)
    events = [row.event(cluster, "") for row in rows]
    for event in events:
        emit(event)
    require_judged(events, None if left else settings.job_min_judged or 0.0)
