"""Whole runs make exactly the recorded calls, from which the least IAM policy is made."""

import json
from pathlib import Path
from typing import Any

import pytest
from support.fakes.seen_calls import busy_example, note_calls
from support.labs.deploying import Deploy

from nomad_testkit import Example
from nomad_testkit.amis.build import launched
from nomad_testkit.cluster.groups import group_activities
from nomad_testkit.deployment import evidence
from nomad_testkit.faults import Faults
from nomad_testkit.operations import scale
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import RUN_TAG
from nomad_testkit.settings import Settings
from nomad_testkit.targets.aws.policy import seen_calls
from nomad_testkit.targets.embedded.target import EmbeddedTarget

pytestmark = pytest.mark.destructive

COLOCATED, SEPARATE = "nomad-consul-colocated-cluster", "nomad-consul-separate-cluster"
OFTEN = {"Delay": 1, "MaxAttempts": 120}
POLICY = {
    "Version": "2012-10-17",
    "Statement": [{"Effect": "Allow", "Action": "ec2:DescribeTags", "Resource": "*"}],
}


def security_groups(ec2: Any, run_id: str) -> list[dict[str, Any]]:
    groups = ec2.describe_security_groups(Filters=[{"Name": f"tag:{RUN_TAG}", "Values": [run_id]}])["SecurityGroups"]
    return sorted(groups, key=lambda group: str(group["GroupName"]), reverse=True)


def test_whole_runs_make_the_recorded_calls(
    deploy: Deploy,
    nomad_settings: Settings,
    nomad_target: EmbeddedTarget,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    iam, ec2 = nomad_target.ec2.client("iam"), nomad_target.ec2.client("ec2")
    policy = iam.create_policy(PolicyName="somebodys", PolicyDocument=json.dumps(POLICY))["Policy"]["Arn"]
    calls = note_calls(nomad_target, monkeypatch)
    with deploy(busy_example(tmp_path).replace(num_servers=1, num_clients=0)) as cluster:
        names = [one["RoleName"] for one in iam.list_roles()["Roles"]]
        (role,) = [name for name in names if name.endswith(f"-server-{cluster.run_id}")]
        iam.attach_role_policy(RoleName=role, PolicyArn=policy)  # by hand, not by the run
        # So is a rule between two groups of the run, which the sweep has to revoke first.
        servers, clients = (one["GroupId"] for one in security_groups(ec2, cluster.run_id))
        ec2.authorize_security_group_ingress(
            GroupId=servers, IpPermissions=[{"IpProtocol": "-1", "UserIdGroupPairs": [{"GroupId": clients}]}]
        )
        journal = next(run.journal for run in Run.every() if run.run_id == cluster.run_id)
        # The calls of a deployment whose hosts do not appear, or do not reach each other.
        assert list(group_activities(nomad_target.client, cluster.run_id))
        assert cluster.missing_rules() == []
        evidence.collect(cluster.hosts, tmp_path / "evidence", target=nomad_target, journal=journal)
    with deploy(Example.load(SEPARATE).replace(num_consul_servers=1, num_nomad_servers=1, num_nomad_clients=0)):
        pass
    with launched(
        nomad_settings, nomad_target.own_image, ssh_user="admin", target=nomad_target, progress=print
    ) as host:
        # Makes an image as Packer does; the run deletes it.
        facts = ec2.describe_instances(InstanceIds=[host.instance_id])["Reservations"][0]["Instances"][0]
        tags = [tag for tag in facts["Tags"] if tag["Key"] == RUN_TAG]
        ec2.stop_instances(InstanceIds=[host.instance_id])
        ec2.get_waiter("instance_stopped").wait(InstanceIds=[host.instance_id], WaiterConfig=OFTEN)
        kinds = [{"ResourceType": kind, "Tags": tags} for kind in ("image", "snapshot")]
        image = ec2.create_image(InstanceId=host.instance_id, Name="mine", TagSpecifications=kinds)["ImageId"]
        ec2.get_waiter("image_available").wait(ImageIds=[image], WaiterConfig=OFTEN)
    iam.delete_policy(PolicyArn=policy)
    recorded = set(seen_calls("runs")) - {"tag:GetResources"}  # only the aws target searches the tag index
    assert (calls - recorded, recorded - calls) == (set(), set()), "fixtures/recorded/aws-calls.json has others"


def test_faults_and_operations_make_the_recorded_calls(
    deploy: Deploy, nomad_target: EmbeddedTarget, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls = note_calls(nomad_target, monkeypatch)
    with deploy(Example.load(COLOCATED).replace(num_servers=3, num_clients=1)) as cluster, Faults(cluster) as faults:
        with faults.stop_instance(*cluster.clients):
            pass
        with faults.reboot_instance(*cluster.clients):
            pass
        scale(cluster, "servers", 2)  # the one that leads is protected
    recorded = set(seen_calls("faults"))
    assert calls - recorded - set(seen_calls("runs")) == set(), "fixtures/recorded/aws-calls.json lacks some"
    assert recorded - calls == set(), "fixtures/recorded/aws-calls.json has more"
