"""The policy that `nomad-testkit iam-policy` prints suffices for a whole run, which needs each of its actions."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from support.fakes.aws_user import settings_for
from support.fakes.seen_calls import busy_example
from support.labs.api_lab import AMI, PUBLIC_KEY, Lab, cloud_lab, refused

from nomad_testkit.cluster.groups import group_activities
from nomad_testkit.cluster.missing_rules import missing_rules
from nomad_testkit.ec2.api import authorization
from nomad_testkit.ec2.api.policies import AccessRequest, Decision, evaluate
from nomad_testkit.errors import TestkitError
from nomad_testkit.examples.roles import Roles
from nomad_testkit.provision.apply import apply
from nomad_testkit.provision.modules.plan import instance_plan, plan
from nomad_testkit.provision.modules.survey import survey
from nomad_testkit.runs.journal import Journal
from nomad_testkit.runs.tags import RUN_TAG, tag_list
from nomad_testkit.sweep.destroy import sweep
from nomad_testkit.targets import open_target
from nomad_testkit.targets.aws.policy import policy_file
from nomad_testkit.targets.base import Target, instances
from nomad_testkit.wait import Deadline

POLICY = json.loads(policy_file().read_text())
RUN = "nt-20260101-00000a"
ROLES = Roles(("servers",), ("servers",), ("clients",))

pytestmark = [pytest.mark.ci, pytest.mark.usefixtures("aws_user")]


def without(sid: str, action: str) -> str:
    """Return the policy without an action of one statement."""
    less: dict[str, Any] = json.loads(json.dumps(POLICY))
    for statement in less["Statement"]:
        if statement["Sid"] == sid:
            statement["Action"].remove(action)
    less["Statement"] = [one for one in less["Statement"] if one["Action"]]
    return json.dumps(less)


@pytest.fixture
def lab(monkeypatch: pytest.MonkeyPatch) -> Iterator[Lab]:
    """A cloud whose instances end as soon as they are terminated."""
    with cloud_lab() as made:

        def terminate(instance_id: str, *, force: bool) -> None:
            threading.Thread(target=made.api.terminated, args=(instance_id, None)).start()

        monkeypatch.setattr(made.machines, "terminate", terminate)
        yield made


@pytest.fixture
def requests(monkeypatch: pytest.MonkeyPatch) -> list[AccessRequest]:
    """Everything for which the cloud has consulted a caller's policies."""
    found: list[AccessRequest] = []
    real = authorization.require_allowed

    def require_allowed(service: str, principal: Any, request: AccessRequest) -> None:
        found.append(request)
        real(service, principal, request)

    monkeypatch.setattr(authorization, "require_allowed", require_allowed)
    return found


@contextmanager
def deployed(lab: Lab, policy: str, folder: Path) -> Iterator[tuple[Target, Journal]]:
    """Check the account and create a cluster's resources, as a run does, by a user who has only this policy."""
    journal = Journal(folder / "journal.jsonl")
    example = busy_example(folder).replace(num_servers=1, num_clients=1)
    with pytest.MonkeyPatch.context() as patch:
        for name, value in lab.user(policy).items():
            patch.setenv(name.upper(), value)
        with open_target(settings_for(lab.ec2.meta.endpoint_url), progress=print) as target:
            planned = plan(
                example,
                run_id=RUN,
                region=target.region,
                placements=survey(example, target),
                public_key=PUBLIC_KEY,
                inbound_cidrs=target.inbound_cidrs,
            )
            target.check_capacity(planned.launches, progress=print)
            apply(planned, target.client, journal)
            yield target, journal


def inject_faults(lab: Lab, target: Target) -> None:
    """Make the calls of faults and operations."""
    ec2, autoscaling = target.client("ec2"), target.client("autoscaling")
    ids = [one.instance_id for one in instances(target.client, RUN)][:1]
    for call in (ec2.stop_instances, ec2.start_instances, ec2.reboot_instances):
        refused("DryRunOperation", call, InstanceIds=ids, DryRun=True)
    member = autoscaling.describe_auto_scaling_instances(InstanceIds=ids)["AutoScalingInstances"][0]
    group = {"AutoScalingGroupName": member["AutoScalingGroupName"]}
    autoscaling.set_instance_protection(**group, InstanceIds=ids, ProtectedFromScaleIn=True)
    autoscaling.resume_processes(**group)
    autoscaling.update_auto_scaling_group(**group, MinSize=0)
    lab.api.running(ids[0])
    autoscaling.terminate_instance_in_auto_scaling_group(InstanceId=ids[0], ShouldDecrementDesiredCapacity=True)


