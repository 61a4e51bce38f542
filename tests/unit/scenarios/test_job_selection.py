"""Which jobs of a declared cluster a review runs, in which rounds, and what it requires of them."""

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from nomad_testkit.errors import CheckFailed
from nomad_testkit.events import JobEvent
from nomad_testkit.scenarios.jobs import rounds
from nomad_testkit.scenarios.jobs.base_versions import paired
from nomad_testkit.scenarios.jobs.options import JobOptions
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, WORKS, Outcome
from nomad_testkit.scenarios.jobs.rows import Row
from nomad_testkit.scenarios.jobs.selection import concerned, in_order, with_needed
from nomad_testkit.scenarios.jobs.sources import JobFile


def job(name, *looks_up, service=None, image="1", file=None):
    templates = [{"EmbeddedTmpl": f'{{{{ service "{one}" }}}}'} for one in looks_up]
    task = {"Name": "t", "Config": {"image": image}, "Templates": templates}
    group = {"Name": "g", "Services": [{"Name": service or name}], "Tasks": [task]}
    return JobFile(Path(file or name), spec={"ID": name, "Type": "service", "TaskGroups": [group]})


BASE = [job("db"), job("api", "db"), job("web", "api", "cache"), job("cache"), job("proxy", "web"), job("other")]


def chosen(jobs):
    marked, deleted = paired(jobs, BASE)
    every = [*marked, *deleted]
    return sorted(one.path for one in with_needed(concerned(every), every))


def changed(*jobs, without=""):
    return list({one.path: one for one in (*BASE, *jobs) if one.path != without}.values())


@pytest.mark.parametrize(
    ("jobs", "expected"),
    [
        (BASE, ""),
        (changed(job("other", image="2")), "other"),
        (changed(job("new")), "new"),
        (changed(job("db", image="2")), "api db"),
        (changed(job("api", "db", image="2")), "api cache db web"),
        (changed(job("db", service="renamed")), "api db"),
        (changed(without="db"), "api db"),
        (changed(job("web", "api")), "api cache db proxy web"),
        (changed(JobFile(Path("db"))), "db"),
        (changed(job("db", file="moved"), without="db"), ""),
        (changed(job("store", service="db", file="db")), "api db db"),
        (changed(without="other"), ""),
        (changed(job("db", file="prod/db")), "api prod/db"),
    ],
)
def test_a_review_runs_what_its_change_concerns(jobs, expected):
    assert chosen(jobs) == expected.split()


def test_a_job_comes_after_those_that_it_needs():
    jobs = [*BASE, job("hen", "egg", "db"), job("egg", "hen")]
    waves = [sorted(one.path for one in wave) for wave in in_order(jobs)]
    assert waves == [["cache", "db", "other"], ["api", "egg", "hen"], ["web"], ["proxy"]]


def row_of(file, outcome):
    return Row(cast("Any", SimpleNamespace(source=file)), outcome)


def test_a_job_that_was_crowded_out_gets_another_round_with_those_that_need_it(monkeypatch):
    ran = []

    class Proved:
        def __init__(self, *_):
            self.prove_first = bool

        def running(self, files):
            ran.append(sorted(names := [one.path for one in files]))
            outcomes = {"huge": Outcome(NOT_JUDGED, "", is_crowded_out=True)}
            if "other" in names:
                outcomes |= {"db": outcomes["huge"], "api": Outcome(NOT_JUDGED, "")}
            self.rows = [row_of(one, outcomes.get(one.path, Outcome(WORKS, ""))) for one in files]
            return nullcontext(self)

    monkeypatch.setattr(rounds, "UpdatedJobs", Proved)
    jobs = [job("other"), job("db"), job("api", "db", "cache"), job("cache"), job("huge")]
    rows: list[Any] = rounds.Rounds(cast("Any", SimpleNamespace(has=lambda _: False)), jobs, 0, JobOptions()).run()
    assert ran == [["api", "cache", "db", "huge", "other"], ["api", "cache", "db", "huge"], ["huge"]]
    assert sorted(row.submission.source.path for row in rows if row.before.state == WORKS) == [
        "api",
        "cache",
        "db",
        "other",
    ]
    assert len(rows) == len(jobs)


@pytest.mark.parametrize(
    ("states", "least", "message"),
    [
        ([WORKS, NOT_JUDGED], 0.0, ""),
        ([NOT_JUDGED], 0.0, "0 of 1 jobs judged"),
        ([], 0.0, "0 of 0 jobs judged"),
        ([], None, ""),
        ([WORKS, NOT_JUDGED], 80.0, "expected 80% or more"),
        ([FAILS], 0.0, "the job 0 fails"),
    ],
)
def test_a_run_has_to_judge_a_job(states, least, message):
    events = [JobEvent("", str(n), str(n), "", "", one, "why", failed=one == FAILS) for n, one in enumerate(states)]
    with pytest.raises(CheckFailed, match=message) if message else nullcontext():
        rounds.require_judged(events, least)
