"""Which bundled suites run, and that one that was asked for has shown something."""

import re
from collections import Counter
from collections.abc import Generator
from pathlib import Path

import pytest

from nomad_testkit.bundled_suites import COMPARE, ROLLOUT, SUITES, module_named
from nomad_testkit.plugin import topologies
from nomad_testkit.plugin.night_request import request_of
from nomad_testkit.plugin.session import SETTINGS
from nomad_testkit.settings import Settings

_ASKED = pytest.StashKey[dict[str, int]]()
"""The suites that were asked for and have this test, each with its number of selected tests."""


def pytest_configure(config: pytest.Config) -> None:
    """Watch the results where all of them arrive."""
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(_SkippedSuites())


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Collect some suites only if -m mentions them; pytest does not ask about a module that is an argument."""
    module = module_named(topologies.bundled_module(collection_path))
    asked = config.option.nomad_planned if module.needs_night else _mentioned(config)
    if any(suite.is_on_request and module in suite.modules and suite.name not in asked for suite in SUITES):
        return True
    return None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Order the suites, and skip those that would test something else than the attached cluster.

    The rollout comes before the session's cluster is deployed: a configuration with fixed names cannot be deployed
    twice at the same time. The comparison is the first to use that cluster, which is then as it was deployed. The
    restarts and the reboots come last, since they may leave it broken.
    """
    modules = {item: module_named(topologies.bundled_module(item.path)) for item in items}
    rollout = [item for item in items if modules[item] == ROLLOUT]
    if request_of(config).apart and not request_of(config).plans_first:
        # A night waits for its rollout, which plans while its jobs settle. The test of the upgrade then has that plan.
        rollout.reverse()
    compare = [item for item in items if modules[item] == COMPARE]
    others = sorted((item for item in items if item not in (*rollout, *compare)), key=topologies.disruption)
    first = next((at for at, item in enumerate(others) if topologies.used_by(item)), len(others))
    items[:] = [*others[:first], *rollout, *compare, *others[first:]]
    settings = config.stash[SETTINGS]
    if isinstance(settings, Settings) and settings.attach:
        for item in items:
            if does := modules[item].own_subject:
                item.add_marker(
                    pytest.mark.skip(reason=f"cannot test {settings.attach} of {settings.source('attach')}: it {does}")
                )


def pytest_collection_finish(session: pytest.Session) -> None:
    """Note which of the suites that were asked for each test belongs to."""
    config, settings = session.config, session.config.stash[SETTINGS]
    asked = _mentioned(config) - set(config.getoption("nomad_may_skip"))
    has_start = not isinstance(settings, Settings) or settings.from_ami or settings.from_amis or settings.from_example
    if not has_start and len(_mentioned(config)) > 1:
        asked.discard("rollout")  # a first night has no AMI to start from
    marks = [suite.name for suite in SUITES if suite.name in asked]
    arguments = {re.split(r"[./]", argument.partition("::")[0].removesuffix(".py"))[-1] for argument in config.args}
    suites: dict[pytest.Item, list[str]] = {}
    for item in session.items:
        if isinstance(item, pytest.Function) and (module := topologies.bundled_module(item.path)):
            suites[item] = [f"-m {mark}" for mark in marks if item.get_closest_marker(mark)]
            suites[item] += [module] if module in arguments and not asked else []
    sizes = Counter(name for names in suites.values() for name in names)
    for item, names in suites.items():
        item.stash[_ASKED] = {name: sizes[name] for name in names}


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Tell the controller of pytest-xdist, which has no tests, the suites of a skipped one."""
    report = yield
    if report.skipped and not hasattr(report, "wasxfail") and (suites := item.stash.get(_ASKED, None)):
        report.nomad_suites = suites  # type: ignore[attr-defined]
    return report


class _SkippedSuites:
    """Fails the last test of a suite that skipped all the others, so that every report shows it."""

    def __init__(self) -> None:
        self._reasons: dict[str, dict[str, str]] = {}

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> Generator[None]:
        suites: dict[str, int] = getattr(report, "nomad_suites", {})
        reason = report.longrepr[2].removeprefix("Skipped: ") if isinstance(report.longrepr, tuple) else ""
        for name, size in suites.items():
            (reasons := self._reasons.setdefault(name, {}))[report.nodeid] = reason
            if len(reasons) == size:
                why = "; ".join(dict.fromkeys(reasons.values()))
                report.outcome, report.longrepr = (
                    "failed",
                    f"{name} tested nothing, since all its tests were skipped: {why}",
                )
        return (yield)


def _mentioned(config: pytest.Config) -> set[str]:
    return set(re.findall(r"\w+", config.getoption("markexpr")))
