"""A night's closing as Markdown, for the summary of a job. Our sentences are prose; only quoted lines are code."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from urllib.parse import quote

from nomad_testkit.report.clauses import bounded
from nomad_testkit.report.closing import Closing, Culprit, Objection, Remark, of_example
from nomad_testkit.report.github import heading, prose
from nomad_testkit.report.screen import MOST_FAILURES, as_printed, shown_changes


@dataclass(frozen=True)
class Links:
    """Where a reader finds more; each is empty if unknown."""

    files: str = ""
    """The URL of the tested commit's files."""
    artifacts: str = ""


def markdown_of(closing: Closing, links: Links) -> str:
    """Return what the screen has, in its order."""
    failures = [one for one in closing.failures if not one.is_the_reason]
    blocks = [f"Tested {_text(closing.versions)}."] if closing.versions else []
    blocks += ["\n".join(_code(closing.error, ""))] if closing.error else []
    sections = {
        "What failed": [line for one in failures[:MOST_FAILURES] for line in _failure(one, links)]
        + _more(len(failures) - MOST_FAILURES),
        "To know": [f"- {_text(line)}" for line in closing.further]
        + _remarks([*closing.accepted, *closing.warnings])
        + ([f"- **audit:** {_text(closing.audit)}"] if closing.audit else []),
        "What changed": _changes(closing.changed),
        "Not tested": _remarks(closing.untested),
    }
    blocks += [f"### {title}\n\n" + "\n".join(lines) for title, lines in sections.items() if lines]
    if closing.files:
        files = "; ".join(f"{name}: {_text(str(file))}" for name, file in closing.files.items())
        blocks.append(f"Files, in [the run's artifacts]({links.artifacts}): {files}" if links.artifacts else files)
    return heading(as_printed(bounded(closing.verdict))) + "".join(f"{block}\n\n" for block in blocks)


def _failure(failure: Objection, links: Links, label: str = "", indent: str = "") -> Iterator[str]:
    first, *others = failure.cause.parts or [failure.cause.sentence]
    yield f"{indent}- **{_text(label or failure.label)}:** {_text(first)}"
    indent += "  "
    yield from (f"{indent}- also: {_text(part)}" for part in others)
    for symptom in failure.symptoms:
        yield from _failure(symptom, links, symptom.link, indent)
    for culprit in failure.culprits:
        yield f"{indent}- culprit: {_culprit(culprit, links)}"
        yield from _code(culprit.lines[1:], f"{indent}  ")
    yield from (f"{indent}- {_text(note)}" for note in failure.notes)
    if failure.remedy:
        remedy, *to_paste = failure.remedy.splitlines()
        yield f"{indent}- remedy: {_text(remedy)}"
        yield from _code(to_paste, f"{indent}  ")
    if failure.accept:
        yield f"{indent}- to accept {failure.what_is_accepted}: `{failure.accept}`"


def _culprit(culprit: Culprit, links: Links) -> str:
    if not (culprit.file and links.files):
        return _text(culprit.title)
    return f"[{_text(culprit.title)}]({links.files}/{quote(culprit.file, errors='replace')}#L{culprit.line})"


def _changes(changes: Sequence[Remark]) -> list[str]:
    shown = shown_changes(changes)
    hidden = _more(len(changes) - len(shown))
    last = [one for one in shown if one.is_last]
    return [*_remarks([one for one in shown if not one.is_last]), *hidden, *_remarks(last)]


def _remarks(remarks: Sequence[Remark]) -> list[str]:
    lines = []
    for one in remarks:
        lines += [f"- **{_text(of_example(one.example, one.label))}:** {_text(one.text)}", *_code(one.lines, "  ")]
    return lines


def _more(count: int) -> list[str]:
    return [f"- {count} more, which the report has"] if count > 0 else []


def _text(text: str) -> str:
    return prose(as_printed(bounded(text)))


def _code(lines: Sequence[str], indent: str) -> list[str]:
    """Return a fenced block, which no text in it can end."""
    lines = [as_printed(bounded(line)) for line in lines]
    fence = "`" * (1 + max([2, *(len(run) for line in lines for run in re.findall("`+", line))]))
    return [f"{indent}{line}" for line in (fence, *lines, fence)] if lines else []
