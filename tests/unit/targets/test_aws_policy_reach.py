"""The IAM policies change only a run's resources, with the exceptions in the table of examples/nightly/README.md."""

import json
import re
from collections.abc import Iterator
from fnmatch import fnmatch
from typing import Any

import pytest
from support.labs.api_lab import AMI, Lab, cloud_lab, refused

from nomad_testkit.ec2.api.policies import AccessRequest, Decision, evaluate
from nomad_testkit.runs.tags import RUN_TAG, tag_list, tag_specification
from nomad_testkit.targets.aws.policy import Besides, policy_file, policy_text

RUN, DENIED = "nt-20260101-abcdef", "UnauthorizedOperation"
NAMES = ("production", "shop-nt-web", f"shop-{RUN}", "packer_1", "nomad-testkit-state-1")
REQUEST = {
    f"aws:RequestTag/{RUN_TAG}": [RUN],
    "aws:TagKeys": [RUN_TAG],
    "ec2:Attribute/Description": ["new"],
    "ec2:LaunchTemplate": ["arn:aws:ec2:us-east-1:123456789012:launch-template/lt-1"],
    "iam:AWSServiceName": ["autoscaling.amazonaws.com"],
    "iam:PassedToService": ["ec2.amazonaws.com"],
}
"""The condition keys that a caller can choose, with the values that the policies ask for."""
SET_BY_AWS = {f"aws:ResourceTag/{RUN_TAG}", "aws:ResourceTag/Name", "ec2:CreateAction"}
CREATES = {
    "CreateAutoScalingGroup": ("autoScalingGroupName/",),
    "CreateBucket": ("",),
    "CreateImage": ("image/", "snapshot/"),
    "CreateInstanceProfile": ("instance-profile/",),
    "CreateKeyPair": ("key-pair/",),
    "CreateLaunchTemplate": ("launch-template/",),
    "CreateRole": ("role/",),
    "CreateSecurityGroup": ("security-group/",),
    "ImportKeyPair": ("key-pair/",),
    "RunInstances": ("instance/", "volume/"),
}
"""The resources of an action that are always new."""


def bystanders(action: str) -> Iterator[str]:
    """Yield ARNs of each kind of existing resource that an action changes, by the Service Authorization Reference."""
    # Imported here: `pytest -m colocated` collects this file where only the package is installed.
    from policy_sentry.querying.actions import get_action_data

    service, call = action.split(":")
    for row in get_action_data(service, call)[service]:
        if row["access_level"] not in ("Read", "List"):
            arn = row["resource_arn_format"].replace("${Partition}", "aws")
            if not arn.rpartition(":")[2].startswith(CREATES.get(call, ())):
                yield from (re.sub(r"\$\{\w+\}", name, arn) for name in NAMES)


def listed(policy: str) -> dict[str, tuple[list[str], list[str]]]:
    """Return the actions and the patterns of resources in the README's exceptions, by statement."""
    table = policy_file().with_name("README.md").read_text().partition("### Exceptions")[2]
    rows = [line.split("|")[1:] for line in table.splitlines() if line.startswith("|") and policy in line.split("|")[1]]
    return {row[1].strip(" `"): (re.findall("`(.+?)`", row[2]), re.findall("`(.+?)`", row[3])) for row in rows}


@pytest.mark.parametrize("besides", [None, "packer", "terraform"])
def test_a_resource_without_the_tag_is_denied_or_a_listed_exception(besides: Besides | None) -> None:
    exceptions, found = listed(besides or "base"), dict[str, tuple[set[str], set[str]]]()
    for statement in json.loads(policy_text(besides))["Statement"]:
        sid, alone = statement["Sid"], json.dumps({"Statement": statement})
        keys = {key for operator in statement.get("Condition", {}).values() for key in operator}
        assert keys <= REQUEST.keys() | SET_BY_AWS, "an unknown condition would pass for a denial"
        patterns = exceptions.get(sid, ([], []))[1]
        for action in statement["Action"]:
            for arn in bystanders(action):
                if evaluate([alone], AccessRequest(action, arn, REQUEST)) is Decision.ALLOWED:
                    actions, resources = found.setdefault(sid, (set(), set()))
                    actions.add(action.partition(":")[2])
                    resources.add(next((one for one in patterns if fnmatch(arn.rpartition(":")[2], one)), arn))
    assert found == {sid: (set(actions), set(patterns)) for sid, (actions, patterns) in exceptions.items()}


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with cloud_lab() as made:
        yield made


def without_old_packer() -> str:
    policy = json.loads(policy_text("packer"))
    return json.dumps({**policy, "Statement": [one for one in policy["Statement"] if "OldPacker" not in one["Sid"]]})


