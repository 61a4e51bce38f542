"""No AMI with a baked secret is in the state directory when CI packs it, and the next night knows why."""

import subprocess
from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from support.command_line import call
from support.labs.workflows import commands, load

from nomad_testkit import Settings
from nomad_testkit.amis.inspection import baked_in
from nomad_testkit.amis.inspection.defects import Defect, ImageDefects
from nomad_testkit.amis.keep import NAME_TAG, PASSED_TAG, NightlyAmis, last_good
from nomad_testkit.amis.tag_text import packed
from nomad_testkit.amis.withholding import SECRET_RULES, note_inspection
from nomad_testkit.files.state import state_path
from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.nightly import steps
from nomad_testkit.nightly.night import ExampleRun, Night
from nomad_testkit.nightly.request import Request
from nomad_testkit.nightly.revisions.last_good import last_good_night
from nomad_testkit.nightly.revisions.revision import Revision
from nomad_testkit.nightly.revisions.store import Store
from nomad_testkit.nightly.verdict import why_no_rollout
from nomad_testkit.runs.tags import tag_list
from nomad_testkit.suite import test_ami as suite
from nomad_testkit.targets.embedded import imported

KEY = "cg8StVXbQJ0gPvMd9o7yrg" + "=="
UUID = "7d1c0a5e-9b64-4c2f-8e21-3f5a6b7c8d9e"
PATH = "/etc/nomad.d/key.hcl"
WITH_KEY = {PATH: f'server {{ encrypt = "{KEY}" }}'}
OF_A_NIGHT = {NAME_TAG: "team"}
PASSED = {**OF_A_NIGHT, PASSED_TAG: "2027-01-01T02:00:00"}


@pytest.fixture(autouse=True)
def _state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "kept/state"))
    monkeypatch.chdir(tmp_path)


def stored(files: Mapping[str, str], tags: Mapping[str, str], **facts: Any) -> imported.ImportedImage:
    ami = imported.new_ami_id()
    image = replace(imported.ImportedImage(ami, ami, run_id="nt-1", attributes={"Tags": tag_list(tags)}), **facts)
    with imported.new_folder() as folder:
        for path, text in {"/etc/passwd": "root", **files}.items():
            (folder / imported.ROOT / path[1:]).parent.mkdir(parents=True, exist_ok=True)
            (folder / imported.ROOT / path[1:]).write_text(text)
        imported.store(image, folder, print)
    return image


def inspected(image: imported.ImportedImage, *secrets: str) -> imported.ImportedImage:
    for rule in SECRET_RULES:
        note_inspection(image.ami_id, rule, [Defect(rule, "", path, is_secret=True) for path in secrets])
    return image


def with_the_key() -> list[Path]:
    return [file for file in state_path().rglob("*") if file.is_file() and KEY in file.read_text()]


def kept() -> list[str]:
    return [image.ami_id for image in imported.imported_images()]


@pytest.mark.parametrize("tags", [OF_A_NIGHT, PASSED, {NAME_TAG: "team / reviews"}])
@pytest.mark.parametrize("rules", [0, 1, 2])
def test_sweep_deletes_what_a_night_has_not_finished_inspecting(tags: Mapping[str, str], rules: int) -> None:
    image, sound = stored(WITH_KEY, tags), inspected(stored({}, tags))
    for rule in SECRET_RULES[:rules]:
        note_inspection(image.ami_id, rule, [])
    assert "would be deleted" in call("sweep", "--dry-run").stdout
    assert with_the_key()
    result = call("sweep")
    assert result.stdout == f"{image.ami_id} is deleted, since it was not inspected for baked secrets\n"
    assert (result.exit_code, with_the_key(), kept()) == (0, [], [sound.ami_id])


def test_sweep_deletes_what_a_killed_export_or_search_has_left() -> None:
    (imported.images_path() / ".import-x").mkdir(parents=True)
    (imported.images_path() / ".import-x/key").write_text(KEY)
    assert (call("sweep").exit_code, with_the_key()) == (0, [])


def test_sweep_spares_a_running_night_and_fails_so_that_nothing_is_packed() -> None:
    stored(WITH_KEY, OF_A_NIGHT)
    with Store("team", Settings(), print).locked(print):
        assert call("sweep").exit_code == 0
        result = call("sweep", "--wait", "1s")
    assert (result.exit_code, "may have a secret, and is in use" in result.stderr) == (1, True)
    assert with_the_key()


def test_a_downloaded_source_with_the_same_secret_goes_too() -> None:
    stored(WITH_KEY, {}, run_id="", build={"disk": "sha256:1"})
    other = stored({PATH: "server {}"}, {}, run_id="", build={"disk": "sha256:2"})
    inspected(stored(WITH_KEY, OF_A_NIGHT), PATH)
    assert (call("sweep").exit_code, with_the_key(), kept()) == (0, [], [other.ami_id])


