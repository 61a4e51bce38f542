"""Collect a session's tests and events for its report (--nomad-report) and for the history of runs.

Events occur in the workers of pytest-xdist. They reach the controller as an attribute of each test's report; the events
after the last test are part of the worker's output.
"""

import os
import platform
import re
import time
from collections.abc import Generator
from dataclasses import asdict, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from nomad_testkit.errors import SettingsError, TestkitError
from nomad_testkit.plugin import topologies
from nomad_testkit.plugin.evidence_hooks import cluster_of
from nomad_testkit.plugin.failures import CAUSES, EVIDENCE, NOTES
from nomad_testkit.plugin.hidden_values import hide_in, keep_private
from nomad_testkit.plugin.night_request import request_of
from nomad_testkit.plugin.planning import planned_tests, subject_of
from nomad_testkit.plugin.session import (
    CLUSTER_FIXTURES,
    FINDINGS,
    SETTINGS,
    Excused,
    LeftToNight,
    is_night,
    redacted,
)
from nomad_testkit.settings import Settings
from nomad_testkit.substitutions import closing_lines, stand_in_warnings

if TYPE_CHECKING:
    from nomad_testkit.report.collector import Collector, EventLog, Facts, PhaseFacts
    from nomad_testkit.report.model import RunOutcome, RunReport

_ATTRIBUTE = "nomad_testkit"
"""The attribute of a TestReport; pytest-xdist serializes it."""
_LATE = "nomad_testkit_events"
"""The key of the events after the last test in a worker's output."""
_PLANNED = "nomad_testkit_planned"
_log: pytest.StashKey[EventLog] = pytest.StashKey()
_page = pytest.StashKey[Path]()


@pytest.hookimpl(trylast=True)
def pytest_configure(config: pytest.Config) -> None:
    """Refuse an unwritable page before the run, and register the reporter outside of workers."""
    settings = config.stash[SETTINGS]
    if isinstance(settings, Settings) and settings.report is not None and not config.option.collectonly:
        from nomad_testkit.report.page import prepare

        try:
            config.stash[_page] = prepare(settings.report)
        except SettingsError as error:
            # An environment variable alone must not stop a run without clusters.
            if not settings.source("report").startswith("environment"):
                raise pytest.UsageError(str(error)) from error
            config.stash[SETTINGS] = error
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Reporter(config), "nomad_testkit.reporter")


def pytest_collection_finish(session: pytest.Session) -> None:
    """Listen to events if a test uses a cluster or a page is written."""
    config = session.config
    used = any(topologies.uses(item, *CLUSTER_FIXTURES) for item in session.items)
    if (used or _page in config.stash) and not config.option.collectonly and _log not in config.stash:
        from nomad_testkit import events
        from nomad_testkit.report.collector import EventLog

        config.stash[_log] = EventLog()
        config.add_cleanup(events.listen(config.stash[_log]))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Attach the events since the last report. This hook is outermost, to include what the others add."""
    if (log := item.config.stash.get(_log, None)) is None:
        return (yield)
    from nomad_testkit.plugin import judging
    from nomad_testkit.report.collector import as_event

    if call.excinfo is not None and isinstance(error := call.excinfo.value, pytest.FixtureLookupError):
        error.args = (error.msg or f"fixture {error.argname!r} not found",)  # pytest's are the name and the request
    raised = judging.raised_in(item, call)  # before the chain of errors is cut
    report = yield
    # In the teardown of its last test the cluster is only among the test's arguments.
    cluster = cluster_of(item) or (getattr(item, "funcargs", None) or {}).get("nomad_cluster")
    facts: Facts = {"events": log.take(), "run_id": str(getattr(cluster, "run_id", ""))}
    facts["results"] = [
        asdict(one) for one in judging.judge_phase(item, report, raised, map(as_event, facts["events"]))
    ]
    facts["is_excused"] = call.excinfo is not None and isinstance(call.excinfo.value, Excused)
    facts["is_left"] = call.excinfo is not None and isinstance(call.excinfo.value, LeftToNight)
    if call.when == "call" and FINDINGS in item.stash:
        facts["findings"] = item.stash[FINDINGS]
    if _page in item.config.stash or report.failed:
        facts |= _texts(report)
    setattr(report, _ATTRIBUTE, {**_hidden(facts), "subject": subject_of(item)})
    return report


@pytest.hookimpl(wrapper=True)
def pytest_sessionfinish(session: pytest.Session) -> Generator[None, object, object]:
    """Send a worker's events after its last test to the controller."""
    try:
        return (yield)
    finally:
        output = getattr(session.config, "workeroutput", None)
        if output is not None and (log := session.config.stash.get(_log, None)) is not None:
            output[_LATE] = _hidden(log.take())
            output[_PLANNED] = planned_tests(session.config)


