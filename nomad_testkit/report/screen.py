"""Fit a night's closing on one screen. What has no room is named by its topic, and the report has all of it."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from nomad_testkit.report.causes import quoted_briefly, shortened
from nomad_testkit.report.clauses import bounded, clause_lines
from nomad_testkit.report.closing import Closing, Culprit, Objection, Remark, listed, of_example
from nomad_testkit.report.github import inert
from nomad_testkit.words import limited

_LINES = 15
_LINES_OF_FAILURES = 10
"""If they need more, they share one command to accept."""
MOST_FAILURES, _MOST_CHANGED_LINES, _MOST_PARTS, _MOST_SYMPTOMS, _MOST_IDS = 20, 4, 3, 5, 2
_WIDTH, _WIDTH_OF_TOPICS = 180, 100
LONGEST = 240
"""A line of a diff fits into two rows of 120 characters."""
_MOST_CHANGES, _MOST_LINES_OF_A_CHANGE, _LINES_OF_CHANGES = 20, 8, 60
_CONTEXT = 40
"""The characters on each side of an edit within a long line."""
_MOST_REMEDIES = 8
"""With more failures, only the report has their remedies."""


def screen_lines(closing: Closing) -> list[str]:
    """Return about 15 lines; only failures, errors and changes take more."""
    lines = [bounded(closing.verdict)]
    if closing.versions:
        lines.append(f"tested: {closing.versions}")
    lines += [f"   {line}" for line in closing.error]
    lines += failure_lines([one for one in closing.failures if not one.is_the_reason])
    lines += [part for line in closing.further for part in clause_lines(line)]
    files = [f"{name}: {file}" for name, file in closing.files.items()]
    sections = {
        "accepted": closing.accepted,
        "warning": closing.warnings,
        "not tested": [one for one in closing.untested if not one.is_known],
    }
    audit = [f"audit: {closing.audit}"] if closing.audit else []
    known = _known_line([one for one in closing.untested if one.is_known])
    room = _shared(sections, _LINES - len(lines) - len(audit) - len(known) - len(files))
    for label, remarks in sections.items():
        lines += _remark_lines(label, remarks, room[label])
        if label == "accepted":
            lines += _change_lines(closing.changed)
        if label == "warning":
            lines += audit
    return [as_printed(line) for line in (*lines, *known, *files)]


def as_printed(line: str) -> str:
    """Return a line with the user's paths, and with nothing that a terminal or a runner obeys."""
    return inert("".join(char if char.isprintable() else " " for char in line))


def _known_line(caveats: Sequence[Remark]) -> list[str]:
    topics = listed((one.topic for one in caveats), _WIDTH_OF_TOPICS)
    return [f"not tested, as before: {topics} ({len(caveats)} in the report)"] if caveats else []


def shown_changes(changes: Sequence[Remark]) -> list[Remark]:
    """Keep all of the team's edits, and as many other changes as have room. Later ones only count their lines."""
    edits = sum(one.is_edit for one in changes)
    room = len(changes) if len(changes) <= _MOST_CHANGES else _MOST_CHANGES - 1 - edits
    shown, lines = [], 0
    for one in changes:
        if not one.is_edit and (room := room - 1) < 0:
            continue
        most = _MOST_LINES_OF_A_CHANGE if lines < _LINES_OF_CHANGES else 0
        below = [_where_it_differs(line, one.lines) for line in one.lines]
        if len(below) > most + 1:
            below = limited(below, most, " lines, which the report has")
        below = [shortened(line, LONGEST) if line.lstrip()[:2] in ("- ", "+ ") else line for line in below]
        shown.append(replace(one, lines=tuple(below)))
        lines += 1 + len(below)
    return shown


def _change_lines(changes: Sequence[Remark]) -> list[str]:
    shown = shown_changes(changes)
    lines = [line for one in shown if not one.is_last for line in (str(one), *(f"   {line}" for line in one.lines))]
    if rest := len(changes) - len(shown):
        lines.append(f"changed: {rest} more, which the report has")
    return [*map(bounded, lines), *(str(one) for one in shown if one.is_last)]


def _where_it_differs(line: str, diff: Sequence[str]) -> str:
    """Shorten a long line of a diff by the start and the end that it shares with its other version."""
    sign, text = line[:2], line[2:]
    others = [one[2:] for one in diff if {sign, one[:2]} == {"- ", "+ "}] if len(line) > _WIDTH else []
    if not others:
        return line
    start, end = max((_shared_ends(text, other) for other in others), key=sum)
    start, end = max(start - _CONTEXT, 0), max(end - _CONTEXT, 0)
    before, after = "... " if start else "", " ..." if end else ""
    middle = text[start : max(len(text) - end, start + _CONTEXT)]
    return f"{sign}{before}{middle}{after}"


