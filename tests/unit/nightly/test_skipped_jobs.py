"""The verdict groups skipped jobs by their cause."""

from dataclasses import replace

import pytest
from support.fakes.judged_nights import closing_lines, judged_night

from nomad_testkit.errors import AgentSourceError
from nomad_testkit.events import JobEvent
from nomad_testkit.nightly.session import launcher
from nomad_testkit.operations import vault
from nomad_testkit.report.model import RunReport
from nomad_testkit.results.acceptances import accept_command, utc_today
from nomad_testkit.results.of_errors import failures_of
from nomad_testkit.results.of_events import of_job
from nomad_testkit.results.result import JOB, PASSED, Result
from nomad_testkit.results.verdict import judge
from nomad_testkit.scenarios.jobs.rows import none_judged

DENIAL = "the registry r.example denied access: authentication required"
WAITS = "it waits for a key"
WORKS = JobEvent("nt-1", "fine", "", "", "", "works", "")


def denied(job):
    row = replace(WORKS, job=job, after="not judged", cause=DENIAL, failures=("its image cannot be pulled",))
    return replace(row, obstacle=DENIAL, remedy="Log in.")


def waiting(job):
    return replace(WORKS, job=job, after="not judged", cause=f"Missing: kv({job})", failures=(WAITS,))


def lines_of(rows, *, worked=(), edited=()):
    results = [*(result for row in rows for result in of_job(row)), *none_judged(rows)]
    earlier = [Result(JOB, job, PASSED) for job in worked]
    tested = launcher.Tested(0, RunReport("passed", 0, 1, (), jobs=rows))
    return closing_lines(judged_night(tested, judge((), results, earlier, (), utc_today(), edited)))


@pytest.mark.parametrize("others", [[], [WORKS]])
def test_a_denial_is_one_entry_and_no_regression(others):
    lines = lines_of([denied("db"), denied("shop"), *others], worked=["db"], edited=["shop"])
    assert lines[0] == "failed: nothing broke, but 2 jobs cannot be judged; it must not ship"
    assert [line for line in lines if "registry" in line or "remedy" in line or "regression" in line] == [
        f"failure: {DENIAL}; 2 jobs cannot be judged: db, shop",
        "   remedy: Log in.",
    ]


def test_a_green_verdict_has_a_line_for_each_cause():
    lines = lines_of([waiting("a"), denied("b"), waiting("c"), WORKS])
    assert [line for line in lines if "of 4 jobs" in line and line.startswith("not tested")] == [
        f"not tested: 1 of 4 jobs: b ({DENIAL}. Log in.)",
        f"not tested: 2 of 4 jobs: a, c ({WAITS})",
    ]


def test_many_new_jobs_with_one_cause_are_one_entry():
    lines = lines_of([*map(waiting, "abc"), WORKS], edited="abc")
    assert [line for line in lines if line.startswith("failure")] == [
        f"failure: 3 jobs are new or changed, and cannot be judged: a, b, c ({WAITS})"
    ]
    assert "   also: a: Missing: kv(a)" in lines


def test_jobs_that_fail_for_one_reason_are_one_entry():
    unset = replace(WORKS, after="fails", failed=True, cause="long", reason="its variable tag has no value")
    lines = lines_of([replace(unset, job="a"), replace(unset, job="b"), replace(unset, job="c", reason="it is odd")])
    assert [line.partition(" [")[0] for line in lines if line.startswith(("failure", "failed"))] == [
        "failed: 2 failures: 2 jobs; it must not ship",
        "failure: 2 jobs fail alike (a, b): its variable tag has no value",
        "failure: job c fails: it is odd",
    ]


def test_a_machine_without_vault_cannot_be_accepted(monkeypatch):
    def get_vault(progress):
        raise AgentSourceError("vault 1.21.4 is not available")

    monkeypatch.setattr(vault, "get_vault", get_vault)
    with pytest.raises(AgentSourceError) as raised:
        vault._binary(print)
    (failure,) = failures_of(raised.value, "test_jobs")
    assert (failure.cause, failure.is_fatal, accept_command([failure])) == ("vault 1.21.4 is not available", True, "")
