"""What an account has to allow and to have room for, on answers that AWS gives: quotas, permissions, prices."""

import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import cache
from typing import Any

import boto3
import pytest
from botocore.stub import ANY, Stubber
from support.fakes.faulty_api import THROTTLED, faults, refusal
from support.labs.api_lab import Lab

from nomad_testkit.errors import UsageError
from nomad_testkit.targets.aws.account import Identity
from nomad_testkit.targets.aws.cost import Estimate, Price, Prices, estimate, from_table, refuse_above
from nomad_testkit.targets.aws.permissions import _context, missing_permissions
from nomad_testkit.targets.aws.policy import policy_file
from nomad_testkit.targets.aws.quotas import lacking_vcpus, quota_code
from nomad_testkit.targets.base import LaunchRequest

REGION = "eu-west-1"
ACCOUNT = "123456789012"
STANDARD = "L-1216C47A"
SESSION = boto3.Session(aws_access_key_id="testing", aws_secret_access_key="testing", region_name=REGION)
SERVERS = LaunchRequest("servers", 3, "t3.micro", "ami-1", (("gp2", 50),))
CLIENTS = LaunchRequest("clients", 6, "m5.large", "ami-1", (("gp3", 73),), public_address=False)


class Stubs:
    """Clients that answer as they are told, in that order, and take nothing else."""

    def __init__(self) -> None:
        self.stubbers: dict[str, Stubber] = {}
        self.clients: dict[str, Any] = {}
        self.remarks: list[str] = []

    def __getitem__(self, service: str) -> Stubber:
        if service not in self.stubbers:
            self.clients[service] = SESSION.client(service)  # type: ignore[call-overload]
            self.stubbers[service] = Stubber(self.clients[service])
            self.stubbers[service].activate()
        return self.stubbers[service]

    def client(self, service: str, region: str = REGION) -> Any:
        assert self[service] is not None
        return self.clients[service]


@pytest.fixture
def stubs() -> Iterator[Stubs]:
    stubs = Stubs()
    yield stubs
    for stubber in stubs.stubbers.values():
        stubber.assert_no_pending_responses()


# -- quotas


def types(stubs: Stubs, *names: str) -> None:
    """Let EC2 be asked for these types, which have two vCPUs each."""
    answer = [{"InstanceType": name, "VCpuInfo": {"DefaultVCpus": 2}} for name in names]
    stubs["ec2"].add_response("describe_instance_types", {"InstanceTypes": answer}, {"InstanceTypes": [*names]})


def quota(stubs: Stubs, most: float) -> None:
    """Let the account have this quota of vCPUs, of which two instances use four."""
    types(stubs, "m5.large", "t3.micro")
    found = {"QuotaName": "Running On-Demand Standard instances", "Value": most}
    asked = {"ServiceCode": "ec2", "QuotaCode": STANDARD}
    stubs["service-quotas"].add_response("get_service_quota", {"Quota": found}, asked)
    running = ("m5.large", "m5.large", "g4dn.xlarge")
    instances = [{"InstanceId": f"i-{number}", "InstanceType": name} for number, name in enumerate(running)]
    instances.append({"InstanceId": "i-spot", "InstanceType": "m5.large", "InstanceLifecycle": "spot"})
    stubs["ec2"].add_response("describe_instances", {"Reservations": [{"Instances": instances}]}, {"Filters": ANY})
    types(stubs, "m5.large")


def test_each_family_counts_for_its_quota() -> None:
    assert {quota_code(kind) for kind in ("t2.micro", "m7i.large", "im4gn.large")} == {STANDARD}
    assert (quota_code("g4dn.xlarge"), quota_code("x1.32xlarge")) == ("L-DB2E81BA", "L-7295265B")
    assert (quota_code("c5.large", spot=True), quota_code("mac1.metal"), quota_code("")) == ("L-34B43A08", None, None)


def lacking(stubs: Stubs, *launches: LaunchRequest) -> list[str]:
    return [str(one) for one in lacking_vcpus(stubs.client, launches, region=REGION, remark=stubs.remarks.append)]


def test_room_enough_is_told(stubs: Stubs) -> None:
    quota(stubs, 32)
    name = "Running On-Demand Standard instances"
    line = f"quota {STANDARD} ({name}) in {REGION}: 4 of 32 vCPUs are in use, 18 more needed"
    assert lacking(stubs, SERVERS, CLIENTS) == []
    assert stubs.remarks == [line]


def test_too_little_room_names_the_quota_what_is_in_use_and_where_to_ask_for_more(stubs: Stubs) -> None:
    quota(stubs, 21)
    (missing,) = lacking(stubs, SERVERS, CLIENTS)
    assert missing.startswith(
        f"18 vCPUs of the quota {STANDARD} (Running On-Demand Standard instances) in {REGION}: 4 of 21 are in use: "
    )
    assert missing.endswith(f"/servicequotas/home/services/ec2/quotas/{STANDARD})")


