"""The obstacles and notes of one repository, and how they are shown."""

import logging
import os
import shlex
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.onboarding.repository.files import ini_path
from nomad_testkit.redaction import HIDDEN, hide_known, redact
from nomad_testkit.settings.ini_files import KEYS, OWN_INI, IniFiles, read_keys
from nomad_testkit.settings.root_lines import OF_EXAMPLES, OF_LOWER_ROOTS, line_of
from nomad_testkit.words import counted

logger = logging.getLogger(__name__)

TO_FILL_IN = "REPLACE_ME"
DOWNLOAD_FIRST = "`nomad-testkit doctor --fix` downloads one"
_WIDTH = 120
_OF_SKIPPED_JOBS = ("job-variables", "job-data", "job-needs")
_OF_LINES: Mapping[str, Sequence[str]] = {"nomad_more_examples": OF_EXAMPLES, "nomad_remote_states": OF_LOWER_ROOTS}


@dataclass(frozen=True, slots=True)
class Answer:
    """A remedy that holds no decision, and touches only the test's own cluster. A first `init` applies it."""

    key: str
    values: tuple[str, ...]
    reason: str
    """Our own clause, which follows "since"."""
    line: tuple[str, str] | None = None
    """The setting and the name of the line that gets the values, if they are for one root module."""
    file: Path | None = None
    text: str = ""
    """What is added to that file."""


@dataclass(frozen=True, slots=True)
class Remedy:
    """One step: what to do, and the lines to paste or run."""

    action: str
    """Our own sentence, which may name a secret's setting; what it quotes from the repository is `safe` already."""
    lines: Sequence[str] = ()
    answer: Answer | None = None


@dataclass(frozen=True, slots=True)
class Obstacle:
    """One thing that stops a night, or makes it fail."""

    kind: str
    """A stable name for scripts, such as ``terraform-variables``."""
    what: str
    remedies: Sequence[Remedy] = ()

    @property
    def only_skips(self) -> bool:
        """Whether a night runs all the same, without some jobs."""
        return self.kind in _OF_SKIPPED_JOBS

    def describe(self) -> dict[str, Any]:
        """Return it as JSON types, without secrets."""
        remedies = [
            {"action": _printable(one.action), "lines": list(map(_pastable, one.lines))} for one in self.remedies
        ]
        return {"kind": self.kind, "what": safe(self.what), "remedies": remedies}

    def shown(self, number: int) -> Iterator[str]:
        """Yield its lines. Those to paste are not indented, since an ini file would read them as part of a value."""
        yield from textwrap.indent(f"{number}. {safe(self.what)}", "   ").lstrip().splitlines()
        for one in self.remedies:
            text = _printable(one.action)
            if one.lines:
                text += ":"
            yield from (
                f"   {line}" for line in textwrap.wrap(text, _WIDTH, break_long_words=False, break_on_hyphens=False)
            )
            yield from ["", *map(_pastable, one.lines), ""] if one.lines else []


