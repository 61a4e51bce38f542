"""An acceptance covers the same failure on another deployment, adds up with others, and covers nothing worse."""

import json
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import date
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock, Mock

import pytest

from nomad_testkit.audit.result import Entry
from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import ROLE, SUITES, Group, Record, Value
from nomad_testkit.baseline.record_files import write_record
from nomad_testkit.baseline.sources.findings import finding_result
from nomad_testkit.baseline.views.network import compare_ports
from nomad_testkit.baseline.views.permissions import compare_roles
from nomad_testkit.errors import Cause, CheckFailed, PreflightError, Requirement
from nomad_testkit.events import JobEvent
from nomad_testkit.nightly.revisions.baselines import _from_repository
from nomad_testkit.nightly.session.suites import session_request
from nomad_testkit.plugin import judging
from nomad_testkit.plugin.night_request import SessionRequest
from nomad_testkit.provision.terraform.changes.plan_verdict import judge_plan
from nomad_testkit.results.acceptances import Accepted, inherited
from nomad_testkit.results.accepted_file import as_toml, parse_accepted
from nomad_testkit.results.of_errors import failures_of, from_cause, with_results
from nomad_testkit.results.of_events import of_job
from nomad_testkit.results.result import FAILED, TEST, Result
from nomad_testkit.results.values import located, places_of, value_of
from nomad_testkit.results.verdict import judge

TODAY = date(2030, 1, 2)
ONE, OTHER = "i-0a1b2c3d4e5f67890 (127.31.0.5)", "i-0ffb2c3d4e5f67811 (127.31.0.6)"
UUIDS = "3f2a1b4c-12ab-4cde-9f01-0a1b2c3d4e5f", "12345678-beef-4000-a1b2-123456789012"


def accept(results: Sequence[Result]) -> list[Accepted]:
    return [Accepted(one.id, one.values, "known", subject=one.subject) for one in results]


def covers(known: Sequence[Result], found: Sequence[Result]) -> bool:
    assert found
    stored = "".join(as_toml(one) for one in accept(known))
    return judge([], found, [], parse_accepted(stored.encode(), Path("a.toml")), TODAY).passed


def own(text: str) -> list[Result]:
    return failures_of(AssertionError(text), "test_a")


def check(text: str) -> list[Result]:
    return [from_cause(Cause("check-failed", "Some"), text)]


def job(text: str) -> list[Result]:
    return of_job(JobEvent("nt-1", "api", "api.hcl", "", "", "fails", text, failed=True))


def crashes(count: str) -> list[Result]:
    event = JobEvent("nt-1", "api", "api.hcl", "", "", "fails", "it keeps crashing", failed=True)
    return of_job(replace(event, failures=("task t: Terminated: Exit Code: 3",), extent=int(count)))


def finding(text: str) -> list[Result]:
    return [finding_result(Entry("error", "disk-space", (), text), FAILED)]


def action(hosts: str, groups: Sequence[str] = ("web",)) -> list[Result]:
    places = places_of({"nomad_clients": groups})
    places |= {f"{group}-{number}": places[group] for group in groups for number in range(3)}
    results = [from_cause(Cause("unit-failed", "vector", host), "") for host in hosts.split()]
    return [located(one, places) for one in failures_of(with_results(CheckFailed("a"), results), "test_a")]


