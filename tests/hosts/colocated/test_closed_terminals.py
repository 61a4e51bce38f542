"""Closing the terminal of a pytest session destroys its cluster."""

import os
import pty
import select
import signal
import sys
import threading
from contextlib import suppress
from pathlib import Path

import pytest
from support.eventually import eventually
from support.labs.pytest_runs import await_end_of, project_in

TESTS = """
import pytest

@pytest.mark.parametrize("number", [1, 2])
def test_it_waits(nomad_cluster, signs, number):
    signs.give("running")
    signs.wait("nobody gives this sign")
"""


def read_until(closing: threading.Event, terminal: int) -> None:
    """Read a terminal's output until `closing` is set, so that writers do not block.

    A pending read would keep the terminal open after it is closed.
    """
    with suppress(OSError):
        while not closing.is_set():
            if select.select([terminal], [], [], 0.05)[0]:
                os.read(terminal, 65536)


@pytest.mark.parametrize("workers", ["0", "2"])
def test_it_destroys_its_cluster(tmp_path: Path, workers: str) -> None:
    with project_in(tmp_path) as project:
        project.write(TESTS)
        command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-n", workers]
        environment = project.environment
        pid, terminal = pty.fork()
        if pid == 0:
            os.chdir(project.folder)
            os.execve(command[0], command, environment)
        project.guard(pid)
        closing = threading.Event()
        reader = threading.Thread(target=read_until, args=(closing, terminal), daemon=True)
        reader.start()
        eventually("a test to have its cluster", (project.folder / "running").exists)
        warden = project.warden()
        closing.set()
        reader.join()
        os.close(terminal)
        _, status = os.waitpid(pid, 0)
        await_end_of(warden)
        # The controller of workers has no cluster to destroy, and so ends as any program does.
        expected = pytest.ExitCode.INTERRUPTED if workers == "0" else -signal.SIGHUP
        assert os.waitstatus_to_exitcode(status) == expected
        assert project.remembered == [], project.journal()
