"""What a survey finds in an account, and what it refuses before anything is made there.

tests/hosts/ec2/test_module_variables.py deploys to subnets, with security groups, a profile and a key pair of a user's
own.
"""

import shutil
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from moto.core import DEFAULT_ACCOUNT_ID
from moto.ec2.models import ec2_backends
from support.fakes.faulty_api import REFUSED, faults, refusal
from support.fakes.moto_account import REGION, an_image, moto_account

from nomad_testkit.errors import DeployError, ExampleError
from nomad_testkit.examples.example import Example
from nomad_testkit.examples.login_key import public_line
from nomad_testkit.provision.ec2 import login_user
from nomad_testkit.provision.modules.auto_scaling_group import Placement
from nomad_testkit.provision.modules.survey import survey
from nomad_testkit.settings import Settings
from nomad_testkit.ssh.keys import write_key_pair
from nomad_testkit.targets.base import Capacity, default_network

COLOCATED = Example.load("nomad-consul-colocated-cluster")


@pytest.fixture
def account(monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """moto's account as a target."""
    with moto_account(monkeypatch) as client:
        ec2 = client("ec2")
        target = SimpleNamespace(name="aws", region=REGION, own_image="", client=client, ec2=ec2, room=None)
        target.chosen = an_image(client)
        target.network = lambda: default_network(ec2)
        target.image = lambda example: target.chosen
        target.most_hosts = lambda: target.room
        facts = facts_of(target.chosen)
        facts.architecture, facts.root_device_name = "x86_64", "/dev/xvda"
        yield target


def facts_of(image_id: str) -> Any:
    """Return moto's image, which a test may change."""
    return ec2_backends[DEFAULT_ACCOUNT_ID][REGION].amis[image_id]


@pytest.fixture
def with_inputs(tmp_path: Path) -> Callable[..., Example]:
    """Give a function that adds inputs to a group of the bundled example."""

    def make(group: str, inputs: str, **variables: Any) -> Example:
        folder = tmp_path / "mine"
        shutil.copytree(COLOCATED.folder, folder, dirs_exist_ok=True)
        file = folder / "example.toml"
        place = f"[groups.{group}.inputs]\n"
        file.write_text(file.read_text().replace(place, place + inputs + "\n"))
        return Example.load(folder).replace(**variables)

    return make


def sites(account: Any, example: Example = COLOCATED) -> dict[str, Placement]:
    return survey(example, account)


def refused(account: Any, example: Example) -> str:
    with pytest.raises(ExampleError) as caught:
        sites(account, example)
    return str(caught.value).removeprefix(f"{example.file}: ")


def test_the_default_network_and_the_images_own_root(account: Any) -> None:
    facts_of(account.chosen).root_device_name = "/dev/sda1"
    found = sites(account)
    assert list(found) == ["servers", "clients"]
    network = default_network(account.ec2)
    offered = tuple(subnet for subnet in network.subnets if subnet.availability_zone != "us-east-1e")  # it has no t3
    assert len(offered) == len(network.subnets) - 1 == 5
    for site in found.values():
        assert site == Placement(replace(network, subnets=offered), account.chosen, "/dev/sda1")


def test_a_groups_own_image_and_the_chosen_one_in_the_place_of_the_examples(
    account: Any, with_inputs: Callable[..., Example]
) -> None:
    found = sites(account, COLOCATED.replace(ami_id="ami-0abc"))
    assert {site.image_id for site in found.values()} == {account.chosen}  # what --nomad-ami says
    other = account.ec2.register_image(Name="other")["ImageId"]
    facts_of(other).architecture = "x86_64"
    text = with_inputs("servers", "").file
    text.write_text(text.read_text().replace('ami_id = "${ami_id}"', f'ami_id = "{other}"', 1))
    assert [site.image_id for site in sites(account, Example.load(text)).values()] == [other, account.chosen]
    assert survey(Example.load(text), account, account.chosen)
    text.write_text(text.read_text().replace('ami_id = "${ami_id}"', f'ami_id = "{other}"'))
    with pytest.raises(ExampleError, match=f"no host boots the AMI under test, {account.chosen}"):
        survey(Example.load(text), account, account.chosen)


@pytest.fixture
def said(account: Any, with_inputs: Callable[..., Example]) -> Callable[[str], str]:
    """Give a function that returns what is said of more inputs of the clients."""
    return lambda inputs: refused(account, with_inputs("clients", inputs)).removeprefix("groups.clients.inputs.")


def test_what_is_not_in_the_account(account: Any, said: Callable[[str], str]) -> None:
    lacks = "which is not in us-east-1; expected"
    assert said('subnet_ids = ["subnet-0abc"]') == f"subnet_ids: found 'subnet-0abc', {lacks} subnets of this region"
    group = said('security_groups = ["sg-0abc"]')
    assert group == f"security_groups: found 'sg-0abc', {lacks} the ids of security groups"
    profile = said('enable_iam_setup = false\niam_instance_profile_name = "mine"')
    assert profile.endswith("name: found 'mine', which does not exist; expected the name of an instance profile")
    kind = refused(account, COLOCATED.replace(instance_type="t9.micro"))
    assert kind == f"groups.clients.inputs.instance_type: found 't9.micro', {lacks} an instance type of this region"
    vpc = refused(account, COLOCATED.replace(vpc_id="vpc-0abc"))
    expected = 'expected a VPC of us-east-1 with subnets, or ""'
    assert vpc == f"groups.servers.inputs.vpc_id: found 'vpc-0abc'; {expected}"


def test_zones_subnets_and_security_groups_that_do_not_fit(account: Any, said: Callable[[str], str]) -> None:
    vpc, subnet = foreign(account)
    zone = said('availability_zones = ["us-east-1z"]')
    assert zone.startswith("availability_zones: found 'us-east-1z'; expected a zone where vpc-")
    assert zone.endswith("; did you mean us-east-1f?")
    assert said(f'subnet_ids = ["{subnet}"]\navailability_zones = ["us-east-1b"]') == (
        "availability_zones: found us-east-1b; expected the zones of its subnet_ids, us-east-1a, or none"
    )
    own = account.network().subnets[0].subnet_id
    assert "found subnets of vpc-" in said(f'subnet_ids = ["{subnet}", "{own}"]')
    there = account.ec2.create_security_group(GroupName="x", Description="x", VpcId=vpc)["GroupId"]
    elsewhere = said(f'security_groups = ["{there}"]')
    assert f"which is of {vpc}; expected security groups of vpc-" in elsewhere


def foreign(account: Any) -> tuple[str, str]:
    vpc = account.ec2.create_vpc(CidrBlock="10.9.0.0/16")["Vpc"]["VpcId"]
    made = account.ec2.create_subnet(VpcId=vpc, CidrBlock="10.9.0.0/28", AvailabilityZone="us-east-1a")
    return vpc, made["Subnet"]["SubnetId"]


def test_a_cluster_larger_than_its_target(account: Any) -> None:
    account.room = Capacity(12, "memory left (960 MiB)", "free memory")
    assert sites(account, COLOCATED.replace(num_clients=9))
    assert refused(account, COLOCATED.replace(num_clients=10)) == (
        "groups.clients.inputs.desired_capacity: found 10 beside 3 servers; expected at most 12 hosts in all, by "
        "this machine's memory left (960 MiB); free memory"
    )


def test_a_cluster_larger_than_its_subnets(account: Any, with_inputs: Callable[..., Example]) -> None:
    _, subnet = foreign(account)  # a /28 has 16 addresses, of which AWS keeps 5
    servers = with_inputs("servers", f'subnet_ids = ["{subnet}"]', num_servers=7, num_clients=3)
    assert len(sites(account, servers)) == 2
    for _ in range(5):
        account.ec2.create_network_interface(SubnetId=subnet)
    assert refused(account, servers) == (
        "groups.servers.inputs.cluster_size: found 7; expected at most 6 hosts in all, by the free addresses of the "
        f"subnets: 6 in {subnet}"
    )


def test_an_image_of_another_architecture(account: Any) -> None:
    facts_of(account.chosen).architecture = "arm64"
    mixed = COLOCATED.replace(instance_type="t3.micro", server_instance_type="t4g.micro")
    assert refused(account, mixed) == (
        f"groups.clients.inputs.instance_type: found 't3.micro', which is x86_64, for the AMI {account.chosen}, which "
        "is arm64; expected an instance type of arm64, such as t4g.micro, or an AMI of x86_64 (ami_id, or the "
        "setting ami)"
    )
    account.own_image = account.chosen  # an embedded cloud's own fits whatever the type
    assert len(sites(account)) == 2


def test_a_root_volume_smaller_than_the_image(
    account: Any, with_inputs: Callable[..., Example], monkeypatch: pytest.MonkeyPatch
) -> None:
    example = with_inputs("clients", "root_volume_size = 8")
    root = {"DeviceName": "/dev/xvda", "Ebs": {"VolumeSize": 8}}
    image = {"ImageId": "ami-1", "Architecture": "x86_64", "RootDeviceName": "/dev/xvda", "BlockDeviceMappings": [root]}
    monkeypatch.setattr(account.ec2, "describe_images", lambda **_: {"Images": [image]})
    assert len(sites(account, example)) == 2
    root["Ebs"] = {"VolumeSize": 9}
    assert refused(account, example) == (
        "groups.clients.inputs.root_volume_size: found 8 for the AMI ami-1; expected at least 9 GiB, the size of its "
        "snapshot"
    )


def test_an_image_that_is_not_there(account: Any) -> None:
    facts_of(account.chosen).state = "pending"
    assert "which is pending; expected an AMI that is available" in refused(account, COLOCATED)
    account.chosen = "ami-0abc"
    assert refused(account, COLOCATED) == (
        "groups.servers.inputs.ami_id: found 'ami-0abc', which is not in us-east-1; expected an AMI of this region"
    )


def test_a_key_pair_and_its_private_key(account: Any, tmp_path: Path) -> None:
    for name in ("mine", "other"):
        write_key_pair(tmp_path / name)
    example = COLOCATED.replace(ssh_key_name="mine", ssh_private_key_file=str(tmp_path / "mine"))
    assert refused(account, example) == (
        "groups.servers.inputs.ssh_key_name: found 'mine', which is not in us-east-1; expected a key pair of this "
        'region, or "" for the run\'s own key pair'
    )
    account.ec2.import_key_pair(KeyName="mine", PublicKeyMaterial=public_line(tmp_path / "mine").encode())
    wrong = example.replace(ssh_private_key_file=str(tmp_path / "other"))
    assert refused(account, wrong) == (
        f"variable ssh_private_key_file: found '{tmp_path}/other', which is not the private key of the key pair 'mine'"
        "; expected the file of that private key"
    )


def test_a_target_that_cannot_be_asked(account: Any) -> None:
    with (
        faults(account.client, lambda operation, _: refusal(*REFUSED, operation)),
        pytest.raises(DeployError, match=r"aws could not check the inputs of .*: UnauthorizedOperation: not you"),
    ):
        sites(account)


@pytest.mark.parametrize(
    ("ami", "options", "expected"),
    [
        ("ami-imported", {}, "fedora"),
        ("ami-imported", {"nomad_var": ["ssh_user=me"]}, "admin"),  # the example has this variable's value already
        ("ami-other", {}, "admin"),
        (None, {}, "admin"),
    ],
)
def test_the_user_of_an_imported_ami(ami: str | None, options: dict[str, Any], expected: str) -> None:
    target: Any = SimpleNamespace(login_user={"ami-imported": "fedora"}.get)
    example: Any = SimpleNamespace(ssh_user="admin")
    assert login_user(example, Settings.load(options=options, environ={}), target, ami) == expected