@pytest.mark.parametrize(
    ("make", "text", "known", "same", "worse"),
    [
        (own, "assert {} < 0.5", "0.51", "0.53", "30.2"),
        (own, "too slow\nassert {} < 0.5", "9.1", "0.6", "30.2"),
        (own, "assert ({}) < 0.5", "9100.94 - 9100.43", "77.53 - 77.0", "9130.9 - 9100.4"),
        (own, "assert {} > 0.99", "0.95", "0.98", "0.6"),
        (own, "answered after {} s", "0.5", "0.45", "30"),
        (own, "open ports: {}", "10250", "10250", "10251"),
        (own, "{} is open", "10.0.0.1:22", "10.0.7.9:22", "10.0.0.1:23"),
        (own, "{} is open", "10.0.0.1:23456", "10.0.7.9:31000", "0.0.0.0:23456"),
        (own, "Pool(host='10.0.0.1', port={})", "23456", "31000", "443"),
        (own, "no auditd on {}", "web-0, web-1", "web-2", "web-0, web-1 and web-2"),
        (own, "no auditd on {}", "web-0", "<Host web-1 (i-0a1b2c3d, 10.0.0.1) in web>", "servers-0"),
        (own, "no auditd on:\n{}", "web-0", "web-1", "web-0\nweb-1"),
        (own, "lost {}", *UUIDS, ", ".join(UUIDS)),
        (own, "assert not {{{}}}", "'a', 'b'", "'b', 'a'", "'a', 'b', 'c'"),
        (own, "assert ['a',..., 'z'] == []\n  \n  Left contains {} more items", "4", "3", "5"),
        (own, "assert False\n +  where False = <file {}>.exists", "/a", "/a", "/b"),
        (check, "no leader on {}", ONE, OTHER, f"{ONE}, {OTHER}"),
        (check, "{} is down", ONE, OTHER, f"{ONE} is down; {OTHER}"),
        (check, "{}", "2 of 3 run, after 60 s", "2 of 3 run, after 9 s", "0 of 3 run, after 60 s"),
        (check, "web-1 {}", "sees no peers", "reports no peers", "reports no leader"),
        (job, "{} on web-0", "api[0] gets HTTP 404", "api[1] gets HTTP 404", "api[0] gets HTTP 503"),
        (job, "api lost {0}1 of 4{0} requests, with a longest outage of {0}.0 s", "2", "3", "30"),
        (crashes, "{}", "1", "1", "2"),
        (crashes, "{}", "3", "2", "4"),
        (finding, "/ is {}% full", "85", "87", "99"),
        (action, "{}", "web-0", "web-1", "web-0 web-1"),
        (action, "{}", "web-0 web-1", "web-2", "web-0 web-1 web-2"),
    ],
)
def test_the_same_failure_is_covered_and_a_worse_one_is_not(
    make: Callable[[str], list[Result]], text: str, known: str, same: str, worse: str
) -> None:
    assert covers(make(text.format(known)), make(text.format(same)))
    assert not covers(make(text.format(known)), make(text.format(worse)))


def test_another_assertion_with_the_same_values_is_not_covered() -> None:
    def statuses(first: int, second: int) -> None:
        assert first == 0
        assert second == 0

    def failures(*given: int) -> list[Result]:
        with pytest.raises(AssertionError) as caught:
            statuses(*given)
        return failures_of(caught.value, "test_a")

    assert not covers(failures(0, 1), failures(1, 1))


@pytest.mark.parametrize("is_named", [True, False])
def test_hosts_that_pytest_leaves_out_count(is_named: bool) -> None:
    def require_none(hosts: list[str]) -> None:
        if is_named:
            assert not hosts, "no auditd"
        assert not {host for host in hosts if host}

    def failures(first: int, count: int) -> list[Result]:
        with pytest.raises(AssertionError) as caught:
            require_none([f"web-{first + number}" for number in range(count)])
        return failures_of(caught.value, "test_a")

    assert [covers(failures(0, 7), failures(1, count)) for count in (2, 7, 8)] == [True, True, False]


def test_a_subject_keeps_no_part_of_a_uuid() -> None:
    assert set(map(value_of, UUIDS)) == {"#"}


def test_a_place_survives_a_new_group_without_covering_it() -> None:
    assert covers(action("web-0"), action("web-1", ["web", "gpu"]))
    assert not covers(action("web-0"), action("gpu-0", ["web", "gpu"]))


def fact(old: Value, new: Value) -> list[Result]:
    return [Difference("web", "host", "a", old, new, is_loss=True).result()]


def ports(old: str, new: str, peer: str = "10.200.0.0/16") -> list[Result]:
    deltas = compare_ports({peer: old.split(",")}, {peer: new.split(",")}, is_inbound=True)
    return [Difference("web", "ingress", **one._asdict()).result() for one in deltas if one.is_loss]


