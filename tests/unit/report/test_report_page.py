"""The report's page: valid, self-contained and escaped HTML with the facts of the run."""

import base64
import hashlib
import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from support.fakes.made_reports import (
    BEGAN,
    HOSTILE,
    check,
    cluster_events,
    collector,
    green,
    hosts,
    instance,
    interrupted,
    large,
    phases,
    red,
    red_night,
    rollout,
    state,
    without_cluster,
)

from nomad_testkit.events import CheckEvent, ClusterEvent, FaultEvent
from nomad_testkit.report.collector import PhaseFacts
from nomad_testkit.report.model import ClusterRecord, Origin, RunReport, TestRecord, healed
from nomad_testkit.report.page import _deployments_first, leader_words, render, verdict
from nomad_testkit.report.topology import host_names

if TYPE_CHECKING:
    from bs4 import BeautifulSoup, Tag


def silent() -> RunReport:
    """A run whose cluster no longer answered at its end."""
    events = cluster_events("nt-1", at=BEGAN, servers=1, clients=1)
    hosts_then = [host | {"leads": [], "consul": "failed", "nomad": "down"} for host in hosts(1, 1)]
    problem = {"problems": ["Nomad's leader: no answer within 5 s"]}
    events[3] = ClusterEvent("nt-1", "state", state(hosts_then, BEGAN, 0) | problem, BEGAN)
    return collector(phases("a::b", events, run_id="nt-1")).report(outcome="passed")


def compared() -> RunReport:
    report = green(1)
    since = {report.clusters[0].run_id: ["The last such run was nt-1.", "Newly failing"]}
    return replace(report, origin=Origin("0a1b", "<main>", "https://ci/1"), since_last=since)


WANTED = check("nt-1", "AllocationsRunning", "1 running", "0 running", held=False)
DESTROYED = ClusterEvent("nt-1", "destroyed", {"seconds": 1.0}, BEGAN)
REPORTS: dict[str, Callable[[Path], RunReport]] = {
    "green": lambda folder: green(1),
    "rollout": lambda folder: rollout(),
    "large rollout": lambda folder: rollout(20),
    "red": red,
    "red night": red_night,
    "large": lambda folder: large(10),
    "interrupted": lambda folder: interrupted(),
    "without": lambda folder: without_cluster(),
    "a wanted failure": lambda folder: collector(phases("a::b", [WANTED])).report(outcome="passed"),
    "only the end": lambda folder: collector(phases("a::b", [DESTROYED])).report(outcome="failed"),
    "silent": lambda folder: silent(),
    "compared": lambda folder: compared(),
}


def soup(text: str) -> BeautifulSoup:
    # Imported where it is used: most environments collect this file without its packages.
    from bs4 import BeautifulSoup

    return BeautifulSoup(text, "html5lib")


def words(found: Tag | None) -> str:
    assert found is not None
    return re.sub(r"\s+", " ", found.get_text(" ")).strip()


@pytest.mark.parametrize("name", REPORTS)
def test_the_page_is_valid_and_needs_nothing_else(name: str, tmp_path: Path) -> None:
    import html5lib

    text = render(REPORTS[name](tmp_path / "artifacts"), tmp_path)
    html5lib.HTMLParser(strict=True).parse(text)  # raises for the first thing that is wrong
    page = soup(text)
    assert page.find_all(["iframe", "object", "embed", "form"]) == []
    (script,) = page.find_all("script")
    for element in page.find_all(True):
        for attribute, value in element.attrs.items():
            assert not attribute.startswith("on"), element
            if attribute in ("src", "href", "xlink:href", "action", "srcset", "poster"):
                assert re.match(r"#|\./|\.\./|data:image/svg\+xml,|https://ci/", str(value)), element
    assert "@import" not in text
    assert [part for part in re.findall(r"url\(([^)]*)\)", text) if part[0] != "#"] == []
    policy = page.find("meta", attrs={"http-equiv": "Content-Security-Policy"})
    assert policy is not None
    digest = base64.b64encode(hashlib.sha256(str(script.string).encode()).digest()).decode()
    assert str(policy["content"]).startswith("default-src 'none'")
    assert f"script-src 'sha256-{digest}';" in str(policy["content"])


SAYS: dict[str, tuple[str, ...]] = {
    "green": (
        "3 of 4 tests passed, 1 skipped 7 of 7 checks as wanted 1 cluster of 9 hosts 15.4 s until it was ready",
        "Target embedded, us-east-1",
        "Consul leader after 9.8 s (+2.6 s)",
        f"servers-0 Consul and Nomad server {instance(1)} 172.31.0.4 Consul leader Nomad leader 0 allocations",
        "servers-0 us-east-1a pending 0.3 s booting 4.6 s user data 3.5 s Consul joined 3.5 s Nomad ready 2.9 s",
        "6 nodes ready and eligible 6 ready every host asked 2.6 s 9 tries",
        "6.0 s after it had begun: a consul leader instead of",
        "3.2 s after it had been undone: 3 Raft peers",
    ),
    "red": (
        "2 of 2 tests failed",
        HOSTILE,
        "unit consul failed",
        "1 min 00 s 240 tries",
        "Could not be undone: thaw:",
    ),
    "a wanted failure": ("1 of 1 checks as wanted", "AllocationsRunning failed, as wanted"),
    "silent": ("Consul has no leader (at first servers-0)", "Consul: failed Nomad: down", "no answer within 5 s"),
    "only the end": ("was never deployed", "destroyed in 1.0 s"),
    "compared": ("commit 0a1b on <main>, CI job", "The last such run was nt-1. Newly failing"),
}


