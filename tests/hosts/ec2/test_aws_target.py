"""The target `aws`, with the embedded EC2's endpoint in AWS's place: only its own options say that it is not AWS."""

import json
import logging
import re
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

import pytest
from support.eventually import eventually
from support.fakes.scripted_aws import scripted_aws
from support.labs.deploying import everything
from support.labs.pytest_runs import Project
from support.resources import resources, tags

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.runs.tags import EXPIRES_TAG
from nomad_testkit.targets.aws.policy import seen_calls

log = logging.getLogger(__name__)

ACCOUNT = "123456789012"
REGION = "us-east-1"

TESTS = """
import os
import pytest
from nomad_testkit.checks import NodesReady, RaftPeers

@pytest.mark.parametrize("half", [1, 2])
def test_it_works(nomad_cluster, nomad_target, half):
    nomad_cluster.require(RaftPeers(1), NodesReady(1))
    assert nomad_target.name == "aws"
    for host in nomad_cluster.hosts:
        assert host.address == host.instance.public_ip
        assert host.run("hostname").stdout.startswith("ip-172-31-")
    with nomad_cluster.submitted("bundled:web", count=1):
        pass
    print("cluster", nomad_cluster.run_id, "expires", nomad_cluster.expires)
"""
FOREVER = """
import threading
import pytest

@pytest.mark.parametrize("half", [1, 2])
def test_forever(nomad_cluster, half):
    threading.Event().wait(600)
"""


@pytest.fixture(scope="module")
def account(debian: LocalImage, own_image: LocalImage) -> Iterator[EmbeddedEc2]:
    """What stands in for an account: a cloud with an AMI of its own."""
    with EmbeddedEc2.start(region=REGION, images=[own_image, debian]) as cloud:
        yield cloud