def _shared_ends(text: str, other: str) -> tuple[int, int]:
    return _shared_start(text, other), _shared_start(text[::-1], other[::-1])


def _shared_start(text: str, other: str) -> int:
    differing = (index for index, (one, another) in enumerate(zip(text, other, strict=False)) if one != another)
    return next(differing, min(len(text), len(other)))


def failure_lines(failures: Sequence[Objection]) -> list[str]:
    """Return each failure with its culprit, its remedy and what accepts it."""
    lines = list(_failure_lines(failures, is_brief=False))
    if len(lines) <= _LINES_OF_FAILURES or len(failures) == 1:
        return lines
    first, rest = failures[:MOST_FAILURES], failures[MOST_FAILURES:]
    lines = list(_failure_lines(first, is_brief=True))
    if rest:
        topics = ", ".join(dict.fromkeys(of_example(one.example, one.topic) for one in rest))
        count = sum(1 + len(one.symptoms) for one in rest)
        lines.append(bounded(f"failure: {count} more, which the report has: {topics}"))
    if any(map(_few_ids, first)):
        lines.append("to accept one: nomad-testkit accept ID --reason TEXT, with the ID in its brackets")
    return lines


def _failure_lines(failures: Sequence[Objection], *, is_brief: bool) -> Iterator[str]:
    shown: set[Culprit] = set()
    for one in failures:
        ids = _few_ids(one) if is_brief else ""
        yield from _sentence_lines(one, one.label, ids)
        for symptom in one.symptoms[:_MOST_SYMPTOMS]:
            yield from _sentence_lines(symptom, f"   {symptom.link}", _few_ids(symptom))
        if rest := one.symptoms[_MOST_SYMPTOMS:]:
            yield f"   so: {len(rest)} more, which the report has"
        entry = (one, *one.symptoms)
        for culprit in dict.fromkeys(culprit for part in entry for culprit in part.culprits):
            yield from [f"   culprit: {culprit.name}"] if culprit in shown else _culprit_lines(culprit)
            shown.add(culprit)
        if len(failures) <= _MOST_REMEDIES:
            yield from (bounded(f"   {note}") for note in one.notes)
            remedies = dict.fromkeys(part.remedy for part in entry[: 1 + _MOST_SYMPTOMS] if part.remedy)
            for first, *to_paste in map(str.splitlines, remedies):
                yield from map(bounded, [f"   remedy: {first}", *(f"      {line}" for line in to_paste)])
        if one.accept and not ids:
            yield f"   to accept {one.what_is_accepted}: {one.accept}"


def _sentence_lines(failure: Objection, label: str, ids: str) -> list[str]:
    first, *others = (quoted_briefly(failure.cause, part) for part in failure.cause.parts or [failure.cause.sentence])
    lines = clause_lines(f"{label}: {first}")
    if ids:
        lines[-1] += f" [{ids}, {failure.items} items]" if failure.items > 1 else f" [{ids}]"
    lines += [line for part in others[:_MOST_PARTS] for line in clause_lines(f"   also: {part}")]
    if rest := others[_MOST_PARTS:]:
        lines.append(f"   also: {len(rest)} more, which the report has")
    return lines


def _few_ids(failure: Objection) -> str:
    """Return the ids that accept a failure, if they fit on its line."""
    ids = dict.fromkeys(one.id for one in failure.cause.results)
    return " ".join(ids) if failure.accept and len(ids) <= _MOST_IDS else ""


def _culprit_lines(culprit: Culprit) -> list[str]:
    """A part of a long change would mislead, so only the report has that."""
    changed = culprit.lines[1:]
    if len(changed) > _MOST_CHANGED_LINES:
        return [f"   culprit: {bounded(culprit.title)}; the report has its lines"]
    return [f"   culprit: {bounded(culprit.title)}", *(shortened(f" {one}", _WIDTH) for one in changed)]


def _shared(sections: Mapping[str, Sequence[Remark]], lines: int) -> dict[str, int]:
    """Give each section a line, and then further ones in turn: warnings first. What is accepted is no news."""
    room = {label: min(len(remarks), 1) for label, remarks in sections.items()}
    growing = [label for label in room if label != "accepted"]
    while sum(room.values()) < lines and (wanting := [one for one in growing if room[one] < len(sections[one])]):
        room[min(wanting, key=lambda label: (label != "warning", room[label]))] += 1
    return room


def _remark_lines(label: str, remarks: Sequence[Remark], room: int) -> list[str]:
    lines = [bounded(str(one)) for one in remarks]
    if len(lines) <= room:
        return lines
    rest = remarks[room - 1 :]
    topics = listed((one.topic for one in rest), _WIDTH_OF_TOPICS)
    return [*lines[: room - 1], f"{label}: {topics} ({len(rest)}{' more' if room > 1 else ''} in the report)"]