@pytest.mark.parametrize("old", [True, False], ids=["Packer 1.6.6", "plugin 1.0.2"])
def test_packer_can_build_an_ordinary_template(lab: Lab, old: bool) -> None:
    """The calls follow the steps of the builder amazon-ebs; tests/hosts/ami has the real program."""
    name, tags = f"packer_{old}", {"Name": "Packer Builder", RUN_TAG: RUN}
    ec2 = lab.client("ec2", **lab.user(policy_text("packer") if old else without_old_packer(), name=name))

    def tagged(*kinds: str) -> dict[str, Any]:
        specifications = [tag_specification(kind, tags) for kind in kinds if not old or kind in ("instance", "volume")]
        return {"TagSpecifications": specifications} if specifications else {}

    ec2.describe_vpcs()
    ec2.describe_subnets()
    ec2.create_key_pair(KeyName=name, **tagged("key-pair"))
    group = ec2.create_security_group(GroupName=name, Description=name, **tagged("security-group"))["GroupId"]
    ec2.authorize_security_group_ingress(GroupId=group, IpProtocol="tcp", FromPort=22, ToPort=22, CidrIp="10.0.0.0/8")
    launch = {"ImageId": AMI, "InstanceType": "t3.micro", "MinCount": 1, "MaxCount": 1, "KeyName": name}
    refused(DENIED, ec2.run_instances, **launch, TagSpecifications=[tag_specification("instance", {"Name": "x"})])
    launch |= {"SecurityGroupIds": [group], **tagged("instance", "volume", "network-interface")}
    instance = ec2.run_instances(**launch)["Instances"][0]["InstanceId"]
    lab.api.running(instance)
    ec2.stop_instances(InstanceIds=[instance])
    lab.halted(instance)
    refused(
        "DryRunOperation", ec2.modify_instance_attribute, InstanceId=instance, EnaSupport={"Value": True}, DryRun=True
    )
    image = ec2.create_image(InstanceId=instance, Name=name, **tagged("image", "snapshot"))["ImageId"]
    snapshot = ec2.describe_images(ImageIds=[image])["Images"][0]["BlockDeviceMappings"][0]["Ebs"]["SnapshotId"]
    ec2.modify_image_attribute(ImageId=image, Description={"Value": "ours"})
    ec2.create_tags(Resources=[image, snapshot], Tags=tag_list(tags))
    ec2.create_tags(Resources=[snapshot], Tags=tag_list({"Name": "snapshot"}))
    ec2.terminate_instances(InstanceIds=[instance])
    lab.api.terminated(instance, None)
    ec2.delete_security_group(GroupId=group)
    ec2.delete_key_pair(KeyName=name)


def test_the_exceptions_end_where_the_readme_says(lab: Lab) -> None:
    key = lab.user(*map(policy_text, (None, "packer", "terraform")))
    ec2, own = lab.client("ec2", **key), tag_list({RUN_TAG: RUN})
    image = lab.ec2.copy_image(SourceImageId=AMI, SourceRegion=lab.region, Name="production")["ImageId"]
    group, instance = lab.security_group("production"), lab.running()
    refused(DENIED, ec2.modify_image_attribute, ImageId=image, LaunchPermission={"Add": [{"Group": "all"}]})
    refused(DENIED, ec2.create_tags, Resources=[instance], Tags=[*own, *tag_list({"auto-join": "other"})])
    lab.ec2.create_tags(Resources=[image, group], Tags=tag_list({"Name": "production"}))
    refused(DENIED, ec2.create_tags, Resources=[image], Tags=own)
    refused(DENIED, ec2.modify_image_attribute, ImageId=image, Description={"Value": "ours"})
    refused(DENIED, ec2.delete_security_group, GroupId=group)


def test_a_state_can_be_kept_only_in_a_bucket_of_its_name(lab: Lab) -> None:
    s3 = lab.client("s3", **lab.user(policy_text("terraform"), name="terraform"))
    refused("AccessDenied", s3.create_bucket, Bucket="production-state")
    bucket = {"Bucket": f"nomad-testkit-state-{RUN}"}
    s3.create_bucket(**bucket)
    s3.put_bucket_tagging(**bucket, Tagging={"TagSet": tag_list({RUN_TAG: RUN})})
    assert s3.get_bucket_tagging(**bucket)["TagSet"] == tag_list({RUN_TAG: RUN})
    s3.put_object(**bucket, Key="state", Body=b"{}")
    assert s3.list_objects_v2(**bucket)["KeyCount"] == 1
    assert s3.get_object(**bucket, Key="state")["Body"].read() == b"{}"
    s3.delete_object(**bucket, Key="state")
    s3.delete_bucket(**bucket)
