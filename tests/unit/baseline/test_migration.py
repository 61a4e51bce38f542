"""What an earlier release has recorded differently is no difference from tonight's record."""

from typing import Any

import pytest

from nomad_testkit.baseline.comparison import compare
from nomad_testkit.baseline.migration import stored_record
from nomad_testkit.baseline.record import JOBS, SUITES, TIMERS, Group, Record
from nomad_testkit.baseline.wording import message_key
from nomad_testkit.redaction import HIDDEN
from nomad_testkit.results.result import JOB, PASSED, Result


def stored(name: str, sections: dict[str, Any], hosts: int = 0, release: str = "0.5.0") -> Record:
    return stored_record({"release": release, "groups": {name: {"hosts": hosts, "sections": sections}}})


def test_a_message_that_was_stored_as_text_becomes_its_checksum() -> None:
    text = "[WARN] login with plumtree failed"
    assert "plumtree" not in message_key(text)
    assert stored("web", {"errors nomad": {text: True}}, 1).groups["web"].sections == {
        "errors nomad": {message_key(text): True}
    }


@pytest.mark.parametrize(("hosts", "is_known"), [(1, True), (2, False)])
def test_without_uneven_only_a_single_host_is_known_to_have_a_fact(hosts: int, is_known: bool) -> None:
    old = stored("web", {"units": {"a.service": True}}, hosts)
    for record in (old, stored_record(old.describe())):
        assert record.groups["web"].is_on_every_host("units", "a.service") is is_known


def test_jobs_among_the_statuses_become_results() -> None:
    old = stored(SUITES, {JOBS: {"web": "works", "batch": "not judged", "web: /": 200}})
    assert (old.results, old.groups[SUITES].sections) == ((Result(JOB, "web", PASSED),), {JOBS: {"web: /": 200}})


@pytest.mark.parametrize(
    ("release", "timer", "is_missed"),
    [
        ("0.9.0", HIDDEN, False),
        ("0.8.0", "run-u12.service", False),
        ("0.9.0", "a.service", True),
        ("0.10.0", HIDDEN, True),
    ],
)
def test_only_the_unnamed_timer_is_not_missed(release: str, timer: str, is_missed: bool) -> None:
    old = stored(SUITES, {TIMERS: {f"{timer} on web": "succeeding"}}, release=release)
    assert bool(compare(old, Record({SUITES: Group({TIMERS: {}})})).differences) is is_missed
