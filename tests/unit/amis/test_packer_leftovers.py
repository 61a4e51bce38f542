"""Nothing of a build stays in an account, however it ends. Calls to moto take Packer's place."""

from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from support.fakes.account_run import AccountTarget
from support.fakes.faulty_api import REFUSED, Failing, faults, refusal
from support.fakes.moto_account import RUN, RUN_TAG, launch, make_client, of_run, snapshots

from nomad_testkit.amis.build import built
from nomad_testkit.amis.packer import program as packer
from nomad_testkit.amis.packer.choice import Choice
from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.errors import PackerError, PreflightError, UsageError
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import IMAGE, KEY_PAIR, SNAPSHOT, tag_value
from nomad_testkit.settings import Settings
from nomad_testkit.sweep.packer_leftovers import BUILDER_TAG, tag_untagged, untagged
from nomad_testkit.targets.aws import account as aws_account
from nomad_testkit.targets.aws.target import AwsTarget

pytestmark = pytest.mark.ci


REGIONS = ("us-east-1", "us-west-2")
TEMPLATE = '{"builders": [{"type": "amazon-ebs", "ami_name": "nomad-prod", "ami_regions": ["us-west-2"]}]}'


class Account(AccountTarget):
    endpoint_url = credentials = None
    is_real_account = True
    time_limit, uploads_agents, inbound_cidrs = 3600.0, False, ("192.0.2.1/32",)
    keep, api_failures = AwsTarget.keep, AwsTarget.api_failures
    in_place_of_aws = staticmethod(partial(nullcontext, dict[str, str]()))


def everything() -> list[str]:
    found = []
    for ec2 in (make_client("ec2", region) for region in REGIONS):
        found += [one["Name"] for one in ec2.describe_images(Owners=["self"])["Images"]]
        found += [one["SnapshotId"] for one in ec2.describe_snapshots(OwnerIds=["self"])["Snapshots"]]
        found += [one["KeyName"] for one in ec2.describe_key_pairs()["KeyPairs"]]
        found += [one["GroupName"] for one in ec2.describe_security_groups()["SecurityGroups"]]
    return sorted(found)


@pytest.fixture
def build(account: AccountTarget, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., Any]:
    """Return a function like `built`, with a Packer that tags nothing and may fail after it has copied its AMI."""
    (file := tmp_path / "node.json").write_text(TEMPLATE)
    (instance,) = launch(make_client)
    monkeypatch.setattr(
        "nomad_testkit.amis.packer.prepared.choose", lambda *_, **__: Choice(packer.Binary(Path("packer"), (1, 6, 6)))
    )
    monkeypatch.setattr(packer, "validate", lambda *_: None)
    monkeypatch.setattr(aws_account, "clients", lambda region, **_: partial(make_client, region=region))

    def run(
        error: BaseException | None, binary: Any, template: packer.Template, *_: Any, made: packer.Made, **__: Any
    ) -> str:
        (source,) = Outline.read(template.path).builds
        here, there = (make_client("ec2", region) for region in REGIONS)
        (group,) = here.describe_security_groups(GroupIds=[source.value("security_group_id")])["SecurityGroups"]
        assert tag_value(group["Tags"], RUN_TAG) in source.value("ami_name")
        here.create_key_pair(KeyName=source.value("temporary_key_pair_name"))
        ami = here.create_image(InstanceId=instance, Name=source.value("ami_name"))["ImageId"]
        copy = there.copy_image(SourceImageId=ami, SourceRegion=REGIONS[0], Name=source.value("ami_name"))["ImageId"]
        if error:
            raise error
        made.images.update(zip((ami, copy), REGIONS, strict=True))
        return str(ami)

    def start(error: BaseException | None = None, allowed: str = "ami_regions") -> Any:
        monkeypatch.setattr(packer, "build", partial(run, error))
        settings = Settings.load(options={"nomad_allow_outside": allowed, "nomad_artifacts": str(tmp_path / "out")})
        target: Any = Account()
        return built(settings, target=target, progress=lambda line: None, template=file)

    return start


