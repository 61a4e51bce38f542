"""Skip the suites that a review's change cannot affect.

A suite is skipped only if the night has found its inputs unchanged, or on evidence from this process: the rollout after
the plan, and others after the comparison.
"""

import pytest

from nomad_testkit.bundled_suites import SUITES
from nomad_testkit.plugin import topologies
from nomad_testkit.plugin.night_request import request_of
from nomad_testkit.plugin.session import Excused, LeftToNight

_LEFT = pytest.StashKey[set[str]]()


def pytest_configure(config: pytest.Config) -> None:
    """Allow the suites to be skipped, and leave the AMI alone if the base has the same one."""
    if may_leave(config):
        optional = [suite.name for suite in SUITES if suite.may_be_left]
        config.option.nomad_may_skip = [*config.option.nomad_may_skip, *optional]
        leave(config, "ami")
    spared = [suite.name for suite in SUITES if any(one.name in request_of(config).spared for one in suite.modules)]
    config.option.nomad_may_skip = [*config.option.nomad_may_skip, *spared]


def may_leave(config: pytest.Config) -> bool:
    """Return whether the session may leave suites to the night."""
    return request_of(config).may_leave


def leave(config: pytest.Config, *suites: str) -> None:
    """Skip the remaining tests of some bundled suites."""
    config.stash.setdefault(_LEFT, set()).update(suites)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip a test that is spared or left to the night, before its fixtures."""
    if why := request_of(item.config).spared.get(topologies.bundled_module(item.path)):
        raise Excused(why)
    if any(map(item.get_closest_marker, item.config.stash.get(_LEFT, ()))) and topologies.bundled_module(item.path):
        from nomad_testkit.baseline.host_news import LEFT

        raise LeftToNight(LEFT)
