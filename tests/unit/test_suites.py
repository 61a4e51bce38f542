"""No test is forgotten: each folder is in a suite, which is in each tier that the folder uses."""

import configparser
import re
import runpy
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
import suites
import yaml
from suites import SUITES

ROOT = Path(__file__).parents[2]
TOX = configparser.ConfigParser(interpolation=None)
TOX.read(ROOT / "tox.ini")
FOLDERS = sorted({path.relative_to(ROOT / "tests").parts[0] for path in (ROOT / "tests").rglob("test_*.py")})


def jobs_of(workflow: str) -> Any:
    return yaml.safe_load((ROOT / ".github/workflows" / workflow).read_text())["jobs"]


@pytest.mark.parametrize("folder", FOLDERS)
def test_every_test_is_in_a_tier(folder: str) -> None:
    tiers = {tier for suite in SUITES.values() if suite.has(f"tests/{folder}") for tier in suite.tiers}
    assert tiers or f"tests/{folder}" in TOX[f"testenv:{folder}"]["commands"]
    text = "".join(path.read_text() for path in (ROOT / "tests" / folder).rglob("*.py"))
    marks = set(re.findall(r"pytest\.mark\.(quick|extensive)", text))
    assert (f"tests/{folder} " in TOX["testenv:features"]["commands"]) == ("quick" in marks)
    assert marks - {"quick"} <= tiers


def test_the_scheduled_workflow_runs_the_last_tier() -> None:
    (job,) = jobs_of("extensive.yml").values()
    assert set(job["strategy"]["matrix"]["suite"]) == {name for name in SUITES if "extensive" in SUITES[name].tiers}


def test_a_release_needs_the_tests() -> None:
    release = jobs_of("release.yml")
    assert release["tests"]["uses"] == "./.github/workflows/tests.yml"
    assert "tests" in release["publish"]["needs"]
    assert jobs_of("tests.yml")["tests"]["steps"][-1]["run"].endswith(" .ci/run")


def run_tier(directory: Path, tier: str = "extensive") -> subprocess.CompletedProcess[str]:
    """Run the suites of the directory's own suites.toml."""
    (directory / "support").mkdir()
    for name in ("suites.py", "time_limit.py", "give_way.py", "artifact_scan.py"):
        (directory / "support" / name).symlink_to(Path(suites.__file__).with_name(name))
    command = [sys.executable, f"{directory}/support/suites.py", "--tier", tier, "--", "-q"]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(("last", "status"), [("true", 0), ("false", 1)])
@pytest.mark.integration
def test_a_tier_runs_all_its_suites_and_fails_with_any(tmp_path: Path, last: str, status: int) -> None:
    (tmp_path / "suites.toml").write_text(f"""
        alone = {{hosts = false, command = "echo", alone = true, tiers = ["integration", "extensive"]}}
        one = {{hosts = false, command = "{last}"}}
        other = {{hosts = false, command = "false", tiers = ["integration"]}}
    """)
    done = run_tier(tmp_path)
    assert (done.returncode, re.findall(r"==> (\w+)", done.stdout)) == (status, ["one", "alone"])
    assert re.search(r"--tier=extensive -p passed_tests --outcomes=\S+/alone.jsonl -q", done.stdout)


@pytest.mark.parametrize(("status", "doctors", "sessions"), [(0, 1, 2), (1, 3, 0)])
@pytest.mark.integration
def test_suites_share_only_a_doctor_that_passed(tmp_path: Path, status: int, doctors: int, sessions: int) -> None:
    # `python -m` prefers this module in the working directory to the package.
    (tmp_path / "nomad_testkit.py").write_text(f"print('doctor ran')\nraise SystemExit({status})\n")
    (tmp_path / "suites.toml").write_text("""
        one = {command = "echo session ran"}
        other = {command = "echo session ran"}
    """)
    done = run_tier(tmp_path)
    assert done.returncode == status
    assert (done.stdout.count("doctor ran"), done.stdout.count("session ran")) == (doctors, sessions)


