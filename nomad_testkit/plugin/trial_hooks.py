"""Make a session a trial of the search for a culprit: it runs one test, may use mixed AMIs, and records nothing."""

from __future__ import annotations

import json
import os
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest

_TRIAL = pytest.StashKey[dict[str, Any]]()
"""``test``, a node id or empty for all; ``setup_only``; ``longest_wait`` of the test, in seconds or null; and
``mixes``, each with its id, layer and AMI below."""


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_cmdline_main(config: pytest.Config) -> Generator[None, object, object]:
    """Read the trial, and undo the project's options that would overwrite its results, start workers or wait."""
    if file := config.option.nomad_trial:
        from nomad_testkit.targets.embedded.imported import include_mix

        trial = config.stash[_TRIAL] = json.loads(file.read_text())
        for ami_id, layer, below in trial["mixes"]:
            include_mix(ami_id, Path(layer), below)
        undone = {"xmlpath": None, "numprocesses": 0, "usepdb": False, "log_file": os.devnull}
        if trial["test"]:
            undone["nomad_new_baseline"] = None
        for name, value in undone.items():
            if hasattr(config.option, name):
                setattr(config.option, name, value)
    return (yield)


def is_shortened(config: pytest.Config) -> bool:
    """Return whether the session is a trial whose test may wait less than in a night."""
    return config.stash.get(_TRIAL, {}).get("longest_wait") is not None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Keep only the trial's test."""
    if test := config.stash.get(_TRIAL, {}).get("test"):
        # pytest-xdist may have added the test's group to its id.
        items[:] = [item for item in items if test == item.nodeid or test.startswith(f"{item.nodeid}@")]


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Leave out the test itself if its fixtures show the failure, as a deployment does."""
    return True if pyfuncitem.config.stash.get(_TRIAL, {}).get("setup_only") else None


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, object, object]:
    """Shorten the test's waits: most failures show only when a wait ends, and a search has no time for that."""
    seconds = item.config.stash.get(_TRIAL, {}).get("longest_wait")
    if seconds is None:
        return (yield)
    from nomad_testkit.wait import deadlines_within

    with deadlines_within(seconds):
        return (yield)
