"""Refuse an unknown suite, and give hints for a pytest command line that misses the plugin's options or suites."""

import re
from collections.abc import Collection, Generator, Iterable, Iterator, Sequence

import pytest

from nomad_testkit.errors import did_you_mean, near_miss
from nomad_testkit.plugin import _MARKERS, topologies
from nomad_testkit.settings.ini_files import KEYS, WAIVERS

_SUITE = "nomad_testkit.suite"
_SUITES = [name for name in _MARKERS if "(" not in name]
"""The markers without arguments select the bundled suites."""
_DESELECTED = pytest.StashKey[list[pytest.Item]]()
_NEGATED = re.compile(r"\bnot\s*\([^()]*\)|\bnot\s+[\w.-]+")
_ARGUMENTS = re.compile(r"\([^()]*=[^()]*\)")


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


def pytest_deselected(items: Sequence[pytest.Item]) -> None:
    """Remember the tests that were left out, for their marks."""
    if items:
        items[0].config.stash.setdefault(_DESELECTED, []).extend(items)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session: pytest.Session) -> None:
    """Refuse a name in -m that selects nothing: beside a known one, the run would pass without that suite."""
    config = session.config
    expression = config.getoption("markexpr")
    if not expression:
        return
    items = [*session.items, *config.stash.get(_DESELECTED, ())]
    has_suite = any(topologies.bundled_module(item.path) for item in items)
    if not (has_suite or any(topologies.uses(item, "nomad_settings", "nomad_cluster") for item in session.items)):
        return
    marks = {mark.name for item in items for mark in item.iter_markers()}
    wanted = _words(_NEGATED.sub("", _ARGUMENTS.sub("", expression)))
    wrong = []
    for name in unknown_marks([expression], config, marks):
        # A project may select, or leave out, a mark that only its other directories have.
        is_near = bool(did_you_mean(name, _SUITES))
        if (has_suite or is_near) if name in wanted else (has_suite and is_near):
            wrong.append(f"-m: {no_suite(name)}")
    if wrong:
        raise pytest.UsageError("\n".join(wrong))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int, config: pytest.Config) -> None:
    """Say why -m has missed a bundled suite."""
    if exitstatus != pytest.ExitCode.NO_TESTS_COLLECTED:
        return
    has_suite = any(_SUITE in argument.replace("/", ".") for argument in config.args)
    expression = config.getoption("markexpr")
    hints = [no_suite(name) for name in unknown_marks([expression], config) if did_you_mean(name, _SUITES)]
    if not has_suite and (hints or set(_words(expression)) & set(_SUITES)):
        hints.append(f"the bundled suites run only with --pyargs {_SUITE}")
    for hint in hints:
        terminalreporter.write_line(f"nomad_testkit: {hint}")


def unknown_marks(expressions: Iterable[str], config: pytest.Config, used: Collection[str] = ()) -> Iterator[str]:
    """Yield the names in expressions of -m that are neither registered markers nor `used` by a test."""
    registered = {re.split(r"[:(]", line)[0].strip() for line in (*config.getini("markers"), *_MARKERS)}
    for expression in expressions:
        yield from (name for name in _words(expression) if name not in registered and name not in used)


def no_suite(name: str) -> str:
    """Return the error for an unknown suite."""
    return f"there is no suite {name}; {near_miss(name, _SUITES)}"


def _words(expression: str) -> list[str]:
    words = re.findall(r"[\w.-]+", _ARGUMENTS.sub("", expression))
    return [word for word in words if word not in ("and", "or", "not")]
