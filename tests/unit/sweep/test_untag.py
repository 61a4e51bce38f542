"""What a run has only adopted loses the run's tags, since a later sweep would delete it."""

import json
from unittest.mock import Mock

import pytest
from botocore.exceptions import ClientError
from support.fakes.faulty_api import refusal
from support.fakes.moto_account import RUN, moto_account, security_group, tag_list

from nomad_testkit.runs.tags import EXPIRES_TAG, RUN_TAG
from nomad_testkit.sweep.untag import untag

pytestmark = pytest.mark.ci

TAGS = {RUN_TAG: RUN, EXPIRES_TAG: "2027-01-01T00:00:00Z", "Team": "web"}
LISTED = tag_list(TAGS)
ARN = "arn:aws:{}:us-east-1:123456789012:{}".format


def of_ec2(client):
    group = security_group(client, "old", TAGS)
    return group, "", lambda: client("ec2").describe_security_groups(GroupIds=[group])["SecurityGroups"][0]["Tags"]


def of_policy(client):
    document = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]}
    arn = client("iam").create_policy(PolicyName="old", PolicyDocument=json.dumps(document), Tags=LISTED)["Policy"][
        "Arn"
    ]
    return arn, arn, lambda: client("iam").list_policy_tags(PolicyArn=arn)["Tags"]


def of_role(client):
    role = client("iam").create_role(RoleName="old", Path="/team/", AssumeRolePolicyDocument="{}", Tags=LISTED)["Role"]
    return "old", role["Arn"], lambda: client("iam").list_role_tags(RoleName="old")["Tags"]


def of_parameter(client):
    client("ssm").put_parameter(Name="/team/old", Type="String", Value="old", Tags=LISTED)
    which = {"ResourceType": "Parameter", "ResourceId": "/team/old"}
    return (
        "/team/old",
        ARN("ssm", "parameter/team/old"),
        lambda: client("ssm").list_tags_for_resource(**which)["TagList"],
    )


def of_queue(client):
    url = client("sqs").create_queue(QueueName="old", tags=TAGS)["QueueUrl"]
    return url, ARN("sqs", "old"), lambda: tag_list(client("sqs").list_queue_tags(QueueUrl=url)["Tags"])


def of_target_group(client):
    made = client("elbv2").create_target_group(Name="old", TargetType="lambda", Tags=LISTED)
    arn = made["TargetGroups"][0]["TargetGroupArn"]
    return arn, arn, lambda: client("elbv2").describe_tags(ResourceArns=[arn])["TagDescriptions"][0]["Tags"]


def of_classic_balancer(client):
    elb, listener = client("elb"), {"Protocol": "tcp", "LoadBalancerPort": 80, "InstancePort": 80}
    elb.create_load_balancer(
        LoadBalancerName="old", Listeners=[listener], AvailabilityZones=["us-east-1a"], Tags=LISTED
    )
    arn = ARN("elasticloadbalancing", "loadbalancer/old")
    return "old", arn, lambda: elb.describe_tags(LoadBalancerNames=["old"])["TagDescriptions"][0]["Tags"]


@pytest.mark.parametrize(
    "create", [of_ec2, of_policy, of_role, of_parameter, of_queue, of_target_group, of_classic_balancer]
)
def test_only_the_runs_tags_are_removed(create, monkeypatch):
    with moto_account(monkeypatch) as client:
        resource_id, arn, tags = create(client)
        assert len(tags()) == len(TAGS)
        untag(client, resource_id, arn)
        assert tags() == tag_list({"Team": "web"})


def test_a_refusal_is_raised_and_a_missing_resource_is_none():
    ec2 = Mock()
    ec2.delete_tags.side_effect = [refusal("InvalidGroup.NotFound", "gone"), refusal("UnauthorizedOperation", "no")]
    untag(lambda _: ec2, "sg-1", "")
    with pytest.raises(ClientError, match="UnauthorizedOperation"):
        untag(lambda _: ec2, "sg-1", "")
