"""Choose a cluster's VPC and subnets on AWS, and the addresses that may reach its hosts."""

from __future__ import annotations

import ipaddress
import urllib.request
from collections.abc import Callable, Sequence
from typing import Any

from nomad_testkit.errors import UsageError
from nomad_testkit.targets.aws.errors import unless_missing
from nomad_testkit.targets.base import default_network, one_subnet_per_zone
from nomad_testkit.targets.network import Network

SOURCE_OPTION = "--nomad-aws-source-cidr"
CHECK_IP = "https://checkip.amazonaws.com"
"""Returns the address of the caller."""
LEAST_PREFIX = 8
"""No single owner has a block with a shorter prefix, so such a block admits strangers."""
_SECONDS = 5.0


def chosen_network(ec2: Any, vpc_id: str | None, region: str, *, source: str = "--nomad-aws-vpc") -> Network:
    """Return the VPC that the user chose, or else the default one, with a subnet in each zone.

    In a zone with several subnets, those with public addresses come first, then those with most free addresses.
    `source` is the setting that chose the VPC.

    Raise UsageError if the VPC does not exist or has no subnets.
    """
    if vpc_id is None:
        if not _vpcs(ec2, Filters=[{"Name": "is-default", "Values": ["true"]}]):
            raise UsageError(
                f"{region} has no default VPC: choose one ({source} VPC), {_listed(_vpcs(ec2))}; "
                "or create a default one with `aws ec2 create-default-vpc`"
            )
        return default_network(ec2)
    if not _vpcs(ec2, VpcIds=[vpc_id]):
        raise UsageError(f"{source}: there is no VPC {vpc_id} in {region}; expected {_listed(_vpcs(ec2))}")
    pages = ec2.get_paginator("describe_subnets").paginate(Filters=[{"Name": "vpc-id", "Values": [vpc_id]}])
    subnets = [subnet for page in pages for subnet in page["Subnets"]]
    if not subnets:
        raise UsageError(f"{source}: the VPC {vpc_id} has no subnets; expected a VPC with one in each zone to use")
    best = one_subnet_per_zone(
        subnets, lambda subnet: (not subnet.get("MapPublicIpOnLaunch"), -subnet["AvailableIpAddressCount"])
    )
    if not best:
        raise UsageError(
            f"{source}: the VPC {vpc_id} has only subnets without IPv4 addresses, or in Local Zones and Outposts; "
            "expected one with IPv4 addresses in a zone of the region"
        )
    return Network(vpc_id, best)


def _vpcs(ec2: Any, **which: Any) -> list[dict[str, Any]]:
    return unless_missing(lambda: list(ec2.describe_vpcs(**which)["Vpcs"])) or []


def _listed(vpcs: Sequence[dict[str, Any]]) -> str:
    names = [
        f"{vpc['VpcId']} ({vpc['CidrBlock']}{', the default one' if vpc.get('IsDefault') else ''})" for vpc in vpcs
    ]
    return "one of " + ", ".join(sorted(names)) if names else "a new one: the region has none yet"


def source_blocks(
    given: tuple[str, ...] | None,
    *,
    allow_anywhere: bool,
    endpoint_url: str | None,
    source: str = SOURCE_OPTION,
    ask: Callable[[], str] | None = None,
) -> tuple[str, ...]:
    """Return the blocks that may reach the hosts: the given ones, or else this machine's address as AWS sees it.

    Raise UsageError for a block that admits strangers, unless that is allowed, or if the address is not found.

    >>> source_blocks(None, allow_anywhere=False, endpoint_url=None, ask=lambda: "203.0.113.7")
    ('203.0.113.7/32',)
    """
    if given:
        wide = [block for block in given if ipaddress.IPv4Network(block).prefixlen < LEAST_PREFIX]
        if wide and not allow_anywhere:
            raise UsageError(
                f"{source}: {', '.join(wide)} lets the whole internet try SSH and the agents' APIs; expected your own "
                "address, such as 203.0.113.7/32, or --nomad-aws-allow-anywhere as well"
            )
        return given
    if endpoint_url:
        raise UsageError(
            f"this machine's address, as seen by {endpoint_url}, is unknown, since that is not AWS: "
            f"set {SOURCE_OPTION} CIDR"
        )
    try:
        address = ipaddress.IPv4Address((ask or _ask)().strip())
    except (OSError, ValueError) as error:
        raise UsageError(
            f"this machine's address could not be found by {CHECK_IP} ({error}): set {SOURCE_OPTION} CIDR "
            "to its address as AWS sees it"
        ) from error
    return (f"{address}/32",)


def _ask() -> str:
    # Bypass proxies, as SSH does.
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(CHECK_IP, timeout=_SECONDS) as answer:
        text: str = answer.read(64).decode("ascii", "replace")
    return text


def describe_network(network: Network) -> str:
    """Describe a network in one line.

    >>> from nomad_testkit.targets.network import Subnet
    >>> describe_network(Network("vpc-1", (Subnet("subnet-1", "us-east-1a", "10.0.0.0/24"),)))
    'VPC vpc-1, subnet-1 in us-east-1a'
    """
    return f"VPC {network.vpc_id}, " + ", ".join(
        f"{subnet.subnet_id} in {subnet.availability_zone}" for subnet in network.subnets
    )
