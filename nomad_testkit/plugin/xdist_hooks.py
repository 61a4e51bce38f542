"""Hooks for pytest-xdist: its controller shows what workers say, and keeps each group of tests in one worker."""

from collections.abc import Generator
from typing import TYPE_CHECKING, Any

import pytest

from nomad_testkit.plugin import topologies
from nomad_testkit.plugin.night_request import request_of
from nomad_testkit.plugin.session import LINES, SETTINGS, usable_settings, write_lines
from nomad_testkit.plugin.xdist_credentials import offer_roles
from nomad_testkit.settings import Settings

if TYPE_CHECKING:
    from nomad_testkit.files.locks import FileLock

_REFUSED = "nomad_testkit_refused"
"""The key of a usage error in a worker's output."""
_GROUPS = "nomad_testkit_groups"
"""The key, in a worker's input, of the channel for its tests' groups."""
_SECOND = "second cluster"
_workers_said = pytest.StashKey[list[str]]()
_starting = pytest.StashKey[dict[str, "FileLock | None"]]()
_groups = pytest.StashKey[dict[int, str]]()


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_cmdline_main(config: pytest.Config) -> Generator[None, object, object]:
    """Use `--dist loadgroup`, which keeps the tests of a topology together, unless the user chose another."""
    option = config.option
    if getattr(option, "numprocesses", None) and option.dist == "no" and not option.distload:
        option.dist = "loadgroup"
    return (yield)


def pytest_sessionstart(session: pytest.Session) -> None:
    """Give a worker the time for its teardown after an interrupt."""
    channel = getattr(session.config, "workerinput", {}).get(LINES)
    settings = session.config.stash.get(SETTINGS, None)
    if channel is not None and isinstance(settings, Settings):
        from nomad_testkit.targets import seconds_to_end

        _wait_for_own_teardown(channel.gateway, seconds_to_end(settings))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection(session: pytest.Session) -> Generator[None, object, object]:
    """Hand a worker's usage error to the controller; otherwise it would look like a crash of the worker."""
    try:
        return (yield)
    except pytest.UsageError as error:
        if (output := getattr(session.config, "workeroutput", None)) is None:
            raise
        output[_REFUSED] = str(error)
        raise pytest.exit.Exception(str(error), returncode=pytest.ExitCode.USAGE_ERROR) from error


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session: pytest.Session) -> None:
    """Send a worker's groups to the controller, before pytest-xdist reports that the worker has collected."""
    channel = getattr(session.config, "workerinput", {}).get(_GROUPS)
    if channel is None:
        return
    if request_of(session.config).workers > 1:
        groups = dict(enumerate(map(_worker_in_a_night, session.items)))
    else:
        groups = topologies.groups(session.items)
    if groups:
        channel.send(groups)


def _worker_in_a_night(item: pytest.Item) -> str:
    asked = request_of(item.config)
    if asked.apart and item.get_closest_marker(asked.apart):
        return asked.apart
    is_spared = topologies.bundled_module(item.path) in asked.spared
    return _SECOND if asked.has_second_cluster and topologies.disruption(item) and not is_spared else "others"


def pytest_runtest_call(item: pytest.Item) -> None:
    """Leave it to the first cluster of a night to prove that Terraform can destroy it."""
    if _worker_in_a_night(item) == _SECOND and (cluster := getattr(item, "funcargs", {}).get("nomad_cluster")):
        from nomad_testkit.plugin.teardowns import spare_teardown

        spare_teardown(cluster, usable_settings(item.config), item.config)


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    """Open the channels of a worker that is about to start, and keep the other workers' cluster for it."""
    _show_lines_of(node)
    offer_roles(node)
    _let_teardown_end(node)
    if node.config.option.dist == "loadgroup":
        channel = node.gateway.newchannel()
        channel.setcallback(node.config.stash.setdefault(_groups, {}).update)
        node.workerinput[_GROUPS] = channel
    node.config.stash.setdefault(_starting, {})[node.gateway.id] = _expected(node.workerinput["testrunuid"])


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> Any:
    """Replace the scheduler of `--dist loadgroup`."""
    if config.option.dist != "loadgroup":
        return None
    from nomad_testkit.plugin.xdist_schedule import GroupScheduling

    groups: dict[int, str] = config.stash.setdefault(_groups, {})
    return GroupScheduling(config, log, groups)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_node_collection_finished(node: Any) -> None:
    """Stop keeping the cluster for a worker, which has joined the others by now."""
    _has_started(node)


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any, error: object) -> None:
    """Keep the lines that a worker left for the end; end the session with its usage error, if it had one."""
    _has_started(node)
    if why := getattr(node, "workeroutput", {}).get(_REFUSED):
        raise pytest.UsageError(why)
    said = node.config.stash.setdefault(_workers_said, [])
    said += getattr(node, "workeroutput", {}).get(LINES, ())


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Show the lines that workers left for the end."""
    if said := config.stash.get(_workers_said, None):
        terminalreporter.section("nomad_testkit")
        terminalreporter.write("\n".join(said) + "\n")


def _expected(run: str) -> FileLock | None:
    """Take a hold on the cluster of this run's workers, if they share one.

    Most runs deploy nothing and need no usable home folder. A worker that does use a cluster says what is wrong.
    """
    try:
        from nomad_testkit.plugin.xdist_workers import expect_worker
        from nomad_testkit.runs.run import state_path

        return expect_worker(state_path(), run)
    except OSError, ValueError, RuntimeError, ImportError:  # RuntimeError: there is no home; ImportError: no fcntl
        return None


def _has_started(node: Any) -> None:
    if (lock := node.config.stash.get(_starting, {}).pop(node.gateway.id, None)) is not None:
        lock.release()


def _let_teardown_end(node: Any) -> None:
    """Let a worker finish its teardown: pytest-xdist would kill it 10 s after Ctrl-C."""
    settings = node.config.stash.get(SETTINGS, None)
    if isinstance(settings, Settings):
        from nomad_testkit.targets import seconds_to_end

        node.nodemanager.EXIT_TIMEOUT = max(node.nodemanager.EXIT_TIMEOUT, seconds_to_end(settings))


def _wait_for_own_teardown(gateway: Any, seconds: float) -> None:
    """Keep a worker alive in its teardown.

    Once the controller has left, execnet waits 5 s, interrupts the worker, waits 10 s and exits. It has no setting for
    that, so the second wait is replaced.
    """
    pool = getattr(gateway, "_execpool", None)
    if pool is None:
        return
    wait = pool.waitall

    def wait_then_longer(timeout: float | None = None) -> Any:
        pool.waitall = lambda timeout=None: wait(timeout and max(timeout, seconds))
        return wait(timeout)

    pool.waitall = wait_then_longer


def _show_lines_of(node: Any) -> None:
    """Show a worker's lines of progress as they come: it has no terminal."""
    reporter = node.config.pluginmanager.getplugin("terminalreporter")

    def show(text: str) -> None:
        if reporter is not None:
            write_lines(reporter, f"nomad_testkit [{node.gateway.id}]: {text}")

    channel = node.gateway.newchannel()
    channel.setcallback(show)
    node.workerinput[LINES] = channel
