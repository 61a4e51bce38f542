"""A task that has recovered gets a line in the summary of a passing session."""

import pytest

pytestmark = pytest.mark.ci


def test_the_line_names_the_test(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        test_a="""
        from nomad_testkit.jobs.recovery import logger

        def test_restarts():
            logger.warning("a task has recovered: web crashed")
        """
    )
    result = pytester.runpytest_subprocess("-q")
    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines(["nomad_testkit: test_a.py::test_restarts: a task has recovered: web crashed"])
