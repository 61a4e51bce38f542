"""Choose a cluster's VPC and subnets on AWS, and the addresses that may reach its hosts."""

import ipaddress
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from nomad_testkit.errors import Requirement, UsageError
from nomad_testkit.targets.aws.errors import unless_missing
from nomad_testkit.targets.aws.routes import Facts, Reach, reaches
from nomad_testkit.targets.base import LaunchRequest, default_network, one_subnet_per_zone
from nomad_testkit.targets.network import Network, Subnet

SOURCE_OPTION = "--nomad-aws-source-cidr"
CHECK_IP = "https://checkip.amazonaws.com"
"""Returns the address of the caller."""
LEAST_PREFIX = 8
"""No single owner has a block with a shorter prefix, so such a block admits strangers."""
_SECONDS = 5.0
_PREFERRED: Mapping[bool | None, Sequence[set[Reach]]] = {
    True: ({Reach.PUBLIC}, {Reach.UNKNOWN}, {Reach.PRIVATE}, {Reach.ISOLATED}),
    # Without a public address, a host gets no further than an internet gateway, and its agents need EC2's API.
    False: ({Reach.PRIVATE}, {Reach.UNKNOWN}, {Reach.PUBLIC, Reach.ISOLATED}),
    None: ({Reach.PUBLIC, Reach.UNKNOWN, Reach.PRIVATE}, {Reach.ISOLATED}),
}
"""The kinds of subnets for each value of `public` in `best_subnets`, the best first."""


def chosen_network(
    ec2: Any, vpc_id: str | None, region: str, *, source: str = "--nomad-aws-vpc", public: bool | None = True
) -> Network:
    """Return the VPC that the user chose, or else the default one, with the subnets of `best_subnets`.

    `source` is the setting that chose the VPC. Raise UsageError if the VPC does not exist or has no subnets.
    """
    if vpc_id is None:
        if not _vpcs(ec2, Filters=[{"Name": "is-default", "Values": ["true"]}]):
            raise UsageError(
                f"{region} has no default VPC: choose one ({source} VPC), {_listed(_vpcs(ec2))}; "
                "or create a default one with `aws ec2 create-default-vpc`"
            )
        default = default_network(ec2)
        subnets = described_subnets(ec2, "subnet-id", [subnet.subnet_id for subnet in default.subnets])
        return Network(default.vpc_id, best_subnets(ec2, subnets, public=public))
    if not _vpcs(ec2, VpcIds=[vpc_id]):
        raise UsageError(f"{source}: there is no VPC {vpc_id} in {region}; expected {_listed(_vpcs(ec2))}")
    subnets = described_subnets(ec2, "vpc-id", [vpc_id])
    if not subnets:
        raise UsageError(f"{source}: the VPC {vpc_id} has no subnets; expected a VPC with one in each zone to use")
    best = best_subnets(ec2, subnets, public=public)
    if not best:
        raise UsageError(
            f"{source}: the VPC {vpc_id} has only subnets without IPv4 addresses, or in Local Zones and Outposts; "
            "expected one with IPv4 addresses in a zone of the region"
        )
    return Network(vpc_id, best)


def described_subnets(ec2: Any, by: str, values: Sequence[str]) -> list[Facts]:
    """Describe the subnets that match one filter. Raise boto3's errors."""
    pages = ec2.get_paginator("describe_subnets").paginate(Filters=[{"Name": by, "Values": list(values)}])
    return [subnet for page in pages for subnet in page["Subnets"]]


def best_subnets(
    ec2: Any, subnets: Sequence[Facts], *, public: bool | None, everywhere: bool = False
) -> tuple[Subnet, ...]:
    """Return one subnet for each zone that has one of the best kind; `everywhere` is as for `one_subnet_per_zone`.

    `public` says whether the hosts have public addresses. With None, which is for unknown hosts behind a jump host,
    any subnet with a way out will do. Within a kind, the default subnet of a zone comes first, then those that
    assign public addresses, then those with most free addresses.
    """

    def rank(subnet: Facts) -> tuple[bool, bool, int]:
        return not subnet.get("DefaultForAz"), not subnet.get("MapPublicIpOnLaunch"), -subnet["AvailableIpAddressCount"]

    reach = reaches(ec2, subnets)
    for kinds in _PREFERRED[public]:
        fitting = [subnet for subnet in subnets if reach[subnet["SubnetId"]] in kinds]
        if best := one_subnet_per_zone(fitting, rank, everywhere=everywhere):
            return best
    return ()


def unreachable_launches(ec2: Any, launches: Sequence[LaunchRequest], *, is_stand_in: bool) -> list[Requirement]:
    """List the groups whose public addresses nothing would reach. Raise boto3's errors."""
    launches = [launch for launch in launches if launch.public_address]
    names = sorted({subnet.subnet_id for launch in launches for subnet in launch.subnets})
    subnets = described_subnets(ec2, "subnet-id", names) if names else []
    reach = reaches(ec2, subnets)
    closed = {name for name, kind in reach.items() if kind.is_closed}
    if is_stand_in:
        # The embedded EC2 delivers without any gateway, and such subnets have worked there since release 0.1.
        mapping = (subnet["SubnetId"] for subnet in subnets if subnet.get("MapPublicIpOnLaunch"))
        closed -= {name for name in mapping if reach[name] is Reach.ISOLATED}
    return [
        Requirement(
            f"a public subnet for {launch.group}: found no route to an internet gateway from {', '.join(found)}, so "
            "nothing would reach the hosts",
            "choose a VPC with public subnets (--nomad-aws-vpc VPC), or name a jump host (--nomad-aws-jump-host HOST)",
        )
        for launch in launches
        if (found := [subnet.subnet_id for subnet in launch.subnets if subnet.subnet_id in closed])
    ]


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

    >>> describe_network(Network("vpc-1", (Subnet("subnet-1", "us-east-1a", "10.0.0.0/24"),)))
    'VPC vpc-1, subnet-1 in us-east-1a'
    """
    return f"VPC {network.vpc_id}, " + ", ".join(
        f"{subnet.subnet_id} in {subnet.availability_zone}" for subnet in network.subnets
    )
