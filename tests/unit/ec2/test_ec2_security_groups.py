"""Security groups: the nftables rules made from them, and the API calls that change them."""

from typing import Any

import pytest
from support.labs.api_lab import Lab, refused

from nomad_testkit.ec2.vpc.network import API_ADDRESS
from nomad_testkit.ec2.vpc.security_groups import Rule, SecurityGroups

ANYWHERE = {"IpRanges": [{"CidrIp": "0.0.0.0/0"}]}
S3 = "com.amazonaws.us-east-1.s3"


@pytest.mark.parametrize(
    ("rule", "line"),
    [
        (Rule("tcp", 0, 1023, cidr="10.0.0.0/8"), "ip saddr 10.0.0.0/8 tcp dport 0-1023 accept"),
        (Rule("tcp", cidr="10.0.0.0/8"), "ip saddr 10.0.0.0/8 tcp dport 0-65535 accept"),
        (Rule("tcp", 22, 22, cidr="172.31.0.9/20"), "ip saddr 172.31.0.0/20 tcp dport 22 accept"),
        (Rule("icmp", cidr="0.0.0.0/0"), "ip saddr 0.0.0.0/0 ip protocol icmp accept"),
        (Rule("icmp", 3, 4, cidr="0.0.0.0/0"), "ip saddr 0.0.0.0/0 icmp type 3 icmp code 4 accept"),
        (Rule("47", cidr="0.0.0.0/0"), "ip saddr 0.0.0.0/0 ip protocol 47 accept"),
    ],
)
def test_rules_that_no_traffic_shows(rule: Rule, line: str) -> None:
    """tests/hosts/ec2/test_security_groups.py has the traffic that other rules let through."""
    text = SecurityGroups({"172.31.0.4": frozenset({"sg-1"})}, {"sg-1": (rule,)}).ruleset()
    chain = text.partition("chain inbound_sg_1 {")[2].partition("}")[0]
    assert chain.strip() == line


def test_without_hosts_everything_is_dropped() -> None:
    text = SecurityGroups().ruleset()
    assert text.count("policy drop") == 3
    assert "jump inbound_" not in text


def test_only_removed_hosts_need_no_new_rules() -> None:
    rule = Rule("tcp", 22, 22, group="sg-1")
    one, two = frozenset({"sg-1"}), frozenset({"sg-2"})
    both = SecurityGroups({"a": one, "b": two}, {"sg-1": (rule,), "sg-2": ()}, {"sg-1": (), "sg-2": ()})
    less = SecurityGroups({"a": one}, {"sg-1": (rule,)}, {"sg-1": ()})
    assert both.adds_nothing_to(both)
    assert less.adds_nothing_to(both)
    assert SecurityGroups().adds_nothing_to(both)
    assert not both.adds_nothing_to(less)
    assert not SecurityGroups({"a": two}, less.inbound, less.outbound).adds_nothing_to(both)
    assert not SecurityGroups({"a": one}, {"sg-1": ()}, {"sg-1": ()}).adds_nothing_to(both)
    assert not SecurityGroups({"a": one}, {"sg-1": (rule,)}, {"sg-1": (rule,)}).adds_nothing_to(both)


def in_force(lab: Lab) -> SecurityGroups:
    return lab.machines.protected[-1]


def test_a_new_cloud_is_closed_and_the_default_group_allows_its_own_members(lab: Lab) -> None:
    assert lab.machines.protected == [SecurityGroups()]
    instance = lab.instance(lab.running())
    (default,) = instance["SecurityGroups"]
    group_id = default["GroupId"]
    assert default["GroupName"] == "default"
    assert in_force(lab) == SecurityGroups(
        {instance["PrivateIpAddress"]: frozenset({group_id})},
        {group_id: (Rule("-1", group=group_id),)},
        {group_id: (Rule("-1", cidr="0.0.0.0/0"),)},
    )


