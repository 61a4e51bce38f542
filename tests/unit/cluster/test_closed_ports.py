"""Which rules are missing for agents to reach each other: asked of the embedded EC2's own API."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any
from unittest.mock import Mock

import pytest
from botocore.exceptions import ClientError
from support.labs.api_lab import Lab, cloud_lab

from nomad_testkit.cluster.missing_rules import missing_rules
from nomad_testkit.examples.roles import Roles
from nomad_testkit.modules.security_group_rules import ConsulClientPorts, ConsulPorts, NomadPorts, inbound_rules
from nomad_testkit.runs.tags import GROUP_TAG, RUN_TAG

RUN, MACHINE = "nt-20261125-abcdef", "203.0.113.7/32"
ROLES = Roles(("servers",), ("servers",), ("clients",))
SUBNETS = ("172.31.0.0/16", MACHINE)


@dataclass(frozen=True)
class Site:
    """A colocated cluster's instances, with the rules that the modules write."""

    lab: Lab
    servers: str
    clients: str

    def missing(self, **options: Any) -> list[str]:
        """Ask which rules are missing."""
        return missing_rules(lambda _: self.lab.ec2, RUN, ROLES, machine_cidrs=[MACHINE], **options)

    def close(self, group: str, protocol: str, port: int) -> None:
        """Take every rule for a port away."""
        (found,) = self.lab.ec2.describe_security_groups(GroupIds=[group])["SecurityGroups"]
        rules = [one for one in found["IpPermissions"] if one.get("FromPort") == port]
        rules = [one for one in rules if one["IpProtocol"] == protocol]
        assert rules
        self.lab.ec2.revoke_security_group_ingress(GroupId=group, IpPermissions=rules)


@pytest.fixture
def site() -> Iterator[Site]:
    with cloud_lab() as lab:
        made = {}
        both = (*NomadPorts().ports, *ConsulClientPorts().ports)
        for name, ports, count in (("servers", (*both, *ConsulPorts().ports), 3), ("clients", both, 2)):
            group = lab.ec2.create_security_group(GroupName=name, Description=name)["GroupId"]
            rules = inbound_rules(ports, cidr_blocks=SUBNETS, security_groups=[])
            lab.ec2.authorize_security_group_ingress(GroupId=group, IpPermissions=rules)
            tags = [{"Key": RUN_TAG, "Value": RUN}, {"Key": GROUP_TAG, "Value": name}]
            for _ in range(count):
                lab.running(SecurityGroupIds=[group], TagSpecifications=[{"ResourceType": "instance", "Tags": tags}])
            made[name] = group
        yield Site(lab, made["servers"], made["clients"])


def test_udp_and_the_port_of_tls_count_too(site: Site) -> None:
    assert site.missing() == []
    site.close(site.clients, "udp", 8301)
    site.close(site.servers, "tcp", 8500)
    seen = [line.partition(":")[0] for line in site.missing(https=True)]
    assert seen == [
        *(f"{group} cannot reach clients on udp 8301 (Consul Serf LAN)" for group in ("servers", "clients")),
        "this machine cannot reach servers on tcp 8501 (Consul HTTPS API)",
    ]


def test_what_does_not_go_out_is_told_too(site: Site) -> None:
    everything = [{"IpProtocol": "-1", "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}]
    site.lab.ec2.revoke_security_group_egress(GroupId=site.clients, IpPermissions=everything)
    missing = site.missing()
    assert missing[0] == (
        "clients cannot reach servers on tcp 4647 (Nomad RPC): "
        f"no outbound rule of {site.clients} (clients) lets them out"
    )
    pairs = [{"IpProtocol": "tcp", "FromPort": 0, "ToPort": 65535, "UserIdGroupPairs": [{"GroupId": site.servers}]}]
    site.lab.ec2.authorize_security_group_egress(GroupId=site.clients, IpPermissions=pairs)
    assert not any("on tcp" in line and "cannot reach servers" in line for line in site.missing())


def test_members_of_a_group_ranges_of_ports_and_a_refusal(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    site.close(site.servers, "tcp", 4647)
    with monkeypatch.context() as patched:
        refused = ClientError({"Error": {"Code": "UnauthorizedOperation"}}, "DescribeSecurityGroups")
        patched.setattr(site.lab.ec2, "describe_security_groups", Mock(side_effect=refused))
        assert site.missing() == []
    assert site.missing()
    pairs = [{"GroupId": site.clients}, {"GroupId": site.servers}]
    wide = [{"IpProtocol": "tcp", "FromPort": 4000, "ToPort": 5000, "UserIdGroupPairs": pairs}]
    site.lab.ec2.authorize_security_group_ingress(GroupId=site.servers, IpPermissions=wide)
    assert site.missing() == []


def test_network_acls_between_two_subnets_count_for_replies_too(site: Site) -> None:
    ec2 = site.lab.ec2
    (clients,) = {one["SubnetId"] for one in instances(ec2, "clients")}
    other = next(one for one in ec2.describe_subnets()["Subnets"] if one["SubnetId"] != clients)
    groups = [site.servers]
    tags = [{"Key": RUN_TAG, "Value": RUN}, {"Key": GROUP_TAG, "Value": "servers"}]
    kinds = [{"ResourceType": "instance", "Tags": tags}]
    site.lab.running(SecurityGroupIds=groups, SubnetId=other["SubnetId"], TagSpecifications=kinds)
    (acl,) = ec2.describe_network_acls()["NetworkAcls"]
    assert site.missing() == []

    def deny(number: int, ports: tuple[int, int], *, out: bool, protocol: str = "6") -> list[str]:
        """Add a rule that denies ports; return the reasons that are given then, without the rule."""
        rule = {"NetworkAclId": acl["NetworkAclId"], "RuleNumber": number, "Egress": out}
        match = {"Protocol": protocol, "CidrBlock": "0.0.0.0/0", "PortRange": {"From": ports[0], "To": ports[1]}}
        ec2.create_network_acl_entry(**rule, **match, RuleAction="deny")
        seen = site.missing()
        ec2.delete_network_acl_entry(**rule)
        return seen

    name = acl["NetworkAclId"]
    reason = f"rule 90 of {name} drops tcp 4647 in from clients"
    assert f"clients cannot reach servers on tcp 4647 (Nomad RPC): {reason}" in deny(90, (4000, 5000), out=False)
    assert deny(110, (4000, 5000), out=False) == []  # the first rule that matches decides, here the one that allows all
    assert deny(90, (60000, 61000), out=True, protocol="17") == []  # gossip goes from port 8301 to port 8301
    assert {line.partition(": ")[2] for line in deny(90, (60000, 61000), out=True)} == {
        f"rule 90 of {name} drops replies on tcp 60999 out to {one}" for one in ("servers", "clients", "this machine")
    }


def instances(ec2: Any, group: str) -> list[dict[str, Any]]:
    filters = [{"Name": f"tag:{GROUP_TAG}", "Values": [group]}]
    answer = ec2.describe_instances(Filters=filters)
    return [one for reservation in answer["Reservations"] for one in reservation["Instances"]]
