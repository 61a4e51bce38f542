""".ci/run runs both tiers and fails with either. It uses a minimal Debian only after a change of the set-up."""

import os
import subprocess
from pathlib import Path

import pytest
from support.commits import commit_all

ROOT = Path(__file__).parents[2]
# In place of python3 and of .ci/fresh: it logs how it was called, and fails if that is $FAILING.
STAND_IN = """#!/bin/sh
[ "$1" != -c ] || exec echo ../cache
called="${TOX_SKIP_ENV:+without $TOX_SKIP_ENV: }${0##*/} $*"
echo "$called" >> ../log
[ "$called" != "$FAILING" ]
"""
TOX = "python3 -m nomad_testkit.setup tox"
SET_UP, FRESH, SECOND = f"{TOX} --version", f"fresh {TOX} -e colocated", f"{TOX} -m ci"
WITH_FRESH = sorted([SET_UP, FRESH, f"without colocated: {TOX}", SECOND])


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    (folder := tmp_path / "checkout/.ci").mkdir(parents=True)
    (folder / "run").symlink_to(ROOT / ".ci/run")
    for name in ("python3", "fresh"):
        (folder / name).write_text(STAND_IN)
        (folder / name).chmod(0o755)
    commit_all(folder.parent)
    return folder.parent


def run_ci(checkout: Path, failing: str = "") -> tuple[int, list[str]]:
    """Return the script's status, and the commands that it ran."""
    (log := checkout.parent / "log").write_text("")
    environment = {"PATH": f"{checkout}/.ci{os.pathsep}{os.defpath}", "FAILING": failing}
    done = subprocess.run(["bash", checkout / ".ci/run"], env=environment, check=False)
    return done.returncode, sorted(log.read_text().splitlines())


@pytest.mark.parametrize(
    ("changed", "commands"), [("README.md", sorted([SET_UP, TOX, SECOND])), ("tox.ini", WITH_FRESH)]
)
def test_the_minimal_debian_is_used_again_only_if_the_set_up_changes(
    checkout: Path, changed: str, commands: list[str]
) -> None:
    assert run_ci(checkout) == (0, WITH_FRESH)
    (checkout / changed).write_text("changed")
    commit_all(checkout)
    assert run_ci(checkout) == (0, commands)


@pytest.mark.parametrize("failing", sorted({*WITH_FRESH} - {SET_UP}))
def test_a_failing_stage_fails_ci_and_the_others_still_run(checkout: Path, failing: str) -> None:
    assert run_ci(checkout, failing) == (1, WITH_FRESH)
    assert (FRESH in run_ci(checkout)[1]) == (failing == FRESH)


def test_the_readmes_command_can_fail_ci_without_the_minimal_debian(checkout: Path) -> None:
    run_ci(checkout)
    assert run_ci(checkout, TOX)[0] == 1


def test_no_tier_runs_after_a_failed_set_up(checkout: Path) -> None:
    assert run_ci(checkout, SET_UP) == (1, [SET_UP])
