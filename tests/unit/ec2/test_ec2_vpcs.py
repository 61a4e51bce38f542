"""VPCs, subnets, network ACLs and gateways that users create."""

from typing import Any

from support.labs.api_lab import Lab, refused

from nomad_testkit.ec2.vpc.security_groups import Rule
from nomad_testkit.ec2.vpc.subnets import AclEntry, SubnetAcl, Subnets

EVERYWHERE = "0.0.0.0/0"


def vpc_with_subnet(lab: Lab, block: str = "10.0.0.0/16", subnet: str = "10.0.0.0/24") -> tuple[str, str]:
    """Create a VPC with one subnet; return the ids of both."""
    vpc = lab.ec2.create_vpc(CidrBlock=block)["Vpc"]["VpcId"]
    return vpc, lab.subnet(subnet, vpc)


def test_an_instance_in_a_vpc_of_its_own(lab: Lab) -> None:
    vpc, subnet = vpc_with_subnet(lab)
    first = lab.instance(lab.running(SubnetId=subnet))
    assert first["PrivateIpAddress"] == "10.0.0.4"
    assert "PublicIpAddress" not in first
    mac = lab.metadata(first["InstanceId"], "meta-data/mac")
    names = ("vpc-id", "vpc-ipv4-cidr-block", "subnet-ipv4-cidr-block")
    facts = [lab.metadata(first["InstanceId"], f"meta-data/network/interfaces/macs/{mac}/{name}") for name in names]
    assert facts == [vpc, "10.0.0.0/16", "10.0.0.0/24"]
    # It can be reached from the machine without a public address.
    assert lab.machines.translated == {lab.api.machine_side("10.0.0.4"): "10.0.0.4"}
    assert lab.machines.separated == [Subnets(resolvers=frozenset({"10.0.0.2"}))]

    lab.running()
    assert set(lab.machines.separated[-1].vpcs) == {vpc, lab.subnets[lab.three[0]]["VpcId"]}


def test_two_vpcs_with_the_same_block_share_no_address(lab: Lab) -> None:
    subnets = [vpc_with_subnet(lab)[1] for _ in range(2)]
    addresses = [lab.run(SubnetId=subnet)["PrivateIpAddress"] for subnet in subnets]
    assert addresses == ["10.0.0.4", "10.0.0.5"]
    for call in (lab.run, lab.ec2.create_network_interface):
        refused("InvalidIPAddress.InUse", call, SubnetId=subnets[0], PrivateIpAddress="10.0.0.5")
    other = lab.ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
    assert "are equal" in refused("InvalidSubnet.Conflict", lab.subnet, cidr="10.0.0.0/20", vpc=other)
    for block in ("127.0.0.0/16", "169.254.0.0/16", "224.0.0.0/16"):  # which no host can have
        assert block in refused("InvalidVpc.Range", lab.ec2.create_vpc, CidrBlock=block)


def test_security_groups_belong_to_a_vpc(lab: Lab) -> None:
    vpc, subnet = vpc_with_subnet(lab)
    group = lab.security_group("in the default VPC")
    assert "different networks" in refused("InvalidParameter", lab.run, SubnetId=subnet, SecurityGroupIds=[group])
    own = lab.ec2.create_security_group(GroupName="own", Description="own", VpcId=vpc)["GroupId"]
    instance = lab.run(SubnetId=subnet, SecurityGroupIds=[own])["InstanceId"]
    refused("InvalidParameter", lab.ec2.modify_instance_attribute, InstanceId=instance, Groups=[group])


