"""For any results, each item is on the last screen or in one of its counts, and `accept` takes nothing else."""

import json
import random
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
from nomad_testkit.results.result import DEFECT, FAILED, Result
from nomad_testkit.results.verdict import judge

ITEM = re.compile(r"item_[a-z]{3}")
SECTIONS = ("units", "ports", "config nomad", "node", "programs", "settings", "resource aws_lb.a", "job api")


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def random_results(seed):
    """Each item has a name of its own. All other words repeat, since no line may be left out for its words."""
    chance, results = random.Random(seed), []
    for number in chance.sample(range(26**3), chance.choice([1, 2, 5, 12, 40, 90])):
        name = "item_" + "".join(chr(ord("a") + number // 26**place % 26) for place in range(3))
        groups = chance.choice([["clients"], ["servers"], ["clients", "servers"]])
        if chance.random() < 0.3:
            subject = chance.choice(["upgrade plan: aws_s3_bucket.archive", "dns", name])
            results.append(Result(DEFECT, subject, FAILED, f"{name} is destroyed", values=(f"{name} is destroyed",)))
        else:
            old, new = chance.choice([(True, None), (None, True), (1, 2), ("(hidden)", None), (["a", "b"], ["a"])])
            one = Difference("", chance.choice(SECTIONS), name, old, new, is_loss=chance.random() < 0.4)
            results += [replace(one, group=group).result() for group in groups]
    return results


def night_of(results, acceptances=()):
    report = RunReport("passed", 0, 1, (TestRecord("a", "passed"),))
    return judged_night(launcher.Tested(0, report), judge((), results, (), acceptances, utc_today()))


def items_in(results):
    return {name for one in results for name in ITEM.findall(one.cause)}


def entries_of(lines):
    """Join each line with the indented ones below it."""
    return re.split(r"\n(?! )", "\n".join(lines))


def counted_in(entry):
    return sum(map(int, re.findall(r"(\d+) more", entry)))


@pytest.mark.parametrize("seed", range(60))
def test_each_item_is_printed_or_counted(seed):
    results = random_results(seed)
    entries = entries_of(closing_lines(night_of(results)))
    for is_failure, labels in ((True, ("failure", "regression", "to confirm")), (False, ("changed",))):
        items = items_in(one for one in results if (one.outcome == FAILED) == is_failure)
        own = [entry for entry in entries if entry.startswith(labels)]
        hidden = items - {name for entry in own for name in ITEM.findall(entry)}
        assert len(hidden) <= sum(map(counted_in, own)), (hidden, *own)


@pytest.mark.parametrize("seed", range(60))
def test_a_printed_command_accepts_only_what_its_entry_shows_or_counts(seed):
    results = random_results(seed)
    night = night_of(results)
    Path("night.json").write_text(json.dumps(facts(night)))
    for entry in entries_of(closing_lines(night)):
        if ids := re.findall(r"\b(?:fact|defect)-[0-9a-f]+\b", entry):
            acceptances = chosen_failures(Path("night.json"), ids, "Known.", None)
            left = judge((), results, (), acceptances, utc_today()).objections
            taken = items_in(one for one in results if one.outcome == FAILED) - items_in(left)
            assert taken
            assert len(taken - {*ITEM.findall(entry)}) <= counted_in(entry), (taken, entry)
