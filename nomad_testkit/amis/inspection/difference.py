"""The difference between two images, as text and as JSON."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

from nomad_testkit.redaction import hide_known
from nomad_testkit.words import cut_end

_WIDTH = 120
_MOST = {"packages": 8, "units": 6, "files": 12}
_HEIGHT = 60
"""The lines of one screen."""
_INDENT = " " * 6
_OF_UNIT = re.compile(r".*/systemd/system/([^/]+\.(?:service|socket|timer|mount|path|target|slice))(?:\.d/[^/]+)?")


@dataclass(frozen=True, slots=True)
class Change:
    """The version of an agent or a package, or the state of a unit; None in the image that lacks it."""

    name: str
    old: str | None
    new: str | None

    def __str__(self) -> str:
        if self.old is None:
            return f"+ {self.name} {self.new}"
        return f"- {self.name} {self.old}" if self.new is None else f"~ {self.name} {self.old} -> {self.new}"


@dataclass(frozen=True, slots=True)
class FileChange:
    """A file that is ``added``, ``removed`` or ``changed``."""

    path: str
    change: str
    details: tuple[str, ...] = ()
    """Its type, mode, owner or link if these differ, and why it has no `lines`."""
    lines: tuple[str, ...] = ()
    """The removed and added lines, in which all is masked that is not known to be safe."""

    def __str__(self) -> str:
        sign = {"added": "+", "removed": "-"}.get(self.change, "~")
        return f"{sign} {self.path}" + (f" ({'; '.join(self.details)})" if self.details else "")


@dataclass(frozen=True, slots=True)
class AmiDiff:
    """What differs between two AMIs. It contains no secret."""

    old: str
    new: str
    agents: tuple[Change, ...] = ()
    packages: tuple[Change, ...] = ()
    units: tuple[Change, ...] = ()
    files: tuple[FileChange, ...] = ()
    """Those of the agents come first, and those of changed packages last."""
    not_compared: tuple[str, ...] = ()
    """Where a difference would not have been found."""
    packages_compared: bool = True

    @property
    def same(self) -> bool:
        """Whether no difference was found."""
        return not (self.agents or self.packages or self.units or self.files)

    def describe(self) -> dict[str, Any]:
        """Return all of it for JSON."""
        facts = asdict(self)
        del facts["packages_compared"]  # `not_compared` has it, with the reason
        return {**facts, "same": self.same}

    def text(self, *, whole: bool = False) -> str:
        """Return a summary that fits on one screen, or with `whole` every difference."""
        entries = self._entries(whole=whole)
        if whole:
            lines = []
            for entry in entries:
                lines += [entry] if isinstance(entry, str) else [f"  {entry}", *(_INDENT + one for one in entry.lines)]
            return "\n".join(map(printable, lines))

        lines, room, is_complete = [], _HEIGHT - len(entries) - 1, entries == self._entries(whole=True)
        for entry in entries:
            rows = []
            if isinstance(entry, FileChange):
                # Any of a file's lines may be the one that matters, so it gets all or none.
                rows = [row for line in entry.lines for row in _wrapped(printable(line))]
                if len(rows) > room:
                    rows, is_complete = [], False
                    entry = replace(entry, details=(*entry.details, f"{len(entry.lines)} lines"))
                room -= len(rows)
            line = printable(entry if isinstance(entry, str) else f"  {entry}")
            is_complete &= len(line) <= _WIDTH
            lines += [cut_end(line, _WIDTH), *rows]
        if not is_complete:
            lines.append(f"`nomad-testkit ami diff {self.old} {self.new} --all` shows the rest")
        return "\n".join(lines)

    def _entries(self, *, whole: bool) -> list[str | FileChange]:
        """List the lines of the text, with a file in place of its own."""
        edited = dict.fromkeys(match[1] for file in self.files if (match := _OF_UNIT.fullmatch(file.path)))
        named = {unit.name for unit in self.units}
        sections: dict[str, Sequence[object]] = {
            "agents": self.agents,
            "packages": self.packages,
            "units": [*self.units, *(f"~ {unit} (see its files)" for unit in edited if unit not in named)],
            "files": self.files,
        }
        entries: list[str | FileChange] = [f"{self.old} -> {self.new}"]
        for title, found in sections.items():
            none = "no difference"
            if title == "files" and self.not_compared:
                none = "no difference in those that were compared"
            elif title == "packages" and not self.packages_compared:
                none = "not compared"
            entries.append(f"{title}: {len(found)} changed" if found else f"{title}: {none}")
            shown = found if whole else found[: _MOST.get(title)]
            entries += [one if isinstance(one, FileChange) else f"  {one}" for one in shown]
            if len(found) > len(shown):
                entries.append(f"  and {len(found) - len(shown)} more")
        return [*entries, *(f"not compared: {why}" for why in self.not_compared)]

    def __str__(self) -> str:
        return self.text()


def changes(old: Mapping[str, str], new: Mapping[str, str]) -> tuple[Change, ...]:
    """List the names whose values differ, sorted."""
    names = sorted({*old, *new})
    return tuple(Change(name, old.get(name), new.get(name)) for name in names if old.get(name) != new.get(name))


def _wrapped(line: str) -> list[str]:
    """Indent a changed line, and continue it on further rows."""
    width = _WIDTH - len(_INDENT) - 2
    return [f"{_INDENT}{'  ' if at > 2 else line[:2]}{line[at : at + width]}" for at in range(2, len(line), width)]


def printable(line: str) -> str:
    """Escape control characters, which a terminal would obey."""
    return "".join(one if one.isprintable() else repr(one)[1:-1] for one in hide_known(line).expandtabs(4))
