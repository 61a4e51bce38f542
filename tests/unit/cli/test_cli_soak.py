"""`bench soak`, with a small program in place of the deployment."""

from pathlib import Path
from unittest.mock import Mock

import pytest
from support.command_line import call, json_answer

from nomad_testkit.cli.bench import soak
from nomad_testkit.wait import Deadline

ENDS_ONCE = """
import os, pathlib, signal
assert "NOMAD_TESTKIT_TARGET" not in os.environ
mark = pathlib.Path(os.environ["NOMAD_TESTKIT_STATE"], "deployed")
signal.pause() if mark.exists() else mark.touch()
"""


@pytest.fixture(autouse=True)
def left(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, set[str]]:
    """What each look at the machine finds."""
    found: dict[str, set[str]] = {}
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path))
    monkeypatch.setenv("NOMAD_TESTKIT_TARGET", "aws")
    monkeypatch.setattr(soak, "_ONE_SERVER", ENDS_ONCE)
    monkeypatch.setattr(soak, "MachineState", Mock(take=lambda: Mock(left_since=lambda before: found)))
    return found


def test_every_deployment_but_the_first_is_killed() -> None:
    assert "seed 7: 2 killed, 0 had ended before;" in call("bench", "soak", "--runs", "2", "--seed", "7").stdout


def test_the_seed_chooses_the_moments(tmp_path: Path) -> None:
    shares = []
    for seed in "112":
        (tmp_path / "deployed").unlink(missing_ok=True)
        facts = json_answer("bench", "soak", "--runs", "1", "--seed", seed)
        shares.append(facts["runs"][0]["after"] / facts["seconds"])
    assert shares[0] == pytest.approx(shares[1])
    assert shares[0] != pytest.approx(shares[2])


def test_a_leftover_is_named_with_its_seed(left: dict[str, set[str]], monkeypatch: pytest.MonkeyPatch) -> None:
    left["links"] = {"veth0"}
    monkeypatch.setattr(soak, "Deadline", Mock(after=lambda seconds: Deadline.after(0)))
    done = call("bench", "soak", "--runs", "3", "--seed", "7")
    assert done.exit_code == 1
    assert "deployment 1 of 3 with seed 7, killed after " in done.stderr
    assert "veth0" in done.stderr


def test_a_deployment_that_fails_by_itself_ends_the_soak(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(soak, "_ONE_SERVER", "raise SystemExit('no room')")
    done = call("bench", "soak")
    assert (done.exit_code, done.stderr.split()[-2:]) == (1, ["no", "room"])
