"""What the check reports of the real checker's verdicts."""

import json
import re
from pathlib import Path

import pytest
from support.fakes.kv_stores import Losing, MemoryStore
from support.labs.kv_lab import Lab, without_pauses  # noqa: F401

from nomad_testkit.errors import CheckFailed
from nomad_testkit.runs.run import run_folder

pytestmark = pytest.mark.ci


def test_a_linearizable_store_passes_and_nothing_is_left_in_it(tmp_path: Path) -> None:
    lab = Lab(MemoryStore())
    outcome = lab.check(artifacts=tmp_path / "artifacts")
    assert outcome.judgement.verdict == "ok"
    assert re.fullmatch(
        r"linearizable: \d+ operations on 3 keys in \d+\.\d s \(\d+/s\), 0\.0% of them unknown, 1 faults, seed 42",
        str(outcome),
    )
    history = map(json.loads, (outcome.folder / "history.jsonl").read_text().splitlines())
    assert [one["call"] for one in history] == sorted(one.call for one in outcome.operations)
    (fault,) = map(json.loads, (outcome.folder / "faults.jsonl").read_text().splitlines())
    assert 0 < fault["start"] <= fault["there"] < fault["undoing"] <= fault["end"]
    assert not (outcome.folder / "violation.html").exists()
    assert (lab.store.entries, list(run_folder("nt-1").iterdir())) == ({}, [])


def test_a_violation_is_shown_with_its_operations_and_the_command_that_replays_it(tmp_path: Path) -> None:
    lab = Lab(Losing())
    with pytest.raises(CheckFailed) as caught:
        lab.check(artifacts=tmp_path / "artifacts", replay="pytest --this")
    lines = str(caught.value).splitlines()
    assert lines[0].startswith("Consul KV is not linearizable with consistent reads: no order of operations explains")
    assert re.fullmatch(r"- nomad-testkit/linearizability-[0-9a-f]{8}/0-\d", lines[2])
    assert re.match(r"    client \d+ at i-\d+, \d+\.\d{3} s to \d+\.\d{3} s: (get|put|delete)", lines[3])
    assert any(line.startswith("not linearizable: ") and line.endswith("1 faults, seed 42") for line in lines)
    assert any(line.endswith(": kill consul on i-10") for line in lines)
    (folder,) = (tmp_path / "artifacts" / lab.cluster.run_id).iterdir()
    assert lines[-2:] == [f"History, faults, and a picture of a violation: {folder}", "To replay it: pytest --this"]
    assert sorted(path.name for path in folder.iterdir()) == ["faults.jsonl", "history.jsonl", "violation.html"]
    assert "kill consul on i-10" in (folder / "violation.html").read_text()