def world(old: str, new: str) -> list[Result]:
    return ports(old, new, "0.0.0.0/0")


def role(old: str, new: str) -> list[Result]:
    def policy(resources: str) -> dict[str, Value]:
        return {"a": [json.dumps({"Effect": "Allow", "Action": "s3:GetObject", "Resource": one}) for one in resources]}

    return [
        Difference("web", ROLE, **one._asdict()).result()
        for one in compare_roles(policy(old), policy(new))
        if one.is_loss
    ]


@pytest.mark.parametrize(
    ("losses", "start", "first", "second", "worse"),
    [
        (fact, 1000, 100, 10, 1),
        (fact, list("abcd"), list("abc"), list("ab"), list("a")),
        (fact, list("abc"), list("ab"), list("a"), None),
        (ports, "tcp 22,tcp 80,udp 80", "tcp 22,udp 80", "udp 80", ""),
        (ports, "tcp 8000-8300", "tcp 8101-8300", "tcp 8201-8300", "tcp 8202-8300"),
        (ports, "all traffic", "tcp 22,udp", "udp", ""),
        (ports, "tcp 22,tcp 80", "tcp 22,tcp 80,tcp 443", "tcp 22,tcp 443", "tcp 443"),
        (world, "", "tcp 80", "tcp 80-81", "tcp 79-81"),
        (role, "abc", "ab", "a", ""),
        (role, "ab", "abc", "ac", "*"),
        (role, "*", "ab", "a", ""),
        (role, "*", "abc", "ab", "a"),
        (role, "*", ["a/*"], ["a/b/*"], ["a/b/c"]),
        (role, "*", "ab", ["a*"], "c"),
    ],
)
def test_two_accepted_changes_add_up(
    losses: Callable[[Any, Any], list[Result]], start: object, first: object, second: object, worse: object
) -> None:
    known = [*losses(start, first), *losses(first, second)]
    assert covers(known, losses(start, second))
    assert not covers(known, losses(start, worse))
    assert not covers(losses(start, first), losses(first, second))


def test_an_accepted_condition_covers_no_narrower_network() -> None:
    def limited_to(block: str) -> list[Result]:
        grant = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "a"}
        limited = {**grant, "Condition": {"IpAddress": {"aws:SourceIp": block}}}
        deltas = compare_roles({"a": [json.dumps(grant)]}, {"a": [json.dumps(limited)]})
        return [Difference("web", ROLE, **one._asdict()).result() for one in deltas]

    assert [covers(limited_to("10.0.0.0/16"), limited_to(f"10.0.0.0/{bits}")) for bits in (16, 24)] == [True, False]


def destroyed(*indices: int) -> Sequence[Result]:
    resources = []
    for index in range(3):
        change = {"actions": ["delete" if index in indices else "no-op"], "before": {"id": "x"}, "after": None}
        resources.append({"address": f"aws_s3_bucket.a[{index}]", "type": "aws_s3_bucket", "change": change})
    return judge_plan({"resource_changes": resources}, {}, [], {}).of_data


def test_a_destruction_is_accepted_by_its_whole_address() -> None:
    assert covers([*destroyed(2), *destroyed(1)], destroyed(1, 2))
    assert not covers(destroyed(2), destroyed(1, 2))


def test_a_recurring_entry_is_never_spent_and_covers_only_its_address() -> None:
    (entry,) = accept(destroyed(2))
    assert "recurring = true" in judge([], destroyed(2), [entry.receipt], [entry], TODAY).failures[0].remedy
    edited = parse_accepted(f"{as_toml(entry)}recurring = true".encode(), Path())
    assert [judge([], destroyed(index), [entry.receipt], edited, TODAY).passed for index in (2, 1)] == [True, False]


def test_only_without_stored_results_does_a_committed_baseline_spend_an_entry(tmp_path: Path) -> None:
    old, new = (one.receipt for one in accept([*destroyed(1), *destroyed(2)]))
    write_record(Record({SUITES: Group({})}, results=[new]), tmp_path / "a.json")
    for stored, spent in (([old], [old]), ([], [new])):
        assert list(_from_repository(tmp_path / "a.json", Record({}, results=stored)).results) == spent