class Reporter:
    """The hooks of the process that sees all tests: the only one, or the controller of pytest-xdist."""

    def __init__(self, config: pytest.Config) -> None:
        self._config, self._began = config, time.time()
        self._request = request_of(config)
        self._collector: Collector | None = None
        self._uncollected = False
        self._has_reached_maxfail = False
        self._planned: list[str] = []
        self._said: list[str] = []
        self._causes: list[str] = []

    @property
    def collector(self) -> Collector:
        """Everything collected so far, created at first use."""
        if self._collector is None:
            from nomad_testkit.report.collector import Collector

            self._collector = Collector(self._began)
        return self._collector

    @property
    def page(self) -> Path | None:
        """The path of the page, or None."""
        return self._config.stash.get(_page, None)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Add one phase of a test."""
        if self.page is not None or hasattr(report, _ATTRIBUTE):
            self.collector.add_phase(_phase(report))
            if self._request.is_live:
                self._request.reply(self.collector.so_far(report.nodeid))

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        """Add a file that cannot be collected."""
        if report.failed and self.page is not None:
            self._uncollected = True
            self.collector.add_problem(redacted(f"{report.nodeid}\n{report.longreprtext}"))

    @pytest.hookimpl(wrapper=True)
    def pytest_collection(self) -> Generator[None, object, object]:
        """Add a usage error, which pytest only prints."""
        try:
            return (yield)
        except pytest.UsageError as error:
            if self.page is not None:
                self.collector.add_problem(redacted(str(error)))
            raise

    pytest_runtestloop = pytest_collection  # where pytest-xdist raises that of a worker

    def pytest_internalerror(self, excrepr: object) -> None:
        """Add an error of pytest or one of its plugins."""
        if self.page is not None:
            self.collector.add_problem(redacted(str(excrepr)))

    def pytest_keyboard_interrupt(self, excinfo: pytest.ExceptionInfo[BaseException]) -> None:
        """Tell Ctrl-C from the interrupt with which pytest-xdist ends a session at --maxfail."""
        if distributed := self._config.pluginmanager.getplugin("dsession"):
            from xdist.dsession import Interrupted

            has_enough = 0 < (distributed.maxfail or 0) <= distributed.countfailures
            self._has_reached_maxfail = has_enough and isinstance(excinfo.value, Interrupted)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any, error: object) -> None:
        """Add a worker's last events, and whether it died."""
        self._planned += getattr(node, "workeroutput", {}).get(_PLANNED, ())
        if late := getattr(node, "workeroutput", {}).get(_LATE, ()):
            self.collector.add_events(late)
        if error and self.page is not None:
            self.collector.add_problem(redacted(f"worker {node.gateway.id} ended: {error}"))

    @pytest.hookimpl(wrapper=True, trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> Generator[None, object, object]:
        """Write the page and the history. This hook is innermost: after all teardowns, before the summary."""
        if self._has_reached_maxfail and is_night(self._config):
            session.exitstatus = pytest.ExitCode.TESTS_FAILED
        xml: str | None = self._config.getoption("xmlpath", None)
        if xml and self._collector is not None:
            keep_private(xml)  # before pytest writes it
        try:
            return (yield)
        finally:
            if (log := self._config.stash.get(_log, None)) is not None:
                self.collector.add_events(_hidden(log.take()))
            if self.page is not None or self._collector is not None:
                from nomad_testkit.downloads.agents.versions import never_run
                from nomad_testkit.report.causes import last_lines

                report = self._report(session)
                if not is_night(self._config):  # whose verdict has them
                    self._causes = last_lines(report)
                    self._said += never_run(cluster.versions for cluster in report.clusters)
                self._write(report)

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> Generator[None, object, object]:
        """End with the causes, the substitutions and the page's path. Outermost, so after pytest's summary."""
        from nomad_testkit.plugin.substitution_hooks import substitutions_of  # after pytest has loaded it as a plugin

        result = yield
        unseen = self._collector.unseen() if self._collector is not None else []
        for line in unseen:
            terminalreporter.write_line(f"nomad_testkit: {line}")
        # `nightly` prints them itself, after its own verdict, and knows what has worked on them before.
        substituted = [] if self._request.substitutions else substitutions_of(self._config)
        if self._causes:
            terminalreporter.write_sep("=", "what failed", red=True, bold=True)
            for line in stand_in_warnings(substituted):
                terminalreporter.write_line(line)
        for line in (*self._causes, *closing_lines(substituted), *(f"nomad_testkit: {line}" for line in self._said)):
            terminalreporter.write_line(line)
        return result

    def _report(self, session: pytest.Session) -> RunReport:
        import importlib.metadata

        from nomad_testkit.report.causes import repeatable

        settings = self._config.stash[SETTINGS]
        given = repeatable(self._config.invocation_params.args, self._config.option.file_or_dir)
        return self.collector.report(
            outcome=self._outcome(session),
            artifacts=settings.artifacts if isinstance(settings, Settings) else None,
            settings=settings.in_force() if isinstance(settings, Settings) else [],
            software={
                "nomad_testkit": importlib.metadata.version("nomad-testkit"),
                "pytest": pytest.__version__,
                "Python": platform.python_version(),
            },
            arguments=_hidden(list(given)),
        )

    def _outcome(self, session: pytest.Session) -> RunOutcome:
        status = session.exitstatus
        if status == pytest.ExitCode.INTERRUPTED and not (self._uncollected or self._has_reached_maxfail):
            return "interrupted"
        if status == pytest.ExitCode.NO_TESTS_COLLECTED:
            return "nothing"
        return "passed" if status == pytest.ExitCode.OK else "failed"

    def _write(self, report: RunReport) -> None:
        if self.page is not None:
            from nomad_testkit.plugin.substitution_hooks import substitutions_of
            from nomad_testkit.report import page
            from nomad_testkit.report.history import compare_with_history
            from nomad_testkit.report.origin import origin

            option = self._config.option
            package = option.file_or_dir[0] if option.pyargs and len(option.file_or_dir) == 1 else ""
            report = replace(
                report, package=package.partition("::")[0], substitutions=tuple(substitutions_of(self._config))
            )
            whole = replace(
                report, origin=origin(os.environ, self._config.rootpath), since_last=compare_with_history(report)
            )
            if is_night(self._config):  # which adds its own steps, and writes the page
                planned = tuple(dict.fromkeys(self._planned or planned_tests(self._config)))
                self._request.reply(replace(whole, planned=planned))
            else:
                try:
                    self._said.append(f"report: {page.write(whole, self.page)}")
                except TestkitError as error:
                    self._said.append(str(error))
        if report.clusters and not self._request.trial:
            from nomad_testkit.report.history import RunHistory, runs_of

            try:
                if runs := runs_of(report):
                    RunHistory().append(runs)
            except TestkitError as error:
                self._said.append(str(error))


def _phase(report: pytest.TestReport) -> PhaseFacts:
    from nomad_testkit.report.collector import PhaseFacts

    # Only the reports that pytest-xdist makes for tests of dead workers lack it.
    facts: Facts = getattr(report, _ATTRIBUTE, None) or _texts(report)
    if report.failed and "message" not in facts:  # it was skipped, as the last of its suite
        facts = facts | _texts(report)
    return PhaseFacts(
        nodeid=report.nodeid,
        phase=str(report.when),
        outcome=report.outcome,
        xfail=hasattr(report, "wasxfail"),
        began=getattr(report, "start", 0.0),
        seconds=report.duration,
        worker=str(getattr(report, "worker_id", "")).replace("master", ""),
        **facts,
    )


def _texts(report: pytest.TestReport) -> Facts:
    """Return the texts of a report, without secrets."""
    facts: Facts = {"properties": [[str(name), str(value)] for name, value in report.user_properties]}
    facts |= getattr(report, CAUSES, {}) | getattr(report, EVIDENCE, {})
    crash = getattr(report.longrepr, "reprcrash", None)
    sections = [*report.sections, *((section[0], section[1]) for section in getattr(report.longrepr, "sections", ()))]
    said = [text for title, text in sections if title == _ATTRIBUTE]
    if report.failed:
        message = report.longreprtext
        for text in said:  # the page shows it separately
            message = re.sub(rf"\n*-* ?{_ATTRIBUTE} ?-*\n{re.escape(text)}", "", message)
        facts["message"] = redacted(message)
        plain = report.longrepr if isinstance(report.longrepr, str) else message  # without a worker's name above it
        facts["headline"] = redacted(str(crash.message) if crash else plain)
        facts["notes"] = list(getattr(report, NOTES, ()))
    elif hasattr(report, "wasxfail"):
        facts["headline"] = redacted(str(report.wasxfail).removeprefix("reason: "))
    elif isinstance(report.longrepr, tuple):
        facts["headline"] = redacted(str(report.longrepr[2]).removeprefix("Skipped: "))
    evidence = "\n".join(said)
    if "artifacts" in facts:
        from nomad_testkit.report.words import evidence_line

        evidence = evidence.replace(evidence_line(facts["artifacts"]), "").strip()  # the page links the folder
    facts["evidence"] = redacted(evidence)
    return facts


def _hidden(value: Any) -> Any:
    """Return facts without the secrets that this process knows."""
    from nomad_testkit.redaction import hide_known

    return hide_in(value, hide_known)
