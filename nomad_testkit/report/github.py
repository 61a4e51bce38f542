"""Annotations and job summaries of GitHub Actions."""

import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from nomad_testkit.substitutions import HEADING
lazy from nomad_testkit.audit.result import urgency


class Failure(NamedTuple):
    """One failed test and its line, counted from 1; `file` is empty if it is not in the repository."""

    nodeid: str
    file: str
    line: int
    cause: str


def annotation(failure: Failure) -> str:
    """Return the workflow command that annotates a failure.

    >>> annotation(Failure("test_a.py::test_it", "test_a.py", 3, "NodesReady(2): 50% are ready"))
    '::error file=test_a.py,line=3,title=test_a.py%3A%3Atest_it::NodesReady(2): 50%25 are ready'
    """
    place = f"file={_property(failure.file)},line={failure.line}," if failure.file else ""
    return f"::error {place}title={_property(failure.nodeid)}::{_data(failure.cause)}"


def inert(text: str) -> str:
    r"""Return a text in which a runner finds no command. It obeys the old form anywhere in a line.

    >>> inert("echo ##[error]failed\n  ::add-mask::main")
    'echo ## [error]failed\n  : :add-mask::main'
    """
    return re.sub(r"(?m)^(\s*):(?=:[\w-]+(?: .*)?::)", r"\1: ", re.sub(r"##(?=(vso)?\[)", "## ", text))


def heading(text: str) -> str:
    """Return a heading in Markdown."""
    return f"## {prose(text)}\n\n"


def summary(counts: Mapping[str, int], failures: Sequence[Failure]) -> str:
    """Return the summary in Markdown."""
    counted = ", ".join(f"{count} {kind}" for kind, count in counts.items() if count) or "no test ran"
    lines = [f"### nomad_testkit: {counted}", ""]
    if failures:
        lines += ["| test | cause |", "|---|---|"]
        lines += [f"| <code>{prose(failure.nodeid)}</code> | {prose(failure.cause)} |" for failure in failures]
    return "\n".join([*lines, ""])


def warning(entry: Mapping[str, Any]) -> str:
    """Return the workflow command that annotates an entry of an audit.

    >>> warning({"rule": "swap-on", "hosts": ["db-0", "db-1"], "found": "50% in use"})
    '::warning title=swap-on::db-0, db-1: 50%25 in use'
    """
    text = ": ".join(filter(None, [", ".join(entry["hosts"]), entry["found"]]))
    return f"::warning title={_property(entry['rule'])}::{_data(text)}"


def audit_summary(entries: Sequence[Mapping[str, Any]]) -> str:
    """Return the entries of an audit in Markdown, the most urgent first, but for those that the baseline has too."""
    entries = [entry for entry in entries if not entry.get("known")]
    if not entries:
        return ""

    lines = ["", "#### Audit", "", "| status | rule | hosts | found | remedy |", "|---|---|---|---|---|"]
    for entry in sorted(entries, key=urgency):
        cells = (entry["status"], entry["rule"], ", ".join(entry["hosts"]), entry["found"], entry["remedy"])
        lines.append(f"| {' | '.join(map(prose, cells))} |")
    return "\n".join([*lines, ""])


def substitution_summary(lines: Sequence[str]) -> str:
    """Return what was not tested in Markdown."""
    items = [f"- {prose(line)}" for line in lines]
    return "\n".join(["", f"#### {HEADING.capitalize()}", "", *items, ""]) if lines else ""


def _data(text: str) -> str:
    return inert(text).replace("%", "%25").replace("\r", "%0D").replace("\n", "%0A")


def _property(text: str) -> str:
    return _data(text).replace(":", "%3A").replace(",", "%2C")


def prose(text: str) -> str:
    """Return text as Markdown that shows it as it is.

    >>> print(prose("2*3 in __init__"))
    2\\*3 in \\_\\_init\\_\\_
    """
    return re.sub(r"([\\`*_\[\]<>|~$&])", r"\\\1", " ".join(text.split()))
