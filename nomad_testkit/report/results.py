"""A session's results: those that its tests have produced, and one for each test."""

from collections.abc import Sequence
from dataclasses import replace

from nomad_testkit.errors import Cause
from nomad_testkit.report.model import TestRecord
from nomad_testkit.results.of_errors import from_cause
from nomad_testkit.results.result import FAILED, NOT_JUDGED, PASSED, TEST, Outcome, Result


def results_of(tests: Sequence[TestRecord]) -> list[Result]:
    """List the results of the tests that have ended, in their order."""
    by_id = {test.nodeid: test for test in tests}
    results = []
    for test in tests:
        if test.outcome != "unfinished":
            parts = [*test.results, *_unexplained(test, by_id.get(test.reporter, test))]
            results += [*parts, _of_test(test, parts)]
    return results


def _unexplained(test: TestRecord, reporter: TestRecord) -> list[Result]:
    """Return the failures of a test without a cluster, or without an error, such as the last of a skipped suite."""
    if not (test.bad or test.reporter) or _has_reported(test):
        return []
    sentence, _, details = (reporter.headline.strip() or f"{reporter.nodeid} failed").partition("\n")
    notes = [note for note in reporter.notes if note not in reporter.headline]
    return [
        replace(
            from_cause(cause, sentence),
            cause=sentence.strip(),
            details="\n".join(filter(None, [details, *notes])),
            tests=(test.nodeid,),
            is_fatal=bool(test.reporter),
        )
        for cause in test.causes or [Cause("test-failed", test.nodeid)]
    ]


def _of_test(test: TestRecord, parts: Sequence[Result]) -> Result:
    outcome: Outcome = NOT_JUDGED
    if test.outcome in ("passed", "xpassed"):
        outcome = PASSED
    elif test.bad or test.reporter or _has_reported(test):
        outcome = FAILED
    cause = " ".join(test.headline.split())
    return Result(
        TEST,
        test.subject or test.nodeid,
        outcome,
        cause,
        tests=(test.nodeid,),
        parts=tuple(dict.fromkeys(one.id for one in parts)),
        follows=tuple(one.id for one in parts if one.outcome == outcome),
        excuse=cause if test.is_excused else "",
    )


def _has_reported(test: TestRecord) -> bool:
    """Return whether a test has ended with failed results; it is an expected failure if they are accepted."""
    return (test.bad or test.outcome == "xfailed") and any(one.outcome == FAILED for one in test.results)