@dataclass
class Review:
    """Collects what the checks find. A note is worth knowing, but need not stop a night."""

    root: Path
    ini: IniFiles
    obstacles: list[Obstacle] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    outside: dict[str, str] = field(default_factory=dict)
    """By the name of a consent, what needs it. One setting has those of Terraform and Packer."""
    validated: list[str] = field(default_factory=list)
    """What Terraform and Packer have accepted."""
    unvalidated: list[str] = field(default_factory=list)
    """What they could not judge, each with the reason."""
    new_files: set[Path] = field(default_factory=set)
    """Those that a remedy creates."""
    architecture: str = ""
    """That of the AMIs, as EC2 names it; empty if it is not known."""
    has_placeholders: bool = False
    is_complete: bool = True
    """Whether no check has crashed."""
    added: int = 0
    """How often an obstacle was found; two builds may have the same."""
    progress: Progress = logger.debug
    _line: tuple[str, str] | None = None
    """The setting and the name of the line whose root module is being checked."""
    _keys: set[str] = field(default_factory=set)
    """The settings that remedies have lines for."""

    def add(self, kind: str, what: str, *remedies: Remedy) -> None:
        """Add an obstacle, unless it is listed already."""
        self.added += 1
        if all((one.kind, one.what) != (kind, what) for one in self.obstacles):
            self.obstacles.append(Obstacle(kind, what, remedies))

    def add_paths(self, kind: str, subject: Path, missing: Mapping[Path, str], remedy: Remedy | None = None) -> None:
        """Add the paths that a template or configuration needs and that do not exist, each with its place."""
        keys = [path.with_suffix("") for path in missing if path.suffix == ".pub" and path.is_relative_to(self.root)]
        commands = [command for key in keys for command in self._key_commands(key)]
        remedy = remedy or Remedy("correct each path, or create it before the night, here and in CI", commands)
        listed = "".join(f"\n- {self.path(path)} ({place})" for path, place in missing.items())
        self.add(kind, f"{self.name(subject)} needs {counted(len(missing), 'missing path')}:{listed}", remedy)

    def note(self, text: str) -> None:
        """Add a note, unless it is listed already."""
        if safe(text) not in self.notes:
            self.notes.append(safe(text))

    def note_placeholder(self, text: str) -> None:
        """Add a note on values that were pasted, but not filled in. Some variables do take any text."""
        self.has_placeholders = True
        self.note(text)

    def note_substitutions(self, lines: Iterable[str]) -> None:
        """Add notes on what a night will replace."""
        for line in lines:
            self.note(f"in the night's copy: {line}")

    @contextmanager
    def of_line(self, key: str, name: str) -> Iterator[None]:
        """Give the settings of the block's remedies to one line of a setting."""
        outer, self._line = self._line, (key, name)
        try:
            yield
        finally:
            self._line = outer

    def setting(self, key: str, *values: str, action: str = "{}") -> Remedy:
        """Return the remedy that gives a key these values; ``{}`` in `action` stands for where."""
        if self._line and (word := key.removeprefix("nomad_")) in _OF_LINES[self._line[0]]:
            place = "append to the line {1} of {0}".format(*self._line)
            return Remedy(action.replace("{}", place), [line_of(*(f"{word}={value}" for value in values))])
        place, lines = self.ini.additions(key, values)
        texts, file = self.ini.get(key)
        having = [one for one in self.ini.files if one.is_file() and key in (read_keys(one) or {})]
        # An ini file refuses a second line for a key, and an indented line continues whichever key is above it.
        if texts and KEYS[key].repeatable:
            place = f"add to {key} in {file.name}, right below the line with that key"
        elif texts or having:
            place = f"replace {key} in {(file if texts else having[0]).name}"
        else:
            if not place.endswith((" pytest.ini", f" {OWN_INI}")):
                place += ", in the section for pytest"
            if key in self._keys and KEYS[key].repeatable:
                place += "; if it has the key by now, add only the values below it"
            elif key in self._keys:
                place += "; if it has the key by now, replace it"
        self._keys.add(key)
        return Remedy(action.replace("{}", place), lines)

    def known(self, key: str, *values: str, since: str, action: str = "{}") -> Remedy:
        """Return the remedy of `setting`, with an answer."""
        is_of_line = self._line and key.removeprefix("nomad_") in _OF_LINES[self._line[0]]
        answer = Answer(key, values, since, self._line if is_of_line else None)
        return replace(self.setting(key, *values, action=action), answer=answer)

    def var_files(self, key: str) -> list[Path]:
        """List the files that a setting has for what is being checked."""
        if self._line and key == "nomad_var_file":
            settings = self.ini.settings({}, os.environ)
            lines = settings.remote_states if self._line[0] == "nomad_remote_states" else settings.more_examples
            return [file for line in lines if line.name == self._line[1] for file in line.var_files]
        return self.ini.paths(key)

    def will_exist(self, file: Path) -> bool:
        """Return whether a file exists once the remedies so far have been followed."""
        return os.path.lexists(file) or file in self.new_files

    def path(self, path: Path) -> str:
        """Return a path as the ini file would have it."""
        return ini_path(path, self.root) if path.is_relative_to(self.root) else str(path)

    def name(self, subject: Path) -> str:
        """Return what a sentence calls a template or configuration."""
        return "this directory" if subject == self.root else self.path(subject)

    def _key_commands(self, key: Path) -> list[str]:
        """Return the commands that create the public half of a key, for a shell in the current directory."""
        path = Path(self.path(key)) if self.root == Path.cwd() else key
        if key.exists():
            return [f"ssh-keygen -y -f {shlex.quote(str(path))} > {shlex.quote(f'{path}.pub')}"]
        commands = [] if key.parent.is_dir() else [f"mkdir -p -- {shlex.quote(str(path.parent))}"]
        return [*commands, f"ssh-keygen -q -t rsa -N '' -f {shlex.quote(str(path))}"]

    @contextmanager
    def checking(self, kind: str, subject: str) -> Iterator[None]:
        """Keep a check that fails from hiding the others. An error of the kit would stop the night too."""
        try:
            yield
        except TestkitError as error:
            self.add(kind, str(error))
        except Exception as error:  # any file may be in a repository
            logger.debug("%s was not checked", subject, exc_info=True)
            self.note(f"not checked: {subject} ({type(error).__name__})")
            self.is_complete = False


def safe(text: str) -> str:
    """Return text from a repository without secrets and control characters.

    The placeholder is no secret, even once it has been pasted into a sensitive variable.
    """
    return _printable(TO_FILL_IN.join(map(redact, text.split(TO_FILL_IN))))


def _pastable(line: str) -> str:
    """Return a line to paste. It names secrets on purpose, so only their values are replaced, by the placeholder."""
    return _printable(hide_known(line).replace(HIDDEN, TO_FILL_IN))


def _printable(text: str) -> str:
    return "".join(char if char.isprintable() or char == "\n" else "?" for char in text)
