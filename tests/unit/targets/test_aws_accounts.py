"""Ordinary accounts that differ from a new one: policies of an organization, other subnets, partitions, old types."""

import base64
import json
import os
import re
import shutil
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import botocore.session
import pytest
from botocore.exceptions import ClientError
from click.testing import CliRunner
from support.fakes.aws_user import ACCOUNT, REGION, settings_for
from support.fakes.mfa_terminal import PROFILE, with_mfa_code
from support.fakes.scripted_aws import CLOSE, REFUSE, Answer, Call, ec2_answer, ec2_error, replayed, scripted_aws
from support.labs.api_lab import Lab

from nomad_testkit.amis.build import _support_tokens
from nomad_testkit.cli import main
from nomad_testkit.errors import ExampleError, PreflightError, UsageError
from nomad_testkit.examples.example import Example
from nomad_testkit.provision.modules.plan import plan
from nomad_testkit.provision.modules.survey import survey
from nomad_testkit.targets import open_target
from nomad_testkit.targets.aws import account
from nomad_testkit.targets.aws.account import AwsSession
from nomad_testkit.targets.aws.network import chosen_network
from nomad_testkit.targets.aws.recording import record_calls
from nomad_testkit.targets.aws.target import requirements
from nomad_testkit.targets.base import console_output

pytestmark = [pytest.mark.ci, pytest.mark.usefixtures("aws_user")]
COLOCATED = "nomad-consul-colocated-cluster"


def checked(lab: Lab, answer: Answer, **options: str | None) -> tuple[list[str], list[Call]]:
    """Check an account and a small cluster for it; return what is said, and the calls."""
    said: list[str] = []
    example = Example.load(COLOCATED).replace(num_servers=1, num_clients=1)
    with (
        scripted_aws(answer, lab.ec2.meta.endpoint_url) as aws,
        open_target(settings_for(aws.url, **options), progress=said.append) as target,
    ):
        planned = plan(example, run_id="nt-1", region=REGION, placements=survey(example, target), public_key="")
        target.check_capacity(planned.launches, progress=said.append)
    return said, aws.calls


# -- policies


def by_organization(call: Call) -> tuple[int, str] | None:
    """Answer as IAM's simulator does if an organization's policy has a condition."""
    if call.action != "SimulatePrincipalPolicy":
        return None
    actions = [value for name, value in call.parameters.items() if name.startswith("ActionNames.member.")]
    results = "".join(
        f"<member><EvalActionName>{action}</EvalActionName><EvalDecision>implicitDeny</EvalDecision>"
        "<OrganizationsDecisionDetail><AllowedByOrganizations>false</AllowedByOrganizations>"
        "</OrganizationsDecisionDetail></member>"
        for action in actions
    )
    inside = f"<EvaluationResults>{results}</EvaluationResults><IsTruncated>false</IsTruncated>"
    result = f"<SimulatePrincipalPolicyResult>{inside}</SimulatePrincipalPolicyResult>"
    return 200, (
        '<SimulatePrincipalPolicyResponse xmlns="https://iam.amazonaws.com/doc/2010-05-08/">'
        f"{result}</SimulatePrincipalPolicyResponse>"
    )


def test_a_condition_of_an_organization_is_no_denial(lab: Lab) -> None:
    said, _ = checked(lab, by_organization)
    (line,) = [line for line in said if "organization" in line]
    assert "could not check whether " in line
    assert "ec2:RunInstances" in line


def test_a_launch_is_tried_as_it_will_be_made_and_a_policy_against_it_is_an_error(lab: Lab) -> None:
    denial = "You are not authorized to perform this operation. User: u is not authorized to perform: ec2:RunInstances"

    def unencrypted(call: Call) -> tuple[int, str] | None:
        if call.action != "RunInstances" or call.parameters.get("BlockDeviceMapping.1.Ebs.Encrypted") == "true":
            return None
        return ec2_error("UnauthorizedOperation", f"{denial} with an explicit deny in a service control policy")

    with pytest.raises(PreflightError, match=r"explicit deny in a service control policy.*root_volume_encrypted"):
        checked(lab, unencrypted)
    said, calls = checked(lab, unencrypted, aws_skip_permissions="true")
    assert any("ignored (" in line and "a policy denies it" in line for line in said)
    (tried, *_) = [call.parameters for call in calls if call.action == "RunInstances"]
    assert tried["MetadataOptions.HttpEndpoint"] == "enabled"
    assert "MetadataOptions.HttpTokens" not in tried, "the account decides"
    assert "BlockDeviceMapping.1.Ebs.Encrypted" not in tried
    assert {tried[name] for name in tried if name.startswith("TagSpecification") and name.endswith("Key")} >= {
        "nomad-testkit-run",
        "Name",
    }


