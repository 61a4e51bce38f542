"""Run pytest with a small cluster in a separate process, for tests of its output and of what it leaves behind."""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from nomad_testkit.runs.run import Run
from nomad_testkit.settings import ENV_PREFIX
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until
from support.eventually import SECONDS

CONFTEST = """
import os
from pathlib import Path

import pytest

from nomad_testkit.examples.example import Example
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

HERE = Path(__file__).parent


class Signs:
    def give(self, name, text=""):
        part = HERE / f"{name}.part"
        part.write_text(text)
        part.replace(HERE / name)

    def wait(self, name):
        wait_until(name, lambda: Ok(None) if (HERE / name).exists() else Pending("no"), deadline=Deadline.after(120))


@pytest.fixture(scope="session")
def signs():
    return Signs()


@pytest.fixture(scope="session")
def nomad_example(nomad_topology):
    own = HERE / "example"
    example = Example.load(own if own.exists() else f"nomad-consul-{nomad_topology}-cluster")
    sizes = [name for name in example.declarations if name.startswith("num_")]
    return example.replace(**dict.fromkeys(sizes, 1))
"""
"""A cluster with one host of each kind, and signs: files by which the inner and the outer test synchronize."""


_KILL = r"""
while killed=; for pid in $(pgrep --pgroup "${groups:-none}"); do
    grep -qzxF "NOMAD_TESTKIT_STATE=$NOMAD_TESTKIT_STATE" "/proc/$pid/environ" && kill -s KILL "$pid" && killed=yes
done 2>/dev/null; test "$killed"; do :; done
"""
"""A shell script that kills what is left of the process groups in $groups, a list with commas.

The kernel gives the number of a group that has ended to others, such as a host's agent. So the environment decides.
"""
_GUARD = f"""trap '{_KILL}
for run in "$NOMAD_TESTKIT_STATE"/runs/*; do test -d "$run" && "$PYTHON" -m nomad_testkit down "${{run##*/}}"; done
' EXIT
"""
"""A shell script that cleans up when the process of these tests ends, even if it is killed: it ends the started
process groups and destroys their clusters.
"""


class PytestRun:
    """One process in its own process group, as a shell starts it."""

    def __init__(self, command: list[str], folder: Path, environment: dict[str, str], output: Path) -> None:
        self._output = output
        with output.open("wb") as file:
            self.process = subprocess.Popen(
                command,
                cwd=folder,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )

    @property
    def text(self) -> str:
        """Its output so far."""
        return self._output.read_text(errors="replace")

    @property
    def deployed(self) -> list[str]:
        """The ids of the runs that it deployed."""
        return re.findall(r"deploying \S+ as (nt-\S+)", self.text)

    def await_value[T](self, what: str, look: Callable[[], T | None]) -> T:
        """Wait until `look` returns a value, and fail if the process ends before."""

        def probe() -> Ok[T] | Pending | Broken:
            ended = self.process.poll() is not None
            if (value := look()) is not None:
                return Ok(value)
            return Broken(f"it has ended:\n{self.text}") if ended else Pending(self.text[-2000:])

        return wait_until(what, probe, deadline=Deadline.after(SECONDS), interval=0.01)

    def await_line(self, pattern: str) -> None:
        """Wait until its output matches a pattern."""
        self.await_value(pattern, lambda: re.search(pattern, self.text))

    def await_end(self, within: float = SECONDS) -> int:
        """Wait until it ends, and return its exit status, which is negative for a signal."""
        return self.process.wait(within)

    def interrupt(self, number: signal.Signals = signal.SIGINT) -> None:
        """Send a signal to every process of its group, as a terminal does on Ctrl-C."""
        os.killpg(self.process.pid, number)

    def kill(self) -> None:
        """Kill it, so that it cannot clean up, and wait for its end."""
        self.process.kill()
        self.process.wait(SECONDS)


