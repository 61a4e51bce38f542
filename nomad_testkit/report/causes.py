"""Group the failures of a run by cause, and tell how to run a failed test again."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass, replace

from nomad_testkit.errors import stable
from nomad_testkit.redaction import redact
from nomad_testkit.report.model import ClusterRecord, RunReport, TestRecord
from nomad_testkit.report.words import evidence_line, short

_MEASURED = re.compile(r"\b\d+(?:\.\d+)? (?:s|tries)\b")
"""Figures that differ between failures of the same cause."""
_ONCE = (
    *("--nomad-report", "--nomad-substitutions", "--nomad-night", "--junitxml", "--junit-xml"),
    *("-n", "--numprocesses", "--dist", "--nomad-apart"),
)
"""Options with a value that a repeated test does not need, or that would overwrite the run's files."""
_MOST_CAUSES, _WIDTH = 10, 500


@dataclass(frozen=True)
class Failure:
    """One cause and everything that failed with it."""

    sentence: str
    """The cause in one line."""
    details: str = ""
    """What else the error says, unless a test's evidence contains it."""
    cluster: ClusterRecord | None = None
    """The cluster whose deployment failed."""
    tests: tuple[TestRecord, ...] = ()
    """The failed tests in the order in which they ran; the first one reports the cause."""


def causes(report: RunReport) -> tuple[Failure, ...]:
    """Return the causes of a run's failures: first failed deployments, then tests, then problems outside of tests."""
    by_key: dict[str, Failure] = {}
    keys: dict[str, str] = {}
    bad = [test for test in report.tests if test.bad]
    outcomes = {test.nodeid: test.bad for test in report.tests}
    for cluster in report.clusters:
        # A test may want a deployment to fail.
        if cluster.outcome == "failed" and outcomes.get(cluster.failed_in, True):
            sentence = cluster.cause or _first_line(cluster.error)
            alike = stable(sentence)  # a night deploys its example twice
            by_key.setdefault(alike, Failure(sentence, _more(cluster.error, sentence), cluster))
            keys[cluster.failed_in] = alike
    for test in bad:
        key = keys.get(test.nodeid) or keys.get(test.reporter)
        key = key or _MEASURED.sub("", test.headline) or test.nodeid
        keys[test.nodeid] = key
        sentence = _first_line(test.headline) or "The test failed"
        notes = [note for note in test.notes if note not in test.headline]
        cause = by_key.get(key) or Failure(sentence, _more("\n".join([test.headline, *notes]), sentence))
        details = "" if _has_verdict(test) else cause.details
        by_key[key] = replace(cause, details=details, tests=(*cause.tests, test))
    return (*by_key.values(), *(Failure(_problem(problem), _more(problem, "")) for problem in report.problems))


def last_lines(report: RunReport) -> list[str]:
    """Return the end of a red run's terminal output: each cause, its tests and its remedy."""
    found = causes(report)
    lines = []
    for number, cause in enumerate(found[:_MOST_CAUSES], 1):
        lines.append(f"{number}. {_cut(cause.sentence)}")
        if not cause.tests:
            continue
        first, *others = cause.tests
        more = f" and {len(others)} more" if others else ""
        given = dict.fromkeys(one.remedy for one in first.causes)
        remedies = [f"remedy: {remedy}" for remedy in given if remedy not in cause.sentence]
        # A note of several lines is an excerpt of a log, which the test's own section shows.
        remedies += [note for note in first.notes if "\n" not in note]
        lines.append(_cut(f"   in {short(first.nodeid)}{more}{''.join(f'; {one}' for one in remedies)}"))
    if len(found) > _MOST_CAUSES:
        lines.append(f"and {len(found) - _MOST_CAUSES} more causes, see above")
    return lines


def _cut(line: str) -> str:
    """Shorten a line in the middle: it often ends with the agent's own error."""
    return line if len(line) <= _WIDTH else f"{line[: _WIDTH // 2]} ... {line[-_WIDTH // 2 :]}"


def excerpt(test: TestRecord) -> str:
    """Return what the hosts logged and the scheduler decided, after the verdict unless the failed checks tell it."""
    linked = redact(evidence_line(test.artifacts))  # the page links the folder
    section = "\n".join(line for line in _section(test).splitlines() if line != linked).strip()
    known = any(check.looked_at and not check.held for check in test.checks) and _has_verdict(test)
    return section.partition("\n\n")[2] if known else section


def traceback(test: TestRecord) -> str:
    """Return pytest's message if it says more than the headline and the evidence."""
    return "" if test.message in (test.headline, _section(test)) else test.message


def _section(test: TestRecord) -> str:
    """Return the section about the cluster, which is the whole message if no code of the user failed."""
    return test.evidence or (test.message if test.message_is_section else "")


def _has_verdict(test: TestRecord) -> bool:
    """Return whether the section begins with the error; below a traceback, it does not repeat it."""
    return test.message_is_section and not test.evidence


def repeatable(arguments: Sequence[str], files: Sequence[str]) -> tuple[str, ...]:
    """Return the arguments of a run of pytest without its files and what concerns only that run.

    >>> repeatable(["test_a.py", "--nomad-clients", "3", "-n", "2", "--nomad-report=a.html"], ["test_a.py"])
    ('--nomad-clients', '3')
    """
    kept: list[str] = []
    given = iter(arguments)
    for argument in given:
        name, separator, _ = argument.partition("=")
        if name in _ONCE:
            if not separator:
                next(given, None)
        elif argument not in files:
            kept.append(argument)
    return tuple(kept)


def command(report: RunReport, test: TestRecord) -> str:
    """Return the command that runs a test again, without secrets.

    >>> command(RunReport("failed", 0, 1, arguments=("--nomad-clients", "3")), TestRecord("a.py::test[x y]", "failed"))
    "pytest 'a.py::test[x y]' --nomad-clients 3"
    """
    return test.command or redact(shlex.join(["pytest", _argument(test.nodeid, report.package), *report.arguments]))


def _argument(nodeid: str, package: str) -> str:
    """Return what selects a test; one of a package (--pyargs) is named by its module.

    >>> _argument("test_cluster.py::test_it_forms", "nomad_testkit.suite")
    'nomad_testkit.suite.test_cluster::test_it_forms'
    """
    file, separator, name = nodeid.partition("::")
    module = file.removesuffix(".py").replace("/", ".")
    if not package:
        return nodeid
    if not module.startswith(package):
        module = package if package.endswith(f".{module}") else f"{package}.{module}"
    return f"{module}{separator}{name}"


def _first_line(text: str) -> str:
    return next((line.strip() for line in text.splitlines() if line.strip()), "")


def _more(text: str, sentence: str) -> str:
    """Return an error's text if it says more than the sentence, which is not repeated.

    >>> _more("no leader\\nwanted: one", "no leader")
    'wanted: one'
    """
    lines = text.strip().splitlines()
    if len(lines) <= 1:
        return ""
    return "\n".join(lines[1:]) if lines[0].strip() == sentence else text


def _problem(text: str) -> str:
    """Return the place of a problem, and pytest's last line of its error."""
    errors = [line[1:].strip() for line in text.splitlines() if line.startswith("E ")]
    return ": ".join([_first_line(text), *errors[-1:]])
