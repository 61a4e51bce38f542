"""Imported images, as each release recorded them: one that cannot be read is warned of, and blocks no other."""

import json
from pathlib import Path
from typing import Any

import pytest
from support.command_line import call

from nomad_testkit.ec2 import image_updates
from nomad_testkit.runs.run import ENVIRONMENT_VARIABLE, Run
from nomad_testkit.targets.embedded import imported
from nomad_testkit.targets.embedded.imported import ImportedImage, images_path, imported_images, purge_deleted

OF_02: dict[str, Any] = {
    "ami_id": "ami-1",
    "name": "golden",
    "owner_id": "123456789012",
    "user": "ubuntu",
    "architecture": "arm64",
    "source": "disk.qcow2",
}


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(tmp_path))


def stored(ami_id: str, name: str, facts: Any) -> Path:
    path = images_path() / ami_id / name
    path.parent.mkdir(parents=True)
    path.write_text(json.dumps(facts))
    return path


def test_images_of_every_release_are_found() -> None:
    stored("ami-1", "image.json", OF_02)
    stored("ami-2", "ami.json", {"format": 1, "release": "0.9.0", "ami_id": "ami-2", "name": "bare", "later": 1})
    assert imported_images() == [ImportedImage(**OF_02), ImportedImage("ami-2", "bare")]


@pytest.mark.parametrize(
    ("facts", "said"),
    [
        ({**OF_02, "format": 2, "release": "0.9.0"}, "install nomad_testkit 0.9.0 or later, which reads it"),
        ({"name": "no id"}, "cannot be read"),
        ([], "cannot be read"),
    ],
)
def test_one_that_cannot_be_read_is_left_out_and_kept(facts: Any, said: str, caplog: pytest.LogCaptureFixture) -> None:
    stored("ami-1", "image.json", OF_02)
    path = stored("ami-2", "ami.json", facts)
    assert imported_images() == [ImportedImage(**OF_02)]
    assert f"{path} " in caplog.text
    assert said in caplog.text
    assert path.exists()


def test_launch_attributes_survive_tags_and_mixes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(imported, "_mixes", [])
    attributes = {"RootDeviceName": "/dev/sda1", "ImdsSupport": "v2.0", "BootMode": "uefi"}
    stored("ami-1", "ami.json", {**OF_02, "attributes": attributes})
    imported.tag_image("ami-1", [{"Key": "kept", "Value": "yes"}])
    imported.include_mix("ami-2", tmp_path, "ami-1")
    assert [attributes.items() <= image.local().attributes.items() for image in imported_images()] == [True, True]


def test_an_earlier_import_gets_no_attributes_by_its_name() -> None:
    name = "ubuntu/images/hvm-ssd-gp3/ubuntu-noble-24.04-amd64-server-20260301"
    stored("ami-1", "image.json", {**OF_02, "name": name, "owner_id": "099720109477"})
    assert [image.local().attributes for image in imported_images()] == [{}]


def test_a_deleted_image_keeps_its_files_while_a_cloud_of_an_earlier_release_runs(tmp_path: Path) -> None:
    path = stored("ami-1", "ami.json", OF_02)
    (cloud := tmp_path / "cloud-0").mkdir()
    (cloud / "cloud.json").write_text('{"warden_pid": 1}')
    Run.new().note({"target": {"name": "embedded", "state_dir": str(cloud)}})
    assert "its files stay" in call("ami", "delete", "ami-1").stdout
    purge_deleted()
    assert (imported_images(), path.exists()) == ([], True)
    (cloud / "cloud.json").unlink()
    (images_path() / ".import-killed").mkdir()
    (images_path() / ".of-the-user").mkdir()
    purge_deleted()
    assert [left.name for left in images_path().iterdir()] == [".of-the-user"]


def test_clouds_of_other_state_folders_are_not_told(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(image_updates, "STATE", tmp_path)
    monkeypatch.setattr(image_updates, "running", lambda: list(tmp_path.glob("cloud-*")))
    for name, store in (("cloud-0", "theirs"), ("cloud-1", "ours")):
        (tmp_path / name).mkdir()
        (tmp_path / name / "cloud.json").write_text(json.dumps({"image_store": store}))
    (failure,) = image_updates.add("ours", [ImportedImage(**OF_02).local()])
    assert f"no embedded cloud answers at {tmp_path / 'cloud-1'}" in failure
    assert image_updates.remove("ours", "ami-1", tmp_path), "a cloud that does not answer may need it"


def test_down_deletes_the_image_that_a_run_built() -> None:
    stored("ami-1", "ami.json", {**OF_02, "run_id": "nt-20260101-abcdef"})
    assert call("down", "nt-20260101-abcdef").exit_code == 0
    assert list(images_path().iterdir()) == []
