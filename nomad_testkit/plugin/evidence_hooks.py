"""Add the cluster's evidence to the report of a test that fails in any phase."""

import hashlib
import re
import time
import weakref
from collections.abc import Callable, Generator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest

from nomad_testkit.errors import FailedBefore, TestkitError, context_of, evidence_of, full_message, headline, notes_of
from nomad_testkit.plugin import failures, no_target
from nomad_testkit.plugin.session import WORKERS, is_night, redacted, usable_settings

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster

_CLUSTER = "nomad_cluster"
_began = pytest.StashKey[float]()
"""When the current test's setup began, or when the cluster that it waited for became ready."""
_current = pytest.StashKey[Any]()
"""The value of nomad_cluster while the fixture is set up."""
_reporters = pytest.StashKey[dict[str, str]]()
"""This process's first test with each failure."""
_ALIKE = 40
"""Characters at the end of an agent's error by which it is recognized in a headline."""
_LONGEST_NAME = 255
"""Bytes that most file systems allow (NAME_MAX)."""
_users = pytest.StashKey["weakref.WeakSet[pytest.FixtureDef[Any]]"]()
"""The fixtures whose setup requested nomad_cluster, as an argument or by `getfixturevalue`."""


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Record when a test began."""
    item.config.stash[_began] = time.time()


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(
    fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest
) -> Generator[None, object, object]:
    """Record the cluster and its users, and mark the errors of shared fixtures."""
    __tracebackhide__ = True
    before = _CLUSTER in _definitions(request)
    try:
        value = yield
    except (Exception, pytest.fail.Exception) as error:
        failures.mark_shared(error, fixturedef.argname)
        raise
    if not before and _CLUSTER in _definitions(request):
        request.config.stash.setdefault(_users, weakref.WeakSet()).add(fixturedef)
    if fixturedef.argname == _CLUSTER:
        request.config.stash[_current] = value
        request.config.stash[_began] = time.time()
    return value


def pytest_fixture_post_finalizer(fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest) -> None:
    """Forget the cluster after its teardown."""
    if fixturedef.argname == _CLUSTER:
        request.config.stash[_current] = None


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the verdict, a summary of the evidence and its folder to a failed test's report."""
    failures.skip_if_unseen(call)
    causes = failures.described_causes(item, call)  # before the chain of errors is cut
    has_users_code = failures.hide_internals(call, item.config)
    report = yield
    if not report.failed or call.excinfo is None:
        return report
    error = call.excinfo.value
    of_evidence = [evidence.note for evidence in evidence_of(error)]  # the section names the folder
    setattr(report, failures.NOTES, [redacted(note) for note in notes_of(error) if note not in of_evidence])
    shared = failures.shared_failure(error)
    reporter = _reporter(item, shared[1]) if shared is not None else ""
    repeated = isinstance(error, FailedBefore)
    setattr(report, failures.CAUSES, {"causes": causes, "reporter": reporter, "repeated": repeated})
    if has_no_target := no_target.is_cause(item.config, error):
        no_target.stop_if_futile(item)
    if isinstance(error, failures.Explained):
        report.longrepr = failures.message(redacted(full_message(error)))
        return report
    if shared is not None and reporter != item.nodeid:
        reference = f"{shared[0]}: see {reporter}"
        if has_no_target or is_night(item.config):  # one cause is one failure, also in JUnit XML
            # pytest's summary folds the skips of one place into one line.
            report.outcome, report.longrepr = "skipped", (reporter.partition("::")[0], 1, reference)
        else:
            report.longrepr = failures.message(reference)
        setattr(report, failures.NOTES, [])
        return report
    alone = not has_users_code or (shared is not None and failures.is_ours(error))
    section, folder, exits = _evidence_section(item, error, with_verdict=alone)
    if folder is not None:
        setattr(report, failures.EVIDENCE, {"artifacts": str(folder.absolute()), "message_is_section": alone})
    getattr(report, failures.NOTES).extend(why for why in exits if why[-_ALIKE:] not in headline(error))
    if alone:
        report.longrepr = _with_context(section or redacted(full_message(error)), error)
        return report
    if isinstance(error, TestkitError):
        failures.with_headline(report.longrepr, redacted(headline(error)))
    elif failures.is_ours(error) and (notes_of(error) or context_of(error)):
        report.longrepr = _with_context(redacted(full_message(error)), error)
    add: Callable[[str, str], None] | None = getattr(report.longrepr, "addsection", None)
    if section and add is not None:  # so that it is in JUnit XML too
        add(failures.SECTION, section)
    elif section:
        report.sections.append((failures.SECTION, section))
    return report