def leave_more(lab: Lab) -> None:
    """Create an AMI, an attached policy and a rule, for the sweep to remove, as Packer or a user may have left them."""
    image = lab.ec2.copy_image(SourceImageId=AMI, SourceRegion=lab.region, Name="packers")["ImageId"]
    (device,) = lab.ec2.describe_images(ImageIds=[image])["Images"][0]["BlockDeviceMappings"]
    lab.ec2.create_tags(Resources=[image, device["Ebs"]["SnapshotId"]], Tags=tag_list({RUN_TAG: RUN}))
    policy = lab.iam.create_policy(PolicyName="somebodys", PolicyDocument=json.dumps(POLICY))["Policy"]["Arn"]
    role = next(one["RoleName"] for one in lab.iam.list_roles()["Roles"] if one["RoleName"].endswith(RUN))
    lab.iam.attach_role_policy(RoleName=role, PolicyArn=policy)
    groups = lab.ec2.describe_security_groups(Filters=[{"Name": f"tag:{RUN_TAG}", "Values": [RUN]}])["SecurityGroups"]
    one, other = [group["GroupId"] for group in groups][:2]
    rule = {"IpProtocol": "-1", "UserIdGroupPairs": [{"GroupId": other}]}
    lab.ec2.authorize_security_group_ingress(GroupId=one, IpPermissions=[rule])


def test_a_whole_run_needs_exactly_this_policy(lab: Lab, requests: list[AccessRequest], tmp_path: Path) -> None:
    with deployed(lab, json.dumps(POLICY), tmp_path) as (target, journal):
        target.client("ec2").describe_regions()
        target.client("iam").get_role(RoleName=next(one.name for one in journal.left() if one.kind == "IAM role"))
        target.console(instances(target.client, RUN)[0])
        list(group_activities(target.client, RUN))
        assert missing_rules(target.client, RUN, ROLES) == []
        inject_faults(lab, target)
        image = instance_plan(
            run_id=RUN,
            network=target.network(),
            image_id=AMI,
            instance_type="t3.micro",
            public_key=PUBLIC_KEY,
            inbound_cidrs=target.inbound_cidrs,
        )
        apply(image, target.client, journal)
        leave_more(lab)
        sweep(target.client, RUN, journal, deadline=Deadline.after(60))

    def refused_by(policy: str, *actions: str) -> list[str]:
        asked = [one for one in requests if not actions or one.action in actions]
        return [one.action for one in asked if evaluate([policy], one) is not Decision.ALLOWED]

    assert refused_by(json.dumps(POLICY)) == []
    needless = [
        (statement["Sid"], action)
        for statement in POLICY["Statement"]
        for action in statement["Action"]
        if not refused_by(without(statement["Sid"], action), action)
    ]
    of_the_audit = ["autoscaling:DescribeLifecycleHooks"]
    not_embedded = ["pricing:GetProducts", "servicequotas:GetServiceQuota"]
    assert needless == [("Read", action) for action in (*of_the_audit, *not_embedded)]


@pytest.mark.parametrize(
    ("sid", "action"),
    [
        ("InVpc", "ec2:CreateSecurityGroup"),
        ("LaunchWhatTheTemplateSays", "ec2:RunInstances"),
        ("PassRole", "iam:PassRole"),
        ("TagWhenCreated", "ec2:CreateTags"),
    ],
)
def test_a_run_without_a_permission_fails_and_names_it(lab: Lab, tmp_path: Path, sid: str, action: str) -> None:
    said = f"(the permission|not authorized to perform:) {action} on"
    with pytest.raises(TestkitError, match=said), deployed(lab, without(sid, action), tmp_path):
        pass
