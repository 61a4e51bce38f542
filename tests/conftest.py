"""What tests of all folders share."""

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.eventually import eventually
from support.labs.pytest_runs import Project, project_in
from support.machine_state import MachineState, NothingLeft

HERE = Path(__file__).parent


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--ci", action="store_true", help="as `-m ci`, but beside a suite's own -m")


def pytest_configure() -> None:
    """Let SIGINT be heard by what tests start: a shell that runs pytest in the background has it ignored."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Select CI's tests, mark those that count what is on the machine, and keep each file's tests and hosts together.

    A bundled test that a module here imports, to share its cluster, runs only here.
    """
    ours = {item.function for item in items if HERE in item.path.parents and isinstance(item, pytest.Function)}
    unwanted = {item for item in items if HERE not in item.path.parents and getattr(item, "function", None) in ours}
    if config.getoption("ci", False):
        unwanted |= {item for item in items if item.get_closest_marker("ci") is None}
    items[:] = [item for item in items if item not in unwanted]
    config.hook.pytest_deselected(items=list(unwanted))
    for item in items:
        fixtures = getattr(item, "fixturenames", ())
        if "nothing_left" in fixtures:
            item.add_marker("alone")
        if HERE in item.path.parents and "nomad_cluster" not in fixtures:
            item.add_marker(pytest.mark.xdist_group(item.path.name))


@pytest.fixture
def nothing_left() -> Iterator[NothingLeft]:
    """Give a function that waits until the machine is as it was before the test, and run it at the end too."""
    before = MachineState.take()

    def left() -> dict[str, set[str]]:
        return MachineState.take().left_since(before)

    def prove(seconds: float = 60) -> None:
        eventually("nothing to be left behind", left, lambda found: found == {}, seconds=seconds)

    yield prove
    prove()


@pytest.fixture
def project(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Project]:
    """Tests that run in a process of their own."""
    if "nothing_left" in request.fixturenames:
        request.getfixturevalue("nothing_left")  # looks again when the processes of the project have ended
    with project_in(tmp_path) as made:
        yield made
