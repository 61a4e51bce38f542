"""Programs that download are run again if they stall or break, and only then."""

import os
import select
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from nomad_testkit.downloads import retries as downloads
from nomad_testkit.downloads.retries import run_download
from nomad_testkit.errors import ImageError


@pytest.mark.parametrize(
    ("says", "attempts", "error"),
    [
        ("ReadTimeoutError: Read timed out.", 3, "status 1 in the last of 3 attempts: ReadTimeoutError"),
        ("dial tcp: connection refused", 1, "status 1: dial tcp"),
        ("nothing provides it", 1, "status 1: nothing provides it"),
    ],
)
def test_only_an_interrupted_download_is_retried(says: str, attempts: int, error: str, tmp_path: Path) -> None:
    with pytest.raises(ImageError, match=error):
        run_download("sh", "-c", f"echo >> log; echo {says} >&2; exit 1", error=ImageError, seconds=600, cwd=tmp_path)
    assert (tmp_path / "log").read_text() == "\n" * attempts


def test_a_stalled_program_is_killed_with_its_children_and_retried(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(downloads, "STALL_SECONDS", 0.2)
    monkeypatch.setattr(downloads, "ATTEMPTS", 1000)  # on a busy machine any attempt can seem to stall
    os.mkfifo(tmp_path / "fifo")
    with os.fdopen(os.open(tmp_path / "fifo", os.O_RDONLY | os.O_NONBLOCK), "rb") as fifo:
        script = "[ -e once ] || { (touch once; exec sleep 1000) > fifo & wait; }; echo done"
        assert run_download("sh", "-c", script, seconds=600, cwd=tmp_path) == "done\n"
        # A pipe ends with the last process that can write to it.
        assert select.select([fifo], [], [], 240)[0]


@pytest.mark.parametrize(
    ("work", "stalled"), [((0, 0.0), True), ((50, 0.1), True), ((9000, 0), False), ((0, 3), False)]
)
def test_a_program_that_transfers_or_computes_has_not_stalled(
    work: tuple[int, float], stalled: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    minutes = 0
    monkeypatch.setattr("nomad_testkit.downloads.retries.time", SimpleNamespace(monotonic=lambda: minutes * 60))
    monkeypatch.setattr(downloads, "_work", lambda _: (work[0] * minutes, work[1] * minutes))
    watch = downloads.StallWatch(0)
    seen = []
    while (minutes := minutes + 1) < 4:
        seen.append(watch.stalled())
    assert seen == [False, stalled, stalled]


def test_the_work_of_children_counts() -> None:
    busy = (
        "import os, time\nos.write(2, bytes(10**7))\nwhile time.process_time() < 0.1: pass\nprint(flush=True)\ninput()"
    )
    command = ["sh", "-c", '"$0" -c "$1" 2>/dev/null; exit', sys.executable, busy]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        assert parent.stdout is not None
        parent.stdout.readline()
        transferred, computed = downloads._work(parent.pid)
    assert transferred >= 10**7
    assert computed >= 0.08


def test_a_missing_or_endless_program_is_named() -> None:
    with pytest.raises(ImageError, match="no-such-program cannot be run: No such file"):
        run_download("no-such-program", error=ImageError, seconds=600)
    with pytest.raises(ImageError, match="`sleep 999` did not end within 0 s"):
        run_download("sleep", "999", error=ImageError, seconds=0.01)