# -- instances


def test_the_console_of_a_type_before_nitro_is_the_last_one_there_is() -> None:
    def answer(call: Call) -> tuple[int, str]:
        if "Latest" in call.parameters:
            return ec2_error("UnsupportedOperation", "This instance type does not support the latest console logs", 400)
        return ec2_answer(call.action, f"<output>{base64.b64encode(b'booted').decode()}</output>")

    with scripted_aws(answer) as aws:
        ec2 = AwsSession(REGION, endpoint_url=aws.url).client("ec2")
        assert console_output(ec2, "i-1") == "booted"


# -- subnets

VPC = "<vpcSet><item><vpcId>vpc-1</vpcId><cidrBlock>10.0.0.0/16</cidrBlock></item></vpcSet>"


def subnet(name: str, zone: str, cidr: str = "10.0.0.0/24", more: str = "") -> str:
    block = f"<cidrBlock>{cidr}</cidrBlock>" if cidr else "<ipv6Native>true</ipv6Native>"
    return (
        f"<item><subnetId>{name}</subnetId><vpcId>vpc-1</vpcId><availabilityZone>{zone}</availabilityZone>{block}"
        f"<availableIpAddressCount>9</availableIpAddressCount>{more}</item>"
    )


ODD = {
    "IPv6 alone": subnet("subnet-odd", "us-east-1b", cidr=""),
    "Local Zone": subnet("subnet-odd", "us-east-1-bos-1a"),
    "Wavelength Zone": subnet("subnet-odd", "us-east-1-wl1-bos-wlz-1"),
    "Outpost": subnet(
        "subnet-odd", "us-east-1b", more="<outpostArn>arn:aws:outposts:us-east-1:1:outpost/op-1</outpostArn>"
    ),
}


@pytest.mark.parametrize("odd", ODD)
def test_subnets_that_no_cluster_can_use_are_left_out(odd: str) -> None:
    def answer(call: Call) -> tuple[int, str]:
        subnets = ODD[odd] if "only odd" in aws_says else subnet("subnet-1", "us-east-1a") + ODD[odd]
        return ec2_answer(call.action, VPC if call.action == "DescribeVpcs" else f"<subnetSet>{subnets}</subnetSet>")

    aws_says: list[str] = []
    with scripted_aws(answer) as aws:
        ec2 = AwsSession(REGION, endpoint_url=aws.url).client("ec2")
        assert [one.subnet_id for one in chosen_network(ec2, "vpc-1", REGION).subnets] == ["subnet-1"]
        aws_says.append("only odd")
        with pytest.raises(UsageError, match="has only subnets without IPv4 addresses, or in Local Zones and Outposts"):
            chosen_network(ec2, "vpc-1", REGION)


def test_a_named_subnet_with_ipv6_alone_is_refused(lab: Lab, tmp_path: Path) -> None:
    def answer(call: Call) -> tuple[int, str] | None:
        wanted = "subnet-odd" in call.parameters.values()
        return ec2_answer(call.action, f"<subnetSet>{ODD['IPv6 alone']}</subnetSet>") if wanted else None

    folder = shutil.copytree(Example.load(COLOCATED).folder, tmp_path / "mine")
    table, file = "[groups.servers.inputs]\n", folder / "example.toml"
    file.write_text(file.read_text().replace(table, f"{table}subnet_ids = ['subnet-odd']\n"))
    with (
        scripted_aws(answer, lab.ec2.meta.endpoint_url) as aws,
        open_target(settings_for(aws.url), progress=lambda line: None) as target,
        pytest.raises(ExampleError, match="'subnet-odd', which has IPv6 alone"),
    ):
        survey(Example.load(folder), target)


# -- regions and partitions


@pytest.mark.parametrize("name", ["eu-west-7", "mx-central-2", "us-gov-east-2", "ap-southeast-9", "eusc-fr-west-1"])
def test_a_region_that_is_newer_than_botocore_is_used(name: str) -> None:
    assert account.checked_region(name, ["us-east-1"]) == name