@pytest.fixture(autouse=True)
def keys(account: EmbeddedEc2, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Credentials as a user has them, in the environment that pytest is started with."""
    for name, value in account.credentials.environment().items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "none"))
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "none"))


def options(cloud: EmbeddedEc2, ami: str, endpoint_url: str | None = None) -> list[str]:
    values = {
        "target": "aws",
        "region": REGION,
        "ami": ami,
        "aws-account": ACCOUNT,
        "aws-source-cidr": f"{cloud.machine_address}/32",
        "aws-endpoint-url": endpoint_url or cloud.endpoint_url,
    }
    return [word for name, value in values.items() for word in (f"--nomad-{name}", value)]


@contextmanager
def nothing_new(cloud: EmbeddedEc2) -> Iterator[None]:
    """See that what is in an account after the block was there before."""
    before = everything(cloud)
    yield
    assert everything(cloud) == before


def test_workers_share_a_cluster_beside_another_session_whose_cluster_is_kept_and_taken_down(
    account: EmbeddedEc2, own_image: LocalImage, project: Project
) -> None:
    project.write(TESTS)
    before = everything(account)
    with scripted_aws(upstream=account.endpoint_url) as api:
        arguments = options(account, own_image.image_id, api.url)
        shared = project.start("-n", "2", "-p", "no:cacheprovider", "-rA", "--nomad-aws-budget", "0.5", *arguments)
        kept = project.start(
            "-p", "no:cacheprovider", "-rA", "-k", "1", "--nomad-keep", "--nomad-aws-max-time", "3600", *arguments
        )
        assert kept.await_end() == 0, kept.text
        assert shared.await_end() == 0, shared.text
        for said in (
            rf"AWS preflight: account {ACCOUNT} in {REGION}, ",
            rf"as arn:aws:iam::{ACCOUNT}:user/nomad-testkit \(credentials: env\)",
            rf"VPC vpc-\w+, subnet-\w+ in {REGION}a, .*; the hosts admit {account.machine_address}/32",
            r"estimated cost: 1 x t3.micro \(servers\) x 0.0104, 1 x t3.small \(clients\) x 0.0208: 0.05 USD an hour, ",
            "0.05 USD in 1 h",
            "the quota L-1216C47A of vCPUs could not be read",
        ):
            assert re.search(said, kept.text), said
        assert "could not be simulated" not in kept.text
        assert "0.10 USD in 2 h" in shared.text

        # Both workers of the one session had the same cluster, and the other session another.
        (run_id,) = kept.deployed
        of_both = set(re.findall(r"cluster (\S+) expires", shared.text))
        assert len(of_both) == len(shared.deployed) == 1
        assert of_both != {run_id}
        assert len(re.findall(r"^PASSED", shared.text, re.MULTILINE)) == 2

        # What is kept bears both tags, whatever it is; and the state folder has what `down` needs, but no secret.
        ((expires,),) = (set(re.findall(r"expires (\S+)", kept.text)),)
        assert 3000 < (datetime.fromisoformat(expires) - datetime.now(UTC)).total_seconds() < 3600
        its = [one for these in resources(account.client).values() for one in these.values() if run_id in str(one)]
        assert len(its) > 12
        assert [one for one in its if tags(one).get(EXPIRES_TAG) != expires] == []
        assert project.remembered == [run_id]
        told = (project.state / "runs" / run_id / "run.json").read_text()
        assert json.loads(told)["target"]["account"] == ACCOUNT
        assert "AKIA" not in told + project.journal() + kept.text
        assert account.credentials.secret_access_key not in told + project.journal() + kept.text

        # Not through the proxy: a sweep also tries services that the policy need not allow.
        where = ("--region", REGION, "--endpoint-url", account.endpoint_url, "--aws-account", ACCOUNT)
        swept = project.start_module("nomad_testkit", "sweep", "--expired", *where)
        assert (swept.await_end(), swept.text.splitlines()[-1]) == (0, "there is nothing to destroy")
        down = project.start_module("nomad_testkit", "down", run_id)
        assert down.await_end() == 0, down.text
        assert f"{run_id} is destroyed" in down.text
    assert everything(account) == before
    assert (project.remembered, project.shared) == ([], [])
    # By the policy that is printed for it, nothing of this would have been refused.
    assert set(api.actions) - set(seen_calls("runs", "preflight")) == set()
    assert set(seen_calls("preflight")) - set(api.actions) <= {"iam:GetRole", "ec2:DescribeRegions"}


@pytest.mark.parametrize("workers", ["1", "2"])
def test_when_its_time_is_up_a_session_ends_and_nothing_stays(
    workers: str, account: EmbeddedEc2, own_image: LocalImage, project: Project
) -> None:
    """Before a cluster is ready that was to be kept, and while two workers use it."""
    limit = {"1": "4", "2": "30"}[workers]
    project.write(FOREVER)
    with nothing_new(account):
        run = project.start(
            *(("--nomad-keep",) if workers == "1" else ("-n", workers)),
            *("-p", "no:cacheprovider", "--nomad-aws-max-time", limit),
            *options(account, own_image.image_id),
        )
        assert run.await_end() == pytest.ExitCode.INTERRUPTED, run.text
    (run_id,) = run.deployed
    assert f"the time limit of {run_id} has passed" in run.text, run.text
    assert f"destroyed {run_id}" in run.text
    assert project.remembered == []


@pytest.mark.ci
def test_what_a_killed_session_left_is_swept_by_the_same_machine_and_by_another(
    account: EmbeddedEc2, own_image: LocalImage, project: Project
) -> None:
    project.write(FOREVER)
    where = ("--region", REGION, "--endpoint-url", account.endpoint_url, "--aws-account", ACCOUNT)
    with nothing_new(account):
        for sweep in (["sweep"], ["sweep", "--older-than", "1s", *where]):
            run = project.start("-p", "no:cacheprovider", *options(account, own_image.image_id))
            run.await_value("an instance", lambda: everything(account)["instance"] or None)
            run.kill()
            (run_id,) = run.deployed
            if sweep != ["sweep"]:  # another machine remembers nothing, and looks for what is older than that
                (project.state / "runs" / run_id).rename(project.folder / run_id)

            def said(command: list[str] = sweep) -> str:
                swept = project.start_module("nomad_testkit", *command)
                assert swept.await_end() == 0, swept.text
                return swept.text

            eventually(f"{run_id} to be old enough", said, re.compile(f"{run_id} is destroyed").search)


@pytest.mark.ci
def test_a_cluster_in_a_vpc_of_the_users_own(account: EmbeddedEc2, own_image: LocalImage, project: Project) -> None:
    ec2 = account.client("ec2")
    vpc = ec2.create_vpc(CidrBlock="10.30.0.0/16")["Vpc"]["VpcId"]
    for zone, block in (("a", "10.30.0.0/24"), ("b", "10.30.1.0/24")):
        subnet = ec2.create_subnet(VpcId=vpc, CidrBlock=block, AvailabilityZone=REGION + zone)["Subnet"]["SubnetId"]
        ec2.modify_subnet_attribute(SubnetId=subnet, MapPublicIpOnLaunch={"Value": True})

    def call(*arguments: str) -> tuple[int, str]:
        run = project.start_module("nomad_testkit", *arguments)
        return run.await_end(), run.text

    words = [word.replace("--nomad-", "--") for word in options(account, own_image.image_id)]
    with nothing_new(account):
        sizes = ("--servers", "1", "--clients", "2")
        status, text = call("up", "nomad-consul-colocated-cluster", "--name", "own", "--aws-vpc", vpc, *sizes, *words)
        assert status == 0, text
        status, text = call("check", "--name", "own")
        assert status == 0, text

        (acl,) = ec2.describe_network_acls(Filters=[{"Name": "vpc-id", "Values": [vpc]}])["NetworkAcls"]
        rule = {"NetworkAclId": acl["NetworkAclId"], "RuleNumber": 90, "Egress": False}
        match = {"Protocol": "6", "CidrBlock": "0.0.0.0/0", "PortRange": {"From": 4647, "To": 4647}}
        ec2.create_network_acl_entry(**rule, **match, RuleAction="deny")
        # One client is in the server's subnet, where no network ACL filters.
        seen = dict(call("reach", f"clients-{number}", "servers-0:4647", "--name", "own") for number in (0, 1))
        ec2.delete_network_acl_entry(**rule)
        assert "reaches servers-0:4647/tcp" in seen[0]
        why = f"rule 90 of {acl['NetworkAclId']} drops tcp 4647 in from clients-"
        assert why in seen[1].splitlines()[0]
        status, text = call("down", "own")
        assert status == 0, text
