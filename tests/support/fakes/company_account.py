"""An account as companies set it up: logins by SSO, no default VPC, and public and private subnets."""

import hashlib
import json
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.targets.aws.policy import policy_file
from support.fakes.aws_user import ACCOUNT, REGION
from support.fakes.local_server import QuietHandler, serving

Client = Callable[[str], Any]
ROLE = f"arn:aws:iam::{ACCOUNT}:role/Tester"
START_URL = "https://example.com/start"
SSO = f"""
[profile test]
sso_session = team
sso_account_id = {ACCOUNT}
sso_role_name = Tester
region = {REGION}
[sso-session team]
sso_start_url = {START_URL}
sso_region = {REGION}
sso_registration_scopes = sso:account:access
"""
"""What `aws configure sso` writes."""


class Vpc:
    """A VPC with an internet gateway, to which a test adds subnets."""

    def __init__(self, ec2: Any) -> None:
        self.ec2, self._count = ec2, 0
        self.id: str = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
        self.gateway: str = ec2.create_internet_gateway()["InternetGateway"]["InternetGatewayId"]
        ec2.attach_internet_gateway(InternetGatewayId=self.gateway, VpcId=self.id)

    def subnet(self, zone: str, **route: str) -> str:
        """Create a subnet in a zone such as "a", with a table of its own if it has a default route."""
        self._count += 1
        where = {"VpcId": self.id, "CidrBlock": f"10.0.{self._count}.0/24", "AvailabilityZone": REGION + zone}
        name: str = self.ec2.create_subnet(**where)["Subnet"]["SubnetId"]
        if route:
            table = self.ec2.create_route_table(VpcId=self.id)["RouteTable"]["RouteTableId"]
            self.ec2.create_route(RouteTableId=table, DestinationCidrBlock="0.0.0.0/0", **route)
            self.ec2.associate_route_table(RouteTableId=table, SubnetId=name)
        return name

    def nat_gateway(self, subnet: str) -> str:
        """Create a NAT gateway, which takes an address of its subnet."""
        address = self.ec2.allocate_address()["AllocationId"]
        return str(self.ec2.create_nat_gateway(SubnetId=subnet, AllocationId=address)["NatGateway"]["NatGatewayId"])

    def tiers(self, zones: str) -> tuple[dict[str, str], dict[str, str]]:
        """Create a public and a private subnet in each zone, as terraform-aws-modules/vpc does; return them by zone."""
        public = {zone: self.subnet(zone, GatewayId=self.gateway) for zone in zones}
        return public, {zone: self.subnet(zone, NatGatewayId=self.nat_gateway(public[zone])) for zone in zones}


def delete_default_vpc(ec2: Any) -> None:
    """Delete the default VPC, as landing zones do."""
    (vpc,) = (one["VpcId"] for one in ec2.describe_vpcs()["Vpcs"] if one["IsDefault"])
    for subnet in ec2.describe_subnets(Filters=[{"Name": "vpc-id", "Values": [vpc]}])["Subnets"]:
        ec2.delete_subnet(SubnetId=subnet["SubnetId"])
    attached = [{"Name": "attachment.vpc-id", "Values": [vpc]}]
    for gateway in ec2.describe_internet_gateways(Filters=attached)["InternetGateways"]:
        ec2.detach_internet_gateway(InternetGatewayId=gateway["InternetGatewayId"], VpcId=vpc)
    ec2.delete_vpc(VpcId=vpc)


def create_role(client: Client, policies: Sequence[str] = ()) -> None:
    """Create `ROLE`, by default with the bundled policies for deployments and builds."""
    trust = {"Effect": "Allow", "Action": "sts:*", "Principal": {"AWS": "*"}}
    document = json.dumps({"Version": "2012-10-17", "Statement": [trust]})
    client("iam").create_role(RoleName="Tester", AssumeRolePolicyDocument=document)
    for number, text in enumerate(policies or [policy_file().read_text(), policy_file("packer").read_text()]):
        client("iam").put_role_policy(RoleName="Tester", PolicyName=f"policy-{number}", PolicyDocument=text)


@dataclass
class Portal:
    """The SSO portal, which issues sessions of `ROLE`. The API refuses them after `seconds`."""

    sts: Any
    seconds: int
    issued: list[dict[str, Any]] = field(default_factory=list)

    def issue(self) -> dict[str, Any]:
        """Return a new session, as AssumeRole does."""

        def shorten(params: dict[str, Any], **_: Any) -> None:  # botocore refuses less than 15 minutes
            params["body"]["DurationSeconds"] = self.seconds

        self.sts.meta.events.register("before-call.sts.AssumeRole", shorten, unique_id="shorten")
        keys: dict[str, Any] = self.sts.assume_role(RoleArn=ROLE, RoleSessionName="user")["Credentials"]
        self.issued.append(keys)
        return keys


@contextmanager
def logged_in(client: Client, home: Path, monkeypatch: pytest.MonkeyPatch, seconds: int = 3600) -> Iterator[Portal]:
    """Be a user who has nothing but the profile `SSO`, after `aws sso login`."""
    portal = Portal(client("sts"), seconds)

    class Handler(QuietHandler):
        def do_GET(self) -> None:
            keys = portal.issue()
            given = {name[0].lower() + name[1:]: value for name, value in keys.items()}
            given["expiration"] = int(keys["Expiration"].timestamp() * 1000)
            self.answer(200, json.dumps({"roleCredentials": given}).encode())

    cache = home / ".aws" / "sso" / "cache"
    cache.mkdir(parents=True)
    token = {"startUrl": START_URL, "region": REGION, "accessToken": "nobodys", "expiresAt": "2099-01-01T00:00:00Z"}
    for name in ("team", START_URL):  # a legacy profile has no session
        (cache / f"{hashlib.sha1(name.encode(), usedforsecurity=False).hexdigest()}.json").write_text(json.dumps(token))
    (home / ".aws" / "config").write_text(SSO)
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    with serving(Handler) as port:
        monkeypatch.setenv("HOME", str(home))
        # botocore has computed this path when it was imported.
        monkeypatch.setattr("botocore.credentials.SSOProvider._SSO_TOKEN_CACHE_DIR", str(cache))
        monkeypatch.setattr("botocore.tokens.SSOTokenProvider._SSO_TOKEN_CACHE_DIR", str(cache))
        monkeypatch.setenv("AWS_PROFILE", "test")
        monkeypatch.setenv("AWS_ENDPOINT_URL_SSO", f"http://127.0.0.1:{port}")
        monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        yield portal
