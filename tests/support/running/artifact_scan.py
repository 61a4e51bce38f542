"""Fail a suite whose artifacts contain a secret.

The checkout's conftest.py loads this pytest plugin. Artifacts are evidence, reports, JUnit XML, logs and the output of
the pytest runs within tests, but not the private folders of runs. The plugin looks for what the redactor would hide,
and for the secrets that a thread collects from the folders of runs and clouds while the suite runs. A text from a
source file is no secret.
"""

import html
import os
import re
import sys
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cache
from importlib import resources
from pathlib import Path
from typing import NamedTuple

import pytest

ROOT = Path(__file__).parents[3]
_FOLDERS = {"nomad-artifacts", "artifacts", "evidence"}
_SUFFIXES = {".html", ".xml", ".log", ".jsonl"}
_NAMES = re.compile(r"output-\d+\.txt|log\.txt")
_NONE = {"runs", "secrets", "venv", "site-packages", "dist", "site", "images", "cache", "node_modules", ".git"}
"""Folders without artifacts of the suite."""
_MOST_BYTES = 20_000_000
_KEY_ID = re.compile(r"^\W*export AWS_ACCESS_KEY_ID=\S+$")
"""Printed on purpose by the command `env` and by a paused run."""
_SECONDS = 1.0
_RUNNING_MODULE, _ALL_MODULES = "modulecurrent", "module[0-9]*"
"""The folders that module_folders.py makes; pytest links the latest one."""


class Finding(NamedTuple):
    """One line of an artifact with a secret, counted from 1; the text is redacted."""

    path: Path
    line: int
    text: str

    def __str__(self) -> str:
        return f"{self.path}:{self.line}: {self.text.strip()[:200]}"


class Witness:
    """Collects the secrets in the folders of all runs and clouds while the suite runs."""

    def __init__(self, state: Path, temporary: Path) -> None:
        self._state, self._temporary = state, temporary
        self.values: set[str] = set()
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._collect, name="witness of secrets", daemon=True)

    def __enter__(self) -> Witness:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join(10)
        self.look(_ALL_MODULES)

    def _collect(self) -> None:
        while not self._over.wait(_SECONDS):
            self.look()

    def _states_of_projects(self, modules: str) -> Iterator[Path]:
        """List the state folders within tests. With thousands of tests, a glob would take a tenth of a processor."""
        with suppress(FileNotFoundError):
            workers = (self._temporary, *self._temporary.glob("popen-*"))
            for folder in (*workers, *(module for worker in workers for module in worker.glob(modules))):
                states = (f"{folder}/{name}/state" for name in os.listdir(folder))  # noqa: PTH208
                yield from (Path(state) for state in states if os.access(f"{state}/runs", os.F_OK))

    def look(self, modules: str = _RUNNING_MODULE) -> None:
        """Read the current secrets; files may disappear meanwhile."""
        runs = "runs/*/secrets/*"
        places = [(self._state, runs), (Path("/run/nomad-testkit"), "cloud-*/secret-access-key")]
        places += [(state, runs) for state in self._states_of_projects(modules)]
        paths: list[Path] = []
        for folder, pattern in places:
            paths.extend(folder.glob(pattern))
        for path in paths:
            if path.name not in ("ca.pem", "kit.pem"):
                try:
                    self.values.add(path.read_text())
                except OSError:
                    continue


def artifacts(folder: Path, *, since: float = 0.0) -> Iterator[Path]:
    """List the artifacts in a folder that were written since a moment."""
    for above, folders, names in os.walk(folder):
        here = Path(above)
        inside = not _FOLDERS.isdisjoint(here.relative_to(folder.parent).parts)
        folders[:] = [one for one in folders if inside or one not in _NONE]
        for name in names:
            path = here / name
            if (inside or path.suffix in _SUFFIXES or _NAMES.fullmatch(name)) and not path.is_symlink():
                found = path.stat()
                if since <= found.st_mtime and found.st_size <= _MOST_BYTES:
                    yield path


