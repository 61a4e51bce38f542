"""Programs that must end in good order when the process that started them is killed."""

import os
import signal
import subprocess
import sys
from pathlib import Path

from nomad_testkit.files.orphans import terminated_if_orphaned
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

PROGRAM = """
import os, signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print(flush=True)
sender = signal.sigwaitinfo([signal.SIGTERM]).si_pid
with open(sys.argv[1], "w") as file:
    print("the kernel" if sender == int(sys.argv[2]) else "a guard", file=file)
"""
PARENT = """
import os, signal, subprocess, sys
from nomad_testkit.files.orphans import terminated_if_orphaned
program = subprocess.Popen([sys.executable, "-c", *sys.argv[1:], str(os.getpid())], stdout=subprocess.PIPE)
with terminated_if_orphaned(program.pid):
    program.stdout.readline()
    if os.fork() == 0:  # such as a worker of multiprocessing, which outlives its parent
        sys.stdin.read()
        os._exit(0)
    os.kill(os.getpid(), signal.SIGKILL)
"""
STUBBORN = """
import os, signal, subprocess
from nomad_testkit.files.orphans import terminated_if_orphaned
signal.signal(signal.SIGTERM, signal.SIG_IGN)
program = subprocess.Popen(["sh", "-c", "sleep 120 & wait"], start_new_session=True)
with terminated_if_orphaned(program.pid, grace=0):
    os.kill(os.getpid(), signal.SIGKILL)
"""


def test_the_signal_is_not_the_kernels_which_comes_once_for_each_thread(tmp_path: Path) -> None:
    heard = tmp_path / "heard"

    def look() -> Ok[str] | Pending:
        return Ok(text) if heard.exists() and (text := heard.read_text()) else Pending("no signal")

    with subprocess.Popen([sys.executable, "-c", PARENT, PROGRAM, heard], stdin=subprocess.PIPE) as parent:
        assert parent.wait() == -signal.SIGKILL
        assert wait_until("the signal", look, deadline=Deadline.after(60)) == "a guard\n"


def test_a_program_that_outlasts_its_grace_is_killed_with_its_group() -> None:
    with subprocess.Popen([sys.executable, "-c", STUBBORN], stdout=subprocess.PIPE) as parent:
        # The output ends only once every process that has inherited it has exited.
        assert parent.communicate(timeout=60)[0] == b""
    assert parent.returncode == -signal.SIGKILL


def test_a_program_gets_no_signal_at_the_end_of_the_block() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as program:
        with terminated_if_orphaned(program.pid):
            pass
        os.kill(program.pid, 0)
    assert program.returncode == 0
