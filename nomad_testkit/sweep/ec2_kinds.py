"""EC2's resources besides those of the bundled modules: how to list them, confirm that they exist, and delete them."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from botocore.exceptions import ClientError

from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error, is_not_found, unless_missing
from nomad_testkit.targets.base import pages_of

Facts = Mapping[str, Any]

RULE, ADDRESS, INTERFACE, SUBNET = "security group rule", "address", "network interface", "subnet"


@dataclass(frozen=True, slots=True)
class Ec2Kind:
    """A kind that the sweep deletes. Its calls follow from the noun, as ``delete_subnet`` and ``SubnetId``."""

    kind: str
    noun: str
    id_key: str = ""

    @property
    def key(self) -> str:
        """The name of its id in requests and responses."""
        return self.id_key or f"{self.noun.title().replace('_', '')}Id"


EC2_KINDS: Mapping[str, Ec2Kind] = {
    "natgateway": Ec2Kind("NAT gateway", "nat_gateway"),
    "vpc-endpoint": Ec2Kind("VPC endpoint", "vpc_endpoint"),
    "network-interface": Ec2Kind(INTERFACE, "network_interface"),
    "elastic-ip": Ec2Kind(ADDRESS, "address", "AllocationId"),
    "security-group-rule": Ec2Kind(RULE, "security_group_rule"),
    "subnet": Ec2Kind(SUBNET, "subnet"),
    "route-table": Ec2Kind("route table", "route_table"),
    "network-acl": Ec2Kind("network ACL", "network_acl"),
    "internet-gateway": Ec2Kind("internet gateway", "internet_gateway"),
    "egress-only-internet-gateway": Ec2Kind("egress-only gateway", "egress_only_internet_gateway"),
    "vpc": Ec2Kind("VPC", "vpc"),
    "dhcp-options": Ec2Kind("DHCP options", "dhcp_options"),
}
"""By the type in their ARNs, in the order of deletion."""
_NOUNS = {
    "dedicated-host": "host",
    "prefix-list": "managed_prefix_list",
    "spot-instances-request": "spot_instance_request",
    "vpc-endpoint-service": "vpc_endpoint_service_configuration",
    "vpc-flow-log": "flow_log",
}
"""Of other types, where the calls name them differently."""
_OVER = ("deleted", "delete-complete", "cancelled", "closed", "expired", "failed", "rejected", "released")


def described(ec2: Any, noun: str, filters: Mapping[str, str], **request: Any) -> list[Facts]:
    """List the resources of a noun, without those that EC2 shows as deleted. Raise boto3's errors unchanged."""
    if filters:
        wanted = [{"Name": name, "Values": [value]} for name, value in filters.items()]
        request["Filter" if noun == "nat_gateway" else "Filters"] = wanted
    pages = pages_of(ec2, _describe(noun), **request)
    listed = [facts for page in pages for value in page.values() if isinstance(value, list) for facts in value]
    return [facts for facts in listed if not state_of(facts).startswith(_OVER)]


def exists(ec2: Any, arn_type: str, resource_id: str) -> bool | None:
    """Return whether a resource of any type exists; None if no call tells. Raise boto3's errors unchanged."""
    noun = _NOUNS.get(arn_type, arn_type.replace("-", "_"))
    operation = ec2.meta.method_to_api_mapping.get(_describe(noun))
    members = ec2.meta.service_model.operation_model(operation).input_shape.members if operation else ()
    key = next((name for name in members if name.endswith("Ids")), None)
    return None if key is None else bool(described(ec2, noun, {}, **{key: [resource_id]}))


def _describe(noun: str) -> str:
    return "describe_addresses" if noun == "address" else f"describe_{noun.removesuffix('s')}s"


def state_of(facts: Facts) -> str:
    """Return a resource's state in lower case; each type has its own key for it."""
    keys = ("State", "FleetState", "SpotFleetRequestState", "ServiceState", "Status")
    state = next((facts[key] for key in keys if key in facts), "")
    return str(state.get("Code", "") if isinstance(state, dict) else state).lower()


def is_default(facts: Facts) -> bool:
    """Return whether it is a default VPC, subnet or network ACL, or a main route table."""
    is_main = any(association.get("Main") for association in facts.get("Associations", ()))
    return bool(facts.get("IsDefault") or facts.get("DefaultForAz") or is_main)


def delete(ec2: Any, kind: Ec2Kind, resource_id: str) -> None:
    """Delete a resource, with the calls that AWS requires before it. Raise boto3's errors."""
    named, listed = {kind.key: resource_id}, {f"{kind.key}s": [resource_id]}
    if kind.noun == "vpc_endpoint":
        for refusal in ec2.delete_vpc_endpoints(**listed).get("Unsuccessful", ()):
            raise ClientError({"Error": refusal["Error"]}, "DeleteVpcEndpoints")
        return
    if kind.noun == "security_group_rule":
        for rule in described(ec2, kind.noun, {}, **listed):
            revoke = ec2.revoke_security_group_egress if rule["IsEgress"] else ec2.revoke_security_group_ingress
            revoke(GroupId=rule["GroupId"], **listed)
        return
    if kind.noun in ("address", "network_interface", "route_table", "internet_gateway"):
        for facts in described(ec2, kind.noun, {}, **listed):
            _detach(ec2, facts, named)
    getattr(ec2, "release_address" if kind.noun == "address" else f"delete_{kind.noun}")(**named)


def _detach(ec2: Any, facts: Facts, named: Mapping[str, str]) -> None:
    # For the first two, AWS's own errors would pass for refusals that no wait helps.
    if facts.get("Status") == "in-use":
        raise _in_use("it is attached")
    if facts.get("AssociationId"):
        try:
            ec2.disassociate_address(AssociationId=facts["AssociationId"])
        except AWS_ERRORS as error:
            if not is_not_found(error):
                raise _in_use(f"it is associated: {describe_error(error)}") from error
    for association in facts.get("Associations", ()):
        unless_missing(partial(ec2.disassociate_route_table, AssociationId=association["RouteTableAssociationId"]))
    for attachment in facts.get("Attachments", ()):
        ec2.detach_internet_gateway(**named, VpcId=attachment["VpcId"])


def _in_use(why: str) -> ClientError:
    return ClientError({"Error": {"Code": "DependencyViolation", "Message": why}}, "Delete")
