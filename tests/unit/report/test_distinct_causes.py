"""Failures with one id have an entry for each cause, and one cause of many failures has one entry."""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest
from support.fakes.judged_nights import closing_lines, facts, judged_night
from support.fakes.recorded_cluster import RecordedCluster, recorded

from nomad_testkit.checks import AllocationsRunning, Broken, Check, NodesReady, require
from nomad_testkit.errors import Cause, TestkitError, headline
from nomad_testkit.nightly.accepting import chosen_failures
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.output.closing import closing_of
from nomad_testkit.nightly.output.files import write_outputs
from nomad_testkit.nightly.output.screen import LiveTests, Screen
from nomad_testkit.nightly.output.summary import summarize
from nomad_testkit.nightly.session import launcher
from nomad_testkit.report.causes import causes, last_lines
from nomad_testkit.report.model import ClusterRecord, RunReport, TestRecord
from nomad_testkit.report.results import results_of
from nomad_testkit.results.acceptances import Accepted, utc_today
from nomad_testkit.results.of_errors import failures_of
from nomad_testkit.results.result import FAILED, JOB, Result
from nomad_testkit.results.verdict import judge
from nomad_testkit.wait import Deadline, Pending, wait_until

Body = Callable[[], object]


@dataclass(frozen=True)
class Works(Check[None]):
    job: str
    seen: str = field(repr=False)
    cause: Cause | None = field(default=None, repr=False)

    @property
    def wanted(self) -> str:
        return f"{self.job} works"

    def observe(self, cluster: object) -> None:
        return None

    def judge(self, observed: None) -> Broken:
        return Broken(self.seen, self.cause)


class Answers(Works):
    pass


def checks(*some: Check[Any]) -> Body:
    return lambda: require(recorded("healthy"), *some, within=0)


def works(seen: str, job: str = "web") -> Body:
    return checks(Works(job, seen))


def waits(seen: str) -> Body:
    return lambda: wait_until("two", lambda: Pending(seen), deadline=Deadline.after(0))


def raises(error: Exception) -> Body:
    def body() -> None:
        raise error

    return body


def with_job(recording: str, job_id: str) -> RecordedCluster:
    """Load a recording, and give its job another id."""
    cluster = recorded(recording)
    renamed = json.loads(json.dumps(cluster.answers["nomad"]).replace(cluster.job.id, job_id))
    cluster.answers["nomad"].clear()
    cluster.answers["nomad"].update(renamed)
    return cluster


def runs(recording: str, job_id: str) -> Body:
    cluster = with_job(recording, job_id)
    return lambda: require(cluster, AllocationsRunning(cluster.job), within=0)


def without_nomad(job_id: str, *others: Check[Any], status: int | None = None) -> Body:
    cluster = with_job("web-running", job_id)
    job, answers = cluster.job, cluster.answers["nomad"]
    for path in {*answers, *recorded("healthy").answers["nomad"]}:
        answers[path] = {"*": {"status": status, "body": "No cluster leader"}} if status else {}
    return lambda: require(cluster, AllocationsRunning(job), *others, within=0)


def failed(*bodies: Body, place: str = "") -> RunReport:
    """Run each body as a test that is named by its number."""
    tests = []
    for number, body in enumerate(bodies):
        nodeid = f"a.py::{number}"
        with pytest.raises((TestkitError, OSError)) as caught:
            body()
        results = tuple(replace(one, tests=(nodeid,)) for one in failures_of(caught.value, place or nodeid))
        tests.append(TestRecord(nodeid, "failed", finished=True, headline=headline(caught.value), results=results))
    return RunReport("failed", 0, 1, tuple(tests))


def night_of(report: RunReport, *acceptances: Accepted) -> Night:
    return judged_night(
        tested=launcher.Tested(1, report),
        verdict=judge((), results_of(report.tests), (), acceptances, utc_today()),
    )


def groups(report: RunReport) -> list[str]:
    """Return the numbers of each entry's tests, which are the same in a session and in a night."""
    of_session = ["".join(test.nodeid[-1] for test in one.tests) for one in causes(report)]
    assert ["".join(test[-1] for test in one["tests"]) for one in facts(night_of(report))["failures"]] == of_session
    return of_session


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


DEADLINE = "job-progress-deadline"
CRASH = "web-{}.web[{}] ({}) on {} is failed: Exit Code: {}"
AGENT = Cause("agent-failed", "nomad: no data_dir")
SHOP, MAIL, DNS = Works("shop", "it timed out"), Works("mail", "its port is invalid"), Answers("dns", "it is silent")


