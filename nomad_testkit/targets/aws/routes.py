"""Tell public subnets from private ones, by their route tables.

https://docs.aws.amazon.com/vpc/latest/userguide/configure-subnets.html#subnet-types
"""

from collections.abc import Mapping, Sequence
from enum import Enum
from ipaddress import IPv4Network, collapse_addresses
from typing import Any

from nomad_testkit.targets.base import pages_of

Facts = Mapping[str, Any]
_EVERYWHERE = IPv4Network("0.0.0.0/0")


class Reach(Enum):
    """Where a subnet sends the traffic for the internet."""

    PUBLIC = "public"
    """To an internet gateway."""
    UNKNOWN = "unknown"
    """No table was found, or it leads through a firewall, or only some addresses have a route to a gateway."""
    PRIVATE = "private"
    """To a NAT gateway, a transit gateway or the like: hosts get out, and their public addresses are of no use."""
    ISOLATED = "isolated"
    """Nowhere."""

    @property
    def is_closed(self) -> bool:
        """Whether it is certain that nothing reaches a public address there."""
        return self in (Reach.PRIVATE, Reach.ISOLATED)


def reaches(ec2: Any, subnets: Sequence[Facts]) -> dict[str, Reach]:
    """Map the ids of described subnets to their reach (DescribeRouteTables). Raise boto3's errors."""
    vpcs = sorted({subnet["VpcId"] for subnet in subnets})
    pages = pages_of(ec2, "describe_route_tables", Filters=[{"Name": "vpc-id", "Values": vpcs}]) if vpcs else []
    # A subnet without a table of its own has the main table of its VPC.
    tables = {
        table["VpcId"] if link.get("Main") else link.get("SubnetId"): table
        for page in pages
        for table in page.get("RouteTables", ())
        for link in table.get("Associations", ())
        if link.get("AssociationState", {}).get("State", "associated") == "associated"
    }
    in_force = {one["SubnetId"]: tables.get(one["SubnetId"]) or tables.get(one["VpcId"]) for one in subnets}
    return {name: reach_of(table.get("Routes", ())) if table else Reach.UNKNOWN for name, table in in_force.items()}


def reach_of(routes: Sequence[Facts]) -> Reach:
    """Judge the routes of one table. Hosts are reached by IPv4, and a route whose target is gone is a blackhole.

    >>> reach_of([{"DestinationCidrBlock": "0.0.0.0/0", "GatewayId": "igw-1", "State": "blackhole"}]).name
    'ISOLATED'
    """
    active = [one for one in routes if one.get("State") != "blackhole" and "DestinationIpv6CidrBlock" not in one]
    direct = [route for route in active if route.get("GatewayId", "").startswith("igw-")]
    if _cover_everything(direct):
        return Reach.PUBLIC
    # A firewall's endpoint has a block as its destination, and one of S3 a prefix list.
    inspected = [one for one in active if one.get("GatewayId", "").startswith("vpce-") and _blocks([one])]
    if direct or inspected:
        return Reach.UNKNOWN
    return Reach.PRIVATE if _cover_everything(active) else Reach.ISOLATED


def _blocks(routes: Sequence[Facts]) -> list[IPv4Network]:
    return [IPv4Network(block, strict=False) for route in routes if (block := route.get("DestinationCidrBlock"))]


def _cover_everything(routes: Sequence[Facts]) -> bool:
    return _EVERYWHERE in collapse_addresses(_blocks(routes))
