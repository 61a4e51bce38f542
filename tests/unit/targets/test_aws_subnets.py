"""The subnets that clusters, builds and single hosts get in a VPC with public and private ones."""

import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from support.fakes.aws_user import AMI, REGION, settings_for
from support.fakes.company_account import Vpc, delete_default_vpc
from support.fakes.moto_account import PUBLIC_KEY
from support.fakes.scripted_aws import REFUSE, Answer, scripted_aws
from support.labs.api_lab import Lab, cloud_lab

from nomad_testkit.amis.build import launched
from nomad_testkit.amis.packer.checked import Checked
from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.amis.packer.program import Template
from nomad_testkit.errors import DeployError, PreflightError
from nomad_testkit.examples.example import Example
from nomad_testkit.provision.modules.plan import plan
from nomad_testkit.provision.modules.survey import survey
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.targets import Target, open_target
from nomad_testkit.targets.aws.network import chosen_network
from nomad_testkit.targets.aws.routes import Reach, reach_of

pytestmark = [pytest.mark.ci, pytest.mark.usefixtures("aws_user")]
ALL, JUMP = "0.0.0.0/0", {"aws_jump_host": "admin@gate"}
PUBLIC = "associate_public_ip_address"


@pytest.fixture
def lab() -> Iterator[Lab]:
    """An account for one test, which may delete its default VPC."""
    with cloud_lab() as served:
        yield served


@pytest.fixture
def vpc(lab: Lab) -> Vpc:
    return Vpc(lab.ec2)


@contextmanager
def opened(vpc: Vpc, said: list[str] | None = None, /, **options: str) -> Iterator[Target]:
    settings = settings_for(vpc.ec2.meta.endpoint_url, aws_vpc=vpc.id, **options)
    with open_target(settings, progress=(said if said is not None else []).append) as target:
        yield target


def chosen(vpc: Vpc) -> list[str]:
    return [one.subnet_id for one in chosen_network(vpc.ec2, vpc.id, REGION).subnets]


def deployable(target: Target, folder: Path, inputs: str = "") -> list[str]:
    """Check the smallest cluster, with more inputs for both groups; return the subnets of its servers."""
    shutil.copytree(Example.load("nomad-consul-colocated-cluster").folder, folder, dirs_exist_ok=True)
    file, name = folder / "example.toml", inputs.partition(" ")[0]
    lines = [line for line in file.read_text().splitlines(keepends=True) if not line.startswith(f"{name} =")]
    file.write_text("".join(lines).replace(".inputs]\n", f".inputs]\n{inputs}\n"))
    example = Example.load(folder).replace(num_servers=1, num_clients=1)
    planned = plan(example, run_id="nt-1", region=REGION, placements=survey(example, target), public_key=PUBLIC_KEY)
    target.check_capacity(planned.launches, progress=lambda line: None)
    return [one.subnet_id for one in planned.launches[0].subnets]


def route(block: str = ALL, **facts: str) -> dict[str, str]:
    kind = "Ipv6CidrBlock" if ":" in block else "PrefixListId" if block.startswith("pl-") else "CidrBlock"
    return {f"Destination{kind}": block, "State": "active", **facts}


@pytest.mark.parametrize(
    ("routes", "reach"),
    [
        ([route(GatewayId="igw-1")], Reach.PUBLIC),
        ([route("0.0.0.0/1", GatewayId="igw-1"), route("128.0.0.0/1", GatewayId="igw-1")], Reach.PUBLIC),
        ([route(GatewayId="igw-1", State="blackhole")], Reach.ISOLATED),
        ([route(NatGatewayId="nat-1"), route("::/0", GatewayId="igw-1")], Reach.PRIVATE),
        ([route(GatewayId="vgw-1")], Reach.PRIVATE),
        ([route(TransitGatewayId="tgw-1"), route("pl-1", GatewayId="vpce-1")], Reach.PRIVATE),
        ([route(NatGatewayId="nat-1", State="blackhole")], Reach.ISOLATED),
        ([route(GatewayId="vpce-1")], Reach.UNKNOWN),
        ([route(NatGatewayId="nat-1"), route("203.0.113.0/24", GatewayId="igw-1")], Reach.UNKNOWN),
        ([], Reach.ISOLATED),
    ],
)
def test_routes_decide(routes: list[dict[str, str]], reach: Reach) -> None:
    assert reach_of([route("10.0.0.0/16", GatewayId="local"), *routes]) is reach


def test_only_public_subnets_are_chosen(vpc: Vpc) -> None:
    public, private = vpc.tiers("ab")
    vpc.ec2.modify_subnet_attribute(SubnetId=private["a"], MapPublicIpOnLaunch={"Value": True})
    by_main_table = vpc.subnet("c")
    assert chosen(vpc) == [*public.values()]
    filters = [{"Name": "vpc-id", "Values": [vpc.id]}, {"Name": "association.main", "Values": ["true"]}]
    (main,) = vpc.ec2.describe_route_tables(Filters=filters)["RouteTables"]
    vpc.ec2.create_route(RouteTableId=main["RouteTableId"], DestinationCidrBlock=ALL, GatewayId=vpc.gateway)
    assert chosen(vpc) == [*public.values(), by_main_table]


def test_each_group_gets_the_subnets_that_fit_it(vpc: Vpc, tmp_path: Path) -> None:
    public, private = vpc.tiers("ae")
    with opened(vpc) as target:
        for inputs in ("", f'vpc_id = "{vpc.id}"', f'availability_zones = ["{REGION}a"]'):
            assert deployable(target, tmp_path / "example", inputs) == [public["a"]], inputs
        assert deployable(target, tmp_path / "example", f"{PUBLIC} = false") == [private["a"]]
        with pytest.raises(PreflightError, match=f"no route to an internet gateway from {private['a']}"):
            deployable(target, tmp_path / "example", f'subnet_ids = ["{public["a"]}", "{private["a"]}"]')


