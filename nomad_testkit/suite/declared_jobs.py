"""The test of a project's jobs on the cluster that it has declared. A review runs only some of them."""

from dataclasses import replace
from pathlib import Path

import pytest

from nomad_testkit import Cluster, Settings
from nomad_testkit.events import emit
from nomad_testkit.plugin.baseline_hooks import acceptances_of, tell
from nomad_testkit.plugin.night_request import JOB_LEFT, request_of
from nomad_testkit.results.acceptances import inherited
from nomad_testkit.results.of_events import failures_on_base
from nomad_testkit.scenarios.jobs.rounds import Rounds, require_judged
from nomad_testkit.scenarios.jobs.selection import concerned, left_out, with_needed
from nomad_testkit.scenarios.jobs.sources import Change
from nomad_testkit.scenarios.jobs.submission import Submission
from nomad_testkit.suite.other_environments import in_other_environments, without_repeats
from nomad_testkit.suite.own_jobs import all_jobs, job_options, provide_for
from nomad_testkit.suite.reviewed_jobs import add_results_of_base, data_of_base, with_changes


def judge_declared_jobs(request: pytest.FixtureRequest, cluster: Cluster, settings: Settings) -> None:
    """Run and judge the jobs, and report those that are left to the night. Raises CheckFailed."""
    __tracebackhide__ = True
    asked, jobs = request_of(request.config), all_jobs(cluster, settings)
    job_options(request, settings, jobs).require_known({job.written_id() for job in jobs})
    every = with_changes(request, cluster, settings, jobs)
    current = [job for job in every if job.change != Change.DELETED]
    chosen = with_needed(concerned(every) if asked.may_leave_jobs else current, every)
    record = Path(asked.base.record) if asked.base and asked.base.record else None

    of_others = in_other_environments(request, cluster, settings)
    provide_for(request, cluster, chosen)
    options = replace(job_options(request, settings, jobs), left_out=left_out(chosen, every))
    if record:
        options = replace(options, unprovided_before=data_of_base(every))
    rows = Rounds(cluster, chosen, settings.job_settle_time, options).run()
    rows += without_repeats(cluster, of_others, [row.event(cluster, "") for row in rows])
    if record and record.exists():
        add_results_of_base(cluster, record, every, rows)

    left = [Submission(cluster, job).name for job in current if job not in chosen]
    tell(request.node, JOB_LEFT, left)
    events = [row.event(cluster, "") for row in rows]
    for event in events:
        emit(event)
    if asked.may_leave_jobs:
        acceptances_of(request.config).extend(inherited(failures_on_base(events)))
    require_judged(events, None if left else settings.job_min_judged or 0.0)