@pytest.mark.parametrize("workflow", ["github-actions.yml", "gitlab-ci.yml"])
def test_the_users_own_ami_stays_but_is_not_packed(workflow: str, tmp_path: Path) -> None:
    own, uninspected = inspected(stored(WITH_KEY, {}), PATH), stored({}, {})
    assert (call("sweep").exit_code, sorted(kept())) == (0, sorted([own.ami_id, uninspected.ami_id]))
    lines = "\n".join(commands(load(examples_dir() / "nightly" / workflow))).splitlines()
    (packing,) = {line.strip().removeprefix("sudo ").replace("--zstd", "") for line in lines if "tar --create" in line}
    subprocess.run(["bash", "-ec", f"KEPT=kept; {packing}"], check=True)
    (archive,) = (file.read_bytes() for file in tmp_path.glob("nomad-testkit.*"))
    assert (KEY.encode() in archive, uninspected.ami_id.encode() in archive) == (False, True)


@pytest.mark.parametrize(
    ("files", "results", "stays"),
    [
        (WITH_KEY, "", False),
        ({"/usr/lib/systemd/system/consul.service": f"ExecStart=consul agent -encrypt={KEY}"}, "", False),
        ({"/data/consul/acl.hcl": 'acl { tokens { agent = "walrus" } }'}, "", False),
        ({"/data/serf/local.keyring": "[]"}, "", False),
        ({}, '{"test_ami::test_no_private_key_or_credential_is_left":"failed"}', False),
        ({}, '{"test_ami::test_no_private_key_or_credential_is_left":"passed"}', True),
        ({"/etc/ssh/ssh_host_rsa_key": "-----BEGIN OPENSSH PRIVATE KEY-----\n", "/data/node-id": UUID}, "", True),
        ({"/opt/app/node_modules/a/test.js": f"token = '{UUID}'", "/etc/aws": "AKIAIOSFODNN7EXAMPLE"}, "", True),
    ],
)
def test_the_ami_of_an_earlier_release_is_searched(
    files: Mapping[str, str], results: str, stays: bool, tmp_path: Path
) -> None:
    image = stored(files, {**PASSED, **packed(results)})
    (image.folder / imported.INSPECTED).unlink()
    (tmp_path / "of-the-machine").write_text(WITH_KEY[PATH])
    (image.folder / imported.ROOT / "etc/link").symlink_to(tmp_path / "of-the-machine")
    assert (call("sweep").exit_code, kept()) == (0, [image.ami_id] if stays else [])
    assert [ami.ami_id for ami in last_good(NightlyAmis.of(Settings(), "team", print).every())] == [image.ami_id]


@pytest.mark.parametrize(("found", "stays"), [("/d/serf/local.keyring", False), ("/d/node-id", True), ("", True)])
def test_the_suite_notes_its_findings_before_any_waiver(
    found: str, stays: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    image = stored({}, OF_A_NIGHT)
    host = Mock(agents={}, instance=Mock(image_id=image.ami_id), run=lambda *_, **__: Mock(stdout="hostkey /key"))
    monkeypatch.setattr(baked_in, "_find", lambda *_, **__: [])
    monkeypatch.setattr(baked_in, "_in_settings", lambda *_: [])
    monkeypatch.setattr(baked_in, "from_image", lambda *_, born=False: [found] if born and found else [])
    suite.test_no_private_key_or_credential_is_left(host, 0)
    suite.test_host_keys_are_the_hosts_own(host, 0)
    with pytest.raises(ImageDefects) if found else nullcontext():
        suite.test_no_node_id_or_raft_state_is_baked_in(host, 0)
    assert (call("sweep").exit_code, bool(kept())) == (0, stays)


def planned(example: ExampleRun) -> ExampleRun:
    example.project, example.plan = Mock(settings=Settings(), row=""), Mock(suites=["rollout"], example=None)
    return example


@pytest.mark.parametrize("error", [None, KeyboardInterrupt()])
def test_a_night_ends_by_deleting_it_and_the_next_one_says_why(
    error: BaseException | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    good, of_others = inspected(stored(WITH_KEY, PASSED), PATH), inspected(stored({}, {NAME_TAG: "other"}), PATH)

    def run_steps(night: Night, *_: object) -> None:
        planned(night.first)
        night.is_final = True
        if error:
            raise error

    monkeypatch.setattr(steps, "_run_steps", run_steps)
    monkeypatch.setattr(steps, "_mode_of", lambda request: Mock())
    monkeypatch.setattr(steps, "write_outputs", lambda *_: None)
    night = steps.run_night(Request("team"), print)
    assert (with_the_key(), kept()) == ([], [of_others.ami_id])
    (warning,) = night.warnings
    assert warning.startswith(f"{good.ami_id} is deleted, since it has a baked secret ({PATH})")
    assert "the next night has its record, but cannot roll out from it" in warning

    store, example = Store("team", Settings(), print), night.first
    store.earlier, example.candidate = store.amis.every(), Revision({"": "ami-new"})
    example.start, example.tested = last_good_night(night, example, store), Mock(require_verdict=lambda: Mock(tests=()))
    assert (example.start.amis, example.start.subject) == ({}, good.ami_id)
    assert why_no_rollout(example) == f"the last good {good.ami_id} was not kept, since it has a baked secret ({PATH})"
    store.amis.delete(store.earlier[0])
    assert not good.folder.exists()
