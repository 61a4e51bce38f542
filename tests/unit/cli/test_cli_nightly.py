"""Which AMIs `nightly` keeps in an account, and which suites it runs; neither Packer nor pytest runs here."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from botocore.exceptions import ClientError
from command_line import call, json_answer
from moto_account import launch, moto_account, snapshots

from nomad_testkit.amis import keep as nightly_amis
from nomad_testkit.amis.build import BuiltAmi, keep_image
from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.cli import nightly
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.substituted import store_substitutions
from nomad_testkit.substitutions import record, unused_image
from nomad_testkit.sweep.lost_runs import destroy_lost, find_lost
from nomad_testkit.targets.aws import patience


class Nights:
    """An account, and the verdict of the next night."""

    def __init__(self, client: Any) -> None:
        self.client, self.ec2 = client, client("ec2")
        (self.instance,) = launch(client)
        self.others = self.amis()
        self.verdict: bool | BaseException = True
        self.options: Sequence[str] = ()
        self.substituted: list[str] = []

    def amis(self) -> set[str]:
        return {image["ImageId"] for image in self.ec2.describe_images(Owners=["self"])["Images"]}

    @contextmanager
    def built(self, *args: Any, **kwargs: Any) -> Iterator[BuiltAmi]:
        run = Run.new("")
        run.note({"target": {"name": "aws"}})
        ami = self.ec2.create_image(InstanceId=self.instance, Name=run.run_id)["ImageId"]
        record(self.substituted)
        yield BuiltAmi(ami, run.run_id)
        keep_image(self.ec2, ami, run.run_id)

    def refuse(self, monkeypatch: pytest.MonkeyPatch, action: str, *codes: str) -> None:
        """Make the next calls of an action fail."""
        real, left = getattr(self.ec2, action), list(codes)

        def refused(**arguments: Any) -> Any:
            if left:
                raise ClientError({"Error": {"Code": left.pop()}}, action)
            return real(**arguments)

        monkeypatch.setattr(self.ec2, action, refused)
        monkeypatch.setattr(patience, "INTERVAL", 0.001)

    def run_suites(self, options: Sequence[str], *, quiet: bool) -> bool:
        self.options = options
        if isinstance(self.verdict, BaseException):
            raise self.verdict
        return self.verdict

    def night(self, passes: bool, *options: str) -> Any:
        self.verdict = passes
        return json_answer("nightly", "--target", "aws", *options, exits=0 if passes else 1)


@pytest.fixture
def nights(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Nights]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    with moto_account(monkeypatch) as client:
        made = Nights(client)
        monkeypatch.setattr(nightly_amis, "open_target", lambda *_, **__: nullcontext(SimpleNamespace(client=client)))
        monkeypatch.setattr(Recipe, "built", made.built)
        monkeypatch.setattr(nightly, "run_suites", made.run_suites)
        yield made


def test_a_rollout_starts_from_the_last_night_that_passed(nights: Nights) -> None:
    before = len(snapshots(nights.client))
    assert nights.night(False)["from_ami"] is None
    first = nights.night(True)
    assert (first["from_ami"], nights.amis() - nights.others) == (None, {first["ami"]})
    red = nights.night(False)
    assert {f"--nomad-from-ami={first['ami']}", f"--nomad-ami={red['ami']}"} <= set(nights.options)
    assert "--nomad-may-skip=rollout" in nights.options
    assert nights.amis() - nights.others == {first["ami"], red["ami"]}
    green = nights.night(True)
    assert (green["from_ami"], nights.amis() - nights.others) == (first["ami"], {green["ami"]})
    assert len(snapshots(nights.client)) == before + 1
    assert Run.every() == []  # or `sweep` would delete the AMI


@pytest.mark.parametrize(
    ("action", "code"),
    [
        ("delete_snapshot", "InvalidSnapshot.InUse"),
        ("create_tags", "InvalidAMIID.NotFound"),
        ("deregister_image", "RequestLimitExceeded"),
    ],
)
def test_a_night_waits_for_aws(action: str, code: str, nights: Nights, monkeypatch: pytest.MonkeyPatch) -> None:
    nights.night(True)
    before = len(snapshots(nights.client))
    nights.refuse(monkeypatch, action, code, code)
    assert {nights.night(True)["ami"]} == nights.amis() - nights.others
    assert len(snapshots(nights.client)) == before


def test_a_sweep_deletes_the_snapshot_that_a_night_could_not(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> None:
    before = snapshots(nights.client)
    nights.night(True)
    (old,) = snapshots(nights.client) - before
    nights.refuse(monkeypatch, "delete_snapshot", "UnauthorizedOperation")
    assert f"is deleted, but not {old}" in call("nightly", "--target", "aws").stderr
    regions = {"us-east-1": nights.client}
    (lost,) = find_lost(regions, older_than=timedelta(0))
    assert destroy_lost(lost, regions) == [f"snapshot {old}"]


def test_the_verdict_ends_with_tonights_substitutions(nights: Nights) -> None:
    nights.substituted = ["consul 1.16.3 stands in for 1.9.6"]
    assert call("nightly", "--target", "aws").stdout.endswith("not tested:\n  - consul 1.16.3 stands in for 1.9.6\n")
    assert "--nomad-substitutions=nomad-artifacts" in nights.options
    nights.substituted = []
    assert nights.night(True)["substitutions"] == []


@pytest.mark.parametrize("options", [(), ("--ami", "ami-0123abcd")])
def test_a_night_fails_if_its_cluster_has_other_amis(
    options: tuple[str, ...], nights: Nights, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run_suites(given: Sequence[str], *, quiet: bool) -> bool:
        (ami,) = (one.removeprefix("--nomad-ami=") for one in given if one.startswith("--nomad-ami="))
        store_substitutions(Path("nomad-artifacts"), [unused_image(ami)])
        return True

    good = nights.night(True)["ami"]
    with monkeypatch.context() as patched:
        patched.setattr(nightly, "run_suites", run_suites)
        result = call("nightly", "--target", "aws", *options)
    assert (result.exit_code, "no host of the cluster has ami-" in result.stderr) == (1, True)
    assert nights.night(True)["from_ami"] == good


def test_a_wrong_waiver_is_refused_before_the_build(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> None:
    Path("pytest.ini").write_text("[pytest]\nnomad_audit_waivers =\n    ami-machine-idd: accepted\n")
    monkeypatch.setattr(Recipe, "built", None)
    assert "did you mean ami-machine-id" in call("nightly", "--target", "aws").stderr


def test_amis_that_others_need_stay(nights: Nights) -> None:
    other, used = nights.night(True, "--name", "other")["ami"], nights.night(True)["ami"]
    nights.ec2.run_instances(ImageId=used, MinCount=1, MaxCount=1)
    latest = nights.night(True)["ami"]
    assert nights.night(False, "--ami", other)["from_ami"] == latest
    assert nights.amis() - nights.others == {other, used, latest}


def test_a_copy_with_all_tags_stays(nights: Nights) -> None:
    (image,) = nights.ec2.describe_images(ImageIds=[nights.night(True)["ami"]])["Images"]
    copy = nights.ec2.create_image(InstanceId=nights.instance, Name="release")["ImageId"]
    nights.ec2.create_tags(Resources=[copy], Tags=image["Tags"])
    assert {nights.night(True)["ami"], copy} == nights.amis() - nights.others


@pytest.mark.parametrize("options", ["--suite ami", "-- -k quorum", "-- -m ami", "-- --collect-only"])
def test_a_part_of_a_night_does_not_replace_the_last_good_ami(options: str, nights: Nights) -> None:
    good = nights.night(True)["ami"]
    assert call("nightly", "--target", "aws", *options.split()).exit_code == 0
    assert nights.night(False)["from_ami"] == good


def test_an_interrupted_night_leaves_no_ami(nights: Nights) -> None:
    nights.verdict = KeyboardInterrupt()
    assert call("nightly", "--target", "aws").exit_code == 130
    assert nights.amis() == nights.others


@pytest.mark.parametrize(
    ("ini", "suites"),
    [
        ("", "ami or rollout or audit or colocated or reboot"),
        ("nomad_example = nomad-consul-separate-cluster", "ami or rollout or audit or separate or reboot"),
        ("nomad_example = nomad-consul-encrypted-cluster", "ami or rollout or audit or encrypted or reboot"),
        ("nomad_template = .", "ami"),
    ],
)
def test_the_suites_fit_the_example(ini: str, suites: str, nights: Nights) -> None:
    Path("pytest.ini").write_text(f"[pytest]\n{ini}\n")
    nights.night(True)
    assert suites in nights.options


@pytest.mark.parametrize("key", ["nomad_example", "nomad_template", "nomad_template_var_file"])
def test_a_wrong_path_is_refused_before_the_build(key: str, nights: Nights) -> None:
    Path("pytest.ini").write_text(f"[pytest]\n{key} = ./absent\n")
    result = call("nightly", "--target", "aws")
    assert (result.exit_code, f"{key} in pytest.ini" in result.stderr) == (2, True), result.output
    assert nights.amis() == nights.others


def test_the_rollout_ends_before_the_sessions_cluster_is_deployed(pytester: pytest.Pytester) -> None:
    _, run = pytester.inline_genitems("--pyargs", "nomad_testkit.suite", "-m", "ami or rollout or audit or colocated")
    items = run.getcall("pytest_collection_finish").session.items
    modules = list(dict.fromkeys(item.path.stem for item in items))
    assert modules[:3] == ["test_ami", "test_rollout", "test_audit"]
