"""A set-up configuration is destroyed only by the last run that uses it."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit.provision.terraform.account import setup
from nomad_testkit.runs.run import Run


def user_of(mark: str, *, applied: str = "") -> Run:
    run = Run.new()
    (run.folder / setup._MARK).write_text(mark)
    if applied:
        (run.folder / setup.HOME).mkdir()
        (run.folder / setup.HOME / setup._ID).write_text(applied)
    return run


def test_only_the_last_user_destroys_it_and_no_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path))
    monkeypatch.setattr(setup, "destroy_terraform", lambda owner, **_: [owner.run_id])
    monkeypatch.setattr(setup, "sweep", lambda *_, **__: [])
    target: Any = SimpleNamespace(describe=lambda: {"state_dir": "/run/cloud-0"}, client=None, teardown_seconds=1)
    first, second, other = user_of("ours", applied="shared"), user_of("ours"), user_of("theirs", applied="another")
    assert setup.release_setup(first, target, print) == []
    assert setup.release_setup(second, target, print) == ["shared"]
    assert (other.folder / setup.HOME / setup._ID).read_text() == "another"
