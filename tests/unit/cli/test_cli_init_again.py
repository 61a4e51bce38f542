"""`init` after one that was interrupted, and after its cluster was deleted."""

import errno
import itertools
import json
import os
import shutil
import signal
from collections.abc import Callable
from pathlib import Path

import pytest
from support.command_line import call, json_answer
from support.commits import save

from nomad_testkit.files.locks import FileLock
from nomad_testkit.onboarding import job_cluster, new_files
from nomad_testkit.onboarding.obstacles import declared_cluster, night

TASK = {"Name": "t", "Driver": "docker", "Templates": [{"EmbeddedTmpl": '{{ key "a" }}', "DestPath": "local/a"}]}
JOB = json.dumps({"ID": "web", "NodePool": "front", "TaskGroups": [{"Name": "g", "Tasks": [TASK]}]})
"""Its key makes `init` write the settings a second time."""


@pytest.fixture(autouse=True)
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (job_cluster, declared_cluster):
        monkeypatch.setattr(module, "find_nomad", lambda *_: Path("/bin/false"))
    monkeypatch.setattr(night, "missing_programs", lambda *_: [])
    (tmp_path / "team").mkdir()
    monkeypatch.chdir(tmp_path / "team")
    save({"jobs/web.nomad.json": JOB})


def tree() -> dict[Path, bytes | None]:
    return {path: path.read_bytes() if path.is_file() else None for path in Path().rglob("*")}


def start_over() -> None:
    for path in Path().iterdir():
        if path.name != "jobs":
            shutil.rmtree(path) if path.is_dir() else path.unlink()


def at_step(patch: pytest.MonkeyPatch, step: int, act: Callable[[], None]) -> None:
    """Act once, after that many changes of the directory."""
    steps = itertools.count()
    patch.setattr(new_files, "inherit_owner", lambda _: act() if next(steps) == step else None)


def init_killed_at(step: int) -> bool:
    """Return whether `init` has come as far as that step."""
    if not (child := os.fork()):
        try:
            at_step(pytest.MonkeyPatch(), step, lambda: os.kill(os.getpid(), signal.SIGKILL))
            call("init")
        finally:
            os._exit(0)
    return os.WIFSIGNALED(os.waitpid(child, 0)[1])


def fill_disk() -> None:
    raise OSError(errno.ENOSPC, "No space left on device")


def test_the_next_init_completes_one_that_was_killed_at_any_step() -> None:
    call("init")
    whole = tree()
    assert b"nomad_job_placeholders" in Path("pytest.ini").read_bytes()
    for step in itertools.count():
        start_over()
        was_killed = init_killed_at(step)
        call("init")
        assert tree() == whole, step
        if not was_killed:
            break
    assert step > len(whole)


@pytest.mark.parametrize("step", [0, 3, 12, 21])
@pytest.mark.parametrize(("act", "code"), [(fill_disk, 1), (lambda: signal.raise_signal(signal.SIGTERM), 130)])
def test_an_error_or_a_signal_leaves_no_file(
    monkeypatch: pytest.MonkeyPatch, step: int, act: Callable[[], None], code: int
) -> None:
    before = tree()
    at_step(monkeypatch, step, act)
    assert (call("init", interrupted=True).exit_code, tree()) == (code, before)


def test_an_edit_after_a_kill_stays_and_the_rest_is_added() -> None:
    call("init")
    names = tree().keys()
    start_over()
    assert init_killed_at(8)
    Path("pytest.ini").write_text(edited := Path("pytest.ini").read_text() + "# ours\n")
    call("init")
    assert (tree().keys(), Path("pytest.ini").read_text()) == (names, edited)


def test_a_journal_removes_nothing_outside_the_repository() -> None:
    empty = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
    save({"../other": "", new_files.JOURNAL: json.dumps(["../other", empty]) + '\n["cut'})
    assert (call("init").exit_code, Path("../other").exists(), Path(new_files.JOURNAL).exists()) == (0, True, False)


def test_a_second_init_does_not_undo_a_running_one() -> None:
    with FileLock(Path(), create=False).holding("the first init"):
        assert "another `nomad-testkit init` is running" in call("init").stderr


@pytest.mark.parametrize("deleted", ["my-cluster", "my-cluster/example.toml", "pytest.ini"])
def test_what_was_deleted_is_written_anew(deleted: str) -> None:
    call("init")
    whole = tree()
    shutil.rmtree(deleted) if Path(deleted).is_dir() else Path(deleted).unlink()
    assert (json_answer("init")["obstacles"], tree()) == ([], whole)


def test_a_mistyped_cluster_is_an_obstacle_and_not_declared() -> None:
    call("init")
    save({"pytest.ini": Path("pytest.ini").read_text().replace("my-cluster", "my-clutser")})
    answer = json_answer("init")
    assert (answer["files"], "my-clutser" in answer["obstacles"][0]["what"]) == ([], True)
