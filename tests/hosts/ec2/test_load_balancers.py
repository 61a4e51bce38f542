"""Load balancers forward real traffic to two hosts of an auto scaling group, which all tests share."""

import base64
import json
import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import requests
from support.eventually import eventually
from support.labs.ec2_box import Box, Launch

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.http import http_session, resolve
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.vpc.certificates import CertificateAuthority
from nomad_testkit.targets.embedded.target import EmbeddedTarget

PORT = 8080
SERVER = f"""#!/bin/sh
cat > /run/echo.py <<'END'
import http.server, json, os
class Echo(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_GET(self):
        seen = dict(self.headers.items(), host_ip=self.connection.getsockname()[0], peer=self.client_address[0])
        body = json.dumps({{name.lower(): value for name, value in seen.items()}}).encode()
        self.send_response(500 if self.path == "/health?of=echo" and os.path.exists("/run/sick") else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
http.server.ThreadingHTTPServer(("", {PORT}), Echo).serve_forever()
END
systemd-run python3 /run/echo.py
"""
CHECK = {
    "HealthCheckProtocol": "HTTP",
    "HealthCheckPath": "/health?of=echo",
    "HealthCheckIntervalSeconds": 5,
    "HealthCheckTimeoutSeconds": 4,
}


class Site:
    """Two hosts that admit only the security group `front` at their port, and load balancers in front of them."""

    def __init__(self, cloud: EmbeddedEc2, launch: Launch, undo: ExitStack) -> None:
        self.cloud, self.undo = cloud, undo
        self.ec2, self.elb, self.elbv2, self.autoscaling = map(cloud.client, ("ec2", "elb", "elbv2", "autoscaling"))
        self.cluster = cast("Cluster", SimpleNamespace(target=EmbeddedTarget(cloud, own_image="")))
        self.http = undo.enter_context(http_session(self.cluster))
        subnets = self.ec2.describe_subnets(Filters=[{"Name": "default-for-az", "Values": ["true"]}])["Subnets"][:2]
        self.subnets, self.vpc = [subnet["SubnetId"] for subnet in subnets], subnets[0]["VpcId"]
        self.front, self.back = self.security_group("front"), self.security_group("back")
        self.admit(self.front, 80, 443, IpRanges=[{"CidrIp": "0.0.0.0/0"}])
        self.admit(self.back, 22, 22, IpRanges=[{"CidrIp": f"{cloud.machine_address}/32"}])
        self.admit(self.back, PORT, PORT, UserIdGroupPairs=[{"GroupId": self.front}])
        data = {name: launch.usual[name] for name in ("ImageId", "InstanceType", "KeyName")}
        data |= {"SecurityGroupIds": [self.back], "UserData": base64.b64encode(SERVER.encode()).decode()}
        self.ec2.create_launch_template(LaunchTemplateName="echo", LaunchTemplateData=data)
        undo.callback(self.ec2.delete_launch_template, LaunchTemplateName="echo")
        self.group = {"AutoScalingGroupName": "echo"}
        self.autoscaling.create_auto_scaling_group(
            **self.group,
            LaunchTemplate={"LaunchTemplateName": "echo"},
            MinSize=2,
            MaxSize=2,
            VPCZoneIdentifier=",".join(self.subnets),
        )
        self.hosts = [Box(cloud, instance, launch.key_path) for instance in self.members()]
        undo.callback(self._end)

    def _end(self) -> None:
        members = self.members()
        self.autoscaling.delete_auto_scaling_group(**self.group, ForceDelete=True)
        for host in self.hosts:
            host.ssh.close()
        self.ec2.get_waiter("instance_terminated").wait(
            InstanceIds=members, WaiterConfig={"Delay": 0.1, "MaxAttempts": 2400}
        )

    def members(self) -> list[str]:
        (group,) = self.autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=["echo"])["AutoScalingGroups"]
        return [member["InstanceId"] for member in group["Instances"]]

    def security_group(self, name: str) -> str:
        group = str(self.ec2.create_security_group(GroupName=name, Description=name)["GroupId"])
        self.undo.callback(self.ec2.delete_security_group, GroupId=group)
        return group

    def admit(self, group: str, first: int, last: int, **source: Any) -> dict[str, Any]:
        rule = {"GroupId": group, "IpPermissions": [{"IpProtocol": "tcp", "FromPort": first, "ToPort": last, **source}]}
        self.ec2.authorize_security_group_ingress(**rule)
        return rule

    def balancer(self, undo: ExitStack, kind: str, protocol: str, *groups: str) -> tuple[str, str, str]:
        """Create a load balancer for the hosts at port 80; return its DNS name, its listener and its target group."""
        created = self.elbv2.create_target_group(Name=kind, Protocol=protocol, Port=PORT, VpcId=self.vpc, **CHECK)
        targets = created["TargetGroups"][0]["TargetGroupArn"]
        undo.callback(self.elbv2.delete_target_group, TargetGroupArn=targets)
        self.autoscaling.attach_load_balancer_target_groups(**self.group, TargetGroupARNs=[targets])
        created = self.elbv2.create_load_balancer(Name=kind, Type=kind, Subnets=self.subnets, SecurityGroups=groups)
        (balancer,) = created["LoadBalancers"]
        self.arn = {"LoadBalancerArn": balancer["LoadBalancerArn"]}
        undo.callback(self.elbv2.delete_load_balancer, **self.arn)
        listener = self.elbv2.create_listener(**self.arn, Protocol=protocol, Port=80, DefaultActions=forward(targets))
        return balancer["DNSName"], listener["Listeners"][0]["ListenerArn"], targets

    def health(self, targets: str) -> dict[str, str]:
        described = self.elbv2.describe_target_health(TargetGroupArn=targets)["TargetHealthDescriptions"]
        return {one["Target"]["Id"]: one["TargetHealth"].get("Reason", "healthy") for one in described}

    def await_health(self, targets: str, *wanted: str) -> None:
        expected = {host.instance_id: health for host, health in zip(self.hosts, wanted, strict=True) if health}
        eventually(f"the health {wanted}", lambda: self.health(targets), expected.__eq__)

    def get(self, url: str, **options: Any) -> requests.Response:
        headers = {"Connection": "close", **options.pop("headers", {})}
        return self.http.get(url, timeout=60, allow_redirects=False, headers=headers, **options)

    def answering(self, url: str) -> set[str]:
        return {self.get(url).json()["host_ip"] for _ in range(4)}


