"""Make a session that of a review: it accepts the base's failures, and skips the suites that its change cannot affect.

A suite is skipped only on evidence from this process: the rollout after the plan, and others after the comparison.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from nomad_testkit.bundled_suites import SUITES
from nomad_testkit.plugin import topologies
from nomad_testkit.plugin.session import Excused

if TYPE_CHECKING:
    from nomad_testkit.results.acceptances import Accepted

_REVIEW = pytest.StashKey[dict[str, Any]]()
"""``inherited``, the fields of acceptances; and ``may_leave``, whether only the Terraform configuration has changed."""
_LEFT = pytest.StashKey[set[str]]()


def pytest_configure(config: pytest.Config) -> None:
    """Read the review."""
    if file := config.option.nomad_review:
        config.stash[_REVIEW] = json.loads(Path(file).read_text())
    if may_leave(config):
        optional = [suite.name for suite in SUITES if suite.may_be_left]
        config.option.nomad_may_skip = [*config.option.nomad_may_skip, *optional]
        leave(config, "ami")


def inherited(config: pytest.Config) -> list[Accepted]:
    """Return an acceptance for each failure of the base."""
    from nomad_testkit.results.acceptances import Accepted

    entries = config.stash.get(_REVIEW, {}).get("inherited", ())
    return [Accepted(one["id"], tuple(one["values"]), one["reason"], is_inherited=True) for one in entries]


def may_leave(config: pytest.Config) -> bool:
    """Return whether the session may leave suites to the night."""
    return bool(config.stash.get(_REVIEW, {}).get("may_leave"))


def leave(config: pytest.Config, *suites: str) -> None:
    """Skip the remaining tests of some bundled suites."""
    config.stash.setdefault(_LEFT, set()).update(suites)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip a test that is left to the night, before its fixtures."""
    if any(map(item.get_closest_marker, item.config.stash.get(_LEFT, ()))) and topologies.bundled_module(item.path):
        from nomad_testkit.baseline.host_news import LEFT

        raise Excused(LEFT)
