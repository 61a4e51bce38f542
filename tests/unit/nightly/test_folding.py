"""One cause is one entry of the last screen, and each id in it still accepts its own failure."""

import json
import re
from dataclasses import replace
from pathlib import Path

import pytest
from support.fakes.judged_nights import closing_lines, facts, judged_night

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.nightly.accepting import chosen_failures
from nomad_testkit.nightly.session import launcher
from nomad_testkit.report.model import RunReport, TestRecord
from nomad_testkit.results.acceptances import utc_today
from nomad_testkit.results.result import DEFECT, FAILED, JOB, TEST, Result
from nomad_testkit.results.verdict import judge

CLIENTS, NEW_CLIENT, JOBS = "test_reboot.py::clients", "test_reboot.py::new", "test_cluster.py::jobs"


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def finding(rule, group, **subject):
    key = f"{rule}: {' '.join(map(str, subject.values()))}"
    return Difference(group, "findings", key, None, True, True, about=(subject,)).result()


def port(sender, receiver, number=8301):
    return finding("agent-port-closed", receiver, sender=sender, receiver=receiver, protocol="udp", port=number)


def rule(peer, ports="udp 8301-8302"):
    return Difference("clients", "ingress", peer, ports, None, True, items=(f"is gone, was {ports}",)).result()


STAYS = finding("client-stays", "clients", agent="consul", setting="LeaveOnTerm")
SETTING = Difference("clients", "config consul", "LeaveOnTerm", True, False, True).result()
OF_NOMAD = Difference("clients", "config nomad", "LeaveOnTerm", True, False, True).result()
DOWN = Result(DEFECT, "agent-failed: consul", FAILED, "a-0 is down", values=("a",), tests=(CLIENTS,), stops_test=True)
CHANGED = replace(DOWN, subject="changed-at-boot: consul")
UNPLACED = Result(JOB, "api", FAILED, "api fails", values=("unplaced",), tests=(CLIENTS,))
SKIPPED = Result(
    TEST, "test_reboot::new", FAILED, "no new host", values=("not judged",), tests=(NEW_CLIENT,), is_loss=True
)


def night_of(results):
    tests = [TestRecord(name, "failed", subject=name.replace(".py", "")) for name in (CLIENTS, JOBS)]
    return judged_night(
        launcher.Tested(0, RunReport("passed", 0, 1, tuple(tests))), judge((), results, (), (), utc_today())
    )


def entries(results):
    every = re.split(r"\n(?! )", "\n".join(closing_lines(night_of(results))))
    return [one for one in every if one.startswith(("failure", "regression"))]


@pytest.mark.parametrize(
    ("results", "count"),
    [
        ([STAYS, SETTING], 1),
        ([STAYS, OF_NOMAD], 2),
        ([port("a", "a"), rule("the VPC"), rule("the hosts")], 1),
        ([port("a", "a"), rule("the VPC", "tcp 8301")], 2),
        ([port("a", "a"), port("a", "a", 4648), rule("the VPC")], 2),
        ([DOWN, UNPLACED, SKIPPED], 1),
        ([DOWN, replace(UNPLACED, tests=(JOBS, CLIENTS))], 2),
        ([replace(DOWN, tests=(JOBS,)), UNPLACED, SKIPPED], 3),
        ([CHANGED, SKIPPED], 2),
    ],
)
def test_failures_share_an_entry_only_if_they_are_about_the_same_thing(results, count):
    found = entries(results)
    assert len(found) == count
    Path("night.json").write_text(json.dumps(facts(night_of(results))))
    for id in {one.id for one in results}:
        assert id in "".join(found)
        left = judge((), results, (), chosen_failures(Path("night.json"), [id], "Known.", None), utc_today()).failures
        assert {one.id for one in left} == {one.id for one in results} - {id}


def test_the_edit_comes_before_its_finding():
    assert entries([STAYS, SETTING])[0].splitlines()[:2] == [
        f"regression: {SETTING.cause}",
        f"   so: {STAYS.cause} [{STAYS.id}]",
    ]


@pytest.mark.parametrize(
    ("results", "others"),
    [
        ([port("a", "a"), port("b", "a"), port("a", "b")], "from b to a and from a to b"),
        ([STAYS, finding("client-stays", "batch", agent="consul", setting="LeaveOnTerm")], "on batch"),
    ],
)
def test_a_finding_on_several_groups_is_told_once(results, others):
    (text,) = entries(results)
    assert (text.count("the audit now reports"), f"likewise {others}" in text) == (1, True)
