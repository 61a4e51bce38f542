"""Runs whose state Terraform keeps: who destroys them, and when they may be forgotten."""

import json
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from nomad_testkit import targets
from nomad_testkit.cli import main
from nomad_testkit.deployment import teardown
from nomad_testkit.errors import Ec2Error, TeardownError, TestkitError
from nomad_testkit.runs.run import Run
from nomad_testkit.sweep import lost_runs
from nomad_testkit.targets.aws import account

ENDPOINT = "http://127.31.255.254"


def applied(*types: str) -> Run:
    """Make a run that has applied a configuration, with resources of these types in its state."""
    run = Run.new()
    run.note({"target": {"name": "embedded", "endpoint_url": ENDPOINT}})
    folder = run.folder / "terraform"
    (folder / "source").mkdir(parents=True)
    note = {"directory": "source", "origin": "/mine", "tool": "/tofu", "variables": {}, "secrets": []}
    (folder / "workspace.json").write_text(json.dumps(note))
    resources = [{"mode": "managed", "type": one, "name": "mine"} for one in types]
    (folder / "source" / "terraform.tfstate").write_text(json.dumps({"version": 4, "resources": resources}))
    return run


@pytest.fixture(autouse=True)
def _state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path))


def test_a_sweep_of_an_account_lets_the_runs_own_state_destroy_it(monkeypatch: pytest.MonkeyPatch) -> None:
    run, other = applied("aws_instance"), Run.new()
    lost = [lost_runs.LostRun(one.run_id, datetime.now(UTC), None, {}) for one in (run, other)]
    destroy_lost = Mock(return_value=[])
    monkeypatch.setattr(account, "clients", lambda region, **_: SimpleNamespace())
    monkeypatch.setattr(lost_runs, "find_lost", lambda *_, **__: lost)
    monkeypatch.setattr(lost_runs, "destroy_lost", destroy_lost)
    monkeypatch.setattr("nomad_testkit.cli.sweep.destroy_run", lambda one: f"{one.run_id} is destroyed by its state")
    monkeypatch.setattr("nomad_testkit.cli.sweep._look_at_account", lambda *_, **__: None)
    arguments = ["sweep", "--older-than", "6h", "--region", "us-east-1", "--endpoint-url", ENDPOINT]
    result = CliRunner().invoke(main, arguments)
    assert result.exit_code == 0, result.output
    assert f"{run.run_id} is destroyed by its state\n" in result.output
    assert [call.args[0].run_id for call in destroy_lost.call_args_list] == [other.run_id]
    assert run.folder.exists(), "whoever destroys it forgets it"


@pytest.mark.parametrize("kind", ["aws_instance", "terraform_data", "null_resource", "random_id"])
def test_what_was_in_an_embedded_ec2_is_forgotten_with_it(kind: str) -> None:
    run = applied(kind)
    teardown.forget_lost(run)
    assert Run.every() == []


def test_a_run_that_has_made_more_than_what_was_there_is_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    run = applied("aws_instance", "local_file")
    said: list[str] = []
    with pytest.raises(TeardownError, match=rf"{run.run_id}: the embedded EC2 has ended, .*: local_file\.mine\. Its"):
        teardown.forget_lost(run)

    def gone(description: object, any_release: bool) -> None:
        raise Ec2Error("it has ended")

    monkeypatch.setattr(targets, "attach_target", gone)
    other = applied("aws_instance")
    teardown.forget_dead(said.append)
    assert Run.every() == [run]
    assert said == [f"forgot {other.run_id}: its process was killed and its embedded EC2 has ended"]
    result = CliRunner().invoke(main, ["down", run.run_id])
    assert result.exit_code == 1
    assert "local_file.mine" in result.output
    assert Run.every() == [run]


def test_nothing_is_swept_of_a_run_whose_workspace_a_later_release_wrote(monkeypatch: pytest.MonkeyPatch) -> None:
    run, sweep = applied("aws_instance"), Mock(return_value=[])
    note = run.folder / "terraform" / "workspace.json"
    note.write_text(json.dumps({**json.loads(note.read_text()), "format": 99}))
    monkeypatch.setattr("nomad_testkit.provision.ec2.sweep", sweep)
    with pytest.raises(TestkitError, match=r"workspace\.json"):
        teardown.destroy(
            run,
            target=Mock(lost=lambda: None, is_real_account=False, teardown_seconds=9),
            progress=print,
        )
    assert not sweep.called