@pytest.mark.parametrize("error", [PackerError("it failed"), KeyboardInterrupt()], ids=["fails", "interrupted"])
def test_a_build_that_does_not_end_leaves_nothing(error: BaseException, build: Callable[..., Any]) -> None:
    before = everything()
    with pytest.raises(type(error)), build(error):
        pytest.fail("it was built")
    assert (everything(), Run.every()) == (before, [])


def test_the_teardown_deletes_the_copies(build: Callable[..., Any]) -> None:
    before = everything()
    with build() as made:
        assert everything().count(f"testkit-{made.run_id}-1") == 2
    assert everything() == before


def test_a_run_that_is_left_up_has_only_its_amis(build: Callable[..., Any]) -> None:
    before = everything()
    with build() as made:
        Run.find(made.run_id).leave_up()
    new = [name for name in everything() if name not in before and not name.startswith("snap-")]
    assert new == [f"testkit-{made.run_id}-1"] * 2


def test_a_newer_packer_builds_what_an_outdated_one_does_not_know(
    build: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    tried = []

    def choose(*_: object, from_path: bool) -> Choice:
        return Choice(packer.Binary(Path("packer"), (1, 6, 6) if from_path else (1, 7, 0)))

    def validate(binary: packer.Binary, *_: object) -> None:
        tried.append(binary.number)
        if len(tried) == 1:
            raise PackerError("unknown configuration key: 'imds_support'")

    monkeypatch.setattr("nomad_testkit.amis.packer.prepared.choose", choose)
    monkeypatch.setattr(packer, "validate", validate)
    with build():
        assert tried == ["1.6.6", "1.7.0"]


def test_a_build_is_refused_if_a_region_of_its_copies_cannot_be_searched(build: Callable[..., Any]) -> None:
    before = everything()
    with (
        faults(partial(make_client, region=REGIONS[1]), Failing(refusal(*REFUSED), only="DescribeSnapshots")),
        pytest.raises(PreflightError, match=r"(?s)us-west-2.*ec2:DescribeSnapshots"),
        build(),
    ):
        pytest.fail("it was built")
    assert (everything(), Run.every()) == (before, [])


def test_a_refused_template_creates_nothing(build: Callable[..., Any]) -> None:
    before = everything()
    with pytest.raises(UsageError, match="ami_regions"), build(allowed="vault"):
        pytest.fail("it was built")
    assert (everything(), Run.every()) == (before, [])


@pytest.mark.usefixtures("account")
def test_only_what_packer_left_is_found() -> None:
    ec2 = make_client("ec2")
    (builder,), (host,) = launch(make_client, {**of_run(), BUILDER_TAG: RUN}), launch(make_client, of_run())
    for name in (f"packer_{RUN}-1", "packer_5fe0-1234", f"mine-{RUN}"):
        ec2.create_key_pair(KeyName=name)
    before = snapshots(make_client)
    ec2.create_image(InstanceId=builder, Name="rAnDoM7")
    (snapshot,) = snapshots(make_client) - before
    ec2.create_image(InstanceId=host, Name="a-backup")
    ec2.register_image(Name=f"testkit-{RUN}-1")
    ec2.register_image(Name=f"testkit-{RUN}-1-release")
    ec2.create_tags(
        Resources=[ec2.register_image(Name=f"testkit-{RUN}-2")["ImageId"]], Tags=[{"Key": "a", "Value": "b"}]
    )
    for kind, key, expected in [
        (KEY_PAIR, "KeyName", {f"packer_{RUN}-1"}),
        (IMAGE, "Name", {"rAnDoM7", f"testkit-{RUN}-1"}),
        (SNAPSHOT, "SnapshotId", {snapshot}),
    ]:
        assert {(one[key], tag_value(one["Tags"], RUN_TAG)) for one in untagged(ec2, kind)} == {
            (name, RUN) for name in expected
        }
        assert untagged(ec2, kind, "nt-20260314-ffffff") == []
    tag_untagged(ec2, RUN)
    tagged = ec2.describe_images(Filters=[{"Name": f"tag:{RUN_TAG}", "Values": [RUN]}])["Images"]
    assert ({one["Name"] for one in tagged}, untagged(ec2, SNAPSHOT)) == ({"rAnDoM7", f"testkit-{RUN}-1"}, [])
