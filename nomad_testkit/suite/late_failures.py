"""Failures that must not keep a test from judging the rest."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from nomad_testkit.errors import CheckFailed, NothingLookedAt
from nomad_testkit.plugin.session import note_results
from nomad_testkit.results.of_errors import with_results
from nomad_testkit.results.result import FAILED, Result


@contextmanager
def failing_at_end(request: pytest.FixtureRequest) -> Iterator[list[Result]]:
    """Yield a list for results. Its failures fail the test after the block, or are reported beside the block's own."""
    __tracebackhide__ = True
    results: list[Result] = []
    try:
        yield results
    except NothingLookedAt:
        _conclude(request, results)
        raise
    except Exception as error:
        note_results(request.node, results)
        if causes := [one.cause for one in results if one.outcome == FAILED]:
            # A note of one line would be taken for a remedy.
            error.add_note("\n    ".join(["The test has also found:", *causes]))
        raise
    _conclude(request, results)


def _conclude(request: pytest.FixtureRequest, results: list[Result]) -> None:
    __tracebackhide__ = True
    failures = [one for one in results if one.outcome == FAILED]
    note_results(request.node, [one for one in results if one not in failures])
    if failures:
        lines = [line for one in failures for line in (one.cause, one.details) if line]
        lines += dict.fromkeys(f"remedy: {one.remedy}" for one in failures)
        raise with_results(CheckFailed("\n".join(lines)), failures) from None
