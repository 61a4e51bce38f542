"""The obstacles and notes of one repository, and how they are shown."""

from __future__ import annotations

import json
import logging
import re
import shlex
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.cli.repository.files import ini_path
from nomad_testkit.errors import TestkitError
from nomad_testkit.redaction import redact
from nomad_testkit.settings.ini_files import IniFiles

logger = logging.getLogger(__name__)

TO_FILL_IN = "REPLACE_ME"
_WIDTH = 120


@dataclass(frozen=True, slots=True)
class Remedy:
    """One step: what to do, and the lines to paste or run."""

    action: str
    lines: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Obstacle:
    """One thing that stops a night, or makes it fail."""

    kind: str
    """A stable name for scripts, such as ``terraform-variables``."""
    what: str
    remedies: Sequence[Remedy] = ()

    def describe(self) -> dict[str, Any]:
        """Return it as JSON types, without secrets."""
        remedies = [{"action": _safe(one.action), "lines": list(map(_safe, one.lines))} for one in self.remedies]
        return {"kind": self.kind, "what": _safe(self.what), "remedies": remedies}

    def shown(self, number: int) -> Iterator[str]:
        """Yield its lines. Those to paste are not indented, since an ini file would read them as part of a value."""
        yield from textwrap.indent(f"{number}. {_safe(self.what)}", "   ").lstrip().splitlines()
        for one in self.remedies:
            text = _safe(one.action) + ":" * bool(one.lines)
            yield from (
                f"   {line}" for line in textwrap.wrap(text, _WIDTH, break_long_words=False, break_on_hyphens=False)
            )
            yield from ["", *map(_safe, one.lines), ""] if one.lines else []


@dataclass
class Review:
    """Collects what the checks find. A note is worth knowing, but need not stop a night."""

    root: Path
    ini: IniFiles
    obstacles: list[Obstacle] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    outside: dict[str, str] = field(default_factory=dict)
    """By the name of a consent, what needs it. One setting has those of Terraform and Packer."""

    def add(self, kind: str, what: str, *remedies: Remedy) -> None:
        """Add an obstacle, unless it is listed already."""
        if (obstacle := Obstacle(kind, what, remedies)) not in self.obstacles:
            self.obstacles.append(obstacle)

    def add_paths(self, kind: str, subject: Path, missing: Mapping[Path, str], remedy: Remedy | None = None) -> None:
        """Add the paths that a template or configuration needs and that do not exist, each with its place."""
        keys = [path.with_suffix("") for path in missing if path.suffix == ".pub" and path.is_relative_to(self.root)]
        commands = [f"ssh-keygen -q -t rsa -N '' -f {shlex.quote(self.path(key))}" for key in keys if not key.exists()]
        remedy = remedy or Remedy("correct each path, or create it before the night, here and in CI", commands)
        listed = "".join(f"\n- {self.path(path)} ({place})" for path, place in missing.items())
        self.add(kind, f"{self.name(subject)} needs {counted(len(missing), 'missing path')}:{listed}", remedy)

    def note(self, text: str) -> None:
        """Add a note, unless it is listed already."""
        if _safe(text) not in self.notes:
            self.notes.append(_safe(text))

    def setting(self, key: str, *values: str, action: str = "{}") -> Remedy:
        """Return the remedy that gives a key these values; ``{}`` in `action` stands for where."""
        place, lines = self.ini.additions(key, values)
        return Remedy(action.replace("{}", place), lines)

    def path(self, path: Path) -> str:
        """Return a path as the ini file would have it."""
        return ini_path(path, self.root) if path.is_relative_to(self.root) else str(path)

    def name(self, subject: Path) -> str:
        """Return what a sentence calls a template or configuration."""
        return "this directory" if subject == self.root else self.path(subject)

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


def skeleton_line(name: str, type_: str, purpose: str = "", known: object = None) -> str:
    """Return a variable's line for a file in HCL, with a placeholder of its type unless a value is `known`.

    >>> skeleton_line("zones", "list(string)", "Where hosts run"), skeleton_line("name", "")
    ('zones = ["REPLACE_ME"] # list(string): Where hosts run', 'name = "REPLACE_ME"')
    """
    text, type_ = json.dumps(TO_FILL_IN), " ".join(type_.split())
    values = {"number": "1", "bool": "false", r"(list|set)\(string\)": f"[{text}]", "list|set|tuple": "[]"}
    value = next((one for start, one in {**values, "map|object": "{}"}.items() if re.match(start, type_)), text)
    value = json.dumps(known) if known else value
    comment = ": ".join(filter(None, ("" if type_ == "string" else type_, " ".join(purpose.split()))))
    return f"{name} = {value}" + (f" # {textwrap.shorten(comment, 100, placeholder='...')}" if comment else "")


def counted(number: int, noun: str) -> str:
    """Return a number with its noun."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def _safe(text: str) -> str:
    """Return text from a repository without secrets and control characters."""
    return "".join(char if char.isprintable() or char == "\n" else "?" for char in redact(text))
