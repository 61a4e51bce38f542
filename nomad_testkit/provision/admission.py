"""Who may reach a run's hosts in an account: this machine and private networks, but nobody else on the internet."""

import hashlib
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import ip_network
from typing import Any

from nomad_testkit.cluster.missing_rules import group_rules
from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error

Json = Mapping[str, Any]

PRIVATE_NETWORKS = ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")
"""RFC 1918; they stand for a VPC whose blocks are unknown."""
ALLOW_ANYWHERE = "--nomad-aws-allow-anywhere"
REMEDY = f"admit only private networks and the blocks of --nomad-aws-source-cidr, or give {ALLOW_ANYWHERE}"
_NOT_ROUTED = (*PRIVATE_NETWORKS, "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "fc00::/7", "fe80::/10", "::1/128")
"""No connection from the internet has such a source."""
_NOBODY = {4: "127.255.0.0/16", 6: "fd00::/112"}


@dataclass(frozen=True)
class Admission:
    """Judges and narrows the blocks of inbound rules.

    >>> admission = Admission(["203.0.113.7/32"], ["10.1.0.0/16"])
    >>> admission.admits("10.0.0.0/8"), admission.admits("203.0.113.0/24"), admission.parts_of("128.0.0.0/1")
    (True, False, ['203.0.113.7/32'])
    """

    machine: Sequence[str]
    """The blocks that the preflight prints."""
    networks: Sequence[str] = ()
    """The blocks of the hosts' VPCs, from which hosts and load balancers connect."""
    own: Sequence[str] = ()
    """Further blocks that belong to the run, such as its public addresses."""

    def admits(self, block: str) -> bool:
        """Return whether a rule may have a block as it is."""
        return any(_is_within(block, other) for other in (*self.machine, *self.networks, *self.own, *_NOT_ROUTED))

    def parts_of(self, block: str) -> list[str]:
        """List the networks, and then the blocks of this machine, that a wider block has; so no rule gains a source."""
        parts = [part for part in dict.fromkeys((*self.networks, *self.machine)) if _is_within(part, block)]
        return [part for part in parts if not any(other != part and _is_within(part, other) for other in parts)]

    def narrowed(self, block: str, taken: set[str]) -> tuple[str, ...]:
        """Return what replaces a wide block in a rule, and add that to `taken`.

        `taken` are the blocks that the group has for the same ports, since AWS refuses duplicates.
        """
        parts = [part for part in self.parts_of(block) if part not in taken] or [_nobody(block)]
        taken.update(parts)
        return tuple(parts)


def substitution(written: Iterable[str], instead: Iterable[str], places: str) -> str:
    """Return the line about narrowed rules."""
    blocks = [block for block in dict.fromkeys(instead) if not any(_is_within(block, own) for own in _NOBODY.values())]
    return (
        f"the inbound rules of {places} admit {', '.join(blocks) or 'nobody'} "
        f"instead of {', '.join(dict.fromkeys(written))}"
    )


def _nobody(block: str) -> str:
    """Return an address that sends no packet, another one for each block: a rule cannot be without a source."""
    number = int.from_bytes(hashlib.sha256(block.encode()).digest()[:2])
    return str(ip_network(ip_network(_NOBODY[6 if ":" in block else 4])[number]))


def _is_within(block: str, other: str) -> bool:
    try:
        inner, outer = ip_network(block, strict=False), ip_network(other, strict=False)
    except ValueError:
        return False
    return inner.network_address in outer and inner.prefixlen >= outer.prefixlen


def vpc_blocks(vpc: Json) -> list[str]:
    """List the IPv4 and IPv6 blocks of a described VPC."""
    blocks = [vpc["CidrBlock"]]
    for kind in ("CidrBlock", "Ipv6CidrBlock"):
        associations = vpc.get(f"{kind}AssociationSet", ())
        blocks += [item[kind] for item in associations if item[f"{kind}State"]["State"] == "associated"]
    return list(dict.fromkeys(blocks))


def open_groups(ec2: Any, filters: Mapping[str, Collection[str]], admission: Admission) -> Iterator[str]:
    """Yield why the existing security groups that match some filters may admit strangers; no match is a reason too."""
    asked = ", ".join(value for values in filters.values() for value in sorted(values))
    try:
        request = [{"Name": name, "Values": sorted(values)} for name, values in filters.items()]
        pages = ec2.get_paginator("describe_security_groups").paginate(Filters=request)
        groups = list(pages.search("SecurityGroups[]"))
    except AWS_ERRORS as error:
        yield f"AWS does not show the rules of the security group {asked} ({describe_error(error)})"
        return
    if not groups:
        yield f"the security group {asked} is not in this account and region, so its rules cannot be checked"
    for group in groups:
        name = f"the existing security group {group['GroupId']} ({group['GroupName']})"
        rules = list(group_rules(group, is_inbound=True))
        if wide := dict.fromkeys(rule.cidr for rule in rules if rule.cidr and not admission.admits(rule.cidr)):
            yield f"{name} admits {', '.join(wide)}"
        for list_id in dict.fromkeys(rule.group for rule in rules if rule.group and rule.group.startswith("pl-")):
            if why := open_prefix_list(ec2, list_id, admission):
                yield f"{name} admits {why}"


def open_prefix_list(ec2: Any, list_id: str, admission: Admission) -> str:
    """Describe an existing prefix list if it may have strangers; else return nothing."""
    try:
        pages = ec2.get_paginator("get_managed_prefix_list_entries").paginate(PrefixListId=list_id)
        wide = [block for block in pages.search("Entries[].Cidr") if block and not admission.admits(block)]
    except AWS_ERRORS as error:
        return f"the prefix list {list_id}, whose entries AWS does not show ({describe_error(error)})"
    return f"the prefix list {list_id}, which has {wide[0]}" if wide else ""