@pytest.mark.parametrize("name", ["us-est-1", "eu-wset-1", "useast-1", "us-east-1a", "us-east"])
def test_a_misspelt_region_is_refused(name: str) -> None:
    with pytest.raises(UsageError, match=f"there is no AWS region '{name}'"):
        account.checked_region(name, ["us-east-1", "eu-west-1"])


@pytest.mark.parametrize(
    ("region", "partition", "service"),
    [
        ("eu-west-1", "aws", "ec2.amazonaws.com"),
        ("us-gov-west-1", "aws-us-gov", "ec2.amazonaws.com"),
        ("cn-north-1", "aws-cn", "ec2.amazonaws.com.cn"),
        ("eusc-de-east-1", "aws-eusc", "ec2.amazonaws.com"),
    ],
)
def test_a_policy_has_the_names_of_its_partition(
    monkeypatch: pytest.MonkeyPatch, region: str, partition: str, service: str
) -> None:
    monkeypatch.setenv("AWS_DEFAULT_REGION", region)
    text = CliRunner().invoke(main, ["iam-policy"]).output
    resources = [one["Resource"] for one in json.loads(text)["Statement"]]
    arns = {arn for one in resources for arn in ([one] if isinstance(one, str) else one)} - {"*"}
    assert {arn.split(":")[1] for arn in arns} == {partition}
    assert f'"iam:PassedToService": "{service}"' in text


# -- credentials


def in_hours(hours: float) -> datetime:
    return datetime.now(UTC) + timedelta(hours=hours)


def token(hours: float) -> str:
    facts = json.dumps({"exp": int(in_hours(hours).timestamp())}).encode()
    return f"x.{base64.urlsafe_b64encode(facts).decode().rstrip('=')}.x"


def assumed(call: Call) -> tuple[int, str]:
    """Answer AssumeRoleWithWebIdentity with credentials for an hour."""
    credentials = (
        "<Credentials><AccessKeyId>ASIAIOSFODNN7EXAMPLE</AccessKeyId><SecretAccessKey>nobodys</SecretAccessKey>"
        f"<SessionToken>nobodys</SessionToken><Expiration>{in_hours(1):%Y-%m-%dT%H:%M:%SZ}</Expiration></Credentials>"
    )
    return 200, (
        f'<{call.action}Response xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><{call.action}Result>{credentials}'
        f"</{call.action}Result></{call.action}Response>"
    )


@pytest.mark.parametrize(("hours", "left"), [(0.5, 1), (3, 3)], ids=["written once by a CI", "long"])
def test_a_role_by_web_identity_lasts_as_long_as_its_token(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, hours: float, left: float
) -> None:
    (tmp_path / "token").write_text(token(hours))
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_ROLE_ARN", f"arn:aws:iam::{ACCOUNT}:role/ci")
    monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(tmp_path / "token"))
    with scripted_aws(assumed) as aws:
        monkeypatch.setenv("AWS_ENDPOINT_URL", aws.url)
        end = AwsSession(REGION).credentials_end()
    assert end.seconds == pytest.approx(left * 3600, abs=60)


def test_a_session_in_the_environment_does_not_say_when_it_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    assert not AwsSession(REGION).credentials_end().unknown, "a user's key lasts"
    monkeypatch.setenv("AWS_SESSION_TOKEN", "nobodys")
    assert AwsSession(REGION).credentials_end().unknown


_WHAT_PROGRAMS_GET = """
from nomad_testkit.targets.aws.account import AwsSession
session = AwsSession("us-east-1")
print(sorted(session.variables().items()), round(session.credentials_end().seconds / 3600), "h")
"""