def test_rules_are_in_force_when_the_call_returns(lab: Lab) -> None:
    web, other = lab.security_group("web"), lab.security_group("other")
    lab.running(SecurityGroupIds=[web])
    permissions: list[dict[str, Any]] = [
        {"IpProtocol": "tcp", "FromPort": 80, "ToPort": 81, **ANYWHERE},
        {"IpProtocol": "udp", "FromPort": 53, "ToPort": 53, "UserIdGroupPairs": [{"GroupId": other}]},
        {"IpProtocol": "icmp", "FromPort": 8, "ToPort": -1, **ANYWHERE},
        {"IpProtocol": "tcp", "FromPort": 0, "ToPort": 0, **ANYWHERE},
        {"IpProtocol": "tcp", "FromPort": 0, "ToPort": 65535, **ANYWHERE},
        {"IpProtocol": "-1", "Ipv6Ranges": [{"CidrIpv6": "::/0"}]},
        {"IpProtocol": "47", **ANYWHERE},
    ]
    before = len(lab.machines.protected)
    lab.ec2.authorize_security_group_ingress(GroupId=web, IpPermissions=permissions)
    assert in_force(lab).inbound[web] == (
        Rule("tcp", 80, 81, cidr="0.0.0.0/0"),
        Rule("udp", 53, 53, group=other),
        Rule("icmp", 8, -1, cidr="0.0.0.0/0"),
        Rule("tcp", 0, 0, cidr="0.0.0.0/0"),
        Rule("tcp", 0, 65535, cidr="0.0.0.0/0"),
        Rule("47", cidr="0.0.0.0/0"),
    )
    lab.ec2.revoke_security_group_ingress(GroupId=web, IpPermissions=permissions[:5])
    assert in_force(lab).inbound[web] == (Rule("47", cidr="0.0.0.0/0"),)
    lab.ec2.revoke_security_group_egress(GroupId=web, IpPermissions=[{"IpProtocol": "-1", **ANYWHERE}])
    assert in_force(lab).outbound[web] == ()
    lab.ec2.authorize_security_group_egress(GroupId=web, IpPermissions=permissions[:1])
    assert in_force(lab).outbound[web] == (Rule("tcp", 80, 81, cidr="0.0.0.0/0"),)
    assert len(lab.machines.protected) == before + 4


def test_an_instance_has_the_groups_of_its_first_interface(lab: Lab) -> None:
    """tests/hosts/ec2/test_security_groups.py changes the groups of both."""
    one = lab.security_group("one")
    made = lab.ec2.create_network_interface(SubnetId=lab.three[0], Groups=[one])["NetworkInterface"]
    first = [{"DeviceIndex": 0, "NetworkInterfaceId": made["NetworkInterfaceId"]}]
    instance_id, unknown = lab.running(NetworkInterfaces=first), ["sg-0123456789abcdef0"]
    refused("InvalidGroup.NotFound", lab.ec2.modify_instance_attribute, InstanceId=instance_id, Groups=unknown)
    assert [each["GroupId"] for each in lab.instance(instance_id)["SecurityGroups"]] == [one]
    assert in_force(lab).hosts[made["PrivateIpAddress"]] == {one}


def test_a_modified_rule_is_in_force(lab: Lab) -> None:
    web = lab.security_group("web")
    lab.running(SecurityGroupIds=[web])
    http = {"IpProtocol": "tcp", "FromPort": 80, "ToPort": 80, **ANYWHERE}
    lab.ec2.authorize_security_group_ingress(GroupId=web, IpPermissions=[http])
    rules = lab.ec2.describe_security_group_rules(Filters=[{"Name": "group-id", "Values": [web]}])["SecurityGroupRules"]
    rule = next(rule["SecurityGroupRuleId"] for rule in rules if not rule["IsEgress"])
    asked: dict[str, Any] = {"IpProtocol": "tcp", "FromPort": 443, "ToPort": 443, "CidrIpv4": "10.0.0.0/8"}

    def modify(**instead: Any) -> None:
        changes = [{"SecurityGroupRuleId": rule, "SecurityGroupRule": {**asked, **instead}}]
        lab.ec2.modify_security_group_rules(GroupId=web, SecurityGroupRules=changes)

    modify()
    assert in_force(lab).inbound[web] == (Rule("tcp", 443, 443, cidr="10.0.0.0/8"),)
    refused("InvalidParameterValue", lambda: modify(ToPort=442))
    del asked["CidrIpv4"]
    assert "revoke the rule" in refused("InvalidParameterValue", lambda: modify(ReferencedGroupId=web))
    assert in_force(lab).inbound[web] == (Rule("tcp", 443, 443, cidr="10.0.0.0/8"),)


