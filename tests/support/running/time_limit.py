"""Run a suite with a time limit, which tox lacks: ``python time_limit.py SECONDS COMMAND…``.

A command whose time is up is interrupted, so that it shows its progress and destroys its clusters, and later killed.
The same happens at the moment SUITES_END (in seconds since 1970), and when the process that started this ends. Its
output is scanned for secrets. Its time and CPU time are printed, and added to the file SUITE_TIMES.

timeout(1) does not suffice: it may deliver a signal twice, which cuts a teardown short, and does not notice that tox
was killed.
"""

import contextlib
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

GRACE = 120.0
"""Seconds from the first interrupt to the second, enough for a teardown."""
END_VARIABLE = "SUITES_END"
SCAN = Path(__file__).with_name("artifact_scan.py")
TIME_IS_UP = 124
"""The exit status, as timeout(1) has it."""
_PASSED_ON = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_ONE_PRESS = 2.0
"""Seconds in which two interrupts are one: Ctrl-C comes from the terminal and again from tox."""


class Limited:
    """A command in a process group of its own, unless it may read from a terminal."""

    def __init__(self, command: Sequence[str], *, grace: float = GRACE) -> None:
        self._command, self._grace = command, grace
        self._terminal = sys.stdin is not None and sys.stdin.isatty()
        self._interrupted = 0.0
        self._starter = os.getppid()
        # A signal may come before the command has started. A handler here also means that the command does not ignore
        # SIGINT or SIGHUP, as the shell's background commands and those of nohup do: tests send both.
        early: list[int] = []
        for number in _PASSED_ON:
            signal.signal(number, lambda number, _: early.append(number))
        output = None if self._terminal else subprocess.PIPE
        # If this process is killed, the command is too, and its clusters end with it.
        self._process = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", *command],
            start_new_session=not self._terminal,
            stdout=output,
            stderr=None if self._terminal else subprocess.STDOUT,
        )
        # Without a name, so that nothing is left if this process is killed.
        self._said = tempfile.TemporaryFile()  # noqa: SIM115 (open as long as this is)
        self._relay = threading.Thread(target=self._pass_on, daemon=True)
        self._relay.start()
        for number in _PASSED_ON:
            signal.signal(number, self._on_signal)
        for one in early:
            self._on_signal(one, None)

    def wait(self, seconds: float) -> int:
        """Wait for its end, and return its exit status: 124 if its time was up, 128 and more for a signal."""
        deadline = time.monotonic() + seconds
        while self._poll() is None:
            if os.getppid() != self._starter:
                return self._end("whoever started this has ended")
            if time.monotonic() > deadline:
                self._end(f"its {seconds:g} s are up")
                return TIME_IS_UP
        self._kill_group()
        return _shells(self._process.returncode)

    def _pass_on(self) -> None:
        """Pass on the output, and read on when nobody reads it: a command that cannot write would not clean up."""
        heard = True
        while self._process.stdout is not None and (some := os.read(self._process.stdout.fileno(), 65536)):
            heard = heard and _write(some)
            self._said.write(some)

    def shows_secrets(self) -> bool:
        """Return whether the command has printed a secret, and name the lines: CI shows the output to everybody."""
        self._said.flush()
        said = self._said.fileno()
        scan = [sys.executable, str(SCAN), f"/proc/self/fd/{said}"]
        found = subprocess.run(scan, stdout=subprocess.PIPE, check=False, pass_fds=[said])
        for line in found.stdout.splitlines():
            _write(b"time_limit: a secret in the output: " + line.partition(b":")[2] + b"\n")
        return found.returncode != 0

    def _poll(self, seconds: float = 1.0) -> int | None:
        with contextlib.suppress(subprocess.TimeoutExpired):
            return self._process.wait(seconds)
        return None

    def _end(self, why: str) -> int:
        _write(f"time_limit: {why}: interrupting {' '.join(self._command)}\n".encode())
        for grace in (self._grace, self._grace / 4):
            self._interrupt()
            if self._poll(grace) is not None:
                break
        else:
            _write(b"time_limit: it does not end; killing it\n")
        self._kill_group()
        return _shells(self._process.wait())

    def _on_signal(self, number: int, _: object) -> None:
        now = time.monotonic()
        # The terminal sends SIGINT to the command itself.
        if now - self._interrupted > _ONE_PRESS and not (self._terminal and number == signal.SIGINT):
            self._interrupted = now
            self._interrupt()

    def _interrupt(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            if self._terminal:
                self._process.send_signal(signal.SIGINT)
            else:
                os.killpg(self._process.pid, signal.SIGINT)

    def _kill_group(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            if self._terminal:
                self._process.kill()
            else:
                os.killpg(self._process.pid, signal.SIGKILL)
        self._relay.join(5)  # a process in another session may keep the output open


def _write(some: bytes) -> bool:
    """Write to standard output; return False if nobody reads it."""
    try:
        while some:
            some = some[os.write(1, some) :]
    except OSError:
        return False
    return True


def _shells(status: int) -> int:
    return status if status >= 0 else 128 - status


@contextlib.contextmanager
def cpu_counted() -> Iterator[Callable[[], float]]:
    """Yield a function that returns the CPU-seconds of the processes that this one starts meanwhile.

    An embedded EC2 is no child of its suite. So it counts only for root on cgroups v1, where accounting has a hierarchy
    of its own, and a further cgroup changes nothing else.
    """
    own = re.search(r"(?m)^\d+:cpuacct:/(.*)$", Path("/proc/self/cgroup").read_text())
    if own is None or not os.access(parent := Path("/sys/fs/cgroup/cpuacct", own[1]), os.W_OK):
        yield lambda: os.times().children_user + os.times().children_system
        return
    for left in parent.glob("suite-*"):
        if not Path("/proc", left.name.removeprefix("suite-")).exists():
            _remove(left)
    (cgroup := parent / f"suite-{os.getpid()}").mkdir(exist_ok=True)
    (cgroup / "cgroup.procs").write_text("0")
    try:
        yield lambda: int((cgroup / "cpuacct.usage").read_text()) / 1e9
    finally:
        (parent / "cgroup.procs").write_text("0")
        _remove(cgroup)


def _remove(cgroup: Path) -> None:
    with contextlib.suppress(OSError):  # it still has a process; a later suite removes it
        cgroup.rmdir()


def _note_times(name: str, seconds: float, cpu_seconds: float) -> None:
    if name:
        line = f"{name}: {seconds:.0f} s, {cpu_seconds:.0f} CPU-s\n"
        _write(line.encode())
        with Path(os.environ.get("SUITE_TIMES", os.devnull)).open("a") as file:
            file.write(line)


def main() -> int:
    """Run the command of the command line."""
    seconds = min(float(sys.argv[1]), float(os.environ.get(END_VARIABLE, "inf")) - time.time())
    if seconds <= 0:
        _write(f"time_limit: no time is left: not running {' '.join(sys.argv[2:])}\n".encode())
        return TIME_IS_UP
    # The command does not get the name, since its own tests run this script too.
    begun, name = time.monotonic(), os.environ.pop("TOX_ENV_NAME", "")
    with cpu_counted() as cpu_seconds:
        limited = Limited(sys.argv[2:])
        status = limited.wait(seconds)
        _note_times(name, time.monotonic() - begun, cpu_seconds())
    if not limited.shows_secrets():
        return status
    # Otherwise the next run would leave out the test that prints the secret, and pass.
    for word in sys.argv[2:]:
        if word.startswith("--outcomes="):
            Path(word.partition("=")[2]).unlink(missing_ok=True)
    return status or 1


if __name__ == "__main__":
    sys.exit(main())
