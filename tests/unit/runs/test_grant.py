"""What root reads from, and writes to, the copy of a run that a user owns."""

import json
import os
from pathlib import Path

import pytest

from nomad_testkit.errors import UsageError
from nomad_testkit.runs import grant
from nomad_testkit.runs.run import Run


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    monkeypatch.setattr(grant, "GRANTS", tmp_path / "grants")
    made = Run.new("desk")
    made.note({"sizes": {"clients": 2}})
    with grant.new_grant(made.run_id, os.geteuid()) as folder:
        (folder / "run.json").write_text(json.dumps({"sizes": {"clients": 2}, "own": 1}))
    return made


def record_of(run: Run) -> Path:
    return grant.GRANTS / str(os.geteuid()) / run.run_id / "run.json"


def test_sizes_go_both_ways_and_nothing_else_does(run: Run) -> None:
    record_of(run).write_text(json.dumps({"sizes": {"clients": 1, "new": 1}, "key_path": "/etc/shadow"}))
    assert run.description() == {"sizes": {"clients": 1}}
    run.amend({"sizes": {"clients": 3}})
    assert json.loads(record_of(run).read_text())["sizes"] == run.description()["sizes"] == {"clients": 3}


@pytest.mark.parametrize("kind", ["link", "pipe", "text", "list"])
def test_a_record_that_is_none_is_neither_read_nor_written(run: Run, tmp_path: Path, kind: str) -> None:
    (other := tmp_path / "other").write_text(text := '{"sizes": {"clients": 9}}')
    (record := record_of(run)).unlink()
    if kind == "link":
        record.symlink_to(other)
    elif kind == "pipe":
        os.mkfifo(record)
    else:
        record.write_text('{"sizes": {"clients": "9"}}' if kind == "text" else "[1]")
    assert run.description()["sizes"] == {"clients": 2}
    run.amend({"sizes": {"clients": 3}})
    assert (other.read_text(), run.description()["sizes"]) == (text, {"clients": 3})


def test_the_copy_goes_with_its_run(run: Run) -> None:
    run.forget()
    assert not grant.GRANTS.exists()


def test_a_state_directory_of_root_is_named_without_a_traceback(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(path: Path) -> None:
        raise PermissionError(13, "Permission denied")

    monkeypatch.setattr(Path, "iterdir", refuse)
    with pytest.raises(UsageError, match="may not read that folder, so run the same command with sudo"):
        Run.find("desk")