def test_invalid_rules_are_refused(lab: Lab) -> None:
    web = lab.security_group("web")
    for permission, message in (
        ({"IpProtocol": "tcp"}, "Must specify both from and to ports"),
        ({"IpProtocol": "tcp", "FromPort": 81, "ToPort": 80}, "'81-80' for portRange"),
        ({"IpProtocol": "udp", "FromPort": 1, "ToPort": 65536}, "ports are from 0 to 65535"),
        ({"IpProtocol": "icmp", "FromPort": 256, "ToPort": -1}, "'256--1' for portRange. an ICMP type"),
        ({"IpProtocol": "http", "FromPort": 80, "ToPort": 80}, "'http' for ipProtocol. use tcp, udp, icmp"),
        ({"IpProtocol": "256"}, "'256' for ipProtocol"),
    ):
        asked = {"GroupId": web, "IpPermissions": [{**ANYWHERE, **permission}]}
        for authorize in (lab.ec2.authorize_security_group_ingress, lab.ec2.authorize_security_group_egress):
            assert message in refused("InvalidParameterValue", authorize, **asked)


def test_a_rule_follows_its_prefix_list(lab: Lab) -> None:
    web, office = lab.security_group("web"), {"PrefixListName": "office", "AddressFamily": "IPv4", "MaxEntries": 2}
    lab.run(SecurityGroupIds=[web])
    refused("InvalidParameterValue", lab.ec2.create_managed_prefix_list, **office, Entries=[{"Cidr": "office"}])
    made = lab.ec2.create_managed_prefix_list(**office, Entries=[{"Cidr": "10.1.0.0/16"}])["PrefixList"]
    listed = {"PrefixListId": made["PrefixListId"]}

    def authorize(peer: dict[str, str]) -> None:
        ssh = {"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, "PrefixListIds": [peer]}
        lab.ec2.authorize_security_group_ingress(GroupId=web, IpPermissions=[ssh])

    refused("InvalidPrefixListID.NotFound", authorize, peer={"PrefixListId": "pl-1"})
    authorize(listed)
    assert in_force(lab).inbound[web] == (Rule("tcp", 22, 22, cidr="10.1.0.0/16"),)
    changes = {"AddEntries": [{"Cidr": "10.2.0.0/16"}], "RemoveEntries": [{"Cidr": "10.1.0.0/16"}]}
    assert lab.ec2.modify_managed_prefix_list(**listed, **changes)["PrefixList"]["PrefixListName"] == "office"
    assert in_force(lab).inbound[web] == (Rule("tcp", 22, 22, cidr="10.2.0.0/16"),)


def test_a_rule_that_admits_an_endpoint_admits_the_api(lab: Lab) -> None:
    to_vpc, to_s3 = lab.security_group("vpc"), lab.security_group("s3")
    lab.run(SecurityGroupIds=[to_vpc, to_s3])
    (s3,) = lab.ec2.describe_prefix_lists(Filters=[{"Name": "prefix-list-name", "Values": [S3]}])["PrefixLists"]
    peers = {
        to_vpc: {"IpRanges": [{"CidrIp": lab.subnets[lab.three[0]]["CidrBlock"]}]},
        to_s3: {"PrefixListIds": [{"PrefixListId": s3["PrefixListId"]}]},
    }
    for group, peer in peers.items():
        https = {"IpProtocol": "tcp", "FromPort": 443, "ToPort": 443, **peer}
        lab.ec2.authorize_security_group_egress(GroupId=group, IpPermissions=[https])
    api = Rule("tcp", 443, 443, cidr=f"{API_ADDRESS}/32")
    assert [api in in_force(lab).outbound[group] for group in peers] == [False, True]
    vpc = lab.subnets[lab.three[0]]["VpcId"]
    lab.ec2.create_vpc_endpoint(VpcId=vpc, ServiceName=S3, VpcEndpointType="Interface", SubnetIds=lab.three[:1])
    assert api in in_force(lab).outbound[to_vpc]
