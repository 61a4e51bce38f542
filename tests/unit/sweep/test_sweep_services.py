"""A sweep across all services of moto's account: what it deletes, lists, and takes for a ghost of the index."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from click.testing import CliRunner, Result
from moto.autoscaling.models import autoscaling_backends
from support.fakes.faulty_api import REFUSED, Failing, faults, refusal
from support.fakes.moto_account import OTHER, REGION, RUN, RunInAccount, an_image, launch, make_client, of_run, tag_list
from support.fakes.terraform_leftovers import Leftovers, contents

from nomad_testkit.cli import main
from nomad_testkit.errors import TeardownError
from nomad_testkit.provision.modules.provisioner import Modules
from nomad_testkit.provision.terraform.provisioner import Terraform
from nomad_testkit.runs.run import Run
from nomad_testkit.sweep.lost_runs import find_lost
from nomad_testkit.targets.aws import account

pytestmark = pytest.mark.ci


ARN = "arn:aws:{}:us-east-1:123456789012:{}".format
DENIED = refusal("AccessDeniedException", "no policy allows it")


@pytest.fixture
def left(run: RunInAccount, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Leftovers:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path))
    monkeypatch.setattr(account, "clients", lambda region, *, endpoint_url: make_client)
    monkeypatch.setattr("nomad_testkit.sweep.lost_runs.SWEEP_SECONDS", 30.0)
    return Leftovers(make_client, RUN, an_image(make_client))


def swept(region: str = REGION) -> Result:
    return CliRunner().invoke(main, ["sweep", "--expired", "--region", region, "--aws-account", "123456789012"])


@contextmanager
def index(answer: list[str] | Exception, tags: Any = ()) -> Iterator[None]:
    """Make the index show these ARNs alone, or fail."""

    def before(**_: Any) -> tuple[Any, Any]:
        if isinstance(answer, Exception):
            raise answer
        listed = [{"ResourceARN": arn, "Tags": tags} for arn in answer]
        return SimpleNamespace(status_code=200), {"ResourceTagMappingList": listed}

    events = make_client("resourcegroupstaggingapi").meta.events
    events.register("before-call", before)
    try:
        yield
    finally:
        events.unregister("before-call", before)


def subnet_of(left: Leftovers) -> str:
    return str(left.ec2.describe_subnets()["Subnets"][0]["SubnetId"])


def test_a_lost_terraform_run_is_deleted_and_its_neighbour_stays(left: Leftovers) -> None:
    neighbour = Leftovers(make_client, OTHER, left.image)
    neighbour.plain, neighbour.tags = of_run(OTHER), tag_list(of_run(OTHER))
    neighbour.everything()
    before = contents(make_client)
    left.everything()
    result = swept()
    assert (result.exit_code, f"{RUN} is destroyed" in result.stdout) == (0, True), result.output
    assert contents(make_client) == before
    assert swept().stdout == "there is nothing to destroy\n"


def test_what_the_index_does_not_show_yet_is_deleted(left: Leftovers) -> None:
    before = contents(make_client)
    _, subnets, group = left.network()
    left.create("nat_gateway", "natgateway", SubnetId=subnets[0], ConnectivityType="private")
    make_client("elbv2").create_load_balancer(Name="new", Subnets=subnets, Tags=left.tags)
    listeners = [{"Protocol": "tcp", "LoadBalancerPort": 80, "InstancePort": 80}]
    make_client("elb").create_load_balancer(
        LoadBalancerName="classic", Listeners=listeners, Subnets=subnets, SecurityGroups=[group], Tags=left.tags
    )
    with index([]):
        assert swept().exit_code == 0
    assert contents(make_client) == before


def test_only_an_untagged_group_that_was_made_from_the_runs_template_is_followed(left: Leftovers) -> None:
    template, subnet = {"LaunchTemplateId": left.template()}, subnet_of(left)
    data = {"ImageId": left.image, "InstanceType": "t3.micro"}
    left.ec2.create_launch_template(LaunchTemplateName="theirs", LaunchTemplateData=data)
    left.group("unrelated", subnet, LaunchTemplate={"LaunchTemplateName": "theirs"})
    left.group("of another run", subnet, LaunchTemplate=template, Tags=tag_list(of_run(OTHER)))
    left.group("older", subnet, LaunchTemplate=template)
    groups = autoscaling_backends["123456789012"][REGION].autoscaling_groups
    groups["older"].created_time = datetime.now(UTC) - timedelta(minutes=1)
    before = contents(make_client) - {f"describe_launch_templates {template['LaunchTemplateId']}"}
    left.group("plain", subnet, LaunchTemplate=template)
    left.group("mixed", subnet, MixedInstancesPolicy={"LaunchTemplate": {"LaunchTemplateSpecification": template}})
    assert swept().exit_code == 0
    assert contents(make_client) == before


def test_a_template_stays_while_only_it_leads_to_a_group(left: Leftovers) -> None:
    left.group("servers", subnet_of(left), LaunchTemplate={"LaunchTemplateId": left.template()})
    before = contents(make_client)
    denied = ("CreateOrUpdateTags", "SuspendProcesses", "DeleteAutoScalingGroup")
    with faults(make_client, lambda operation, _: refusal(*REFUSED) if operation in denied else None):
        result = swept()
    assert (result.exit_code, contents(make_client)) == (1, before)
    assert "  - auto scaling group servers\n" in result.stderr
    assert "last seen" not in result.stderr


def bucket(left: Leftovers) -> str:
    make_client("s3").create_bucket(Bucket="state")
    make_client("s3").put_bucket_tagging(Bucket="state", Tagging={"TagSet": left.tags})
    return "arn:aws:s3:::state"


def key(left: Leftovers) -> str:
    tags = [{"TagKey": name, "TagValue": value} for name, value in left.plain.items()]
    return str(make_client("kms").create_key(Tags=tags)["KeyMetadata"]["Arn"])


def default(kind: str, listed: str, name: str) -> Callable[[Leftovers], str]:
    def adopt(left: Leftovers) -> str:
        found = getattr(left.ec2, f"describe_{kind.replace('-', '_')}s")()[listed][0][name]
        left.ec2.create_tags(Resources=[found], Tags=left.tags)
        return f"{found}: sweep never deletes a default"

    return adopt


STAYING: dict[str, Callable[[Leftovers], str]] = {
    "bucket": bucket,
    "key": key,
    "user": lambda left: make_client("iam").create_user(UserName="ci", Tags=left.tags)["User"]["Arn"],
    "other type of EC2": lambda left: ARN("ec2", f"transit-gateway/{left.create('transit_gateway')}"),
    "default VPC": default("vpc", "Vpcs", "VpcId"),
    "default subnet": default("subnet", "Subnets", "SubnetId"),
    "default group": default("security-group", "SecurityGroups", "GroupId"),
    "main table": default("route-table", "RouteTables", "RouteTableId"),
    "default ACL": default("network-acl", "NetworkAcls", "NetworkAclId"),
}


@pytest.mark.parametrize("kind", STAYING)
def test_what_is_not_deleted_is_listed_at_once(left: Leftovers, kind: str) -> None:
    named = STAYING[kind](left)
    calls = Failing()
    with faults(make_client, calls):
        result = swept()
    assert result.exit_code == 1
    assert named in result.stderr
    assert "is destroyed" not in result.output
    assert "last seen" not in result.stderr
    assert [call for call in calls.calls if call.startswith("Delete")] == []


def test_a_bucket_tells_the_age_of_its_run(left: Leftovers) -> None:
    bucket(left)
    (run,) = find_lost({REGION: make_client, "eu-west-1": make_client}, unasked=[], older_than=timedelta(0))
    assert abs(run.started - datetime.now(UTC)) < timedelta(minutes=10)
    assert [one.id for these in run.resources.values() for one in these] == ["arn:aws:s3:::state"]


def test_a_run_without_an_age_is_older_than_its_expiry(left: Leftovers) -> None:
    make_client("sqs").create_queue(QueueName="jobs", tags=left.plain)
    (run,) = find_lost({REGION: make_client}, unasked=[], older_than=timedelta(0), now=datetime(2020, 1, 2, tzinfo=UTC))
    assert run.started == run.expires


def test_ghosts_of_the_index_are_neither_listed_nor_deleted(left: Leftovers) -> None:
    (instance,) = launch(make_client, left.plain)
    left.ec2.terminate_instances(InstanceIds=[instance])
    gateway = left.create("nat_gateway", "natgateway", SubnetId=subnet_of(left), ConnectivityType="private")
    left.ec2.delete_nat_gateway(NatGatewayId=gateway)
    scheduled = key(left)
    make_client("kms").schedule_key_deletion(KeyId=scheduled.rpartition("/")[2])
    secret = make_client("secretsmanager").create_secret(Name="token", SecretString="1", Tags=left.tags)["ARN"]
    make_client("secretsmanager").delete_secret(SecretId=secret)
    make_client("sqs").create_queue(QueueName="reused")  # another team's, with the name of one that the run had
    of_ec2 = "security-group-rule/sgr-1 network-interface/eni-1 volume/vol-1 fleet/fleet-1 vpc-flow-log/fl-1"
    ghosts = [
        *(ARN("ec2", one) for one in (f"instance/{instance}", f"natgateway/{gateway}", *of_ec2.split())),
        *(ARN("sqs", name) for name in ("reused", "gone")),
        *(ARN("elasticloadbalancing", one) for one in ("listener/app/web/1/2", "loadbalancer/web")),
        *(ARN(*one.split()) for one in ("ssm parameter/gone", "dynamodb table/gone", "ecr repository/gone")),
        *(ARN(*one.split()) for one in ("lambda function:gone", "events rule/gone", "sns gone")),
        ARN("elasticfilesystem", "file-system/fs-1"),
        *("arn:aws:s3:::gone", "arn:aws:route53:::hostedzone/Z1", "arn:aws:iam::123456789012:policy/gone"),
        scheduled,
        secret,
    ]
    with index(ghosts, left.tags):
        result = swept()
    assert (result.exit_code, result.stdout) == (0, "there is nothing to destroy\n")


def test_an_entry_that_cannot_be_confirmed_is_listed_with_a_remedy(left: Leftovers) -> None:
    arn = ARN("kinesis", "stream/events")
    with index([arn], left.tags):
        result = swept()
    assert result.exit_code == 1
    assert f"{arn}: sweep does not delete this kind; if it no longer exists, remove its tag" in result.stderr


def test_global_services_are_read_from_the_index_of_us_east_1(left: Leftovers) -> None:
    zone = "arn:aws:cloudfront::123456789012:distribution/E1"
    far = {"eu-west-1": lambda service: make_client(service, "eu-west-1")}
    with index([zone, ARN("kinesis", "stream/events")], left.tags):
        (run,) = find_lost(far, unasked=[], older_than=None, expired=True, home=make_client)
    assert [one.id for one in run.resources["eu-west-1"]] == [zone]


def test_a_sweep_without_the_index_deletes_what_it_finds_and_claims_nothing(left: Leftovers) -> None:
    before = contents(make_client)
    launch(make_client, left.plain)
    with index(DENIED):
        results = [swept(), swept()]
    assert contents(make_client) == before
    for result in results:
        assert (result.exit_code, "allow tag:GetResources" in result.stderr) == (1, True)
        assert "is destroyed" not in result.output
        assert "nothing to destroy" not in result.output


def provisioner(kind: Any, target: str = "aws") -> Any:
    """Return the provisioner of a finished run that has an instance."""
    run = Run.new()
    run.note({"hosts": []})
    launch(make_client, of_run(run.run_id))
    facts = {"client": make_client, "region": REGION, "endpoint_url": None, "teardown_seconds": 30}
    return kind(run, SimpleNamespace(is_real_account=target == "aws", **facts))


@pytest.mark.parametrize("kind", [Modules, Terraform])
def test_a_teardown_on_aws_fails_without_the_index(left: Leftovers, kind: Any) -> None:
    before = contents(make_client)
    with index(DENIED):
        assert len(provisioner(kind, "embedded").destroy(print)) == 1
        with pytest.raises(TeardownError, match="allow tag:GetResources"):
            provisioner(kind).destroy(print)
    assert contents(make_client) == before, "what it does find is deleted"


@pytest.mark.parametrize(
    ("operation", "code", "unsearched"),
    [
        ("ListUsers", "AccessDenied", "each IAM user"),
        ("ListUserTags", "AccessDenied", "each IAM user"),
        ("ListRoleTags", "AccessDenied", "each IAM role"),
        ("DescribeNetworkInterfaces", "UnauthorizedOperation", "each network interface"),
        ("DescribeNatGateways", "RequestExpired", "each NAT gateway"),
        ("ListPolicies", "ExpiredToken", "each IAM policy"),
    ],
)
def test_a_teardown_or_sweep_fails_if_a_listing_does(
    left: Leftovers, operation: str, code: str, unsearched: str
) -> None:
    make_client("iam").create_user(UserName="somebody")
    make_client("iam").create_role(RoleName="somebody", AssumeRolePolicyDocument="{}")
    terraform = provisioner(Terraform)
    with faults(make_client, lambda called, _: refusal(code, "no") if called == operation else None):
        with pytest.raises(TeardownError, match=f"{unsearched} could not be searched: {code}"):
            terraform.destroy(print)
        result = swept()
    assert (result.exit_code, f"{unsearched} could not be searched" in result.stderr) == (1, True)


def test_the_index_stands_in_for_a_listing_that_the_bundled_policies_do_not_allow(left: Leftovers) -> None:
    denied = ("DescribeNatGateways", "ListPolicies")
    terraform = provisioner(Terraform)
    with faults(make_client, lambda called, _: refusal(*REFUSED) if called in denied else None):
        assert len(terraform.destroy(print)) == 1


def test_a_lost_run_whose_state_cannot_be_read_is_left_alone(left: Leftovers, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the state shows what the run has merely adopted; a run without a bucket needs no access to S3."""
    s3, name = make_client("s3"), f"nomad-testkit-state-123456789012-{RUN}"
    monkeypatch.setattr(s3, "get_object", Mock(side_effect=refusal("AccessDenied", "no")))
    launch(make_client, left.plain)
    assert swept().exit_code == 0
    s3.create_bucket(Bucket=name)
    s3.put_bucket_tagging(Bucket=name, Tagging={"TagSet": left.tags})
    make_client("sqs").create_queue(QueueName="adopted", tags=left.plain)
    before = contents(make_client)
    result = swept()
    assert (result.exit_code, contents(make_client)) == (1, before)
    assert f"the Terraform state of {RUN} cannot be read" in result.stderr
