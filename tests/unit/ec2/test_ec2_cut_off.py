"""A cloud has ended when its warden has: one that nobody can reach is found, and ended."""

import json
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.command_line import call
from support.fakes.account_run import AccountTarget, account_of_its_own, left_up

from nomad_testkit.deployment.teardown import forget_dead, forget_lost
from nomad_testkit.ec2 import cut_off
from nomad_testkit.ec2.cut_off import is_cut_off, living_warden
from nomad_testkit.errors import TeardownError
from nomad_testkit.runs.run import Run


@pytest.fixture
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(cut_off, "STATE", tmp_path / "clouds")
    return tmp_path / "clouds"


@pytest.fixture
def warden() -> Iterator[subprocess.Popen[bytes]]:
    """A process that looks like a warden, as a machine of several releases has them."""
    code = "import time; print(flush=True); time.sleep(600)"
    with subprocess.Popen(
        [sys.executable, "-c", code, "-m", "nomad_testkit.ec2.warden"], stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        process.stdout.readline()  # right after exec, its command line is still empty
        yield process
        process.kill()


@pytest.fixture
def account(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[AccountTarget]:
    with account_of_its_own(monkeypatch, tmp_path) as made:
        made.gone = True
        yield made


def described(folder: Path, pid: int) -> dict[str, Any]:
    """Write the description of a cloud, and return that of its target."""
    folder.mkdir(parents=True)
    (folder / "cloud.json").write_text(json.dumps({"warden_pid": pid}))
    return {"name": "embedded", "state_dir": str(folder), "warden_pid": pid}


def test_only_the_warden_of_this_very_cloud_counts(state: Path, warden: subprocess.Popen[bytes]) -> None:
    target = described(state / "cloud-0", warden.pid)
    assert living_warden(target) == warden.pid
    assert living_warden({"name": "aws", "region": "us-east-1"}) is None
    assert living_warden({**target, "warden_pid": 1}) is None
    # After a restart of the machine another cloud's warden may have the same number.
    assert living_warden({**target, "state_dir": str(state / "cloud-1")}) is None
    # One that is cleaning up after its cloud is waited for.
    (state / "cloud-0" / "control.sock").touch()
    assert living_warden(target, wait=False) == warden.pid
    threading.Timer(0.2, warden.kill).start()
    assert living_warden(target) is None


def test_a_run_is_not_forgotten_while_its_warden_lives(
    state: Path, warden: subprocess.Popen[bytes], account: AccountTarget, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cut_off, "ENDING_SECONDS", 0.1)
    target = described(state / "cloud-0", warden.pid)
    (state / "cloud-0" / "control.sock").touch()
    run = left_up("dev", target=target, kept=False)
    forget_dead(print)
    with pytest.raises(TeardownError, match=f"does not answer, but runs on as process {warden.pid}"):
        forget_lost(run)
    assert f"runs on as process {warden.pid}, but cannot be used" in call("status").stdout
    result = call("down", "dev")
    assert (result.exit_code, Run.every()) == (1, [run])
    assert "try again when this machine is less busy" in result.stderr


def test_down_ends_a_cloud_whose_socket_was_removed(
    state: Path, warden: subprocess.Popen[bytes], account: AccountTarget, monkeypatch: pytest.MonkeyPatch
) -> None:
    cleared: list[int] = []
    monkeypatch.setattr(cut_off, "remove_dead", cleared.append)
    run = left_up("dev", target=described(state / "cloud-77", warden.pid))
    result = call("down", "dev")
    assert result.stdout == f"{run.run_id} is destroyed with its embedded EC2\n"
    assert (warden.wait(60), cleared, Run.every()) == (-9, [77], [])


def test_a_cloud_whose_warden_sees_its_socket_is_not_cut_off(
    state: Path, warden: subprocess.Popen[bytes], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As one in a container, which has a /run of its own."""
    target = {"name": "embedded", "state_dir": str(state / "cloud-0"), "warden_pid": warden.pid}
    assert is_cut_off(target)
    monkeypatch.setattr(cut_off, "PROC", tmp_path / "proc")
    theirs = tmp_path / "proc" / str(warden.pid) / "root" / str(state / "cloud-0").lstrip("/")
    described(theirs, warden.pid)
    (theirs / "control.sock").touch()
    assert not is_cut_off(target)
