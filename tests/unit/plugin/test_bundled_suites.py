"""Which bundled suites run, in which order, and that one that skipped all its tests is not green."""

import re
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.fakes.fake_clusters import deployments_alone, run

from nomad_testkit.plugin import topologies

pytestmark = pytest.mark.ci

SUITE = ("--pyargs", "nomad_testkit.suite")
SKIPPING = """
import os, pytest

@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if item.name != os.environ.get("PASSING"):
        pytest.skip("needs three servers")
    item.fixturenames[:], item.runtest = [], lambda: None
"""


@pytest.fixture
def project(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> pytest.Pytester:
    deployments_alone(pytester, monkeypatch)
    pytester.makepyfile(no_clusters=SKIPPING)
    pytester.makeconftest("pytest_plugins = ['no_clusters']")
    return pytester


@pytest.mark.parametrize(
    ("arguments", "passing", "untested"),
    [
        ((*SUITE, "-m", "reboot", "-n", "2"), "", ["-m reboot"]),
        ((*SUITE, "-m", "reboot or rollout"), "test_servers_come_back", []),
        (
            (*SUITE, "-m", "reboot or rollout", "--nomad-from-ami=ami-0abc1234"),
            "test_servers_come_back",
            ["-m rollout"],
        ),
        ((*SUITE, "-m", "reboot or linearizability", "--nomad-may-skip=reboot"), "", ["-m linearizability"]),
        (("--pyargs", "nomad_testkit.suite.test_reboot"), "", ["test_reboot"]),
    ],
)
def test_a_suite_that_was_asked_for_must_test_something(
    project: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, arguments: list[str], passing: str, untested: list[str]
) -> None:
    monkeypatch.setenv("PASSING", passing)
    result = run(project, *arguments, "--junitxml=junit.xml")
    said = r'message="[^"]*;([^"]*) tested nothing, since all its tests were skipped: needs three servers'
    assert re.findall(said, (project.path / "junit.xml").read_text()) == untested, result.stdout.str()
    assert re.findall(r"^\d\. (.*) tested nothing, since", result.stdout.str(), re.MULTILINE) == untested
    assert result.ret == bool(untested)


def test_reboots_run_only_on_request_and_last(project: pytest.Pytester) -> None:
    def modules(*arguments: str) -> list[str]:
        listed = run(project, *SUITE, "--collect-only", "-q", *arguments).stdout.str()
        return list(dict.fromkeys(re.findall(r"(test_\w+)\.py::", listed)))

    assert not {"test_basics", "test_reboot"} & set(modules("-m", "not faults"))
    found = modules("-m", "reboot or basics or colocated or rollout or linearizability")
    assert (found[0], *found[-2:]) == ("test_rollout", "test_basics", "test_reboot")


def test_no_worker_uses_a_cluster_while_another_reboots_it() -> None:
    def item(path: str, *fixtures: str) -> SimpleNamespace:
        config = SimpleNamespace(option=SimpleNamespace(nomad_planned=[]))
        return SimpleNamespace(config=config, path=Path(path), fixturenames=fixtures, iter_markers=lambda _: ())

    items = [item("test_own.py", "nomad_cluster"), item("test_own.py")]
    assert topologies.groups(items) == {}
    items.append(item("nomad_testkit/suite/test_reboot.py", "nomad_cluster"))
    assert topologies.groups(items) == {0: "reboot", 2: "reboot"}


@pytest.mark.parametrize("topology", topologies.TOPOLOGIES)
def test_a_night_deploys_its_cluster_once(pytester: pytest.Pytester, topology: str) -> None:
    suites = (topology, "compare", "reboot")
    planned = [f"--nomad-planned={suite}" for suite in suites]
    shown = run(pytester, *SUITE, "--setup-plan", "-m", " or ".join(suites), *planned).stdout.str()
    assert len(re.findall(r"SETUP +S nomad_cluster\b", shown)) == 1
    assert shown.index("test_compare.py") < shown.index(f"test_it_forms[{topology}]") < shown.index("test_reboot.py")
