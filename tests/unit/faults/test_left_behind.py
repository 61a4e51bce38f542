"""What the faults of a killed test have left is removed, or else remembered."""

from pathlib import Path
from unittest.mock import Mock

import pytest
from support.fakes.moto_account import RUN, launch, moto_account, of_run

from nomad_testkit.ec2.machines.spec import QEMU, RUNTIME_TAG
from nomad_testkit.errors import FaultError, TestkitError
from nomad_testkit.faults.instances import terminate_virtual_machines
from nomad_testkit.faults.journal import FOLDER
from nomad_testkit.provision.existing import provisioner
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.base import find_instances


def test_an_existing_cluster_is_not_forgotten_with_a_fault(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path))
    monkeypatch.setattr(provisioner, "Cluster", Mock(from_description=Mock(side_effect=TestkitError("no answer"))))
    (run := Run.new()).note({})
    existing = provisioner.Existing(run, Mock())
    assert existing.destroy(print) == []
    (run.folder / FOLDER).mkdir()
    (run.folder / FOLDER / "killed.jsonl").write_text("{}\n")
    with pytest.raises(FaultError, match="has faults that could not be undone"):
        existing.destroy(print)


def test_only_the_runs_virtual_machines_are_terminated(monkeypatch: pytest.MonkeyPatch) -> None:
    with moto_account(monkeypatch) as client:
        launch(client, {**of_run(), RUNTIME_TAG: QEMU})
        others = {*launch(client, of_run()), *launch(client, {RUNTIME_TAG: QEMU})}
        terminate_virtual_machines(Mock(run_id=RUN, target=Mock(client=client)), [])
        assert set(find_instances(client("ec2"), {"instance-state-name": ["running"]})) == others
