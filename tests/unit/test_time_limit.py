"""The time limit of suites: what ends in time is not touched, what does not is interrupted, and then killed."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from support.eventually import eventually
from support.labs.pytest_runs import alive

LIMIT = Path(__file__).parents[1] / "support/running/time_limit.py"
PATIENT = """
import os, sys, time
from pathlib import Path
try:
    Path(sys.argv[1]).write_text(str(os.getpid()))
    time.sleep(600)
except KeyboardInterrupt:
    print("cleaned up", flush=True)
    sys.exit(7)
"""
# The signal comes when the command runs, but the limit has not begun to wait for it.
BEFORE_IT_WAITS = """import os, signal, tempfile
signalled, wakeup = os.pipe()
os.set_blocking(wakeup, False)
signal.set_wakeup_fd(wakeup)
temporary_file = tempfile.TemporaryFile
tempfile.TemporaryFile = lambda: os.read(signalled, 1) and temporary_file()
"""
# The time begins to run once the program has started.
ONCE_IT_RUNS = """import os
from support.running import time_limit
from support.eventually import eventually
wait = time_limit.Limited.wait
started = lambda self: os.path.exists(self._command[-1]) and os.path.getsize(self._command[-1])
time_limit.Limited.wait = lambda self, seconds: eventually("its start", lambda: started(self)) and wait(self, seconds)
"""
DEAF = PATIENT.replace("import os,", "import signal; signal.signal(2, signal.SIG_IGN)\nimport os,")


def limited(program: str, folder: Path, *, seconds: float = 600, grace: float = 60, prefix: str = "") -> list[str]:
    """The command that runs a program, which writes its process id to a file, under a limit."""
    inner = [sys.executable, "-c", program, str(folder / "pid")]
    code = f"{prefix}import sys; from support.running.time_limit import Limited\n"
    code += f"sys.exit(Limited({inner}, grace={grace}).wait({seconds}))"
    return [sys.executable, "-c", code]


def start(command: list[str]) -> subprocess.Popen[str]:
    return subprocess.Popen(
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
        env={**os.environ, "PYTHONPATH": str(LIMIT.parents[2])},
    )


def pid_in(folder: Path) -> int:
    """Wait until the program runs, and give its process."""
    path = folder / "pid"
    return int(eventually("the program to run", lambda: path.exists() and path.read_text()))


def await_gone(pid: int) -> None:
    eventually("the program to end", lambda: not alive(pid))


def test_a_command_that_ignores_the_interrupt_is_killed(tmp_path: Path) -> None:
    process = start(limited(DEAF, tmp_path, seconds=0, grace=0.2, prefix=ONCE_IT_RUNS))
    output, _ = process.communicate(timeout=240)
    assert process.returncode == 124
    assert "it does not end; killing it" in output
    await_gone(pid_in(tmp_path))


@pytest.mark.parametrize(
    ("number", "prefix"),
    [
        (signal.SIGINT, "import signal; signal.signal(2, signal.SIG_IGN); "),
        (signal.SIGTERM, ""),
        (signal.SIGHUP, BEFORE_IT_WAITS),
    ],
)
def test_a_signal_is_passed_on_once_as_an_interrupt(number: signal.Signals, prefix: str, tmp_path: Path) -> None:
    process = start(limited(PATIENT, tmp_path, prefix=prefix))
    pid_in(tmp_path)
    process.send_signal(number)
    said, _ = process.communicate(timeout=60)
    assert (process.returncode, said) == (7, "cleaned up\n")


@pytest.mark.parametrize(
    ("starts", "said", "end"),
    [(False, "no time is left: not running", "\n"), (True, " s are up: interrupting", "cleaned up\n")],
)
def test_a_command_is_interrupted_when_the_time_of_all_suites_is_up(
    starts: bool, said: str, end: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SUITES_END", "1000.1" if starts else "999")
    code = f"{ONCE_IT_RUNS}import sys, time; time.time = lambda: 1000; sys.exit(time_limit.main())"
    process = start([sys.executable, "-c", code, "600", sys.executable, "-c", PATIENT, str(tmp_path / "pid")])
    output, _ = process.communicate(timeout=240)
    assert process.returncode == 124
    assert said in output
    assert output.endswith(end)
    assert (tmp_path / "pid").exists() == starts


def test_the_cpu_time_of_a_suite_is_noted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOX_ENV_NAME", "busy")
    monkeypatch.setenv("SUITE_TIMES", str(tmp_path / "times"))
    busy = "import time\nwhile time.process_time() < 1: pass"
    start([sys.executable, str(LIMIT), "600", sys.executable, "-c", busy]).communicate(timeout=240)
    assert re.fullmatch(r"busy: \d+ s, [1-9] CPU-s\n", (tmp_path / "times").read_text())