def test_without_a_public_subnet_a_cluster_needs_a_jump_host(vpc: Vpc, tmp_path: Path) -> None:
    said: list[str] = []
    private = vpc.subnet("a", NatGatewayId=vpc.nat_gateway(vpc.subnet("b")))
    with (
        opened(vpc, said) as target,
        pytest.raises(PreflightError, match=r"(?s)a public subnet for servers.*jump-host"),
    ):
        deployable(target, tmp_path / "example")
    assert any(f"no subnet of {vpc.id} is public" in line for line in said)
    with opened(vpc, **JUMP) as target:
        assert deployable(target, tmp_path / "example") == [private]


def test_a_single_host_skips_a_zone_without_its_type(lab: Lab, vpc: Vpc) -> None:
    public, _ = vpc.tiers("ef")
    no_launch: Answer = lambda call: REFUSE if call.action == "RunInstances" else None  # noqa: E731
    with scripted_aws(no_launch, lab.ec2.meta.endpoint_url) as aws:
        settings = settings_for(aws.url, aws_vpc=vpc.id)
        with (
            open_target(settings, progress=print) as target,
            pytest.raises(DeployError, match=REFUSE),
            launched(settings, AMI, ssh_user="admin", target=target, progress=print),
        ):
            pass
    *_, launch = (call for call in aws.calls if call.action == "RunInstances")
    assert launch.parameters["NetworkInterface.1.SubnetId"] == public["f"]


def test_terraform_gets_public_subnets_with_its_instance_types(vpc: Vpc, tmp_path: Path) -> None:
    public, private = vpc.tiers("ef")
    host = 'resource "aws_instance" "server" {\n subnet_id = var.subnet\n instance_type = var.size\n}\n'
    (tmp_path / "main.tf").write_text(f'variable "subnet" {{}}\nvariable "size" {{ default = "t3.small" }}\n{host}')
    example = Example.load(tmp_path)
    assert isinstance(example, TerraformExample)
    with opened(vpc) as target:
        values = Values(example, Module.read(tmp_path), settings_for(str(target.endpoint_url)), embedded=False)
        assert values.network(target) == {"subnet": public["f"]}
    with opened(vpc, **JUMP) as target:
        assert values.network(target) == {"subnet": private["f"]}, "as before: its hosts may have no public address"


# -- builds


def built_in(target: Target, folder: Path, syntax: str = "pkr.hcl", **settings: Any) -> dict[str, Any]:
    """Return the network in a run's copy of a template."""
    settings = {"instance_type": "t3.small", **settings}
    lines = "".join(f"{key} = {json.dumps(value)}\n" for key, value in settings.items())
    texts = {
        "pkr.hcl": f'source "amazon-ebs" "a" {{\n{lines}}}\nbuild {{\nsource "amazon-ebs.a" {{ name = "b" }}\n}}\n',
        "pkr.json": json.dumps({"source": {"amazon-ebs": {"a": settings}}, "build": {"sources": ["amazon-ebs.a"]}}),
        "json": json.dumps({"builders": [{"type": "amazon-ebs", **settings}]}),
    }
    (file := folder / f"node.{syntax}").write_text(texts[syntax])
    with Checked.of(Outline.read(file), Template(file), (1, 9, 5), target, ()).copy(Template(file)) as copy:
        (build,) = Outline.read(copy.path).builds
    return {key: build.value(key) for key in ("subnet_id", PUBLIC) if key in build.keys()}  # noqa: SIM118


@pytest.mark.parametrize("syntax", ["pkr.hcl", "pkr.json", "json"])
def test_a_build_gets_the_network_unless_it_names_one(syntax: str, lab: Lab, vpc: Vpc, tmp_path: Path) -> None:
    public, private = vpc.tiers("aef")
    inside = lab.ec2.create_security_group(GroupName="inside", Description="-", VpcId=vpc.id)["GroupId"]
    usual = {"subnet_id": public["a"], PUBLIC: "true"}
    cases: list[tuple[dict[str, Any], dict[str, Any]]] = [
        ({}, usual),
        ({"subnet_id": "", "vpc_id": ""}, usual),
        ({"vpc_id": vpc.id, "security_group_ids": [inside]}, usual),
        ({"availability_zone": f"{REGION}f"}, usual | {"subnet_id": public["f"]}),
        ({"availability_zone": f"{REGION}e"}, usual),
        ({"ssh_interface": "session_manager"}, {"subnet_id": private["a"], PUBLIC: "false"}),
        ({PUBLIC: False}, {"subnet_id": private["a"], PUBLIC: "false"}),
        ({"subnet_id": private["f"]}, {"subnet_id": private["f"]}),
        ({"subnet_filter": {"most_free": True}}, {}),
        ({"vpc_id": "vpc-another"}, {}),
        ({"security_group_id": lab.security_group("of the default VPC")}, {}),
    ]
    with opened(vpc) as target:
        for settings, expected in cases:
            assert built_in(target, tmp_path, syntax, **settings) == expected, settings


def test_a_build_without_a_public_subnet(lab: Lab, vpc: Vpc, tmp_path: Path) -> None:
    """Packer does not know the user's jump host, so a default VPC serves as before."""
    private = vpc.subnet("a", NatGatewayId=vpc.nat_gateway(vpc.subnet("b")))
    with opened(vpc, **JUMP) as target:
        assert built_in(target, tmp_path)["subnet_id"] in lab.subnets
        delete_default_vpc(lab.ec2)
        assert built_in(target, tmp_path, associate_public_ip_address=True) == {"subnet_id": private, PUBLIC: "false"}
