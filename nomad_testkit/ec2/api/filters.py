"""Filter resources by what the API says about them, so that every filter of AWS works.

A filter's name leads to a part of the description: `network-interface.mac-address` to `NetworkInterfaces.MacAddress`.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any

from botocore.model import ListShape, Shape, StructureShape
from moto.ec2.exceptions import EC2ClientError
from moto.ec2.utils import simple_aws_filter_to_re

_EXCEPTIONS: Mapping[str, Mapping[str, str]] = {
    "Instance": {
        "affinity": "Placement.Affinity",
        "availability-zone": "Placement.AvailabilityZone",
        "availability-zone-id": "Placement.AvailabilityZoneId",
        "dns-name": "PublicDnsName",
        "group-id": "SecurityGroups.GroupId",
        "group-name": "SecurityGroups.GroupName",
        "host-id": "Placement.HostId",
        "iam-instance-profile.name": "IamInstanceProfile.Arn",
        "instance-state-code": "State.Code",
        "instance-state-name": "State.Name",
        "instance.group-id": "SecurityGroups.GroupId",
        "instance.group-name": "SecurityGroups.GroupName",
        "ip-address": "PublicIpAddress",
        "launch-index": "AmiLaunchIndex",
        "monitoring-state": "Monitoring.State",
        "owner-id": "NetworkInterfaces.OwnerId",
        "placement-group-name": "Placement.GroupName",
        "placement-partition-number": "Placement.PartitionNumber",
        "reason": "StateTransitionReason",
        "requester-id": "RequesterId",
        "reservation-id": "ReservationId",
        "tenancy": "Placement.Tenancy",
    },
    "InstanceStatus": {
        "instance-state-code": "InstanceState.Code",
        "instance-state-name": "InstanceState.Name",
        "instance-status.reachability": "InstanceStatus.Details.Status",
        "system-status.reachability": "SystemStatus.Details.Status",
    },
    "Subnet": {"ipv6-cidr-block-association.state": "Ipv6CidrBlockAssociationSet.Ipv6CidrBlockState.State"},
    "Image": {
        "is-public": "Public",
        "manifest-location": "ImageLocation",
        "owner-alias": "ImageOwnerAlias",
    },
}
_ALIASES = {
    "product-code": "ProductCodes.ProductCodeId",
    "product-code.type": "ProductCodes.ProductCodeType",
    "state-reason-code": "StateReason.Code",
    "state-reason-message": "StateReason.Message",
    "tag-key": "Tags.Key",
    "tag-value": "Tags.Value",
    "metadata-options.http-protocol-ipv4": "MetadataOptions.HttpEndpoint",
    "network-interface.attachment.instance-id": "InstanceId",
    "network-interface.attachment.instance-owner-id": "NetworkInterfaces.OwnerId",
    "network-interface.availability-zone": "Placement.AvailabilityZone",
    "network-interface.ipv6-address": "NetworkInterfaces.Ipv6Addresses.Ipv6Address",
    "network-interface.public-dns-name": "NetworkInterfaces.Association.PublicDnsName",
    "network-interface.tag-key": "NetworkInterfaces.TagSet.Key",
    "network-interface.tag-value": "NetworkInterfaces.TagSet.Value",
    "network-interface.group-id": "NetworkInterfaces.Groups.GroupId",
    "network-interface.group-name": "NetworkInterfaces.Groups.GroupName",
}
_UNDESCRIBED: Mapping[str, Sequence[str]] = {
    "network-interface.deny-all-igw-traffic": ["false"],
    "network-interface.ipv6-native": ["false"],
    "network-interface.outpost-arn": [],
    "network-interface.requester-id": [],
    "network-interface.requester-managed": ["false"],
}
"""Facts that no description of an instance contains, and that are the same for every instance here."""


def matches(description: Mapping[str, Any], shape: StructureShape, filters: Mapping[str, Sequence[str]]) -> bool:
    """Whether a description matches one value of each filter. Raises EC2ClientError for a filter that AWS lacks."""
    for name, values in filters.items():
        if not any(_matches_any(value, values) for value in _found(description, shape, name)):
            return False
    return True


def by_address(filters: Mapping[str, Sequence[str]], elastic: Iterable[Any]) -> dict[str, Sequence[str]]:
    """Replace filters for ids of `elastic` addresses, which no instance shows, by filters for the addresses."""
    ids = [name for name in filters if name.endswith((".association.allocation-id", ".association.association-id"))]
    found = {name: values for name, values in filters.items() if name not in ids}
    for name in ids:
        start, _, kind = name.rpartition(".")
        shown = f"{start}.public-ip"
        found[shown] = [
            address.public_ip
            for address in elastic
            if _matches_any(str(getattr(address, kind.replace("-", "_")) or ""), filters[name])
            and _matches_any(address.public_ip, found.get(shown, ["*"]))
        ]
    return found


def _matches_any(text: str, values: Iterable[str]) -> bool:
    return any(re.match(simple_aws_filter_to_re(value), text) for value in values)


def _found(description: Mapping[str, Any], shape: StructureShape, name: str) -> Iterator[str]:
    if name.startswith("tag:"):
        return iter([tag["Value"] for tag in description.get("Tags", ()) if tag["Key"] == name[4:]])
    if name in _UNDESCRIBED:
        return iter(_UNDESCRIBED[name])
    path = _EXCEPTIONS.get(shape.name, {}).get(name) or _ALIASES.get(name) or _path(shape, name)
    texts = map(_text, _values(description, path.split(".")))
    return (text.rpartition("/")[2] for text in texts) if name == "iam-instance-profile.name" else texts


def _path(shape: Shape, name: str) -> str:
    """Find the member that a filter's name spells; in lists, its plural."""
    path = []
    spelled = name.replace("network-interface.addresses.", "network-interface.private-ip-addresses.")
    for word in re.sub(r"^block-device-mapping\.(?!device-name)", r"\g<0>ebs.", spelled).split("."):
        while isinstance(shape, ListShape):
            shape = shape.member
        members = {member.lower(): member for member in getattr(shape, "members", {})}
        plain = word.replace("-", "")
        member = members.get(plain) or members.get(f"{plain}s") or members.get(f"{plain}set")
        if member is None:
            raise EC2ClientError("InvalidParameterValue", f"The filter '{name}' is invalid")
        path.append(member)
        shape = shape.members[member]  # type: ignore[attr-defined]
    return ".".join(path)


def _values(node: Any, path: Sequence[str]) -> Iterator[Any]:
    if isinstance(node, list):
        for each in node:
            yield from _values(each, path)
    elif not path:
        yield node
    elif path[0] in node:
        yield from _values(node[path[0]], path[1:])


def _text(value: Any) -> str:
    """Write a value as filters do.

    >>> _text(True), _text(8)
    ('true', '8')
    """
    if isinstance(value, datetime):
        return f"{value:%Y-%m-%dT%H:%M:%S}.{value.microsecond // 1000:03}Z"
    return str(value).lower() if isinstance(value, bool) else str(value)
