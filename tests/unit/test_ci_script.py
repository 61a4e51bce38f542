""".ci/run runs both tiers, and fails with either."""

import os
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
# In place of python3 and of .ci/fresh: it logs how it was called, and fails if that is $FAILING.
STAND_IN = """#!/bin/sh
called="${0##*/} $*"
echo "$called" >> log
[ "$called" != "$FAILING" ]
"""
SET_UP = ["python3 -m nomad_testkit.setup --install go", "python3 -m nomad_testkit.setup tox --version"]
TIERS = ["fresh python3 -m nomad_testkit.setup tox", "python3 -m nomad_testkit.setup tox -m integration"]


def run_ci(checkout: Path, failing: str = "") -> tuple[int, list[str]]:
    """Return the script's status, and the commands that it ran."""
    (folder := checkout / ".ci").mkdir()
    (folder / "run").symlink_to(ROOT / ".ci/run")
    for name in ("python3", "fresh"):
        (folder / name).write_text(STAND_IN)
        (folder / name).chmod(0o755)
    environment = {"PATH": f"{folder}{os.pathsep}{os.defpath}", "FAILING": failing}
    done = subprocess.run(["bash", folder / "run"], env=environment, check=False)
    return done.returncode, sorted((checkout / "log").read_text().splitlines())


def test_ci_passes_if_both_tiers_do(tmp_path: Path) -> None:
    assert run_ci(tmp_path) == (0, sorted(SET_UP + TIERS))


@pytest.mark.parametrize("failing", TIERS, ids=["first", "second"])
def test_a_failing_tier_fails_ci_and_the_other_still_runs(tmp_path: Path, failing: str) -> None:
    assert run_ci(tmp_path, failing) == (1, sorted(SET_UP + TIERS))


@pytest.mark.parametrize("failing", SET_UP, ids=["go", "tox"])
def test_no_tier_runs_after_a_failed_set_up(tmp_path: Path, failing: str) -> None:
    status, ran = run_ci(tmp_path, failing)
    assert status == 1
    assert set(ran).isdisjoint(TIERS)
