"""What tests of all folders share."""

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from eventually import eventually
from machine_state import MachineState, NothingLeft
from pytest_runs import Project, project_in

HERE = Path(__file__).parent
TIERS = ("quick", "integration", "extensive")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=("all", *TIERS), default="all", help="run only the tests of this tier")
    parser.addoption(
        "--main", action="append", metavar="PART", help="limit the second tier to tests with this in their id"
    )


def tier_of(item: pytest.Item) -> str:
    """Return the tier of a test's marker. The faults run on two topologies, and the second is extensive.

    Unmarked tests without hosts are quick, unless they run whole pytest sessions or nights. Of a suite's other tests,
    the second tier has those that `main` in suites.toml names.
    """
    marks = {mark.name for mark in item.iter_markers()}
    topology = item.callspec.params.get("nomad_topology") if hasattr(item, "callspec") else None
    if {HERE / "unit", HERE / "releases"} & set(item.path.parents):
        if "extensive" in marks:
            raise pytest.UsageError(
                f"{item.nodeid} is marked extensive, but CI runs every test that needs no host; mark it integration"
            )
        runs_sessions = {"pytester", "nights"} & set(getattr(item, "fixturenames", ()))
        return "integration" if runs_sessions or "integration" in marks else "quick"
    if "extensive" in marks or ("faults" in marks and topology == "separate"):
        return "extensive"
    if "quick" in marks:
        return "quick"
    main = item.config.getoption("main", None) or [""]
    return "integration" if any(part in item.nodeid for part in main) else "extensive"


def pytest_configure() -> None:
    """Let SIGINT be heard by what tests start: a shell that runs pytest in the background has it ignored."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Select a tier, mark the tests that count what is on the machine, and keep each file's tests and hosts together.

    A bundled test that a module here imports, to share its cluster, runs only here.
    """
    for part in config.getoption("main", None) or ():
        if not any(part in item.nodeid for item in items):
            raise pytest.UsageError(f"no test has {part} in its id; correct `main` in tests/suites.toml")
    ours = {item.function for item in items if HERE in item.path.parents and isinstance(item, pytest.Function)}
    unwanted = {item for item in items if HERE not in item.path.parents and getattr(item, "function", None) in ours}
    tiers = {item: tier_of(item) for item in items}  # also without --tier, since it refuses a wrong marker
    if (tier := config.getoption("tier", "all")) != "all":
        unwanted |= {item for item in items if tiers[item] != tier}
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