def scan(paths: Iterable[Path], values: Iterable[str] = ()) -> list[Finding]:
    """List the lines of files that hold a secret."""
    from nomad_testkit.redaction import HIDDEN, KnownSecrets, redact

    known = KnownSecrets(values, least=12)
    found = []
    for path in paths:
        text = _without_style_sheet(path.read_text(errors="replace"))
        text = html.unescape(text) if path.suffix in (".html", ".xml") else text
        for number, line, hidden in _changed(text, redact(known.hide(text))):
            if not _KEY_ID.match(line) and not all(map(_is_in_sources, _fragments(line, hidden, HIDDEN))):
                found.append(Finding(path, number, hidden or HIDDEN))
    return found


def _without_style_sheet(text: str) -> str:
    """Empty the lines of an exact copy of the report's style sheet: it is most of a report, and a source file."""
    sheet = _style_sheet()
    return text.replace(sheet, "\n" * sheet.count("\n"))


@cache
def _style_sheet() -> str:
    return (resources.files("nomad_testkit") / "report/page.css").read_text()


def _changed(text: str, hidden: str) -> Iterator[tuple[int, str, str]]:
    """List the lines in which two texts differ."""
    import difflib

    if text == hidden:
        return
    before, after = text.splitlines(), hidden.splitlines()
    if len(before) == len(after):
        yield from (
            (n, one, other) for n, (one, other) in enumerate(zip(before, after, strict=True), 1) if one != other
        )
        return
    for tag, begin, end, first, last in difflib.SequenceMatcher(None, before, after, autojunk=False).get_opcodes():
        if tag != "equal":
            for number in range(begin, end):
                at = first + number - begin
                yield number + 1, before[number], after[at] if at < last else ""


def _fragments(line: str, hidden: str, mark: str) -> list[str]:
    """List the secrets of a line."""
    pieces = "(.+?)".join(map(re.escape, hidden.split(mark)))
    match = re.fullmatch(pieces, line)
    return [one for one in match.groups() if one != mark] if match else [line]


def _is_in_sources(fragment: str) -> bool:
    """Return whether a text is in a source file, and so no secret."""
    bare = fragment.strip("\"'\\ \t,;")
    return len(bare) < 4 or bare in _sources()


@cache
def _sources() -> str:
    kinds = (".py", ".md", ".hcl", ".tf", ".toml", ".json", ".sh", ".cfg", ".yml", ".ini")
    folders = ("tests", "nomad_testkit", "docs", "examples", "fixtures")
    files = [path for one in folders for path in (ROOT / one).rglob("*") if path.suffix in kinds]
    text = "\n".join(path.read_text(errors="replace") for path in files)
    return text + text.replace("\\n", "\n") + re.sub(r'\\(["\'])', r"\1", text)


# -- the plugin

_witness = pytest.StashKey[Witness]()
_began = pytest.StashKey[float]()
FINDINGS = pytest.StashKey[list[Finding]]()


def pytest_sessionstart(session: pytest.Session) -> None:
    """Begin to collect, in the process that knows all tests."""
    config = session.config
    if hasattr(config, "workerinput") or config.option.collectonly:
        return
    from nomad_testkit.runs.run import state_path

    config.stash[_began] = time.time()
    config.stash[_witness] = Witness(state_path(), basetemp(config)).__enter__()


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Scan, and fail the suite that leaves a secret."""
    config = session.config
    if (witness := config.stash.get(_witness, None)) is None:
        return
    witness.__exit__()
    settings = Path(config.rootpath, "nomad-artifacts")
    paths = [*artifacts(basetemp(config)), *artifacts(settings, since=config.stash[_began])]
    config.stash[FINDINGS] = scan(dict.fromkeys(paths), witness.values)
    if config.stash[FINDINGS]:
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Show the file and line of each secret."""
    found = terminalreporter.config.stash.get(FINDINGS, [])
    if found:
        terminalreporter.section("secrets in artifacts", red=True, bold=True)
        for one in found[:50]:
            terminalreporter.write_line(str(one))
        terminalreporter.write_line(f"{len(found)} lines of artifacts hold secrets: redact what writes them")


def basetemp(config: pytest.Config) -> Path:
    """The folder of this session's temporary files."""
    factory: pytest.TempPathFactory = config._tmp_path_factory  # type: ignore[attr-defined]
    return factory.getbasetemp()


def main(*arguments: str) -> int:
    """Scan files and folders, print the findings, and return 1 if there are any."""
    named = [Path(one) for one in arguments]
    found = scan(path for one in named for path in ([one] if one.is_file() else artifacts(one)))
    print(*found, sep="\n", end="\n" if found else "")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