@pytest.mark.parametrize(("minutes", "counted"), [(1, True), (20, False)])
def test_instances_that_have_just_ended_may_still_count(stubs: Stubs, minutes: int, counted: bool) -> None:
    types(stubs, "t3.micro")
    found = {"QuotaName": "Running On-Demand Standard instances", "Value": 7}
    stubs["service-quotas"].add_response("get_service_quota", {"Quota": found}, {"ServiceCode": ANY, "QuotaCode": ANY})
    ended = datetime.now(UTC) - timedelta(minutes=minutes)
    gone = {
        "InstanceId": "i-1",
        "InstanceType": "t3.micro",
        "State": {"Name": "terminated"},
        "StateTransitionReason": f"User initiated ({ended:%Y-%m-%d %H:%M:%S} GMT)",
    }
    stubs["ec2"].add_response("describe_instances", {"Reservations": [{"Instances": [gone]}]}, {"Filters": ANY})
    if counted:
        types(stubs, "t3.micro")
    assert lacking(stubs, SERVERS) == []
    assert any("2 vCPUs of instances that have just ended still count" in line for line in stubs.remarks) == counted


def test_a_quota_that_cannot_be_read_is_a_remark(stubs: Stubs) -> None:
    types(stubs, "t3.micro")
    stubs["service-quotas"].add_client_error("get_service_quota", "AccessDeniedException", "You may not")
    assert lacking(stubs, SERVERS) == []
    assert stubs.remarks == [f"the quota {STANDARD} of vCPUs could not be read: AccessDeniedException: You may not"]


# -- permissions, as the embedded EC2 has them


def policy(effect: str, *actions: str) -> str:
    statement = {"Effect": effect, "Action": actions, "Resource": "*"}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


EVERYTHING = policy("Allow", "*")


@pytest.fixture(scope="module")
def nightly(lab: Lab) -> None:
    """A role that may do everything."""
    lab.iam.create_role(RoleName="nightly", Path="/ci/", AssumeRolePolicyDocument="{}")
    lab.iam.put_role_policy(RoleName="nightly", PolicyName="all", PolicyDocument=EVERYTHING)


def missing(lab: Lab, *policies: str, arn: str = "", throttled: str = "") -> tuple[list[str], list[str]]:
    """Look for missing permissions with the key of a user who has these policies; return what is said, and remarks."""
    name = f"user-{len(lab.iam.list_users()['Users'])}"
    key, remarks = lab.user(*policies, name=name), list[str]()
    client = cache(lambda service: lab.client(service, **key))
    caller = Identity(ACCOUNT, f"arn:aws:{arn or f'iam::{ACCOUNT}:user/{name}'}")
    vpc = lab.ec2.describe_vpcs()["Vpcs"][0]["VpcId"]
    with faults(client, lambda operation, _: refusal(*THROTTLED) if operation == throttled else None):
        found = missing_permissions(client, caller, region=lab.region, vpc_id=vpc, remark=remarks.append)
    remedy = ": allow it, as the policy does that `nomad-testkit iam-policy` prints"
    return sorted(str(one).removesuffix(remedy) for one in found), remarks


@pytest.mark.parametrize(
    ("allowed", "arn"),
    [
        (EVERYTHING, ""),
        # Asked of single resources, under the conditions of a run.
        (policy_file().read_text(), ""),
        (EVERYTHING, f"sts::{ACCOUNT}:assumed-role/nightly/session"),
    ],
    ids=["everything", "least policy", "role with a path"],
)
@pytest.mark.usefixtures("nightly")
def test_who_may_do_all_that_a_run_does_lacks_nothing(lab: Lab, allowed: str, arn: str) -> None:
    assert missing(lab, allowed, arn=arn) == ([], [])


def test_what_is_denied_names_the_action_the_resource_and_the_remedy(lab: Lab) -> None:
    some = ("autoscaling:DeleteAutoScalingGroup", "ec2:RebootInstances")
    found, remarks = missing(lab, EVERYTHING, policy("Deny", *some))
    group = "arn:aws:autoscaling:us-east-1:123456789012:autoScalingGroup:{0}:autoScalingGroupName/{0}"
    where = group.format("nt-20000101-000000")
    assert found == [f"the permission autoscaling:DeleteAutoScalingGroup on {where} (denied by a policy)"]
    assert remarks == ["not allowed, but only tests of faults and this preflight need it: ec2:RebootInstances"]
    found, _ = missing(lab, policy("Allow", "ec2:*", "autoscaling:*", "iam:Simulate*"))
    role = "arn:aws:iam::123456789012:role/nomad-nt-20000101-000000"
    assert f"the permission iam:PassRole on {role} (no policy allows it)" in found


def test_without_the_simulator_only_the_dry_runs_count(lab: Lab) -> None:
    denied = policy("Deny", "iam:SimulatePrincipalPolicy", "ec2:CreateLaunchTemplate")
    (found,), remarks = missing(lab, EVERYTHING, denied, throttled="CreateSecurityGroup")
    assert found.startswith("the permission ec2:CreateLaunchTemplate on resources in us-east-1 (UnauthorizedOperation")
    assert [remark.partition(":")[0] for remark in remarks] == ["ec2", "permissions could not be simulated (iam"]


