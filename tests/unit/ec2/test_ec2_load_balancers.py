"""The API of load balancers and Route 53, with a fake in place of HAProxy."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest
from dnslib import QTYPE, RCODE, DNSRecord
from support.eventually import eventually
from support.labs.api_lab import AMI, Lab, refused

from nomad_testkit.ec2.access_key import AccessKey
from nomad_testkit.ec2.balancers import registry
from nomad_testkit.ec2.balancers.haproxy import CheckResult
from nomad_testkit.ec2.balancers.spec import Balancer, HealthCheck, Pool
from nomad_testkit.ec2.balancers.targets import judge
from nomad_testkit.ec2.handle import aws_client
from nomad_testkit.ec2.vpc.resolver import Resolver
from nomad_testkit.errors import Ec2Error

GROUP = {"AutoScalingGroupName": "group"}
HTTP = {"Protocol": "HTTP", "LoadBalancerPort": 80, "InstancePort": 8080}


class FakeProxy:
    def __init__(self) -> None:
        self.balancer: Balancer | None = None
        self.down: set[str] = set()
        self.busy: set[str] = set()
        self.failure = ""
        self.exited = False

    def apply(self, balancer: Balancer) -> None:
        if self.failure:
            raise Ec2Error(self.failure)
        self.balancer, self.exited = balancer, False

    def results(self, pool: Pool) -> dict[str, CheckResult]:
        return {one.name: CheckResult(one.name.split(":")[0] not in self.down, "L4CON") for one in pool.servers}

    def connections(self, pool: Pool, server: str, *, close: bool) -> int:
        return int(server.split(":")[0] in self.busy)

    def stop(self) -> None:
        self.balancer = None


@pytest.fixture(autouse=True)
def proxy(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> FakeProxy:
    monkeypatch.setattr(registry, "_POLL_SECONDS", 0.02)
    fake = FakeProxy()
    lab.api.balancers().proxy = cast("Any", lambda: fake)
    return fake


class Web:
    """An application load balancer with a listener and a target group."""

    def __init__(self, lab: Lab, **request: Any) -> None:
        self.api, self.vpc = lab.client("elbv2"), lab.subnets[lab.three[0]]["VpcId"]
        (self.balancer,) = self.api.create_load_balancer(**{"Name": "Web", "Subnets": lab.three, **request})[
            "LoadBalancers"
        ]
        self.arn = {"LoadBalancerArn": self.balancer["LoadBalancerArn"]}
        created = self.api.create_target_group(
            Name="web", Protocol="HTTP", Port=8080, VpcId=self.vpc, UnhealthyThresholdCount=2
        )
        self.group = created["TargetGroups"][0]["TargetGroupArn"]
        self.forward = [{"Type": "forward", "TargetGroupArn": self.group}]
        created = self.api.create_listener(**self.arn, Protocol="HTTP", Port=80, DefaultActions=self.forward)
        self.listener = created["Listeners"][0]["ListenerArn"]

    def health(self) -> dict[str, str]:
        described = self.api.describe_target_health(TargetGroupArn=self.group)["TargetHealthDescriptions"]
        return {one["Target"]["Id"]: one["TargetHealth"]["State"] for one in described}


def started(lab: Lab) -> list[str]:
    ids = [member["InstanceId"] for member in lab.members]
    for instance_id in ids:
        lab.api.running(instance_id)
    return ids


@pytest.mark.parametrize(
    ("result", "seconds", "reason"),
    [
        (None, 1000, "Elb.InitialHealthChecking"),
        (CheckResult(False, "L4CON"), 59, "Elb.InitialHealthChecking"),
        (CheckResult(False, "L4CON"), 60, "Target.FailedHealthChecks"),
        (CheckResult(False, "L7TOUT"), 60, "Target.Timeout"),
        (CheckResult(False, "L7STS", "500"), 60, "Target.ResponseCodeMismatch"),
        (CheckResult(True, "L4CON"), 0, None),
    ],
)
def test_new_target_is_unhealthy_only_after_its_threshold(
    result: CheckResult | None, seconds: int, reason: str | None
) -> None:
    assert judge(result, HealthCheck("TCP", interval=30, failures=3), seconds).reason == reason


def test_group_registers_members_in_service_and_drains_them_before_their_end(lab: Lab, proxy: FakeProxy) -> None:
    web = Web(lab)
    lab.group(lab.template(), 2, TargetGroupARNs=[web.group])
    assert web.health() == {}
    busy, idle = started(lab)
    assert web.health() == {busy: "healthy", idle: "healthy"}

    proxy.busy = {busy}
    lab.resize(0)
    eventually("the end of the idle member", lambda: lab.state(idle), "shutting-down".__eq__)
    assert (web.health(), lab.state(busy)) == ({busy: "draining"}, "running")
    assert [member["LifecycleState"] for member in lab.members] == ["Terminating"]
    delay = [{"Key": "deregistration_delay.timeout_seconds", "Value": "0"}]
    web.api.modify_target_group_attributes(TargetGroupArn=web.group, Attributes=delay)
    eventually("the end of the busy member", lambda: lab.state(busy), "shutting-down".__eq__)


def test_group_replaces_unhealthy_members_only_after_their_grace_period(
    lab: Lab, proxy: FakeProxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    judged: list[object] = []

    def judge_late(result: CheckResult | None, check: HealthCheck, seconds: float) -> object:
        judged.append(result)
        return judge(result, check, seconds + 3600)

    monkeypatch.setattr("nomad_testkit.ec2.balancers.targets.judge", judge_late)
    lab.group(lab.template(), 2, TargetGroupARNs=[Web(lab).group], HealthCheckType="ELB", HealthCheckGracePeriod=3600)
    sick, sound = started(lab)
    proxy.down, before = {sick}, len(judged)
    eventually("two polls", lambda: len(judged) >= before + 6)
    assert [member["LifecycleState"] for member in lab.members] == ["InService", "InService"]
    lab.autoscaling.update_auto_scaling_group(**GROUP, HealthCheckGracePeriod=0)
    eventually("the end of the sick member", lambda: lab.state(sick), "shutting-down".__eq__)
    assert (len(lab.members), lab.state(sound)) == (2, "running")


def test_instance_refresh_keeps_the_old_member_until_the_new_one_is_healthy(lab: Lab, proxy: FakeProxy) -> None:
    lab.group(lab.template(), 1, TargetGroupARNs=[Web(lab).group], HealthCheckType="ELB", HealthCheckGracePeriod=3600)
    (old,) = started(lab)
    lab.autoscaling.start_instance_refresh(**GROUP, Preferences={"MinHealthyPercentage": 100, "InstanceWarmup": 0})
    proxy.down = {member["InstanceId"] for member in lab.members} - {old}
    started(lab)
    assert [member["LifecycleState"] for member in lab.members] == ["InService", "InService"]
    proxy.down = set()
    eventually("the end of the old member", lambda: lab.state(old), "shutting-down".__eq__)


def test_traffic_sources_attach_both_kinds_and_leave_other_targets_alone(lab: Lab, proxy: FakeProxy) -> None:
    elb, named = lab.client("elb"), {"LoadBalancerName": "old"}
    elb.create_load_balancer(**named, Listeners=[HTTP], Subnets=lab.three)
    web, single = Web(lab), lab.running()
    elb.register_instances_with_load_balancer(**named, Instances=[{"InstanceId": single}])
    lab.group(lab.template(), 1)
    (member,) = started(lab)

    def instances() -> list[str]:
        return [one["InstanceId"] for one in elb.describe_load_balancers()["LoadBalancerDescriptions"][0]["Instances"]]

    sources = [{"Identifier": "old", "Type": "elb"}, {"Identifier": web.group, "Type": "elbv2"}]
    lab.autoscaling.attach_traffic_sources(**GROUP, TrafficSources=sources)
    lab.autoscaling.attach_load_balancer_target_groups(**GROUP, TargetGroupARNs=[web.group])
    assert lab.described_group()["TrafficSources"] == sources
    assert (instances(), list(web.health())) == ([single, member], [member])
    lab.autoscaling.detach_load_balancers(**GROUP, LoadBalancerNames=["old"])
    assert instances() == [single]
    lab.ended(single)
    assert instances() == []


def test_targets_that_get_no_traffic_are_unused(lab: Lab, proxy: FakeProxy) -> None:
    web = Web(lab, Subnets=lab.three[:2])
    near, stopped, far = (lab.running(SubnetId=subnet) for subnet in lab.three)
    web.api.register_targets(TargetGroupArn=web.group, Targets=[{"Id": one} for one in (near, stopped, far)])
    lab.halted(stopped)
    assert web.health() == {near: "healthy", stopped: "unused", far: "unused"}
    assert proxy.balancer
    assert [server.name for server in proxy.balancer.pools[0].servers] == [f"{near}:8080"]
    web.api.delete_listener(ListenerArn=web.listener)
    assert set(web.health().values()) == {"unused"}


def test_interfaces_hold_their_group_and_address_until_the_deletion(lab: Lab, proxy: FakeProxy) -> None:
    group, elastic, elbv2 = lab.security_group("front"), lab.ec2.allocate_address(), lab.client("elbv2")
    mappings = [{"SubnetId": lab.three[0], "AllocationId": elastic["AllocationId"]}, {"SubnetId": lab.three[1]}]
    created = elbv2.create_load_balancer(Name="n", Type="network", SubnetMappings=mappings, SecurityGroups=[group])
    arn = created["LoadBalancers"][0]["LoadBalancerArn"]
    description = [{"Name": "description", "Values": [f"ELB {arn.partition('/')[2]}"]}]
    first, _ = lab.ec2.describe_network_interfaces(Filters=description)["NetworkInterfaces"]
    assert lab.machines.translated == {elastic["PublicIp"]: first["PrivateIpAddress"]}
    refused("DependencyViolation", lab.ec2.delete_security_group, GroupId=group)
    refused("OperationNotPermitted", lab.ec2.delete_network_interface, NetworkInterfaceId=first["NetworkInterfaceId"])
    refused("OperationNotPermitted", lab.ec2.disassociate_address, PublicIp=elastic["PublicIp"])
    elbv2.delete_load_balancer(LoadBalancerArn=arn)
    assert proxy.balancer is None
    assert lab.ec2.describe_network_interfaces()["NetworkInterfaces"] == []
    lab.ec2.delete_security_group(GroupId=group)
    lab.ec2.release_address(AllocationId=elastic["AllocationId"])


def test_missing_or_failing_haproxy_is_reported(lab: Lab, proxy: FakeProxy, monkeypatch: pytest.MonkeyPatch) -> None:
    web = Web(lab)
    proxy.exited = True
    web.health()
    assert not proxy.exited
    proxy.failure = "HAProxy refused its configuration"
    web.api.modify_listener(ListenerArn=web.listener, Port=81)
    assert web.api.describe_load_balancers()["LoadBalancers"][0]["State"] == {"Code": "failed", "Reason": proxy.failure}
    install = Mock(side_effect=Ec2Error("no mirror"))
    monkeypatch.setattr(lab.api._application, "_before_balancer", install)
    new = {"Name": "b", "Subnets": lab.three}
    stranger = aws_client(
        "elbv2", endpoint_url=web.api.meta.endpoint_url, region=lab.region, credentials=AccessKey.generate()
    )
    refused("InvalidClientTokenId", stranger.create_load_balancer, **new)
    install.assert_not_called()
    assert refused("InvalidConfigurationRequest", web.api.create_load_balancer, **new) == "no mirror"


def test_bad_requests_are_refused_and_change_nothing(lab: Lab, proxy: FakeProxy) -> None:
    web, elb = Web(lab), lab.client("elb")
    api, before = web.api, proxy.balancer
    listener = {**web.arn, "Protocol": "HTTP", "Port": 81, "DefaultActions": web.forward}
    rule = {"ListenerArn": web.listener, "Priority": 1, "Actions": web.forward}
    classic = {"LoadBalancerName": "old", "Subnets": lab.three}
    header = {"Field": "http-header", "HttpHeaderConfig": {"HttpHeaderName": "a),lower", "Values": ["b"]}}
    cases: list[tuple[str, Callable[..., object], dict[str, Any]]] = [
        ("DuplicateLoadBalancerName", api.create_load_balancer, {"Name": "Web", "Subnets": lab.three}),
        ("ValidationError", api.create_load_balancer, {"Name": "a.b", "Subnets": lab.three}),
        ("SubnetNotFound", api.create_load_balancer, {"Name": "b", "Subnets": ["subnet-1"]}),
        (
            "InvalidSecurityGroup",
            api.create_load_balancer,
            {"Name": "b", "Subnets": lab.three, "SecurityGroups": ["sg-1"]},
        ),
        ("DuplicateListener", api.create_listener, {**listener, "Port": 80}),
        ("ValidationError", api.create_listener, {**listener, "Protocol": "HTTPS"}),
        (
            "CertificateNotFound",
            api.create_listener,
            {**listener, "Protocol": "HTTPS", "Certificates": [{"CertificateArn": "a"}]},
        ),
        ("ValidationError", api.create_rule, {**rule, "Conditions": [header]}),
        ("ValidationError", api.create_rule, {**rule, "Conditions": [{"Field": "path-pattern", "RegexValues": ["("]}]}),
        ("ValidationError", api.modify_target_group, {"TargetGroupArn": web.group, "HealthCheckPort": "80 backup"}),
        ("InvalidTarget", api.register_targets, {"TargetGroupArn": web.group, "Targets": [{"Id": "i-1"}]}),
        ("ValidationError", elb.create_load_balancer, {**classic, "Listeners": [{**HTTP, "InstanceProtocol": "TCP"}]}),
        ("LoadBalancerNotFound", elb.describe_instance_health, {"LoadBalancerName": "old"}),
    ]
    for code, call, request in cases:
        refused(code, call, **request)
    assert proxy.balancer == before
    assert len(lab.ec2.describe_network_interfaces()["NetworkInterfaces"]) == len(lab.three)


def test_settings_are_described_as_they_were_given(lab: Lab) -> None:
    elb, named = lab.client("elb"), {"LoadBalancerName": "old"}
    listener = {**HTTP, "InstanceProtocol": "HTTPS"}
    elb.create_load_balancer(**named, Listeners=[listener], AvailabilityZones=["us-east-1a"])
    draining = {"ConnectionDraining": {"Enabled": True, "Timeout": 20}}
    elb.modify_load_balancer_attributes(**named, LoadBalancerAttributes=draining)
    (described,) = elb.describe_load_balancers()["LoadBalancerDescriptions"]
    assert (described["ListenerDescriptions"][0]["Listener"], described["HealthCheck"]["Target"]) == (
        listener,
        "TCP:8080",
    )
    assert described["LoadBalancerName"] == "old"
    elb.create_lb_cookie_stickiness_policy(**named, PolicyName="sticky", CookieExpirationPeriod=60)
    (sticky,) = elb.describe_load_balancer_policies(**named)["PolicyDescriptions"]
    assert sticky["PolicyAttributeDescriptions"] == [
        {"AttributeName": "CookieExpirationPeriod", "AttributeValue": "60"}
    ]
    assert draining.items() <= elb.describe_load_balancer_attributes(**named)["LoadBalancerAttributes"].items()

    launch = {
        "LaunchConfigurationName": "c",
        "ImageId": AMI,
        "InstanceType": "t3.micro",
        "PlacementTenancy": "dedicated",
    }
    lab.autoscaling.create_launch_configuration(**launch)
    assert launch.items() <= lab.autoscaling.describe_launch_configurations()["LaunchConfigurations"][0].items()
    policy = {"MinHealthyPercentage": 90, "MaxHealthyPercentage": 120}
    settings = {"MaxInstanceLifetime": 86400, "InstanceMaintenancePolicy": policy, "DefaultCooldown": 0}
    assert settings.items() <= lab.group(lab.template(), 0, **settings).items()
    lab.autoscaling.update_auto_scaling_group(**GROUP, CapacityRebalance=True)
    assert {**settings, "CapacityRebalance": True}.items() <= lab.described_group().items()


def test_names_resolve_for_hosts_of_the_zones_vpc_and_for_this_machine(lab: Lab) -> None:
    web, route53 = Web(lab, Subnets=lab.three[:2]), lab.client("route53")
    interfaces, name = lab.ec2.describe_network_interfaces()["NetworkInterfaces"], web.balancer["DNSName"]
    private = sorted(interface["PrivateIpAddress"] for interface in interfaces)
    public = sorted(interface["Association"]["PublicIp"] for interface in interfaces)
    host = lab.instance(lab.running())
    other_vpc = lab.ec2.create_vpc(CidrBlock="10.9.0.0/16")["Vpc"]["VpcId"]
    stranger = lab.run(SubnetId=lab.subnet("10.9.0.0/24", other_vpc))["PrivateIpAddress"]
    vpc = {"VPCId": web.vpc, "VPCRegion": lab.region}
    zone = route53.create_hosted_zone(Name="corp.test", CallerReference="a", VPC=vpc)["HostedZone"]["Id"]
    assert route53.get_hosted_zone(Id=zone)["VPCs"] == [vpc]
    alias = {"DNSName": f"dualstack.{name}", "HostedZoneId": "Z1", "EvaluateTargetHealth": False}
    records = [{"Name": "web.corp.test", "Type": "A", "AliasTarget": alias}] + [
        {"Name": f"{label}.corp.test", "Type": kind, "TTL": 60, "ResourceRecords": [{"Value": value}]}
        for label, kind, value in (
            ("*.apps", "CNAME", "web.corp.test"),
            ("host", "CNAME", host["PrivateDnsName"]),
            ("public", "A", host["PublicIpAddress"]),
            ("_nomad._tcp", "SRV", "1 1 4647 web.corp.test"),
            ("loop", "CNAME", "loop.corp.test"),
        )
    ]
    changes = [{"Action": "CREATE", "ResourceRecordSet": record} for record in records]
    route53.change_resource_record_sets(HostedZoneId=zone, ChangeBatch={"Changes": changes})
    resolver, own = Resolver(lab.region, lab.api.instance, records=lab.api.records), host["PrivateIpAddress"]

    def ask(name: str, client: str = own, kind: str = "A") -> object:
        handler = SimpleNamespace(client_address=(client, 0))
        reply = DNSRecord.parse(resolver.resolve(DNSRecord.question(name, kind), handler).pack())
        values = [str(one.rdata) for one in reply.rr if QTYPE[one.rtype] == kind]
        return RCODE[reply.header.rcode] if reply.header.rcode else sorted(values)

    assert ask(name) == ask("WEB.corp.test") == ask("a.b.apps.corp.test") == ask(name, stranger) == private
    assert ask(name, "169.254.253.1") == ask("a.apps.corp.test", "169.254.253.1") == public
    assert ask("host.corp.test") == ask("public.corp.test") == [own]
    assert ask("_nomad._tcp.corp.test", kind="SRV") == ["1 1 4647 web.corp.test."]
    assert ask("web.corp.test", kind="AAAA") == ask(name, kind="AAAA") == []
    assert ask("web.corp.test", stranger) == ask("none.corp.test") == "NXDOMAIN"
    assert ask("loop.corp.test") == "SERVFAIL"
    web.api.delete_load_balancer(**web.arn)
    assert ask(name) == "NXDOMAIN"
