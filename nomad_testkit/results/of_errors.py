"""The failed results that an error stands for."""

import re
import sysconfig
import traceback
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path

from nomad_testkit.errors import Cause, TestkitError, causes_of, full_message, headline, wrapped_errors
from nomad_testkit.results.assertions import asserted, statement
from nomad_testkit.results.items import item_of, items_of_clauses
from nomad_testkit.results.result import CHECK, DEFECT, ERROR, FAILED, FINDING, Result, id_of
from nomad_testkit.results.values import value_of

FOUND = "found"
"""The value of a defect whose subject says all about it."""
_RESULTS = "_nomad_testkit_results"
_INSTANCE = re.compile(r"\bi-[0-9a-f]{8,17}\b")
_WAITED = re.compile(r",? after [\d.]+ s( and \d+ tr(y|ies))?")
_AND_MORE = re.compile(r" \(and \d+ more\)")
_MASKED_IN_0_7 = re.compile(r"<\d|#, |\d\.\d|\d{5}")
"""In an item: a measurement, several hosts, or a number that is not small and whole."""
_OF_CHECKS = ("check-failed", "action-failed")
_UNSPECIFIC = (*_OF_CHECKS, "broken", "fixture-failed", "pre-script", "test-failed", "timeout")
"""The kinds of causes that say where something failed, and not how."""
_OF_MISTAKES = (
    ArithmeticError,
    AttributeError,
    LookupError,
    NameError,
    RuntimeError,
    StopIteration,
    TypeError,
    ValueError,
)
_RULES = {"task-restarted": "kill-mode", "agent-not-restarted": "no-restart"}
"""The audit rule that predicts each kind of cause."""


def with_results[E: BaseException](error: E, results: Iterable[Result]) -> E:
    """Attach failed results to an error, and return it. Those without a cause will get the error's message."""
    setattr(error, _RESULTS, tuple(results))
    return error


def from_cause(cause: Cause, seen: str) -> Result:
    """Return a cause as a failed result; `seen` is what was observed."""
    line = seen.strip().partition("\n")[0]  # further lines quote logs
    values: tuple[str, ...] = (FOUND,)
    sentences: tuple[str, ...] = ()
    if cause.kind in _UNSPECIFIC or not cause.subject:
        # Each clause is about another host or allocation.
        clauses = _WAITED.sub("", line).split("; ")
        values, sentences = items_of_clauses(clauses), tuple(dict.fromkeys(map(value_of, clauses)))
    hosts = (cause.host,) if cause.host else tuple(_INSTANCE.findall(line))
    kind, subject = DEFECT, f"{cause.kind}: {cause.subject}".removesuffix(": ")
    if cause.kind in _OF_CHECKS:
        kind, subject = CHECK, value_of(cause.subject)
    finding = id_of(FINDING, _RULES[cause.kind]) if cause.kind in _RULES else ""
    return Result(
        kind, subject, FAILED, "", cause.remedy, values, hosts=hosts, predicted_by=finding, sentences=sentences
    )


def is_unspecific(result: Result) -> bool:
    """Return whether a defect's subject says where something failed, and not how."""
    return result.kind == DEFECT and result.subject.partition(": ")[0] in _UNSPECIFIC


def is_own_defect(error: BaseException) -> bool:
    """Return whether an error is that of a mistake in a program, and no code of the user was on its way."""
    if not isinstance(error, _OF_MISTAKES) or type(error).__module__ != "builtins":
        return False
    ours = [Path(__file__).parents[1], *(Path(sysconfig.get_path(name)) for name in ("stdlib", "purelib", "platlib"))]
    files = [frame.f_code.co_filename for frame, _ in traceback.walk_tb(error.__traceback__)]
    return all(file.startswith("<") or any(map(Path(file).is_relative_to, ours)) for file in files)


def failures_of(error: BaseException, place: str) -> list[Result]:
    """Return at least one result for an error; `place` names the test or step, for an error without causes."""
    results = _attached(error) or [from_cause(cause, headline(error)) for cause in causes_of(error)]
    cause, message = headline(error), full_message(error)
    if not results and isinstance(error, TestkitError):
        results = [from_cause(Cause("test-failed", place), cause)]
    elif not results:
        results = [_of_foreign_error(error, place)]
    details = message.removeprefix(cause).strip()
    return [_completed(one, cause, details, is_wrapped=_RESULTS not in vars(error)) for one in _together(results)]


def _of_foreign_error(error: BaseException, place: str) -> Result:
    name = type(error).__name__
    text = first = full_message(error)
    if isinstance(error, AssertionError):
        text, first = asserted(error), headline(error)
    sentence = value_of(f"{name}: {first}", with_numbers=True)
    needs_items = bool(_MASKED_IN_0_7.search(item_of(text)))
    values = (item_of(f"{name}: {text}{statement(error)}"),)
    return Result(ERROR, place, FAILED, values=values, sentences=(sentence,), needs_items=needs_items)


def _together(results: Sequence[Result]) -> list[Result]:
    """Give each result all hosts that have failed alike, so that an acceptance for one does not cover each in turn."""
    hosts: dict[object, dict[str, None]] = {}
    for one in results:
        hosts.setdefault((one.id, one.masked_values), {}).update(dict.fromkeys(one.hosts))
    return [one if one.is_loss else replace(one, hosts=tuple(hosts[one.id, one.masked_values])) for one in results]


def _completed(result: Result, cause: str, details: str, *, is_wrapped: bool) -> Result:
    """Give a result the text of its error, unless it has its own part of that."""
    if not result.is_one_of_several:
        return result if result.cause else replace(result, cause=cause, details=details)
    if is_wrapped:  # the outer error says what the checks were for
        return replace(result, cause=cause, details=details, is_one_of_several=False)
    return replace(result, cause=result.cause or _AND_MORE.sub("", cause))


def _attached(error: BaseException) -> list[Result]:
    for link in wrapped_errors(error):
        if results := vars(link).get(_RESULTS):
            # An error that wraps another may have found better causes.
            return list(results) if causes_of(link) == causes_of(error) else []
    return []
