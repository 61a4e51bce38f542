"""The main job and a whole night on the target `aws`, with an embedded EC2 that is set up like a company's account.

moto has the offerings of a real account, in which us-east-1e has no t3.
"""

import os
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from support.fakes.aws_user import ACCOUNT, REGION, settings_for
from support.fakes.company_account import Vpc, create_role, delete_default_vpc, logged_in
from support.labs.deploying import everything
from support.labs.pytest_runs import Project

from nomad_testkit.amis.build import default_template, launched
from nomad_testkit.downloads.agents import get_agents
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.settings import Settings
from nomad_testkit.ssh.keys import write_key_pair
from nomad_testkit.targets import open_target
from nomad_testkit.targets.base import find_instances
from nomad_testkit.targets.embedded import image_builder

SECONDS = 3600


@dataclass
class Company:
    """Its account, the VPC for tests, and an AMI with the agents."""

    cloud: EmbeddedEc2
    vpc: Vpc
    ami: str

    def lay_out(self, zones: str) -> None:
        """Create the subnets. The embedded EC2 would deliver to private ones too, so a network ACL closes these."""
        ec2, (_, private) = self.vpc.ec2, self.vpc.tiers(zones)
        (usual,) = ec2.describe_network_acls(Filters=[{"Name": "vpc-id", "Values": [self.vpc.id]}])["NetworkAcls"]
        closed = ec2.create_network_acl(VpcId=self.vpc.id)["NetworkAcl"]["NetworkAclId"]
        for link in (one for one in usual["Associations"] if one["SubnetId"] in private.values()):
            ec2.replace_network_acl_association(AssociationId=link["NetworkAclAssociationId"], NetworkAclId=closed)

    def used_zones(self) -> set[str]:
        """Return the zones of all instances so far: the embedded EC2 launches any type anywhere."""
        return {one["Placement"]["AvailabilityZone"][-1] for one in find_instances(self.vpc.ec2).values()}


@pytest.fixture
def company(
    nomad_settings: Settings, project: Project, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Company]:
    """The user has logged in by SSO, to a role with the bundled policies; the project names the account and VPC."""
    base = image_builder.base(Cache(), print)
    own = image_builder.agents_image(
        Cache(), base, get_agents(nomad_settings, progress=print), region=REGION, progress=print
    )
    monkeypatch.setenv("NOMAD_TESTKIT_CACHE", str(Cache().root))  # the user gets another home
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(project.state))
    with EmbeddedEc2.start(region=REGION, images=[own, base]) as cloud:
        delete_default_vpc(cloud.client("ec2"))
        vpc = Vpc(cloud.client("ec2"))
        create_role(cloud.client)
        settings = {"target": "aws", "aws_account": ACCOUNT, "aws_vpc": vpc.id, "timeout": 900}
        settings |= {"aws_source_cidr": f"{cloud.machine_address}/32"}
        project.write("[pytest]\n" + "".join(f"nomad_{key} = {one}\n" for key, one in settings.items()), "pytest.ini")
        project.write("", "conftest.py")
        with logged_in(cloud.client, tmp_path / "home", monkeypatch):
            monkeypatch.setenv("AWS_ENDPOINT_URL", cloud.endpoint_url)
            yield Company(cloud, vpc, own.image_id)


@pytest.mark.parametrize("topology", ["colocated", "separate"])
def test_the_main_job(topology: str, company: Company, project: Project) -> None:
    company.lay_out("abce")
    before = everything(company.cloud)
    suite = ("--pyargs", "nomad_testkit.suite", "-m", topology, "-rs")
    status, text = project.run(*suite, "--nomad-ami", company.ami, within=SECONDS)
    print(text)
    assert status == 0
    assert company.used_zones() == set("abc")
    assert everything(company.cloud) == before


def test_two_nights(company: Company, project: Project) -> None:
    """The first zone lacks the instance types. The second night also compares its cluster with the first."""
    company.lay_out("ef")
    shutil.copytree(default_template(), project.folder / "packer")
    what = ("--infrastructure=nomad-consul-colocated-cluster", "--template=packer", "--servers=1", "--clients=1")
    for _ in range(2):
        run = project.start_module("nomad_testkit", "nightly", *what)
        status = run.await_end(SECONDS)
        print(run.text)
        assert status == 0
    assert company.used_zones() == {"f"}
    assert not everything(company.cloud)["instance"]


def test_a_single_host_is_reached_by_the_jump_host(
    company: Company, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As in the suite `ami`. No subnet is public, and the host admits only the VPC."""
    ec2, key = company.vpc.ec2, tmp_path / "key"
    subnet = company.vpc.subnet("a")
    ec2.import_key_pair(KeyName="gate", PublicKeyMaterial=write_key_pair(key))
    group = ec2.create_security_group(GroupName="gate", Description="-", VpcId=company.vpc.id)["GroupId"]
    ec2.authorize_security_group_ingress(GroupId=group, IpProtocol="tcp", FromPort=22, ToPort=22, CidrIp="0.0.0.0/0")
    interface = {"DeviceIndex": 0, "SubnetId": subnet, "Groups": [group], "AssociatePublicIpAddress": True}
    request = {"ImageId": company.ami, "KeyName": "gate", "MinCount": 1, "MaxCount": 1}
    ids = [ec2.run_instances(**request, NetworkInterfaces=[interface])["Instances"][0]["InstanceId"]]
    ec2.get_waiter("instance_status_ok").wait(InstanceIds=ids, WaiterConfig={"Delay": 1, "MaxAttempts": 300})
    (gate,) = find_instances(ec2, ids=ids).values()
    # OpenSSH finds the user's configuration by the password database, so a wrapper has to give it.
    options = f"-i {key} -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"
    (wrapper := tmp_path / "ssh").write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} {options} "$@"\n')
    wrapper.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    way = {"aws_jump_host": f"admin@{gate['PublicIpAddress']}", "aws_source_cidr": "10.0.0.0/16"}
    settings = settings_for(company.cloud.endpoint_url, aws_vpc=company.vpc.id, **way)
    with (
        open_target(settings, progress=print) as target,
        launched(settings, company.ami, ssh_user="admin", target=target, progress=print) as host,
    ):
        assert host.run("echo $SSH_CLIENT").stdout.split()[0] == gate["PrivateIpAddress"]