@pytest.mark.parametrize(
    "pair",
    [
        pytest.param(lambda: (runs(DEADLINE, "web-3f9a1c"), runs("job-artifact-failed", "web-77e0b2")), id="reasons"),
        pytest.param(lambda: (runs(DEADLINE, "shop-3f9a1c"), runs(DEADLINE, "mail-77e0b2")), id="jobs"),
        pytest.param(lambda: (runs(DEADLINE, "db-15-3f9a1c"), runs(DEADLINE, "db-16-77e0b2")), id="numbered jobs"),
        pytest.param(lambda: (works("it is slow", "shop"), works("it is slow", "mail")), id="arguments"),
        pytest.param(lambda: (works("Exit Code: 1"), works("Exit Code: 2")), id="exit codes"),
        pytest.param(lambda: (works("got 503"), works("got 404")), id="statuses"),
        pytest.param(lambda: (waits("pending"), waits("dead")), id="last values"),
        pytest.param(lambda: (waits("1"), waits("3")), id="last numbers"),
        pytest.param(lambda: (waits("1.9.3"), waits("1.10.0")), id="last versions"),
        pytest.param(lambda: (raises(TestkitError("no pool-1")), raises(TestkitError("no pool-2"))), id="errors"),
        pytest.param(lambda: (without_nomad("web"), without_nomad("web", status=500)), id="outages"),
    ],
)
def test_two_causes_have_two_entries(pair: Callable[[], Sequence[Body]]) -> None:
    report = failed(*pair())
    assert groups(report) == ["0", "1"]
    assert [one.sentence for one in causes(report)] == [test.headline for test in report.tests]


@pytest.mark.parametrize(
    "pair",
    [
        pytest.param(lambda: (runs(DEADLINE, "web-3f9a1c"), runs(DEADLINE, "web-770123")), id="suffixes"),
        pytest.param(
            lambda: (
                works(CRASH.format("3f9a1c", 0, "1a2b3c4d", "clients-0", 1)),
                works(CRASH.format("abcdef", 1, "87654321", "servers-2 (i-0a1b2c3d4e, 10.0.0.7)", 1)),
            ),
            id="allocations and hosts",
        ),
        pytest.param(lambda: (works("1 of 2 are ready", "2"), works("2 of 3 are ready", "3")), id="topologies"),
        pytest.param(lambda: (waits("down for 3.5 s, 2 tries"), waits("down for 1m2s, 9 tries")), id="times"),
        pytest.param(lambda: (without_nomad("shop"), without_nomad("mail", NodesReady(2))), id="dead agent"),
        pytest.param(
            lambda: (without_nomad("shop", NodesReady(2), status=500), without_nomad("mail", status=500)), id="quorum"
        ),
        pytest.param(lambda: (checks(Works("a", "x", AGENT)), checks(Answers("b", "y", AGENT))), id="known defect"),
        pytest.param(
            lambda: (raises(TestkitError("no web-3f9a1c")), raises(TestkitError("no web-77e0b2"))), id="errors"
        ),
    ],
)
def test_one_cause_has_one_entry(pair: Callable[[], Sequence[Body]]) -> None:
    assert groups(failed(*pair())) == ["01"]


def test_errors_in_one_place_are_told_apart() -> None:
    bodies = [raises(OSError(text)) for text in ("it is busy", "it is full", "it is busy")]
    assert groups(failed(*bodies, place="the teardown")) == ["02", "1"]


@pytest.mark.parametrize(("second", "expected"), [("it crashes", ["01"]), ("it cannot be placed", ["0", "1"])])
def test_a_job_that_fails_before_and_after_a_change(second: str, expected: list[str]) -> None:
    tests = []
    for number, (when, why) in enumerate([("on this cluster", "it crashes"), ("after the reboot", second)]):
        nodeid = f"a.py::{number}"
        result = Result(JOB, "web", FAILED, f"web fails {when}: {why}", values=(f"{when}: {why}",), tests=(nodeid,))
        tests.append(TestRecord(nodeid, "failed", results=(result,)))
    assert groups(RunReport("failed", 0, 1, tuple(tests))) == expected


