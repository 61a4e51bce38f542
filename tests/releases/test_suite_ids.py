"""The ids of each release's bundled tests stay valid in a command line. Its `suite_ids.txt` lists them."""

import tomllib
from pathlib import Path

import pytest
from fake_clusters import deployments_alone, run

from nomad_testkit.plugin.moved_tests import SUITE

ROOT = Path(__file__).parents[2]
IDS = sorted({line for file in Path(__file__).parent.glob("*/suite_ids.txt") for line in file.read_text().splitlines()})
CLUSTER, FAULTS = "nomad_testkit.suite.test_cluster", "nomad_testkit.suite.test_faults"
OLD, NEW = "test_a_service_runs_on_every_client", "test_services_run_on_every_client"
MOVED = "test_bad_input_is_refused_and_nothing_is_touched"


@pytest.fixture
def project(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> pytest.Pytester:
    deployments_alone(pytester, monkeypatch)
    return pytester


def selected(project: pytest.Pytester, *arguments: str) -> list[str]:
    result = run(project, "--collect-only", "-q", "--pyargs", *arguments)
    assert result.ret == 0
    return [line.partition("::")[2] for line in result.outlines if "::" in line]


def test_every_released_id_is_accepted(project: pytest.Pytester) -> None:
    """If this fails, add the test to nomad_testkit/suite/moved/."""
    result = run(project, "-c", str(project.makeini("[pytest]")), "--collect-only", *(f"{SUITE}/{one}" for one in IDS))
    assert (result.ret, result.errlines) == (0, [])
    assert [line for line in result.outlines if line.endswith(" is now ")] == []


def test_the_tables_name_released_tests_and_existing_files() -> None:
    released = {*IDS, *(one.partition("[")[0] for one in IDS)}
    for file in (SUITE / "moved").iterdir():
        table = tomllib.loads(file.read_text())
        assert {f"{file.stem}.py::{old}" for section in table.values() for old in section} <= released
        assert [place for place in table.get("moved", {}).values() if not (ROOT / place).exists()] == []


@pytest.mark.parametrize(
    ("arguments", "tests"),
    [
        ([f"{CLUSTER}::{OLD}[separate-exec]", f"{CLUSTER}::{OLD}[separate-raw_exec]"], [f"{NEW}[separate]"]),
        ([f"{CLUSTER}::{OLD}", "-m", "colocated"], [f"{NEW}[colocated]"]),
        ([CLUSTER, "-k", f"{OLD} and encrypted"], [f"{NEW}[encrypted]"]),
        ([FAULTS, "-k", "bad_input_is_refused and separate"], [f"{MOVED}[separate]"]),
    ],
)
def test_old_ids_select(project: pytest.Pytester, arguments: list[str], tests: list[str]) -> None:
    assert selected(project, *arguments) == tests


def test_old_ids_deselect_successors(project: pytest.Pytester) -> None:
    old = f"nomad_testkit/suite/test_cluster.py::{OLD}[separate-exec]"
    tests = selected(project, CLUSTER, "--rootdir", str(ROOT), "--deselect", old, "-k", "on_every_client")
    assert [test for test in tests if test.startswith(NEW)] == [f"{NEW}[colocated]", f"{NEW}[encrypted]"]


@pytest.mark.integration
@pytest.mark.parametrize("workers", ["0", "1"])
def test_a_moved_test_is_skipped_with_its_new_place(project: pytest.Pytester, workers: str) -> None:
    result = run(project, "-rs", "-n", workers, "-m", "faults", "--pyargs", f"{FAULTS}::{MOVED}[colocated]")
    result.assert_outcomes(skipped=1)
    result.stdout.fnmatch_lines([f"SKIPPED*{MOVED} tests nomad_testkit*tests/unit/faults/test_faults_undone.py*"])
    assert result.ret == 0
    assert not (project.path / "state" / "runs").exists()


def test_a_mistyped_id_is_still_an_error(project: pytest.Pytester) -> None:
    assert run(project, "--pyargs", f"{CLUSTER}::test_it_froms").ret == pytest.ExitCode.USAGE_ERROR
