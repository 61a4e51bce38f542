"""Hints for a pytest command line that misses the plugin's options or suites. They never change a run's result."""

import re
from collections.abc import Generator, Iterable, Iterator

import pytest

from nomad_testkit.errors import did_you_mean
from nomad_testkit.plugin import _MARKERS
from nomad_testkit.settings.ini_files import KEYS, WAIVERS

_SUITE = "nomad_testkit.suite"
_SUITES = [name for name in _MARKERS if name.isalpha()]
"""The markers without a prefix select the bundled suites."""


@pytest.hookimpl(wrapper=True)
def pytest_load_initial_conftests(parser: pytest.Parser, args: list[str]) -> Generator[None, object, object]:
    """Add hints to pytest's error for unknown options, once the conftest.py files have added their own options."""
    result = yield
    if any(option_hint(str(word)) for word in args):  # other runs need not parse their arguments again
        _, unknown = parser.parse_known_and_unknown_args(args)
        if hints := [hint for word in unknown if (hint := option_hint(word))]:
            parser.extra_info["nomad_testkit"] = " ".join(hints)
    return result


def option_hint(word: str) -> str:
    """Return which of the plugin's options an unknown one stands for; empty if none.

    >>> option_hint("--servers=1")
    'for --servers, did you mean --nomad-servers?'
    """
    typed = word.partition("=")[0]
    if not typed.startswith("-"):
        return ""
    options = {key: setting.option for key, setting in KEYS.items() if key != WAIVERS}
    name = typed.lstrip("-").replace("-", "_")
    for key in (f"nomad_{name}", name):
        if key in options:
            return "" if typed == f"--{key.replace('_', '-')}" else f"for {typed}, did you mean {options[key]}?"
    if name == "suite":
        return f"for {typed}, did you mean -m?"
    if name.startswith("nomad_"):
        # Without the prefix, which would make all options look alike.
        names = [option.removeprefix("--nomad-") for option in options.values()]
        hint = did_you_mean(name.removeprefix("nomad_").replace("_", "-"), set(names)).removeprefix("; ")
        if hint:
            return f"for {typed}, " + re.sub(" mean | or ", r"\g<0>--nomad-", hint)
    return ""


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int, config: pytest.Config) -> None:
    """Say why -m has missed a bundled suite."""
    ran_nothing = exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED
    has_suite = any(_SUITE in argument.replace("/", ".") for argument in config.args)
    if not (ran_nothing or has_suite):
        return
    expression = config.getoption("markexpr")
    hints = list(mistyped_suites([expression], config))
    if not has_suite and (hints or set(_words(expression)) & set(_SUITES)):
        hints.append(f"the bundled suites run only with --pyargs {_SUITE}")
    for hint in hints:
        terminalreporter.write_line(f"nomad_testkit: {hint}")


def mistyped_suites(expressions: Iterable[str], config: pytest.Config) -> Iterator[str]:
    """Report the names in expressions of -m that are no registered markers, and resemble a bundled suite."""
    registered = {re.split(r"[:(]", line)[0].strip() for line in (*config.getini("markers"), *_MARKERS)}
    for expression in expressions:
        for name in _words(expression):
            if name not in registered and (hint := did_you_mean(name, _SUITES)):
                yield f"there is no suite {name}{hint}"


def _words(expression: str) -> list[str]:
    return [word for word in re.findall(r"\w+", expression) if word not in ("and", "or", "not")]
