"""Pause at a failing test with its cluster up, and print how to enter it: --nomad-pause and --pdb."""

import shlex
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import pytest

from nomad_testkit.errors import headline
from nomad_testkit.plugin.evidence_hooks import cluster_of
from nomad_testkit.plugin.session import SETTINGS, begin_line, redacted
from nomad_testkit.settings import Settings

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster

_QUESTION = "Press Enter to continue, or d and Enter to destroy it and end the run: "


@pytest.hookimpl(trylast=True)
def pytest_configure(config: pytest.Config) -> None:
    """Refuse to pause in workers of pytest-xdist, which have no terminal."""
    settings = config.stash[SETTINGS]
    if isinstance(settings, Settings) and settings.pause and getattr(config.option, "numprocesses", None):
        raise pytest.UsageError(
            f"{settings.source('pause')}: found -n {config.option.numprocesses}, expected tests in one process: "
            "workers have no terminal. Leave out one of the two options"
        )


@pytest.hookimpl(tryfirst=True)
def pytest_exception_interact(node: Any, call: pytest.CallInfo[Any], report: pytest.TestReport) -> None:
    """Print why a test failed and how to enter its cluster, and wait for the user."""
    config: pytest.Config = node.config
    if not isinstance(node, pytest.Item) or not has_prompt(config):
        return
    cluster = cluster_of(node)
    if cluster is None or not hasattr(cluster, "run_id"):
        return
    reporter = config.pluginmanager.getplugin("terminalreporter")
    capture = config.pluginmanager.getplugin("capturemanager")
    if capture is not None:
        capture.suspend(in_=True)
    try:
        begin_line(reporter)
        cause = redacted(headline(call.excinfo.value)) if call.excinfo else ""
        reporter.write_line(f"nomad_testkit: {node.nodeid} failed: {cause}")
        for line in ways_in(cluster):
            reporter.write_line(line)
        reporter.flush()
        if _pauses(config) and wait_for_user():
            node.session.shouldstop = "the run was ended at a failing test"
    finally:
        if capture is not None:
            capture.resume()


def has_prompt(config: pytest.Config) -> bool:
    """Return whether a failing test waits for the user."""
    return _pauses(config) or bool(config.getoption("usepdb", False))


def _pauses(config: pytest.Config) -> bool:
    settings = config.stash[SETTINGS]
    return isinstance(settings, Settings) and settings.pause


def ways_in(cluster: Cluster) -> Sequence[str]:
    """Return the commands that enter a cluster's hosts and APIs from another terminal; each fits into 80 columns."""
    run_id, first = cluster.run_id, [cluster.names[host.instance_id] for host in cluster.hosts[:1]]
    return [
        f"{run_id} is up; in another terminal:",
        f"  nomad-testkit status {run_id}",
        *(f"  nomad-testkit ssh --name {run_id} {shlex.quote(name)}" for name in first),
        f'  eval "$(nomad-testkit env --name {run_id})"',
        f"  nomad-testkit ui --name {run_id}",
        f"  nomad-testkit shell {run_id}",
    ]


def wait_for_user() -> bool:
    """Wait for the user, and return whether to end the run. A closed standard input continues it."""
    print(_QUESTION, end="", flush=True)
    return sys.stdin.readline().strip().lower() in ("d", "q")
