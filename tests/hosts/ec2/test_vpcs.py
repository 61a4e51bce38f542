"""Hosts in VPCs that users create: who reaches whom, through which network ACL, and who reaches the internet."""

import socket
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from support.labs.ec2_box import Box, Launch, metadata

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.layers import LocalImage

BLOCK, FRONT, BACK = "10.20.0.0/16", "10.20.0.0/24", "10.20.1.0/24"
EVERYWHERE = "0.0.0.0/0"
OPEN = [{"IpProtocol": "-1", "IpRanges": [{"CidrIp": EVERYWHERE}]}]
REACHED, UNREACHABLE = "0", "7"


@dataclass(frozen=True)
class Network:
    """Two VPCs with the same block of addresses, whose security groups let everything in."""

    api: Any
    vpc: str
    front: Box
    """It has a public address."""
    back: Box
    """In another subnet of the same VPC, without a public address."""
    stranger: Box
    """In the other VPC."""


@pytest.fixture(scope="module")
def network(debian: LocalImage, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Network]:
    with EmbeddedEc2.start(region="us-east-1", images=[debian], egress=True) as cloud:
        launch = Launch(cloud, tmp_path_factory.mktemp("key"), ImageId=debian.image_id)
        vpc, other = new_vpc(launch.api), new_vpc(launch.api)
        with (
            launch(NetworkInterfaces=[interface(launch.api, vpc, FRONT, public=True)]) as front,
            launch(NetworkInterfaces=[interface(launch.api, vpc, BACK)]) as back,
            launch(NetworkInterfaces=[interface(launch.api, other, FRONT)]) as stranger,
        ):
            yield Network(launch.api, vpc, front, back, stranger)


def new_vpc(api: Any) -> str:
    """Create a VPC whose default security group lets everything in."""
    vpc = str(api.create_vpc(CidrBlock=BLOCK)["Vpc"]["VpcId"])
    (group,) = api.describe_security_groups(Filters=[{"Name": "vpc-id", "Values": [vpc]}])["SecurityGroups"]
    api.authorize_security_group_ingress(GroupId=group["GroupId"], IpPermissions=OPEN)
    return vpc


def interface(api: Any, vpc: str, subnet: str, *, public: bool = False) -> dict[str, Any]:
    """Describe the interface of an instance in a new subnet."""
    subnet_id = api.create_subnet(VpcId=vpc, CidrBlock=subnet)["Subnet"]["SubnetId"]
    return {"DeviceIndex": 0, "SubnetId": subnet_id, "AssociatePublicIpAddress": public}


def greets(box: Box, caller: Box | None = None, *, seconds: int = 50) -> bool:
    """Whether the sshd of a host answers another host, or this machine."""
    if caller:
        ask = f"timeout {seconds} bash -c 'head -c 4 </dev/tcp/{box.private_ip}/22' 2>/dev/null || true"
        return caller.run(ask) == "SSH-"
    try:
        with socket.create_connection((box.address, 22), timeout=seconds) as connection:
            return connection.recv(4) == b"SSH-"
    except OSError:
        return False


def test_a_vpc_has_hosts_that_reach_each_other_and_no_other_vpc(network: Network) -> None:
    front, back, stranger = network.front, network.back, network.stranger
    for box in (front, back):
        box.run("sed -i 's/^nameserver .*/nameserver 10.20.0.2/' /etc/resolv.conf")
        assert box.run("getent hosts ip-10-20-1-4.ec2.internal").split()[0] == back.private_ip
        assert box.run("curl -s -o /dev/null https://ec2.us-east-1.amazonaws.com; echo $?").strip() == REACHED
        mac = metadata(box, "meta-data/mac")
        assert metadata(box, f"meta-data/network/interfaces/macs/{mac}/vpc-id") == network.vpc
    assert greets(back, front)
    assert greets(front, back)
    assert not greets(front, stranger, seconds=3)
    assert not greets(stranger, front, seconds=3)


def test_a_network_acl_filters_each_packet(network: Network) -> None:
    api, front, back = network.api, network.front, network.back
    subnet = back.describe()["SubnetId"]
    acl = api.create_network_acl(VpcId=network.vpc)["NetworkAcl"]["NetworkAclId"]

    def associate(acl: str) -> str:
        """Give the subnet another network ACL; return the previous one."""
        named = [{"Name": "association.subnet-id", "Values": [subnet]}]
        (before,) = api.describe_network_acls(Filters=named)["NetworkAcls"]
        (association,) = [one for one in before["Associations"] if one["SubnetId"] == subnet]
        api.replace_network_acl_association(AssociationId=association["NetworkAclAssociationId"], NetworkAclId=acl)
        return str(before["NetworkAclId"])

    def add(number: int, action: str, ports: tuple[int, int], cidr: str = EVERYWHERE, *, out: bool = False) -> None:
        entry = {"NetworkAclId": acl, "RuleNumber": number, "Protocol": "6", "RuleAction": action, "Egress": out}
        api.create_network_acl_entry(**entry, CidrBlock=cidr, PortRange={"From": ports[0], "To": ports[1]})

    assert greets(back)
    default = associate(acl)
    assert not greets(back, seconds=3)  # a new one allows nothing
    add(100, "allow", (22, 22))
    assert not greets(back, seconds=3)  # replies need an entry too
    add(100, "allow", (1024, 65535), out=True)
    assert greets(back)
    assert greets(back, front)
    add(110, "deny", (22, 22), f"{front.private_ip}/32")
    assert greets(back, front)  # the first entry that matches decides
    add(90, "deny", (22, 22), f"{front.private_ip}/32")
    assert not greets(back, front, seconds=3)
    assert greets(back)
    associate(default)
    assert greets(back, front)


def test_the_route_table_leads_to_the_internet_or_not(network: Network) -> None:
    api, front, back = network.api, network.front, network.back

    def reach(box: Box) -> str:
        """Ask the mirror of the host's packages for something; return the status of curl."""
        url = '$(apt-get --print-uris update | head -n 1 | cut -d "\'" -f 2)'
        return box.run(f"curl -s -o /dev/null --max-time 60 {url}; echo $?").strip()

    assert reach(front) == reach(back) == UNREACHABLE
    gateway = api.create_internet_gateway()["InternetGateway"]["InternetGatewayId"]
    api.attach_internet_gateway(InternetGatewayId=gateway, VpcId=network.vpc)
    (main,) = api.describe_route_tables(Filters=[{"Name": "vpc-id", "Values": [network.vpc]}])["RouteTables"]
    route = {"RouteTableId": main["RouteTableId"], "DestinationCidrBlock": EVERYWHERE}
    api.create_route(**route, GatewayId=gateway)
    assert reach(front) == REACHED
    assert reach(back) == UNREACHABLE  # it has no public address

    address = api.allocate_address(Domain="vpc")["AllocationId"]
    nat = api.create_nat_gateway(SubnetId=front.describe()["SubnetId"], AllocationId=address)["NatGateway"][
        "NatGatewayId"
    ]
    private = api.create_route_table(VpcId=network.vpc)["RouteTable"]["RouteTableId"]
    api.create_route(RouteTableId=private, DestinationCidrBlock=EVERYWHERE, NatGatewayId=nat)
    api.associate_route_table(RouteTableId=private, SubnetId=back.describe()["SubnetId"])
    assert reach(back) == REACHED
    api.delete_route(**route)
    assert reach(front) == reach(back) == UNREACHABLE
