"""Networks and instances, as DescribeSubnets and DescribeInstances return them."""

import ipaddress
import re
from collections.abc import Iterable
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Subnet:
    """A subnet."""

    subnet_id: str
    availability_zone: str
    cidr: str


def address_blocks(subnets: Iterable[Subnet]) -> list[str]:
    """Merge adjacent subnets into blocks of exactly the same IPv4 addresses: a security group holds few rules.

    >>> address_blocks([Subnet("subnet-1", "a", "172.31.0.0/20"), Subnet("subnet-2", "b", "172.31.16.0/20")])
    ['172.31.0.0/19']
    """
    blocks = ipaddress.collapse_addresses(ipaddress.IPv4Network(subnet.cidr) for subnet in subnets)
    return [str(block) for block in blocks]


@dataclass(frozen=True, slots=True)
class Network:
    """A VPC, with one subnet in each availability zone."""

    vpc_id: str
    subnets: tuple[Subnet, ...]


@dataclass(frozen=True, slots=True)
class Instance:
    """An EC2 instance of a cluster."""

    instance_id: str
    group: str
    """The example's name for its group: ``servers`` or ``clients`` in the bundled ones."""
    state: str
    private_ip: str
    public_ip: str
    availability_zone: str
    image_id: str
    launched: str = ""
    """When, as text that sorts by time; empty if unknown."""


REGION = re.compile(r"[a-z]{2,4}(-[a-z]+)+-[0-9]")
