"""Clouds share the slots for booting hosts."""

import subprocess
import sys
from collections.abc import Callable
from itertools import count
from pathlib import Path

import pytest

from nomad_testkit.ec2.machines import boot_budget
from nomad_testkit.ec2.machines.boot_budget import BootBudget

ANOTHER_CLOUD = """
import sys
from nomad_testkit.ec2.machines.boot_budget import BootBudget
BootBudget(sys.argv[1], 2).take("theirs", lambda: True)
print(flush=True)
sys.stdin.read()
"""


def tries(budget: BootBudget, at_third: Callable[[], object] = bool) -> int:
    """Take a slot and keep it, or give up at the fifth try; return the number of tries."""
    made: list[None] = []

    def wanted() -> bool:
        made.append(None)
        if len(made) == 3:
            at_third()
        return len(made) < 5

    budget.take("ours", wanted)
    return len(made)


def test_a_host_waits_until_a_slot_is_released(tmp_path: Path) -> None:
    one, other = BootBudget(tmp_path, 2), BootBudget(tmp_path, 2)
    first = one.take("first", lambda: True)
    assert (tries(other), tries(other), tries(one, first.release)) == (1, 5, 3)
    first.release()
    assert tries(one) == 5
    assert list(tmp_path.iterdir()) == []


def test_a_killed_cloud_frees_its_slot(tmp_path: Path) -> None:
    budget, command = BootBudget(tmp_path, 2), [sys.executable, "-c", ANOTHER_CLOUD, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as cloud:
        assert cloud.stdout is not None
        assert cloud.stdout.readline()
        assert (tries(budget), tries(budget, lambda: (cloud.kill(), cloud.wait()))) == (1, 3)  # type: ignore[func-returns-value]


def test_slots_that_stay_taken_delay_only_one_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    budget = BootBudget(tmp_path, 1)
    tries(budget)
    with monkeypatch.context() as patch:
        patch.setattr(boot_budget, "PATIENCE", 0)
        assert tries(budget) == 1
    assert "1 other hosts are booting" in caplog.text
    assert tries(budget) == 1


@pytest.mark.parametrize(("finishes", "step"), [(True, 1.0), (False, 0.0)], ids=["finished", "idle"])
def test_a_slot_is_released_once_its_host_has_booted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, finishes: bool, step: float
) -> None:
    monkeypatch.setattr(boot_budget, "_LONGEST_BOOT", 3600)
    budget, looks = BootBudget(tmp_path, 1), list[int]()

    def finished() -> bool:
        looks.append(tries(budget))
        assert len(looks) < 50
        return finishes

    budget.take("first", lambda: True).release_once_booted(finished, count(0, step).__next__, float)
    assert (set(looks) - {5}, tries(budget)) == (set(), 1)


@pytest.mark.parametrize(
    ("used", "idle", "is_released"),
    [(0.03, 0.2, True), (0.03, 0.0, False), (0.2, 0.2, False)],
    ids=["waits for an election", "starved", "works"],
)
def test_a_waiting_host_releases_its_slot_while_a_processor_is_idle(
    monkeypatch: pytest.MonkeyPatch, used: float, idle: float, is_released: bool
) -> None:
    monkeypatch.setattr(boot_budget, "_SHORT_LOOK", 0)
    monkeypatch.setattr(boot_budget, "_IDLE", 0)
    answers = [True, False]
    boot_budget.Slot().release_once_booted(answers.pop, count(0, used).__next__, count(0, idle).__next__)
    assert bool(answers) == is_released


def test_only_the_idle_time_of_usable_processors_counts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.sched_getaffinity", lambda _: {0, 2})
    (tmp_path / "stat").write_text("cpu  1 1 1 700 1\ncpu0 1 1 1 100 1\ncpu1 1 1 1 200 1\ncpu2 1 1 1 400 1\nintr 5\n")
    assert boot_budget.machine_idle_seconds(tmp_path / "stat") == 5
