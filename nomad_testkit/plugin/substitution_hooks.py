"""Collect what a session has substituted or only simulated, in all workers of pytest-xdist."""

from collections.abc import Generator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.plugin.night_request import request_of
from nomad_testkit.plugin.session import redacted
from nomad_testkit.substitutions import collected, record

_OUTPUT = "nomad_testkit_substitutions"
"""The key in a worker's output."""
_lines = pytest.StashKey[list[str]]()


def pytest_configure(config: pytest.Config) -> None:
    """Begin to collect."""
    stack = ExitStack()
    config.add_cleanup(stack.close)
    config.stash[_lines] = stack.enter_context(collected())
    if folder := request_of(config).substitutions:
        from nomad_testkit.runs.substituted import stored_substitutions

        record(stored_substitutions(Path(folder)))


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Add a worker's substitutions."""
    record(getattr(node, "workeroutput", {}).get(_OUTPUT, ()))


@pytest.hookimpl(wrapper=True)
def pytest_sessionfinish(session: pytest.Session) -> Generator[None, object, object]:
    """Pass the substitutions on, after all teardowns: from a worker to the controller, and from there to `nightly`."""
    config = session.config
    try:
        return (yield)
    finally:
        if (output := getattr(config, "workeroutput", None)) is not None:
            output[_OUTPUT] = substitutions_of(config)
        elif folder := request_of(config).substitutions:
            from nomad_testkit.runs.substituted import store_substitutions

            store_substitutions(Path(folder), substitutions_of(config))


def substitutions_of(config: pytest.Config) -> list[str]:
    """Return the session's substitutions so far, without secrets."""
    return list(dict.fromkeys(map(redacted, config.stash.get(_lines, ()))))
