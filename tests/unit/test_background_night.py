"""A night that runs in the background ignores SIGINT, and still has to stop its session with it."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.ci


NIGHT = """
from nomad_testkit.interrupts import termination_raises
from nomad_testkit.nightly.session.suites import run_session

with termination_raises():
    print("status", run_session(["-p", "stop_the_night"], quiet=True).status)
"""
PLUGIN = """
import os, signal, time

def pytest_collection():
    os.kill(os.getppid(), signal.SIGTERM)
    time.sleep(60)
    os._exit(99)
"""


def test_sigterm_interrupts_the_session_of_a_night_that_ignores_sigint(tmp_path: Path) -> None:
    (tmp_path / "stop_the_night.py").write_text(PLUGIN)
    done = subprocess.run(
        [sys.executable, "-c", NIGHT],
        cwd=tmp_path,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_IGN),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.stdout == "status 2\n", done.stderr