def test_other_programs_get_the_session_of_a_profile_with_mfa(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    assert AwsSession(REGION).variables() == {}, "they find a key as boto3 does"
    (tmp_path / "config").write_text(PROFILE)
    monkeypatch.setenv("AWS_PROFILE", "admin")
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.delenv(name)
    with scripted_aws(assumed) as aws:
        monkeypatch.setenv("AWS_ENDPOINT_URL", aws.url)
        _, seen, _ = with_mfa_code([sys.executable, "-W", "ignore", "-c", _WHAT_PROGRAMS_GET], "123456")
    assert "('AWS_ACCESS_KEY_ID', 'ASIAIOSFODNN7EXAMPLE'), ('AWS_SECRET_ACCESS_KEY', 'nobodys')" in seen
    assert "('AWS_SESSION_TOKEN', 'nobodys')] 1 h" in seen


def test_a_region_that_nobody_knows_and_reaches_is_maybe_misspelt(monkeypatch: pytest.MonkeyPatch) -> None:
    with scripted_aws(lambda call: CLOSE) as aws:
        monkeypatch.setattr("botocore.retries.standard.ExponentialBackoff.delay_amount", lambda *_: 0.0)
        with pytest.raises(UsageError, match=r"boto3 does not know this region: did you mean eu-west-\d"):
            AwsSession("eu-west-9", endpoint_url=aws.url).identity()


def test_a_recorded_account_can_be_replayed_and_has_no_secrets(lab: Lab, tmp_path: Path) -> None:
    url, folder = lab.ec2.meta.endpoint_url, tmp_path / "record"
    with open_target(settings_for(url, record=str(folder)), progress=lambda line: None) as target:
        vpcs = target.client("ec2").describe_vpcs()["Vpcs"]
        with pytest.raises(ClientError, match=r"InvalidGroup\.NotFound"):
            target.client("ec2").describe_security_groups(GroupIds=["sg-0123456789abcdef0"])
    (file,) = folder.iterdir()
    assert file.stat().st_mode & 0o077 == 0
    assert os.environ["AWS_SECRET_ACCESS_KEY"] not in file.read_text()
    with scripted_aws(replayed(file)) as aws:
        session = AwsSession(REGION, endpoint_url=aws.url)
        assert session.identity().account == ACCOUNT
        assert session.client("ec2").describe_vpcs()["Vpcs"] == vpcs
        session.client("ec2").describe_security_groups()  # the preflight's call
        with pytest.raises(ClientError, match=r"InvalidGroup\.NotFound"):
            session.client("ec2").describe_security_groups()


def test_a_recording_replaces_the_account_but_not_twelve_digits_in_other_ids(tmp_path: Path) -> None:
    ids = "vpc-fc397303637749f74 vpc-397303637749f74fc 0a1b2c3d-0a1b-0a1b-0a1b-397303637749"
    accounts = "{0} arn:aws:iam::{0}:root iam%3A%3A{0}%3Aroot logs-{0} logs{0}\n{0}"
    text = f"<output>{ids} {accounts.format('210987654321')}</output>"
    with scripted_aws(lambda call: ec2_answer(call.action, text)) as aws:
        session = botocore.session.Session()
        record_calls(session, tmp_path / "record")
        ec2: Any = session.create_client("ec2", REGION, endpoint_url=aws.url)
        ec2.describe_vpcs()
    (file,) = (tmp_path / "record").iterdir()
    assert f"{ids} {accounts.format('123456789012')}" in json.loads(file.read_text())["answer"]


def test_doctor_says_what_a_first_cluster_would_cost_and_prove(lab: Lab) -> None:
    said: list[str] = []
    with scripted_aws(upstream=lab.ec2.meta.endpoint_url) as aws:
        account, first = requirements(settings_for(aws.url), said.append)
    assert (account.what, account.state, account.where) == ("AWS account", "found", f"{ACCOUNT} in {REGION}")
    assert (first.what, first.state) == ("a first cluster", "found")
    assert re.match(r"about 0\.0\d USD an hour: `nomad-testkit up .* proves that instances launch", first.where)
    tried = [call.parameters for call in aws.calls if call.action.startswith(("Create", "Run", "Import"))]
    assert tried
    assert all(parameters["DryRun"] == "true" for parameters in tried), "it creates nothing"


def test_hosts_of_an_image_with_our_programs_require_version_2_of_the_metadata() -> None:
    said: list[str] = []
    with scripted_aws(lambda call: REFUSE if call.before else ec2_answer(call.action)) as aws:
        ec2 = AwsSession(REGION, endpoint_url=aws.url).client("ec2")
        for _ in range(2):
            _support_tokens(ec2, "ami-1", said.append)
    assert aws.calls[0].parameters["ImdsSupport.Value"] == "v2.0"
    (line,) = said  # a refusal does not cost the image
    assert line.startswith("hosts of ami-1 have both versions of the metadata service: UnauthorizedOperation")
