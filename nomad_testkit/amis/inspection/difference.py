"""The difference between two images, as text and as JSON."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from nomad_testkit.redaction import hide_known

_WIDTH = 120
_MOST = {"packages": 8, "units": 6, "files": 12}
_FILE_LINES = 18
"""With `_MOST`, the changed lines of all files that fit on one screen."""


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

    @property
    def same(self) -> bool:
        """Whether no difference was found."""
        return not (self.agents or self.packages or self.units or self.files)

    def describe(self) -> dict[str, Any]:
        """Return all of it for JSON."""
        return {**asdict(self), "same": self.same}

    def text(self, *, whole: bool = False) -> str:
        """Return a summary that fits on one screen, or with `whole` every difference."""
        lines = [f"{self.old} -> {self.new}"]
        for title in ("agents", "packages", "units", "files"):
            found: Sequence[Change | FileChange] = getattr(self, title)
            shown = found if whole else found[: _MOST.get(title)]
            none = "no difference"
            if title == "files" and self.not_compared:
                none = "no difference in those that were compared"
            elif any(why.startswith(f"{title},") for why in self.not_compared):
                none = "not compared"
            lines.append(f"{title}: {len(found)} changed" if found else f"{title}: {none}")
            room = _FILE_LINES
            for one in shown:
                lines.append(f"  {one}")
                if isinstance(one, FileChange):
                    most = len(one.lines) if whole else min(room, max(_FILE_LINES // len(shown), 6))
                    part = one.lines if len(one.lines) <= most else (*one.lines[: most - 1], "...") * (most > 1)
                    lines += [f"      {line}" for line in part]
                    room -= len(part)
            if len(found) > len(shown):
                lines.append(f"  and {len(found) - len(shown)} more")
        lines = [_printable(line) for line in (*lines, *(f"not compared: {why}" for why in self.not_compared))]
        if whole:
            return "\n".join(lines)
        short = "\n".join(line if len(line) <= _WIDTH else f"{line[: _WIDTH - 3]}..." for line in lines)
        rest = f"\n`nomad-testkit ami diff {self.old} {self.new} --all` shows the rest"
        return short if short == self.text(whole=True) else short + rest

    def __str__(self) -> str:
        return self.text()


def changes(old: Mapping[str, str], new: Mapping[str, str]) -> tuple[Change, ...]:
    """List the names whose values differ, sorted."""
    names = sorted({*old, *new})
    return tuple(Change(name, old.get(name), new.get(name)) for name in names if old.get(name) != new.get(name))


def _printable(line: str) -> str:
    """Escape control characters, which a terminal would obey."""
    return "".join(one if one.isprintable() else repr(one)[1:-1] for one in hide_known(line).expandtabs(4))