class Project:
    """A folder with tests, a state folder of its own, and the runs of pytest in it."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.state = folder / "project", folder / "state"
        self.folder.mkdir()
        (self.folder / "conftest.py").write_text(CONFTEST)
        self._runs: list[PytestRun] = []
        self._groups: list[str] = []
        self._guard = subprocess.Popen(
            ["sh"],  # no more words: others look for processes by theirs
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            env={**os.environ, "NOMAD_TESTKIT_STATE": str(self.state), "PYTHON": sys.executable},
            text=True,
            start_new_session=True,
        )
        self._tell_guard(_GUARD)

    def _tell_guard(self, lines: str) -> None:
        assert self._guard.stdin is not None
        self._guard.stdin.write(lines)
        self._guard.stdin.flush()

    def write(self, text: str, name: str = "test_inner.py") -> None:
        """Write a file into it."""
        path = self.folder / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)

    def start(self, *arguments: str) -> PytestRun:
        """Start pytest."""
        return self.start_module("pytest", *arguments)

    @property
    def environment(self) -> dict[str, str]:
        """The environment of its processes, without the settings of the outer tests."""
        unwanted = ("PYTEST_", ENV_PREFIX)
        environment = {name: value for name, value in os.environ.items() if not name.startswith(unwanted)}
        if cache := os.environ.get("NOMAD_TESTKIT_CACHE"):
            environment["NOMAD_TESTKIT_CACHE"] = cache
        environment["NOMAD_TESTKIT_STATE"] = str(self.state)
        return environment

    def start_module(self, *arguments: str) -> PytestRun:
        """Start ``python -m`` with these arguments."""
        output = self.folder / f"output-{len(self._runs)}.txt"
        run = PytestRun([sys.executable, "-m", *arguments], self.folder, self.environment, output)
        self._runs.append(run)
        self.guard(run.process.pid)
        return run

    def guard(self, group: int) -> None:
        """Have a process group killed when the process of these tests ends."""
        self._groups.append(str(group))
        self._tell_guard(f"groups={','.join(self._groups)}\n")

    def run(self, *arguments: str, within: float = SECONDS) -> tuple[int, str]:
        """Run pytest, and return its exit status and output."""
        run = self.start(*arguments)
        return run.await_end(within), run.text

    def sign(self, name: str) -> None:
        """Give a sign to the inner tests."""
        (self.folder / name).touch()

    def await_sign(self, run: PytestRun, name: str) -> str:
        """Wait for a sign of an inner test, and return its text."""
        path = self.folder / name
        return run.await_value(f"sign {name}", lambda: path.read_text() if path.exists() else None)

    @property
    def remembered(self) -> list[str]:
        """The runs in the state folder."""
        folder = self.state / "runs"
        return sorted(path.name for path in folder.iterdir()) if folder.is_dir() else []

    @property
    def shared(self) -> list[str]:
        """The folders that workers of pytest-xdist share."""
        folder = self.state / "shared"
        return sorted(path.name for path in folder.iterdir()) if folder.is_dir() else []

    @contextmanager
    def commands(self) -> Iterator[None]:
        """Let commands that are called in this process know the project's runs alone, and destroy these in the end."""
        from support.command_line import call

        with pytest.MonkeyPatch.context() as patch:
            for name in [name for name in os.environ if name.startswith(ENV_PREFIX) and not name.endswith("_CACHE")]:
                patch.delenv(name)
            patch.setenv("NOMAD_TESTKIT_STATE", str(self.state))
            try:
                yield
            finally:
                for left in Run.every():
                    call("down", left.run_id)

    def journal(self) -> str:
        """The journals of all runs in the state folder."""
        text = ""
        for name in self.remembered:
            try:
                text += (self.state / "runs" / name / "journal.jsonl").read_text()
            except FileNotFoundError:
                continue
        return text

    def warden(self) -> int:
        """The warden process of the only run's cloud."""
        (name,) = self.remembered
        told = json.loads((self.state / "runs" / name / "run.json").read_text())
        return int(told["target"]["warden_pid"])

    def end(self) -> None:
        """Kill all processes that still run."""
        environment = {**self.environment, "groups": ",".join(self._groups)}
        subprocess.run(["sh", "-c", _KILL], env=environment, check=False)
        for run in self._runs:
            run.process.wait(SECONDS)
        self._guard.kill()
        self._guard.wait(SECONDS)
        assert self._guard.stdin is not None
        self._guard.stdin.close()


@contextmanager
def project_in(folder: Path) -> Iterator[Project]:
    """Create a project, and kill its processes at the end."""
    project = Project(folder)
    try:
        yield project
    finally:
        project.end()


def descendants(pid: int) -> list[int]:
    """List a process and all below it, without what ends meanwhile."""
    below: list[str] = []
    with suppress(OSError):
        for thread in [*Path(f"/proc/{pid}/task").iterdir()]:
            with suppress(OSError):
                below += (thread / "children").read_text().split()
    return [pid, *(one for child in below for one in descendants(int(child)))]


def supervisors_of(warden: int) -> list[int]:
    """Return the Python processes of a warden's cloud: the first only reaps, the last does the work."""

    def words(pid: int) -> list[bytes]:
        try:
            return Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
        except OSError:
            return []  # it has ended meanwhile

    return [pid for pid in descendants(warden) if words(pid)[1:3] == [b"-m", b"nomad_testkit.ec2.supervisor"]]


def alive(pid: int) -> bool:
    """Return whether a process runs, and is not a zombie."""
    try:
        return ") Z " not in Path(f"/proc/{pid}/stat").read_text()
    except FileNotFoundError, ProcessLookupError:  # the second if it is reaped while the file is open
        return False


def await_end_of(warden: int, seconds: float = SECONDS) -> None:
    """Wait until all processes of a cloud have ended."""

    def probe() -> Ok[None] | Pending:
        left = [warden] * alive(warden) + supervisors_of(warden)
        return Pending(f"{left} are there") if left else Ok(None)

    wait_until("the cloud's end", probe, deadline=Deadline.after(seconds))


def holder_of(lock: Path) -> int:
    """Return the process that holds an exclusive flock (proc(5), /proc/locks)."""
    inode = str(lock.stat().st_ino)
    for line in Path("/proc/locks").read_text().splitlines():
        _, kind, _, access, pid, where, *_ = line.split()
        if (kind, access, where.rpartition(":")[2]) == ("FLOCK", "WRITE", inode):
            return int(pid)
    raise AssertionError(f"nobody holds {lock}")