@pytest.mark.parametrize("name", SAYS)
def test_what_a_page_says(name: str, tmp_path: Path) -> None:
    text = words(soup(render(REPORTS[name](tmp_path / "artifacts"), tmp_path)))
    assert [expected for expected in SAYS[name] if expected not in text] == []


@pytest.mark.parametrize(
    ("report", "style", "sentence"),
    [
        (RunReport("passed", 0, 1), "amber", "No test ran"),
        (RunReport("nothing", 0, 1), "amber", "No test ran"),
        (RunReport("failed", 0, 1, problems=("a", "b")), "red", "2 problems"),
        *(
            (report, "amber", "Interrupted before the first test ended")
            for report in (
                RunReport("interrupted", 0, 1),
                collector(phases("a::b", [])[:2]).report(outcome="interrupted"),
            )
        ),
        (collector(phases("a::b", [])).report(outcome="passed"), "green", "The test passed"),
        (collector(phases("a::b", []), phases("a::c", [])).report(outcome="passed"), "green", "All 2 tests passed"),
        (collector(phases("a::b", [], outcome="failed")).report(outcome="failed"), "red", "The test failed"),
    ],
)
def test_the_verdict(report: RunReport, style: str, sentence: str) -> None:
    found = verdict(report)
    assert (found.style, found.sentence) == (style, sentence)


@pytest.mark.parametrize(
    ("given", "outcome"),
    [
        ("setup failed, teardown passed", "error"),
        ("setup passed, call failed, teardown failed", "failed"),
        ("setup passed, call passed, teardown failed", "error"),
        ("setup passed, call skipped xfail, teardown passed", "xfailed"),
        ("setup passed, call passed xfail, teardown passed", "xpassed"),
        ("setup skipped, teardown passed", "skipped"),
        ("setup passed, call passed", "unfinished"),
        ("setup passed, ??? failed", "failed"),
    ],
)
def test_the_outcome_of_a_test(given: str, outcome: str) -> None:
    told = [phase.split() for phase in given.split(", ")]
    made = collector([PhaseFacts("a::b", phase, result, xfail=bool(xfail)) for phase, result, *xfail in told])
    assert made.report(outcome="passed").tests[0].outcome == outcome


def test_what_healed_a_fault() -> None:
    def held(name: str, began: float, seconds: float) -> CheckEvent:
        return check("nt-1", name, name, "", began=began, seconds=seconds)

    first, second = FaultEvent("nt-1", "first", 10, 20, 2), FaultEvent("nt-1", "second", 30, 40, 1)
    checks = [
        held("before", 5, 40),
        held("during", 11, 4),
        held("undoing", 21, 1),
        held("after", 22, 3),
        check("nt-1", "never", "", "", began=23, seconds=3, held=False),
        held("second", 30, 5),
        held("later", 50, 2),
    ]
    killed = FaultEvent("nt-1", "kill nomad on i-1", 10, 20, 2)
    (nomad,) = healed([killed], [held("Leader consul", 11, 4), held("x", 12, 1)])
    assert [healing.check for healing in nomad.healed] == ["x"]
    found = [[(one.check, one.seconds, one.since) for one in each.healed] for each in healed([second, first], checks)]
    assert found == [
        [("during", 5.0, "begun"), ("after", 3.0, "undone")],
        [("second", 5.0, "begun"), ("later", 11.0, "undone")],
    ]


def test_the_hosts_of_a_connected_cluster_keep_their_names_and_no_consul_is_missed() -> None:
    (server,) = hosts(1, 0)
    server |= {"instance_id": "eu-1", "roles": ["Nomad server"], "leads": ["Nomad"]}
    cluster = ClusterRecord("nt-1", "kept", 0.0, target="connected", states=(state([server], 0.0),))
    assert [*host_names(cluster).values()] == ["eu-1"]
    assert leader_words(cluster) == "eu-1 leads Nomad."


def test_what_was_not_looked_at_is_neither_as_wanted_nor_wrong() -> None:
    unseen = check("nt-1", "Disk", "room", "not looked at: needs SSH", held=False, looked_at=False)
    report = collector(phases("a::b", [check("nt-1", "Leader", "one", "one"), unseen])).report(outcome="passed")
    assert (report.checks, report.checks_as_wanted, report.unseen) == (1, 1, 1)


def test_failures_come_before_warnings(tmp_path: Path) -> None:
    warning = {"status": "warning", "rule": "swap-on", "hosts": [], "found": "swap", "remedy": ""}
    tests = (TestRecord("a.py::audit", "passed", findings=(warning,)), TestRecord("a.py::b", "failed", headline="no"))
    page = render(RunReport("failed", 0, 1, tests), tmp_path)
    assert page.index('<h2 id="failures">') < page.index('<h2 id="audit">')


def test_evidence_begins_with_the_failed_deployment_and_folds_its_command(tmp_path: Path) -> None:
    report = red_night(tmp_path)
    deploying, *others = report.tests
    assert _deployments_first([*others, deploying], report) == [deploying, *others]
    failed = soup(render(report, tmp_path)).select(".failed")[0]
    assert "nomad: no leader" in words(failed.select_one("pre"))
    assert failed.select("details:not([open]) > .command")
