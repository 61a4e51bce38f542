"""Run a program that downloads, and run it again if its download stalls or breaks.

Go and py-rattler wait for ever on a connection that has gone silent, and pip gives up. Like `setup`, this imports only
the standard library, and runs with Python 3.9.
"""

import contextlib
import os
import re
import signal
import subprocess
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path

from nomad_testkit.errors import TestkitError, os_errors_as

ATTEMPTS = 3
STALL_SECONDS = 90.0
"""Longer than the time-outs of programs that have their own."""
_LEAST_BYTES = 4096
_LEAST_CPU_SHARE = 0.02
"""An idle program's timers and keep-alive messages stay below these."""
_INTERRUPTED = re.compile(
    r"Read timed out|Timeout was reached|i/o timeout|handshake timeout|connection reset by peer|unexpected EOF"
    r"|Connection broken|stream error",
    re.IGNORECASE,
)


def was_interrupted(output: str) -> bool:
    """Return whether a program reports a download that timed out or broke; a refusal or a missing file is neither.

    >>> was_interrupted("read tcp: connection reset by peer"), was_interrupted("dial tcp: connection refused")
    (True, False)
    """
    return _INTERRUPTED.search(output) is not None


class StallWatch:
    """Detects that a process and its descendants neither transfer data nor compute."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._since, self._work = time.monotonic(), (0, 0.0)
        self._due = self._since

    def stalled(self) -> bool:
        """Return whether they have been idle for STALL_SECONDS; cheap enough for a polling loop."""
        now = time.monotonic()
        if now < self._due:
            return False
        self._due = now + STALL_SECONDS / 10
        try:
            transferred, computed = work = _work(self._pid)
        except OSError:  # a process has just exited, or this kernel does not count
            self._since = now
            return False
        if (
            abs(transferred - self._work[0]) >= _LEAST_BYTES
            or abs(computed - self._work[1]) >= STALL_SECONDS * _LEAST_CPU_SHARE
        ):
            self._since, self._work = now, work
        return now - self._since >= STALL_SECONDS


def run_download(
    *command: str | Path,
    error: type[TestkitError] = TestkitError,
    seconds: float,
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
) -> str:
    """Run a program as `programs.run` does, up to ATTEMPTS times of `seconds` each if it stalls or breaks off."""
    words = list(map(str, command))
    environment = {**(os.environ if env is None else env), "LC_ALL": "C.UTF-8"}
    for _ in range(ATTEMPTS):
        with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
            with os_errors_as(error, f"{words[0]} cannot be run"):
                process = subprocess.Popen(
                    words, stdin=subprocess.DEVNULL, stdout=out, stderr=err, cwd=cwd, env=environment
                )
            try:
                status = wait_unless_stalled(process, seconds)
            except subprocess.TimeoutExpired as late:
                raise error(f"`{' '.join(words)}` did not end within {seconds:.0f} s") from late
            out.seek(0)
            err.seek(0)
            stdout, stderr = (file.read().decode(errors="replace") for file in (out, err))
        if status == 0:
            return stdout
        how = f"stalled for {STALL_SECONDS:.0f} s" if status is None else f"ended with status {status}"
        said = "\n".join((stderr.strip() or stdout.strip()).splitlines()[-25:]) or "(no output)"
        if status is not None and not was_interrupted(stdout + stderr):
            raise error(f"`{' '.join(words)}` {how}: {said}")
    raise error(f"`{' '.join(words)}` {how} in the last of {ATTEMPTS} attempts: {said}")


def wait_unless_stalled(process: subprocess.Popen[bytes], seconds: float) -> int | None:
    """Return a process's exit status, or None if it stalled; it has ended afterwards. Raise TimeoutExpired."""
    watch, end = StallWatch(process.pid), time.monotonic() + seconds
    try:
        while not watch.stalled():
            try:
                return process.wait(min(STALL_SECONDS / 10, end - time.monotonic()))
            except subprocess.TimeoutExpired:
                if time.monotonic() >= end:
                    raise
        return None
    finally:
        if process.poll() is None:
            for pid in _family(process.pid):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            process.wait()


def _family(pid: int) -> dict[int, list[str]]:
    """Map a process and its descendants to the fields of /proc/PID/stat that follow the name."""
    everyone = {}
    for path in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            everyone[int(path.name)] = (path / "stat").read_text(errors="replace").rpartition(")")[2].split()
    family = [pid]
    for parent in family:
        family += [child for child, fields in everyone.items() if fields and int(fields[1]) == parent]
    return {member: everyone.get(member, []) for member in family}


def _work(pid: int) -> tuple[int, float]:
    """Return the bytes that a process and its descendants have read and written, and their CPU-seconds."""
    transferred = ticks = 0
    for member, fields in _family(pid).items():
        transferred += sum(map(int, re.findall(r"[rw]char: (\d+)", Path(f"/proc/{member}/io").read_text())))
        ticks += sum(map(int, fields[11:15]))  # its own, and those of children that have exited
    return transferred, ticks / os.sysconf("SC_CLK_TCK")
