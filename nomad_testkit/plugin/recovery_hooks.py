"""End the summary with the tasks that have crashed and recovered, since their tests pass."""

import logging
from collections.abc import Generator

import pytest

_LOGGER = "nomad_testkit.jobs.recovery"
_ATTRIBUTE = "nomad_testkit_recoveries"
"""Of a report, with which pytest-xdist sends the lines to its controller."""


class _Lines(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.lines: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.lines.append(record.getMessage())


_collector = pytest.StashKey[_Lines]()


def pytest_configure(config: pytest.Config) -> None:
    """Begin to collect."""
    logger = logging.getLogger(_LOGGER)
    collector = config.stash[_collector] = _Lines()
    logger.addHandler(collector)
    config.add_cleanup(lambda: logger.removeHandler(collector))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Attach the lines since the last report."""
    report = yield
    collector = item.config.stash[_collector]
    lines, collector.lines = collector.lines, []
    if lines and not report.failed:
        setattr(report, _ATTRIBUTE, lines)
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print a line for each."""
    for reports in terminalreporter.stats.values():
        for report in reports:
            for line in getattr(report, _ATTRIBUTE, ()):
                terminalreporter.write_line(f"nomad_testkit: {report.nodeid}: {line}")