def test_entries_of_a_network_acl_apply_in_their_order(lab: Lab) -> None:
    vpc, subnet = vpc_with_subnet(lab)
    lab.running(SubnetId=subnet)
    acl = lab.ec2.create_network_acl(VpcId=vpc)["NetworkAcl"]["NetworkAclId"]
    (default,) = lab.ec2.describe_network_acls(Filters=[{"Name": "association.subnet-id", "Values": [subnet]}])[
        "NetworkAcls"
    ]
    lab.ec2.replace_network_acl_association(
        AssociationId=default["Associations"][0]["NetworkAclAssociationId"], NetworkAclId=acl
    )

    def add(number: int, protocol: str, action: str, **more: Any) -> None:
        entry = {"Protocol": protocol, "RuleAction": action, "CidrBlock": EVERYWHERE, "Egress": False, **more}
        lab.ec2.create_network_acl_entry(NetworkAclId=acl, RuleNumber=number, **entry)

    add(200, "6", "allow", PortRange={"From": 1, "To": 99}, CidrBlock="10.9.8.7/8")
    add(100, "17", "deny", PortRange={"From": 53, "To": 53})
    add(1000, "1", "allow", IcmpTypeCode={"Type": 8, "Code": -1})
    last = AclEntry(Rule("-1", cidr=EVERYWHERE), False)
    assert lab.machines.separated[-1].acls == {
        subnet: SubnetAcl(
            frozenset({"10.0.0.4"}),
            (
                AclEntry(Rule("udp", 53, 53, EVERYWHERE), False),
                AclEntry(Rule("tcp", 1, 99, "10.0.0.0/8"), True),
                AclEntry(Rule("icmp", 8, -1, EVERYWHERE), True),
                last,
            ),
            (last,),
        )
    }
    refused("InvalidParameterValue", add, number=5, protocol="6", action="allow")
    refused("InvalidParameterValue", add, number=5, protocol="-1", action="allow", CidrBlock="anywhere")
    refused(
        "InvalidNetworkAclEntry.NotFound",
        lab.ec2.delete_network_acl_entry,
        NetworkAclId=acl,
        RuleNumber=9,
        Egress=True,
    )


def test_what_is_in_use_cannot_be_deleted_and_the_rest_leaves_nothing(lab: Lab) -> None:
    def count() -> list[int]:
        return [
            len(lab.ec2.describe_network_acls()["NetworkAcls"]),
            len(lab.ec2.describe_network_interfaces()["NetworkInterfaces"]),
            len(lab.ec2.describe_route_tables()["RouteTables"]),
            len(lab.ec2.describe_addresses()["Addresses"]),
        ]

    before = count()
    vpc, subnet = vpc_with_subnet(lab)
    gateway = lab.ec2.create_internet_gateway()["InternetGateway"]["InternetGatewayId"]
    lab.ec2.attach_internet_gateway(InternetGatewayId=gateway, VpcId=vpc)
    address = lab.ec2.allocate_address(Domain="vpc")["AllocationId"]
    nat = lab.ec2.create_nat_gateway(SubnetId=subnet, AllocationId=address)["NatGateway"]
    assert (nat["NatGatewayAddresses"][0]["PrivateIp"], nat["AvailabilityMode"]) == ("10.0.0.4", "zonal")
    refused("DependencyViolation", lab.ec2.delete_subnet, SubnetId=subnet)
    lab.ec2.delete_nat_gateway(NatGatewayId=nat["NatGatewayId"])
    lab.ec2.release_address(AllocationId=address)
    lab.ec2.delete_subnet(SubnetId=subnet)
    refused("DependencyViolation", lab.ec2.delete_vpc, VpcId=vpc)
    lab.ec2.detach_internet_gateway(InternetGatewayId=gateway, VpcId=vpc)
    lab.ec2.delete_vpc(VpcId=vpc)
    assert count() == before


def test_the_default_vpc_and_its_subnets_have_documented_ids(lab: Lab) -> None:
    assert lab.three == [f"subnet-0000000000000000{zone}" for zone in "abc"]
    assert {subnet["VpcId"] for subnet in lab.subnets.values()} == {"vpc-00000000000000001"}
    assert lab.ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"] != "vpc-00000000000000001"