def _with_context(text: str, error: BaseException) -> Any:
    """Return a failure without a traceback, for which pytest would show no notes."""
    context = "\n".join(context_of(error))
    return failures.message(f"{text}\n\n{context}" if context else text, headline=redacted(headline(error)))


def _reporter(item: pytest.Item, reason: str) -> str:
    """Return the first test with this failure, which reports it for all."""
    own = item.config.stash.setdefault(_reporters, {}).setdefault(reason, item.nodeid)
    workers = item.config.stash.get(WORKERS, None)
    return own if workers is None else workers.reporter(reason, own) or own


class _Section(NamedTuple):
    """The section about a failed test's cluster."""

    text: str = ""
    folder: Path | None = None
    """The folder with the evidence."""
    exits: Sequence[str] = ()
    """Why the agents exited."""


def _evidence_section(item: pytest.Item, error: BaseException, *, with_verdict: bool) -> _Section:
    """Collect and summarize the evidence of a test's cluster; that of a failed deployment was collected before."""
    cluster, collected = cluster_of(item), evidence_of(error)
    if cluster is None and not collected:
        return _Section()  # avoid heavy imports in a test without clusters
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.report.failure_section import Window, agent_exits, section

    window = Window(item.config.stash.get(_began, 0.0), time.time())
    if collected:
        folder = Path(collected[0].folder)
        # An agent that starts at boot may fail until the user data has configured it, so its exits prove nothing.
        return _Section(section(folder, error, window, with_verdict=with_verdict), folder)
    if not isinstance(cluster, Cluster):
        return _Section("no evidence: nomad_cluster is overridden, and its value is not a Cluster")
    folder = _collect(item, cluster, error)
    return _Section(section(folder, error, window, with_verdict=with_verdict), folder, agent_exits(folder, window))


def cluster_of(item: pytest.Item) -> Any:
    """Return the cluster that a test or one of its fixtures has requested; None without one or after its teardown.

    The test's arguments do not show calls of `getfixturevalue`, nor the arguments of pytest-bdd's steps.
    """
    definitions = _definitions(getattr(item, "_request", None))
    users = item.config.stash.get(_users, ())
    used = _CLUSTER in definitions or any(definition in users for definition in definitions.values())
    return current_cluster(item.config) if used else None


def current_cluster(config: pytest.Config) -> Any:
    """Return the value of nomad_cluster; None unless the fixture is set up."""
    return config.stash.get(_current, None)


def _definitions(request: Any) -> Mapping[str, pytest.FixtureDef[Any]]:
    """Return the fixtures that a test has requested so far, by name; pytest has no public API for it."""
    return getattr(request, "_fixture_defs", None) or {}


def folder_name(nodeid: str) -> str:
    """Return the name of a test's evidence folder: short enough for file systems, and another one for each test.

    >>> folder_name("tests/test_web.py::test_page[a]"), folder_name("tests/test_web.py::test_page[<]")
    ('tests-test_web.py-test_page-a', 'tests-test_web.py-test_page-caf8810a')
    """
    name = re.sub(r"[^\w.-]+", "-", nodeid).strip("-.")
    digest = hashlib.sha256(nodeid.encode()).hexdigest()[:8]
    if len(name.encode()) > _LONGEST_NAME - len(digest):
        return f"{name[:30]}...{name[-30:]}-{digest}"
    return name if re.fullmatch(r"[\w./:-]*\w(\[\w([\w.-]*\w)?\])?", nodeid) else f"{name}-{digest}"


def _collect(item: pytest.Item, cluster: Cluster, error: BaseException) -> Path:
    from nomad_testkit.deployment import evidence
    from nomad_testkit.runs.run import Run
    from nomad_testkit.targets.base import as_target

    settings = usable_settings(item.config)
    folder = settings.artifacts / cluster.run_id / folder_name(item.nodeid)
    if cluster.is_connected:
        evidence.collect_connected(cluster, folder, full_message(error))
    else:
        journal = run.journal if (run := Run.by_id(cluster.run_id)) else None
        evidence.collect(cluster.hosts, folder, target=as_target(cluster.target), journal=journal)
    evidence.save_task_outputs(cluster, error, folder)
    return folder