def test_each_failed_deployment_has_its_own_tests() -> None:
    sentences = ["a host ran out of memory", "a host was terminated"]
    clusters = tuple(
        ClusterRecord(f"nt-{n}", "failed", 0, cause=one, failed_in=f"a::{n}") for n, one in enumerate(sentences)
    )
    tests = tuple(
        TestRecord(f"a::{n}", "error", headline=one, causes=(Cause("host-ended"),)) for n, one in enumerate(sentences)
    )
    assert groups(RunReport("failed", 0, 1, tests, clusters)) == ["0", "1"]


@pytest.mark.parametrize(
    ("tests", "entries"),
    [
        ([[SHOP, DNS]], [("0", "shop dns")]),
        ([[SHOP, MAIL]], [("0", "shop"), ("0", "mail")]),
        ([[SHOP, replace(SHOP, job="mail")]], [("0", "shop"), ("0", "mail")]),
        ([[SHOP, DNS], [DNS]], [("0", "shop"), ("01", "dns")]),
        ([[SHOP, DNS], [SHOP, replace(DNS, job="mail")]], [("01", "shop"), ("0", "dns"), ("1", "mail")]),
        ([[SHOP, replace(DNS, cause=AGENT)], [replace(MAIL, cause=AGENT)]], [("0", "shop"), ("01", "dns")]),
    ],
)
def test_several_checks_of_one_test(tests: list[list[Works]], entries: list[tuple[str, str]]) -> None:
    report = failed(*(checks(*some) for some in tests))
    named = [" ".join(job for job in ("shop", "mail", "dns") if job in one.sentence) for one in causes(report)]
    assert list(zip(groups(report), named, strict=True)) == entries


def test_an_entry_has_only_its_own_remedy_and_details() -> None:
    both = [replace(one, cause=Cause("check-failed", "Works", remedy=f"mend {one.job}")) for one in (SHOP, MAIL)]
    report = failed(*map(checks, both))
    assert last_lines(report)[1::2] == ["   in 0; remedy: mend shop", "   in 1; remedy: mend mail"]
    shop, mail = map(json.dumps, facts(night_of(report))["failures"])
    assert "mail" not in shop
    assert "shop" not in mail


@pytest.mark.parametrize("tests", [[[SHOP], [MAIL]], [[SHOP, MAIL]], [[SHOP, DNS]]])
def test_the_cause_that_is_not_accepted_is_shown(tests: list[list[Works]]) -> None:
    report = failed(*(checks(*some) for some in tests))
    shop = report.tests[0].results[0]
    lines = closing_lines(night_of(report, Accepted(shop.id, shop.values, "Known.")))
    (failure,) = (line for line in lines if line.startswith("failure: "))
    assert tests[-1][-1].seen in failure
    assert "shop" not in failure
    assert "accepted failure: Works('shop'): it timed out, after 0 s (Known.)" in lines


def test_each_accepted_cause_has_its_own_reason() -> None:
    report = failed(checks(SHOP), checks(MAIL))
    acceptances = [Accepted(test.results[0].id, test.results[0].values, test.nodeid) for test in report.tests]
    closing = closing_of(summarize(night_of(report, *acceptances)))
    assert [one.text for one in closing.accepted] == [f"{test.headline} ({test.nodeid})" for test in report.tests]


def test_every_output_of_a_night_has_both_causes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "summary.md")
    monkeypatch.setenv("GITHUB_OUTPUT", "output")
    report, annotations, live = failed(checks(SHOP), checks(MAIL), checks(SHOP)), list[str](), list[str]()
    night = night_of(report)
    write_outputs(night, annotations.append)
    screen = LiveTests(Screen(live.append, verbose=False), [])
    for test in report.tests:
        screen(test)
    summary = [line.replace("\\", "") for line in Path("summary.md").read_text().splitlines() if "failure:" in line]
    headings = [line for line in night.first.places.report.read_text().splitlines() if '<h3 id="cause-' in line]
    for shop, mail in (annotations, live, summary, headings):
        assert SHOP.seen in shop
        assert MAIL.seen in mail
    assert "to accept it and the other failures with its id: " in annotations[0]


def test_accepting_an_id_covers_all_its_causes_with_one_entry() -> None:
    report = failed(checks(SHOP), checks(MAIL))
    night = night_of(report)
    write_outputs(night, print)
    (accepted,) = chosen_failures(night.first.places.facts, [report.tests[0].results[0].id], "Known.", None)
    assert accepted.values == (SHOP.seen, MAIL.seen)
    assert night_of(report, accepted).passed
