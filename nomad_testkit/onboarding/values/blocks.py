"""CIDR blocks that fit each other, and those that a configuration has already."""

from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Network
from itertools import islice

from nomad_testkit.hcl.evaluation import UnknownError
from nomad_testkit.provision.terraform.config.evaluation import Scope

DEFAULT_VPC = IPv4Network("172.31.0.0/16")
THIS_MACHINE = IPv4Network("169.254.253.0/24")
"""Has the address from which the hosts of any embedded EC2 see this machine."""
_OWN_VPC = IPv4Network("10.0.0.0/16")
_DEFAULT_SUBNETS = IPv4Network("172.31.0.0/17")
_SMALLEST = 28


def vpc_blocks(root: Scope) -> Iterator[str]:
    """Yield the blocks for a new VPC: one that holds the subnets that are known, and then any that is free."""
    taken, subnets = _written(root, "aws_vpc"), _written(root, "aws_subnet")
    homeless = [one for one in subnets if not any(map(one.subnet_of, taken))]
    if homeless:
        yield str(homeless[0].supernet(new_prefix=min(homeless[0].prefixlen, 16)))
    for block in islice(IPv4Network("10.0.0.0/8").subnets(new_prefix=16), 8):
        if not any(map(block.overlaps, taken)):
            yield str(block)
    yield from ("172.20.0.0/16", "192.168.0.0/16", "10.0.0.0/20", "10.0.0.0/24")


def subnet_blocks(root: Scope, chosen: list[str]) -> Iterator[str]:
    """Yield the free blocks of the VPC; `chosen` are taken too."""
    vpc = network_of(root)
    taken = [*_written(root, "aws_subnet"), *map(IPv4Network, chosen)]
    if vpc == DEFAULT_VPC:
        taken.append(_DEFAULT_SUBNETS)
    blocks = vpc.subnets(new_prefix=max(min(max(vpc.prefixlen + 4, 24), _SMALLEST), vpc.prefixlen))
    return islice((str(block) for block in blocks if not any(map(block.overlaps, taken))), 16)


def allowed_blocks(root: Scope, number: int) -> list[str]:
    """Return blocks that admit all hosts and this machine, and nobody on the internet.

    They differ with `number`, and from the VPC's own block, since AWS refuses a rule that a group has already.
    """
    vpc = network_of(root)
    widest = (
        8 if vpc.subnet_of(IPv4Network("10.0.0.0/8")) else 12 if vpc.subnet_of(IPv4Network("172.16.0.0/12")) else 16
    )
    hosts = vpc.supernet(new_prefix=min(widest + number, vpc.prefixlen))
    return [str(hosts), str(THIS_MACHINE.supernet(min(number, 8)))]


def network_of(root: Scope) -> IPv4Network:
    """Return the block of the VPC that the hosts are in."""
    if written := _written(root, "aws_vpc"):
        return written[0]
    creates_one = any(module.of_kind("resource", "aws_vpc") for module in root.module.walk())
    return _OWN_VPC if creates_one else DEFAULT_VPC


def _written(root: Scope, type_: str) -> list[IPv4Network]:
    """List the blocks of the resources of a type that can be computed, also for modules that are not downloaded."""
    found = [(one, "cidr_block") for one in root.walk() if one.block.address.startswith(f"{type_}.")]
    arguments = ("cidr", "vpc_cidr") if type_ == "aws_vpc" else ("public_subnets", "private_subnets")
    for scope in root.scopes():
        absent = scope.module.absent_calls()
        found += [(one, key) for name in sorted(absent) for one in scope.instances("module", name) for key in arguments]
    blocks: list[IPv4Network] = []
    for instance, argument in found:
        with suppress(UnknownError, ValueError):
            value = instance.get(argument)
            blocks += [IPv4Network(str(text)) for text in (value if isinstance(value, list) else [value])]
    return blocks
