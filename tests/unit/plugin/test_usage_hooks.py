"""Hints for a pytest command line that misses the plugin's options or suites."""

import pytest

pytestmark = pytest.mark.ci

SUITE = "the bundled suites run only with --pyargs nomad_testkit.suite"


@pytest.mark.parametrize(
    ("typed", "hints"),
    [
        ("--servers 1", ["for --servers, did you mean --nomad-servers?"]),
        ("--example=a", ["for --example, did you mean --nomad-infrastructure?"]),
        ("--nomad-cleints=1", ["for --nomad-cleints, did you mean --nomad-clients?"]),
        ("--region=own --unrelated", []),
        ("-m colocated", [SUITE]),
        ("-m collocated", ["there is no suite collocated; did you mean colocated?", SUITE]),
        ("-m slow", []),
    ],
)
def test_a_wrong_usage_gets_a_hint(typed: str, hints: list[str], pytester: pytest.Pytester) -> None:
    pytester.makeconftest("def pytest_addoption(parser): parser.addoption('--region')")
    pytester.makepyfile("def test_plain(): pass")
    result = pytester.runpytest(*typed.split())
    assert result.ret in (pytest.ExitCode.USAGE_ERROR, pytest.ExitCode.NO_TESTS_COLLECTED)
    lines = [line.strip() for line in (*result.outlines, *result.errlines)]
    assert [line.removeprefix("nomad_testkit: ") for line in lines if line.startswith("nomad_testkit: ")] == hints
