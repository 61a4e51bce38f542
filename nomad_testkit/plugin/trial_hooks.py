"""Make a session a trial of the search for a culprit: it runs one test, may use mixed AMIs, and records nothing."""

import os
from collections.abc import Generator
from pathlib import Path

import pytest

from nomad_testkit.plugin.night_request import request_of, trial_of


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_cmdline_main(config: pytest.Config) -> Generator[None, object, object]:
    """Read the trial, and undo the project's options that would overwrite its results, start workers or wait."""
    if trial := request_of(config).trial:
        from nomad_testkit.targets.embedded.imported import include_mix

        for ami_id, layer, below in trial.mixes:
            include_mix(ami_id, Path(layer), below)
        undone = {"xmlpath": None, "numprocesses": 0, "usepdb": False, "log_file": os.devnull}
        if trial.test:
            undone["nomad_new_baseline"] = None
        for name, value in undone.items():
            if hasattr(config.option, name):
                setattr(config.option, name, value)
    return (yield)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Keep only the trial's test."""
    if test := trial_of(config).test:
        # pytest-xdist may have added the test's group to its id.
        items[:] = [item for item in items if test == item.nodeid or test.startswith(f"{item.nodeid}@")]


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Leave out the test itself if its fixtures show the failure, as a deployment does."""
    return True if trial_of(pyfuncitem.config).setup_only else None


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, object, object]:
    """Shorten the test's waits: most failures show only when a wait ends, and a search has no time for that."""
    seconds = trial_of(item.config).longest_wait
    if seconds is None:
        return (yield)
    from nomad_testkit.wait import deadlines_within

    with deadlines_within(seconds):
        return (yield)