@pytest.mark.parametrize("is_night", [True, False])
def test_a_destruction_is_accepted_until_the_start_has_it(monkeypatch: pytest.MonkeyPatch, is_night: bool) -> None:
    (entry,) = accept(destroyed(2))
    stored = Record({"a": Group({})}, results=judge([], [], [], [entry], TODAY).remembered).describe()
    start = Record.from_description(stored)
    request = (
        session_request(Mock(start=Mock(baseline=start), planned=(Mock(), Mock()))) if is_night else SessionRequest()
    )
    monkeypatch.setattr(judging, "request_of", lambda config: request)
    monkeypatch.setattr(judging, "baseline_of", lambda config: None if is_night else start)
    for one, is_covered in ((replace(entry, once="new"), True), (replace(entry, reason="edited"), False)):
        monkeypatch.setattr(judging, "acceptances_of", Mock(return_value=[one]))
        verdict = judge([], destroyed(2), start.results, [one], TODAY)
        assert verdict.passed == judging.is_accepted(Mock(), destroyed(2)[0]) == is_covered
    assert "for an earlier starting point" in verdict.failures[0].remedy
    assert (verdict.spent, verdict.remembered) == ([one], list(start.results))


@pytest.mark.parametrize(
    ("found", "stored", "is_covered"),
    [
        (destroyed(2), "is destroyed", False),
        (own("assert 30.2 < 0.5"), "AssertionError: assert # < #", False),
        (own("no auditd on web-0, db-0"), "AssertionError: no auditd on #", False),
        (own("no auditd on web-0"), "AssertionError: no auditd on #", True),
        (action("web-0"), "on nomad_clients: found", True),
    ],
)
def test_an_entry_of_0_7_applies_unless_it_covered_too_much(found: list[Result], stored: str, is_covered: bool) -> None:
    text = as_toml(Accepted(found[0].id, (stored,), "known", subject=found[0].subject)).encode()
    is_item_too = stored.startswith("on ")
    for file, applies in (("nomad-accepted.toml", is_covered), ("nomad-accepted/a.toml", is_item_too)):
        failures = judge([], found, [], parse_accepted(text, Path(file)), TODAY).failures
        assert ["of release 0.7" in one.remedy for one in failures] == ([] if applies else [True])


@pytest.mark.parametrize(
    ("module", "found", "stops"),
    [("", fact(2, 1), True), ("test_compare", fact(2, 1), False), ("test_compare", own("no SSH"), True)],
)
def test_a_test_that_stops_at_an_inherited_failure_is_cut_short(
    monkeypatch: pytest.MonkeyPatch, module: str, found: list[Result], stops: bool
) -> None:
    monkeypatch.setattr("nomad_testkit.plugin.topologies.bundled_module", lambda path: module)
    monkeypatch.setattr(judging, "subject_of", lambda item: "test_a")
    call = Mock(when="call", excinfo=Mock(value=with_results(CheckFailed("a"), found)))
    failure = replace(judging.raised_in(MagicMock(), call)[0], tests=("a",))
    test = Result(TEST, "test_a", FAILED, tests=("a",), follows=(failure.id,))
    verdict = judge([], [failure, test], [], inherited({failure.id: failure.values, "job-0": ["gone"]}), TODAY)
    assert (verdict.passed, verdict.cut_short, verdict.spent) == (True, ["test_a"] if stops else [], [])


@pytest.mark.parametrize("remedy", ["install it", "install it, " * 200], ids=["short", "cut"])
def test_an_accepted_missing_requirement_of_an_earlier_release_is_covered(remedy: str) -> None:
    earlier = own(f"this machine lacks 1 thing(s) that are needed:\n  - go: {remedy}")
    assert covers(earlier, own(str(PreflightError([Requirement("go", remedy)]))))
    assert not covers(earlier, own(str(PreflightError([Requirement("packer", remedy)]))))
