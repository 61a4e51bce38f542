"""Fit a night's closing on one screen. What has no room is named by its topic, and the report has all of it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from nomad_testkit.report.causes import shortened
from nomad_testkit.report.closing import Closing, Culprit, Objection, Remark, listed, of_example

_LINES = 15
_LINES_OF_FAILURES = 10
"""If they need more, they share one command to accept."""
_MOST_FAILURES, _MOST_CHANGED_LINES, _MOST_PARTS, _MOST_IDS = 20, 4, 3, 2
_WIDTH, _WIDTH_OF_TOPICS = 180, 100
LONGEST = 240
"""A failure or a change fits into two rows of 120 characters."""
_MOST_CHANGES = 20
_MOST_REMEDIES = 8
"""With more failures, only the report has their remedies."""


def screen_lines(closing: Closing) -> list[str]:
    """Return about 15 lines; only failures, errors and changes take more."""
    lines = [shortened(closing.verdict)]
    if closing.versions:
        lines.append(f"tested: {closing.versions}")
    lines += [f"   {line}" for line in closing.error]
    lines += failure_lines([one for one in closing.failures if not one.is_the_reason])
    lines += [shortened(line) for line in closing.further]
    files = [f"{name}: {file}" for name, file in closing.files.items()]
    sections = {
        "accepted": closing.accepted,
        "warning": closing.warnings,
        "not tested": closing.untested,
    }
    audit = [f"audit: {closing.audit}"] if closing.audit else []
    room = _shared(sections, _LINES - len(lines) - len(audit) - len(files))
    for label, remarks in sections.items():
        lines += _remark_lines(label, remarks, room[label])
        if label == "accepted":
            lines += _change_lines(closing.changed)
        if label == "warning":
            lines += audit
    return ["".join(char if char.isprintable() else " " for char in line) for line in (*lines, *files)]


def _change_lines(changes: Sequence[Remark]) -> list[str]:
    shown = changes if len(changes) <= _MOST_CHANGES else changes[: _MOST_CHANGES - 1]
    lines = [_first_clauses(str(one), LONGEST) for one in shown]
    if rest := len(changes) - len(shown):
        lines.append(f"changed: {rest} more, which the report has")
    return lines


def failure_lines(failures: Sequence[Objection]) -> list[str]:
    """Return each failure with its culprit, its remedy and what accepts it."""
    lines = list(_failure_lines(failures, is_brief=False))
    if len(lines) <= _LINES_OF_FAILURES or len(failures) == 1:
        return lines
    first, rest = failures[:_MOST_FAILURES], failures[_MOST_FAILURES:]
    lines = list(_failure_lines(first, is_brief=True))
    if rest:
        topics = ", ".join(dict.fromkeys(of_example(one.example, one.topic) for one in rest))
        lines.append(shortened(f"failure: {len(rest)} more, which the report has: {topics}"))
    if any(map(_few_ids, first)):
        lines.append("to accept one: nomad-testkit accept ID --reason TEXT, with the ID in its brackets")
    return lines


def _failure_lines(failures: Sequence[Objection], *, is_brief: bool) -> Iterator[str]:
    shown: set[Culprit] = set()
    for one in failures:
        first, *others = one.cause.parts or [one.cause.sentence]
        ids = _few_ids(one) if is_brief else ""
        brackets = f" [{ids}]" if ids else ""
        yield shortened(f"{one.label}: {first}", LONGEST - len(brackets)) + brackets
        yield from (shortened(f"   also: {part}", LONGEST) for part in others[:_MOST_PARTS])
        if rest := others[_MOST_PARTS:]:
            yield f"   also: {len(rest)} more, which the report has"
        if one.successors:
            yield shortened(f"   new there: {', '.join(one.successors)}", _WIDTH)
        for culprit in one.culprits:
            yield from [f"   culprit: {culprit.name}"] if culprit in shown else _culprit_lines(culprit)
            shown.add(culprit)
        if one.remedy and len(failures) <= _MOST_REMEDIES:
            yield shortened(f"   remedy: {one.remedy}")
        if one.accept and not ids:
            yield f"   to accept {one.what_is_accepted}: {one.accept}"


def _few_ids(failure: Objection) -> str:
    """Return the ids that accept a failure, if they fit on its line."""
    ids = dict.fromkeys(one.id for one in failure.cause.results)
    return " ".join(ids) if failure.accept and len(ids) <= _MOST_IDS else ""


def _culprit_lines(culprit: Culprit) -> list[str]:
    """A part of a long change would mislead, so only the report has that."""
    changed = culprit.lines[1:]
    if len(changed) > _MOST_CHANGED_LINES:
        return [f"   culprit: {shortened(culprit.title, _WIDTH)}; the report has its lines"]
    return [shortened(line, _WIDTH) for line in (f"   culprit: {culprit.title}", *(f" {one}" for one in changed))]


def _shared(sections: Mapping[str, Sequence[Remark]], lines: int) -> dict[str, int]:
    """Give each section a line, and then further ones in turn: warnings first. What is accepted is no news."""
    room = {label: min(len(remarks), 1) for label, remarks in sections.items()}
    growing = [label for label in room if label != "accepted"]
    while sum(room.values()) < lines and (wanting := [one for one in growing if room[one] < len(sections[one])]):
        room[min(wanting, key=lambda label: (label != "warning", room[label]))] += 1
    return room


def _first_clauses(line: str, width: int = _WIDTH) -> str:
    """Shorten a remark by whole clauses, if it has several."""
    clauses = line[: width - len("...")].rpartition("; ")[0]
    return f"{clauses}; ..." if len(line) > width and len(clauses) > width // 2 else shortened(line, LONGEST)


def _remark_lines(label: str, remarks: Sequence[Remark], room: int) -> list[str]:
    lines = [_first_clauses(str(one)) for one in remarks]
    if len(lines) <= room:
        return lines
    rest = remarks[room - 1 :]
    topics = listed((one.topic for one in rest), _WIDTH_OF_TOPICS)
    return [*lines[: room - 1], f"{label}: {topics} ({len(rest)}{' more' if room > 1 else ''} in the report)"]