def forward(targets: str) -> list[dict[str, Any]]:
    return [{"Type": "forward", "TargetGroupArn": targets}]


@pytest.fixture(scope="module")
def site(cloud: EmbeddedEc2, launch: Launch) -> Iterator[Site]:
    with ExitStack() as undo:
        made = Site(cloud, launch, undo)
        for host in made.hosts:
            eventually("the server", lambda host=host: host.run(f"curl -s localhost:{PORT} || true"))  # type: ignore[misc]
        yield made


@pytest.fixture
def undo(site: Site) -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack
    assert not [line for line in site.cloud.api_failures() if "load balancer" in line]


@pytest.mark.ci
def test_application_balancer_follows_rules_in_the_order_of_their_priorities(site: Site, undo: ExitStack) -> None:
    name, listener, targets = site.balancer(undo, "application", "HTTP", site.front)
    odd = "100% \"odd\" $HOME #{host} \\ 'ü'\nbind :81"

    def fixed(body: str) -> list[dict[str, Any]]:
        return [{"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "418", "MessageBody": body}}]

    redirect = [{"Type": "redirect", "RedirectConfig": {"Protocol": "HTTPS", "Port": "443", "StatusCode": "HTTP_301"}}]
    path = {"Field": "path-pattern", "PathPatternConfig": {"Values": ["/a/*", "/?.txt"]}}
    host = {"Field": "host-header", "HostHeaderConfig": {"Values": ["*.example.test"]}}
    header = {"Field": "http-header", "HttpHeaderConfig": {"HttpHeaderName": "X-Tea", "Values": ["earl grey"]}}
    query = {"Field": "query-string", "QueryStringConfig": {"Values": [{"Key": "v", "Value": "2*"}]}}
    source = {"Field": "source-ip", "SourceIpConfig": {"Values": ["10.0.0.0/8"]}}
    for priority, conditions, actions in (
        (20, [path], fixed(odd)),
        (10, [path, host], forward(targets)),
        (30, [host], redirect),
        (40, [header, query], fixed("tea")),
        (5, [source], fixed("elsewhere")),
    ):
        site.elbv2.create_rule(ListenerArn=listener, Priority=priority, Conditions=conditions, Actions=actions)
    site.await_health(targets, "healthy", "healthy")

    assert site.answering(f"http://{name}/") == {host.private_ip for host in site.hosts}
    seen = site.get(f"http://{name}/ab.txt").json()
    assert (seen["host"], seen["x-forwarded-for"]) == (name, site.cloud.machine_address)
    assert site.get(f"http://{name}/a/b").content.decode() == site.get(f"http://{name}/b.txt").content.decode() == odd
    named = {"Host": "Web.example.test:80"}
    assert site.get(f"http://{name}/a/b", headers=named).status_code == 200
    for asked in ("/x/y?z=%20", "/"):
        moved = site.get(f"http://{name}{asked}", headers=named)
        assert (moved.status_code, moved.headers["Location"]) == (301, f"https://Web.example.test:443{asked}")
    tea = {"X-Tea": "Earl Grey"}
    assert [site.get(f"http://{name}/?a=1&{pair}", headers=tea).status_code for pair in ("v=21", "xv=2")] == [418, 200]


def test_hosts_reach_https_by_a_private_record(site: Site, undo: ExitStack, tmp_path: Path) -> None:
    name, _, targets = site.balancer(undo, "application", "HTTP", site.front)
    issued = site.cloud.client("acm").request_certificate(DomainName="*.echo.test")["CertificateArn"]
    ca = CertificateAuthority("users")
    own = ca.issue(["echo.test"])
    iam, route53 = site.cloud.client("iam"), site.cloud.client("route53")
    uploaded = iam.upload_server_certificate(
        ServerCertificateName="echo", CertificateBody=own.cert_pem, PrivateKey=own.key_pem
    )
    undo.callback(iam.delete_server_certificate, ServerCertificateName="echo")
    (listener,) = site.elbv2.create_listener(
        **site.arn,
        Protocol="HTTPS",
        Port=443,
        DefaultActions=forward(targets),
        Certificates=[{"CertificateArn": issued}],
    )["Listeners"]
    further = [{"CertificateArn": uploaded["ServerCertificateMetadata"]["Arn"]}]
    site.elbv2.add_listener_certificates(ListenerArn=listener["ListenerArn"], Certificates=further)
    vpc = {"VPCId": site.vpc, "VPCRegion": site.cloud.region}
    zone = route53.create_hosted_zone(Name="echo.test", CallerReference="echo", VPC=vpc)["HostedZone"]["Id"]
    alias = {"DNSName": name, "HostedZoneId": "Z35SXDOTRQ7X7K", "EvaluateTargetHealth": False}
    records = [
        {"Name": "echo.test", "Type": "A", "AliasTarget": alias},
        {"Name": "www.echo.test", "Type": "CNAME", "TTL": 60, "ResourceRecords": [{"Value": "echo.test"}]},
    ]
    changes = [{"Action": "CREATE", "ResourceRecordSet": record} for record in records]
    route53.change_resource_record_sets(HostedZoneId=zone, ChangeBatch={"Changes": changes})

    host = site.hosts[0]
    seen = json.loads(host.run("curl -sS https://www.echo.test/"))
    assert (seen["x-forwarded-for"], seen["x-forwarded-proto"]) == (host.private_ip, "https")
    with pytest.raises(requests.ConnectionError, match="has no address for"):
        site.get(f"https://gone-{name}/")
    assert site.get("https://www.echo.test/").json()["host"] == "www.echo.test"
    with pytest.raises(requests.exceptions.SSLError):
        site.get("https://echo.test/")
    (tmp_path / "ca.pem").write_text(ca.cert_pem)
    assert site.get("https://echo.test/", verify=tmp_path / "ca.pem").status_code == 200


def test_network_balancer_keeps_the_clients_address_and_fails_open(site: Site, undo: ExitStack) -> None:
    name, _, targets = site.balancer(undo, "network", "TCP")
    # The hosts admit this machine, but no health check.
    rule = site.admit(site.back, PORT, PORT, IpRanges=[{"CidrIp": f"{site.cloud.machine_address}/32"}])
    undo.callback(site.ec2.revoke_security_group_ingress, **rule)
    # With an interface in a second VPC, the cloud separates the VPCs, which must not stop the responses.
    vpc = site.ec2.create_vpc(CidrBlock="10.77.0.0/16")["Vpc"]["VpcId"]
    undo.callback(site.ec2.delete_vpc, VpcId=vpc)
    subnet = site.ec2.create_subnet(VpcId=vpc, CidrBlock="10.77.0.0/24")["Subnet"]["SubnetId"]
    undo.callback(site.ec2.delete_subnet, SubnetId=subnet)
    (other,) = site.elbv2.create_load_balancer(Name="other", Type="network", Subnets=[subnet])["LoadBalancers"]
    undo.callback(site.elbv2.delete_load_balancer, LoadBalancerArn=other["LoadBalancerArn"])
    site.await_health(targets, "Target.Timeout", "Target.Timeout")
    site.elbv2.create_listener(**site.arn, Protocol="TCP", Port=81, DefaultActions=forward(targets))
    assert set(site.health(targets).values()) == {"Target.Timeout"}  # the results outlive a reload
    assert site.get(f"http://{name}/").json()["peer"] == site.cloud.machine_address


def test_security_groups_of_a_network_balancer_decide(site: Site, undo: ExitStack) -> None:
    name, _, targets = site.balancer(undo, "network", "TCP", site.front)
    first, second = site.hosts
    site.elbv2.deregister_targets(TargetGroupArn=targets, Targets=[{"Id": first.instance_id}])
    site.await_health(targets, "", "healthy")
    seen = json.loads(first.run(f"curl -sS http://{name}/"))
    assert (seen["peer"], seen["host_ip"]) == (first.private_ip, second.private_ip)
    assert json.loads(second.run(f"curl -sS http://{name}/"))["host_ip"] == second.private_ip

    site.elbv2.create_listener(**site.arn, Protocol="TCP", Port=444, DefaultActions=forward(targets))
    with pytest.raises(TimeoutError):
        socket.create_connection((resolve(site.cluster, name), 444), timeout=1)
    everything = {"GroupId": site.front, "IpPermissions": [{"IpProtocol": "-1", "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}]}
    site.ec2.revoke_security_group_egress(**everything)
    undo.callback(site.ec2.authorize_security_group_egress, **everything)
    with pytest.raises(requests.ReadTimeout):
        site.http.get(f"http://{name}/", timeout=(60, 1))


def test_classic_balancer_drains_connections_until_its_timeout(site: Site, undo: ExitStack) -> None:
    named, (first, second) = {"LoadBalancerName": "classic"}, site.hosts
    certificate = site.cloud.client("acm").request_certificate(DomainName="classic.test")["CertificateArn"]
    listeners = [
        {"Protocol": "http", "LoadBalancerPort": 80, "InstancePort": PORT},
        {"Protocol": "ssl", "LoadBalancerPort": 443, "InstancePort": PORT, "SSLCertificateId": certificate},
    ]
    created = site.elb.create_load_balancer(
        **named, Listeners=listeners, Subnets=site.subnets, SecurityGroups=[site.front]
    )
    undo.callback(site.elb.delete_load_balancer, **named)
    name = created["DNSName"]

    def drain_for(seconds: int) -> None:
        draining = {
            "ConnectionDraining": {"Enabled": True, "Timeout": seconds},
            "ConnectionSettings": {"IdleTimeout": 4000},
        }
        site.elb.modify_load_balancer_attributes(**named, LoadBalancerAttributes=draining)

    def states() -> dict[str, str]:
        return {one["InstanceId"]: one["State"] for one in site.elb.describe_instance_health(**named)["InstanceStates"]}

    def request(connection: socket.socket) -> bytes:
        connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
        response = b""
        while not response.endswith(b"}") and (more := connection.recv(4096)):
            response += more
        return response

    assert site.get(f"http://{name}/").status_code == 503
    drain_for(3600)
    site.elb.register_instances_with_load_balancer(**named, Instances=[{"InstanceId": first.instance_id}])
    eventually("the first host", states, {first.instance_id: "InService"}.__eq__)
    plain = socket.create_connection((resolve(site.cluster, name), 443), timeout=60)
    with ssl.create_default_context(cadata=site.cloud.certificate()).wrap_socket(
        plain, server_hostname="classic.test"
    ) as held:
        assert first.private_ip.encode() in request(held)
        site.elb.register_instances_with_load_balancer(**named, Instances=[{"InstanceId": second.instance_id}])
        gone = [{"InstanceId": first.instance_id}]
        site.elb.deregister_instances_from_load_balancer(**named, Instances=gone)
        assert site.answering(f"http://{name}/") == {second.private_ip}
        # A host without connections is drained at once, by a poll that also looks at the first one.
        site.elb.deregister_instances_from_load_balancer(**named, Instances=[{"InstanceId": second.instance_id}])
        assert eventually("one drained host", states, lambda now: len(now) < 2) == {first.instance_id: "InService"}
        assert first.private_ip.encode() in request(held)
        drain_for(1)
        eventually("the end of the draining", states, {}.__eq__)
        assert held.recv(1) == b""


def test_group_replaces_a_host_that_fails_its_health_checks(site: Site, undo: ExitStack) -> None:
    """This test is the last one, because it ends a host."""
    name, _, targets = site.balancer(undo, "application", "HTTP", site.front)
    sick, sound = site.hosts
    site.await_health(targets, "healthy", "healthy")
    sick.run("touch /run/sick")
    site.await_health(targets, "Target.ResponseCodeMismatch", "healthy")
    assert site.answering(f"http://{name}/") == {sound.private_ip}

    site.autoscaling.suspend_processes(**site.group, ScalingProcesses=["Launch"])
    site.autoscaling.update_auto_scaling_group(**site.group, HealthCheckType="ELB")
    eventually("the end of the sick host", site.members, [sound.instance_id].__eq__)
    (latest, *_) = site.autoscaling.describe_scaling_activities(**site.group)["Activities"]
    assert "ELB system health check failure" in latest["Cause"]