@pytest.mark.integration
def test_only_suites_without_hosts_run_beside_the_only_cloud(tmp_path: Path) -> None:
    (tmp_path / "nomad_testkit.py").touch()  # in place of the doctor
    (tmp_path / "cloud.sh").write_text("until test -e beside; do sleep 0.1; done\ntouch ended\n")
    (tmp_path / "suites.toml").write_text("""
        other = {command = "sh -c 'test -e ended'"}
        cloud = {command = "timeout 120 sh cloud.sh", only_cloud = true}
        beside = {command = "sh -c 'touch beside'", hosts = false}
    """)
    done = run_tier(tmp_path)
    assert done.returncode == 0, done.stdout
    assert re.findall(r"==> (cloud|other)", done.stdout) == ["cloud", "other"]


@pytest.mark.parametrize(
    ("tier", "kinds", "at_once"),
    [
        ("integration", "large large small", 2),
        ("integration", "large small small small", 3),
        ("integration", "small small small small", 3),
        ("extensive", "small small small", 2),
    ],
)
@pytest.mark.integration
def test_three_suites_run_at_once_only_if_two_are_small(tmp_path: Path, tier: str, kinds: str, at_once: int) -> None:
    """Each waits until as many have begun as may; the pause gives one too many the time to begin too."""
    (tmp_path / "nomad_testkit.py").touch()  # in place of the doctor
    (tmp_path / "suite.sh").write_text(f"""
        echo begins >> log
        until test "$(grep -c begins log)" -ge {at_once}; do sleep 0.1; done
        sleep 1
        echo ends >> log
    """)
    common = f'command = "timeout 120 sh suite.sh", tiers = ["{tier}"]'
    small = [str(kind == "small").lower() for kind in kinds.split()]
    (tmp_path / "suites.toml").write_text(
        "".join(f"s{n} = {{{common}, small = {one}}}\n" for n, one in enumerate(small))
    )
    done = run_tier(tmp_path, tier)
    assert done.returncode == 0, done.stdout
    assert (tmp_path / "log").read_text().split().index("ends") == at_once


@pytest.mark.integration
def test_a_new_debian_counts_as_a_suite_with_hosts(tmp_path: Path) -> None:
    """The pauses give a suite that does not wait the time to fail."""
    (tests := tmp_path / "tests").mkdir()
    (tests / "nomad_testkit.py").touch()  # in place of the doctor
    (tests / "suites.toml").write_text("""
        one = {command = "sh -c 'sleep 1; touch one'"}
        other = {command = "sh -c 'test -e one && touch other'"}
        last = {command = "sh -c 'test -e ended'", alone = true}
    """)
    (tmp_path / ".tox").mkdir()
    fresh = "echo locked; until test -e other; do sleep 0.1; done; sleep 2; touch ended"
    command = ["timeout", "120", "flock", str(tmp_path / ".tox/fresh.lock"), "sh", "-c", fresh]
    with subprocess.Popen(command, cwd=tests, stdout=subprocess.PIPE) as running:
        assert running.stdout is not None
        running.stdout.readline()
        done = run_tier(tests)
        running.terminate()
    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize(("options", "topology"), [((), "colocated"), (("-m", "separate"), "separate")])
@pytest.mark.integration
def test_pytest_in_a_checkout_selects_only_the_bundled_suite(options: tuple[str, ...], topology: str) -> None:
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--collect-only", "-q", *options]
    tests = [line for line in subprocess.check_output(command, cwd=ROOT, text=True).splitlines() if "::" in line]
    assert {Path(test).parts[:2] for test in tests} == {("nomad_testkit", "suite")}
    assert set(re.findall(r"\[(colocated|separate|encrypted)", str(tests))) == {topology}


@pytest.mark.parametrize("folder", ["unit", "releases"])
def test_a_test_without_hosts_cannot_leave_ci(folder: str) -> None:
    marks = [SimpleNamespace(name="extensive")]
    item = Mock(path=ROOT / "tests" / folder / "test_slow.py", nodeid="test_it", iter_markers=lambda: marks)
    item.callspec.params, item.fixturenames = {}, ()
    tier_of = runpy.run_path(str(ROOT / "tests/conftest.py"))["tier_of"]
    with pytest.raises(pytest.UsageError, match=r"test_it is marked extensive, .* mark it integration"):
        tier_of(item)
