"""The Resource Groups Tagging API of the embedded cloud, and sweeps there, where deletions need AWS's order."""

import json
import threading
from functools import cache
from typing import Any, cast
from unittest.mock import Mock

import pytest
from support.fakes.moto_account import RUN, RUN_TAG
from support.fakes.terraform_leftovers import Leftovers, contents
from support.labs.api_lab import AMI, PUBLIC_KEY, Lab

from nomad_testkit.errors import TeardownError
from nomad_testkit.sweep.destroy import sweep
from nomad_testkit.sweep.tag_search import Scope
from nomad_testkit.targets.aws.policy import policy_file
from nomad_testkit.wait import Deadline

pytestmark = pytest.mark.ci


@pytest.fixture
def left(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> Leftovers:
    def terminate(instance_id: str, *, force: bool) -> None:
        threading.Thread(target=lab.api.terminated, args=(instance_id, None)).start()

    monkeypatch.setattr(lab.machines, "terminate", terminate)
    monkeypatch.setattr("nomad_testkit.sweep.destroy.INTERVAL", 0.01)
    return Leftovers(cache(lab.client), RUN, AMI)


def swept(left: Leftovers) -> list[str]:
    return sweep(left.client, RUN, None, deadline=Deadline.after(60), scope=Scope.SERVICES)


def indexed(left: Leftovers) -> set[str]:
    """List the types of the run's resources in the index."""
    pages = left.client("resourcegroupstaggingapi").get_paginator("get_resources")
    found = pages.paginate(TagFilters=[{"Key": RUN_TAG, "Values": [RUN]}], ResourcesPerPage=10)
    arns = (arn.split(":") for arn in found.search("ResourceTagMappingList[].ResourceARN"))
    return {f"{arn[2]}:{arn[5].partition('/')[0]}" for arn in arns}


def test_the_index_shows_what_terraform_leaves_and_a_sweep_deletes_it(lab: Lab, left: Leftovers) -> None:
    lab.api.balancers().proxy = cast("Any", lambda: Mock(exited=False, results=lambda pool: {}))
    before = contents(left.client)
    left.everything()
    (default,) = left.ec2.describe_security_groups(GroupNames=["default"])["SecurityGroups"][:1]
    left.ec2.authorize_security_group_ingress(
        GroupId=default["GroupId"],
        IpPermissions=[{"IpProtocol": "-1", "IpRanges": [{"CidrIp": "192.0.2.0/24"}]}],
        TagSpecifications=[{"ResourceType": "security-group-rule", "Tags": left.tags}],
    )
    types = {
        "ec2": "dhcp-options egress-only-internet-gateway elastic-ip internet-gateway launch-template natgateway "
        "network-acl network-interface route-table security-group security-group-rule subnet vpc vpc-endpoint",
        "elasticloadbalancing": "listener loadbalancer targetgroup",
        "iam": "instance-profile policy",
        "sqs": left.name,
        "sns": left.name,
        "logs": "log-group",
        "ssm": "parameter",
        "cloudwatch": "alarm",
    }
    assert indexed(left) == {f"{service}:{name}" for service, names in types.items() for name in names.split()}
    swept(left)
    assert contents(left.client) == before
    assert "ec2:security-group-rule" not in indexed(left)


def test_the_index_shows_kinds_that_a_sweep_only_lists(left: Leftovers) -> None:
    client, tags = left.client, left.tags
    zone = client("route53").create_hosted_zone(Name="nomad.test", CallerReference="1")["HostedZone"]["Id"]
    client("route53").change_tags_for_resource(ResourceType="hostedzone", ResourceId=zone.split("/")[-1], AddTags=tags)
    client("ecr").create_repository(repositoryName="web", tags=tags)
    client("events").put_rule(Name="web", ScheduleExpression="rate(1 day)", Tags=tags)
    client("s3").create_bucket(Bucket="state")
    client("s3").put_bucket_tagging(Bucket="state", Tagging={"TagSet": tags})
    marked = [{"ResourceType": "placement-group", "Tags": tags}]
    left.ec2.create_placement_group(GroupName="web", Strategy="spread", TagSpecifications=marked)
    with pytest.raises(TeardownError) as caught:
        swept(left)
    lines = [line for line in str(caught.value).splitlines() if line.endswith(": sweep does not delete this kind")]
    assert sorted(line.split(":")[2] for line in lines) == ["ec2", "ecr", "events", "route53", "s3"]


def test_a_sweep_does_not_wait_for_a_network_that_a_foreign_host_uses(
    lab: Lab, left: Leftovers, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("nomad_testkit.sweep.destroy.PATIENCE", 0.0)
    vpc, subnets, group = left.network()
    host = lab.running(SubnetId=subnets[0], SecurityGroupIds=[group])
    with pytest.raises(TeardownError) as caught:
        swept(left)
    assert str(caught.value).count(f"it is used by instance {host}") == 2
    assert f"  - VPC arn:aws:ec2:us-east-1:123456789012:vpc/{vpc}\n" in str(caught.value)
    assert "last seen" not in str(caught.value)
    assert lab.state(host) == "running"


def test_a_teardown_without_the_index_deletes_what_it_finds_and_fails(lab: Lab, left: Leftovers) -> None:
    denial = {"Statement": [{"Effect": "Deny", "Action": "tag:GetResources", "Resource": "*"}]}
    user: dict[str, Any] = lab.user(policy_file().read_text(), json.dumps({"Version": "2012-10-17", **denial}))
    marked = [{"ResourceType": "key-pair", "Tags": left.tags}]
    left.ec2.import_key_pair(KeyName="web", PublicKeyMaterial=PUBLIC_KEY, TagSpecifications=marked)
    with pytest.raises(TeardownError, match="not authorized to perform: tag:GetResources"):
        sweep(lambda name: lab.client(name, **user), RUN, None, deadline=Deadline.after(60))
    assert left.ec2.describe_key_pairs()["KeyPairs"] == []