@pytest.mark.parametrize(
    ("arn", "remark"),
    [
        (f"iam::{ACCOUNT}:root", "these credentials belong to the account's root user"),
        (f"sts::{ACCOUNT}:federated-user/bob", "is neither a user nor a role"),
    ],
)
def test_who_cannot_be_simulated(lab: Lab, arn: str, remark: str) -> None:
    found, (said,) = missing(lab, EVERYTHING, arn=arn)
    assert (found, remark in said) == ([], True)


def test_the_values_of_condition_keys_have_the_types_of_the_keys() -> None:
    """As the IAM User Guide lists them; a key's name may be written in any case."""
    types = {
        "aws:SourceIp": "ip",
        "AWS:MULTIFACTORAUTHPRESENT": "boolean",
        "aws:MultiFactorAuthAge": "numeric",
        "aws:CurrentTime": "date",
        "aws:PrincipalOrgID": "string",
    }
    given = _context({}, "*", ACCOUNT, REGION, dict.fromkeys(types, "x"))
    assert types.items() <= {one["ContextKeyName"]: one["ContextKeyType"] for one in given}.items()


# -- prices


def product(dollars: str, unit: str = "Hrs") -> str:
    terms = {"OnDemand": {"A": {"priceDimensions": {"B": {"unit": unit, "pricePerUnit": {"USD": dollars}}}}}}
    return json.dumps({"product": {}, "terms": terms})


def test_the_price_list_is_asked_for_linux_on_demand_in_the_region(stubs: Stubs) -> None:
    asked = {
        "instanceType": "t3.micro",
        "regionCode": REGION,
        "operatingSystem": "Linux",
        "preInstalledSw": "NA",
        "capacitystatus": "Used",
        "tenancy": "Shared",
    }
    filters = [{"Type": "TERM_MATCH", "Field": field, "Value": value} for field, value in asked.items()]
    answer = {"PriceList": [product("0.0000000000"), product("0.0114000000"), product("9.0", unit="Quantity")]}
    stubs["pricing"].add_response("get_products", answer, {"ServiceCode": "AmazonEC2", "Filters": filters})
    prices = Prices(stubs.client, REGION, stubs.remarks.append)
    listed = Price(0.0114, "AWS's price list of eu-west-1")
    assert [prices("t3.micro", "default") for _ in range(2)] == [listed, listed]


def test_the_table_stands_in_for_a_price_list_that_may_not_be_asked_or_has_nothing(stubs: Stubs) -> None:
    stubs["pricing"].add_response("get_products", {"PriceList": []}, {"ServiceCode": ANY, "Filters": ANY})
    stubs["pricing"].add_client_error("get_products", "AccessDeniedException", "no")
    prices = Prices(stubs.client, REGION, stubs.remarks.append)
    found = [prices(kind, "default") for kind in ("m5.large", "t3.micro")]
    assert [(one.dollars, one.at_most) for one in found if one] == [(0.192, True), (0.0208, True)]
    said = "the price list could not be read; using the built-in table instead (AccessDeniedException: no)"
    assert stubs.remarks == [said]
    assert prices("u-24tb1.metal", "default") is None


def test_the_table() -> None:
    known = {"t2.micro": 0.0116, "t3.xlarge": 0.1664, "m5.2xlarge": 0.384, "t4g.nano": 0.0042}
    found = {kind: from_table(kind, "default", "us-east-1") for kind in known}
    assert {kind: round(price.dollars, 4) for kind, price in found.items() if price} == known
    assert from_table("t2.micro", "dedicated", "us-east-1") is None


def test_an_estimate_is_of_hosts_their_disks_and_public_addresses() -> None:
    found = estimate([SERVERS, CLIENTS], lambda kind, tenancy: Price(0.1, "a list"), region="us-east-1")
    # 9 hosts, 3 addresses, 3 x 50 GiB at 0.10 and 6 x 73 GiB at 0.08 a month of 730 hours
    assert found.hourly == pytest.approx(0.9 + 3 * 0.005 + (15 + 35.04) / 730)
    assert found.summary(1800).startswith(
        "estimated cost: 3 x t3.micro (servers) x 0.1000, 6 x m5.large (clients) x 0.1000: 0.98 USD an hour, "
        "0.49 USD in 0.5 h (a list; without traffic"
    )
    spot = LaunchRequest("clients", 2, "m5.large", "ami-1", public_address=False, spot_price=0.03)
    bid = estimate([spot], lambda *_: None, region=REGION)
    assert bid.hourly == pytest.approx(0.06)
    assert bid.at_most
    assert bid.unknown == ()


def test_a_budget_is_held_against_the_whole_time() -> None:
    found = Estimate(1.0, ("x",), ("a list",), False, ())
    names = {"source": "option --nomad-aws-budget", "time_source": "default"}
    refuse_above(None, found, 1e9, **names)
    refuse_above(2.0, found, 7200, **names)
    said = r"found a budget of 1\.50 USD, but the estimate is 2\.00 USD for 7200 s .*5400 s"
    with pytest.raises(UsageError, match=said):
        refuse_above(1.5, found, 7200, **names)
