"""A plugin of pytest that lets a long suite go on after an interruption: `--outcomes=FILE --resume`.

It appends each outcome to the file at once, with a digest of what was tested. With `--resume` it deselects the tests
that have passed for today's digest.
``python passed_tests.py FOLDER`` prints a row for each such file.
"""

import hashlib
import json
import subprocess
import sys
from collections import Counter, defaultdict
from collections.abc import Generator
from dataclasses import asdict, dataclass, replace
from functools import cache
from pathlib import Path

import pytest

PACKAGE = ("nomad_testkit", "examples", "fixtures", "pyproject.toml")
SHARED_BY_TESTS = ("conftest.py", "tests/conftest.py", "tests/support", "docs/tutorial.md")
PAGES_OF_TESTS = {"tests/journeys/docs": ("docs", "README.md")}


@dataclass(frozen=True)
class Outcome:
    """A line of the file."""

    test: str
    result: str
    """passed, skipped, failed, or doubtful if the session failed outside its tests."""
    seconds: float
    content: str


def last_outcomes(path: Path) -> dict[str, Outcome]:
    """Return the last outcome of each test in a file."""
    outcomes = {}
    for line in path.read_text().splitlines() if path.exists() else ():
        try:
            outcome = Outcome(**json.loads(line))
        except ValueError:  # the machine went down in the middle of a line
            continue
        outcomes[outcome.test] = outcome
    return outcomes


@cache
def _digest(root: Path, paths: tuple[str, ...]) -> str:
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *paths]
    digest = hashlib.sha256()
    for name in sorted(set(subprocess.check_output(listing, cwd=root, text=True).split("\0"))):
        if (root / name).is_file():
            digest.update(name.encode() + hashlib.sha256((root / name).read_bytes()).digest())
    return digest.hexdigest()[:12]


def content_for(root: Path, test: str) -> str:
    """Return a digest of the package, and of the files of a test's folder and helpers, committed or not."""
    folder = "/".join(test.partition("::")[0].split("/")[:3])
    own = (*SHARED_BY_TESTS, folder, *PAGES_OF_TESTS.get(folder, ()))
    return f"{_digest(root, PACKAGE)}-{_digest(root, own)}"


class Memory:
    """Reads and writes the outcomes of one suite. With pytest-xdist, the workers deselect and the controller writes."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._path: Path = config.option.outcomes
        self._earlier = last_outcomes(self._path)
        self._phases: dict[str, list[pytest.TestReport]] = defaultdict(list)
        self._written: list[Outcome] = []
        self._left_out = 0
        # Now, so that a file that is edited during the session does not count as tested.
        for folder in [*config.rootpath.glob("tests/*/*/"), config.rootpath / "nomad_testkit/suite"]:
            content_for(config.rootpath, str(folder.relative_to(config.rootpath)))

    def _is_done(self, test: str) -> bool:
        outcome = self._earlier.get(test)
        if outcome is None or outcome.result != "passed" or not self._config.option.resume:
            return False
        return self._config.option.unaffected or outcome.content == content_for(self._config.rootpath, test)

    def _write(self, outcome: Outcome) -> None:
        self._path.parent.mkdir(parents=True, exist_ok=True)
        with self._path.open("a") as file:
            file.write("\n" + json.dumps(asdict(outcome)))

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        done = [item for item in items if self._is_done(item.nodeid)]
        items[:] = [item for item in items if not self._is_done(item.nodeid)]
        self._config.hook.pytest_deselected(items=done)
        self._left_out = len(done)
        if hasattr(self._config, "workeroutput"):
            self._config.workeroutput["passed_earlier"] = len(done)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: object) -> None:
        self._left_out = getattr(node, "workeroutput", {}).get("passed_earlier", 0)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if hasattr(self._config, "workerinput"):
            return
        phases = self._phases[report.nodeid]
        phases.append(report)
        # A failure is written before the teardown, which may be interrupted.
        if report.failed or report.when == "teardown":
            results = {phase.outcome for phase in phases}
            if results == {"passed"} and not any(phase.when == "call" for phase in phases):
                return  # --setup-only
            result = next(one for one in ("failed", "skipped", "passed") if one in results)
            seconds = round(sum(phase.duration for phase in phases), 2)
            outcome = Outcome(report.nodeid, result, seconds, content_for(self._config.rootpath, report.nodeid))
            self._written.append(outcome)
            self._write(outcome)

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> Generator[None]:
        """Forget the passes of a session that fails in its last checks, such as the scan for secrets."""
        from support.running.artifact_scan import FINDINGS  # a plugin, which pytest wants to import first

        status = session.exitstatus
        yield
        has_failed_late = status != session.exitstatus == pytest.ExitCode.TESTS_FAILED
        if has_failed_late or self._config.stash.get(FINDINGS, None):
            for outcome in self._written:
                if outcome.result != "failed":
                    self._write(replace(outcome, result="doubtful"))
        elif status == pytest.ExitCode.NO_TESTS_COLLECTED and self._left_out:
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._left_out:
            terminalreporter.write_line(f"left out because they passed earlier: {self._left_out}")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--outcomes", type=Path, metavar="FILE", help="where the outcomes of this suite are kept")
    parser.addoption("--resume", action="store_true", help="leave out the tests that have passed")
    parser.addoption(
        "--unaffected",
        action="store_true",
        help="with --resume, count passes of earlier content too: no change since can affect them",
    )


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Memory(config))


def main(folder: str) -> None:
    """Print the last outcomes of each suite, and how many of them are of other content than the checkout's."""
    for path in sorted(Path(folder).glob("*.jsonl")):
        outcomes = last_outcomes(path).values()
        counts = Counter(one.result for one in outcomes)
        results = ", ".join(f"{count} {result}" for result, count in counts.most_common())
        minutes = sum(one.seconds for one in outcomes) / 60
        older = sum(one.content != content_for(Path.cwd(), one.test) for one in outcomes)
        print(f"{path.stem}: {results} in {minutes:.1f} min" + (f"; {older} for earlier content" if older else ""))


if __name__ == "__main__":
    main(sys.argv[1])
