"""Validate moto's security groups as AWS does, and convert them to the rules that the cloud enforces."""

from collections.abc import Iterable
from ipaddress import ip_address, ip_network
from typing import Any

from moto.ec2.exceptions import EC2ClientError, InvalidParameter, InvalidParameterValue
from moto.ec2.utils import is_valid_cidr, is_valid_ipv6_cidr

from nomad_testkit.ec2.api.parts import Ec2Part
from nomad_testkit.ec2.api.vpc_endpoints import GATEWAY_SERVICES
from nomad_testkit.ec2.vpc.network import API_ADDRESS
from nomad_testkit.ec2.vpc.security_groups import ALL, Rule, SecurityGroups, protocol_name, rule_of

_LAST_PORT, _LAST_CODE, _LAST_PROTOCOL = 65535, 255, 255


class GroupOfAnotherVpc(InvalidParameter):
    """A security group and a subnet belong to different VPCs."""


class CheckedSecurityGroups(Ec2Part):
    """Refuse rules that AWS refuses, and those that this cloud cannot enforce."""

    def create_security_group(self, *args: Any, **kwargs: Any) -> Any:
        group = super().create_security_group(*args, **kwargs)
        if group.is_default:  # on AWS it allows traffic between its members
            self.authorize_security_group_ingress(
                group_name_or_id=group.id,
                ip_protocol=ALL,
                from_port=None,
                to_port=None,
                ip_ranges=[],
                source_groups=[{"GroupId": group.id}],
            )
        return group

    def authorize_security_group_ingress(self, *args: Any, **rule: Any) -> Any:
        return super().authorize_security_group_ingress(*args, **self._checked(rule))

    def authorize_security_group_egress(self, *args: Any, **rule: Any) -> Any:
        return super().authorize_security_group_egress(*args, **self._checked(rule))

    def _checked(self, rule: dict[str, Any]) -> dict[str, Any]:
        check_rule(**rule)
        for listed in rule.get("prefix_list_ids") or ():
            self.get_prefix_list(listed.get("PrefixListId"))
        if protocol_name(rule["ip_protocol"]) not in ("tcp", "udp", ALL):  # ports are optional for other protocols
            rule = {**rule, **{port: -1 for port in ("from_port", "to_port") if rule[port] is None}}
        return rule

    def get_prefix_list(self, prefix_list_id: str) -> Any:
        """Return a prefix list. Raises EC2ClientError."""
        found = self.managed_prefix_lists.get(prefix_list_id)
        if found is None or found.state == "delete-complete":
            message = f"The prefix list ID '{prefix_list_id}' does not exist"
            raise EC2ClientError("InvalidPrefixListID.NotFound", message)
        return found

    def create_managed_prefix_list(self, **request: Any) -> Any:
        _check_entries(request["entry"], request["address_family"])
        return super().create_managed_prefix_list(**request)

    def modify_managed_prefix_list(self, **request: Any) -> Any:
        listed = self.get_prefix_list(request["prefix_list_id"])
        _check_entries(request["add_entry"], listed.address_family)
        name = request["prefix_list_name"] or listed.prefix_list_name  # moto would remove it
        return super().modify_managed_prefix_list(**{**request, "prefix_list_name": name})

    def modify_security_group_rules(self, group_id: str, rules: dict[str, dict[str, Any]]) -> None:
        for rule in rules.values():
            if peer := rule.get("ReferencedGroupId") or rule.get("PrefixListId"):
                raise _invalid(
                    "securityGroupRules",
                    peer,
                    "the embedded EC2 modifies rules for CIDR blocks only: revoke the rule and authorize another",
                )
            check_rule(rule.get("IpProtocol"), rule.get("FromPort"), rule.get("ToPort"))
        super().modify_security_group_rules(group_id, rules)

    def modify_instance_security_groups(self, instance_id: str, new_group_id_list: list[str]) -> Any:
        for interface in self.get_instance(instance_id).nics.values():
            self.check_groups(new_group_id_list, interface.subnet)
        return super().modify_instance_security_groups(instance_id, new_group_id_list)

    def modify_network_interface_attribute(self, eni_id: str, group_ids: list[str], *args: Any, **kwargs: Any) -> None:
        self.check_groups(group_ids, self.get_network_interface(eni_id).subnet)
        super().modify_network_interface_attribute(eni_id, group_ids, *args, **kwargs)

    def check_groups(self, group_ids: Iterable[str], subnet: Any) -> None:
        """Refuse security groups that do not exist or that belong to another VPC than the subnet."""
        for group_id in group_ids:
            group = self.get_security_group_from_id(group_id)
            if group is None:
                raise EC2ClientError("InvalidGroup.NotFound", f"The security group '{group_id}' does not exist")
            if group.vpc_id != subnet.vpc_id:
                raise GroupOfAnotherVpc(
                    f"Security group {group_id} and subnet {subnet.id} belong to different networks."
                )


def _check_entries(entries: Iterable[dict[str, str]], family: str) -> None:
    """Refuse entries of a prefix list that are no address blocks: they become part of the packet filter's rules."""
    for entry in entries:
        if not (is_valid_cidr if family == "IPv4" else is_valid_ipv6_cidr)(entry.get("Cidr", "")):
            raise _invalid("cidr", entry.get("Cidr"), f"expected a block of {family} addresses")


def check_rule(
    ip_protocol: str | None = None,
    from_port: int | str | None = None,
    to_port: int | str | None = None,
    **_: Any,
) -> None:
    """Raise EC2ClientError for a rule that AWS would refuse."""
    protocol = protocol_name(ip_protocol)
    if protocol == ALL:
        return
    if protocol not in ("tcp", "udp", "icmp", "icmpv6") and not (
        protocol.isascii() and protocol.isdigit() and int(protocol) <= _LAST_PROTOCOL
    ):
        raise _invalid("ipProtocol", ip_protocol, "use tcp, udp, icmp, a protocol's number, or -1 for all")
    if from_port is None or to_port is None:
        if protocol in ("tcp", "udp"):
            raise _invalid("portRange", None, "Must specify both from and to ports with TCP/UDP.")
        return
    first, last = int(from_port), int(to_port)
    if protocol in ("tcp", "udp") and not 0 <= first <= last <= _LAST_PORT and (first, last) != (-1, -1):
        raise _invalid("portRange", f"{first}-{last}", "ports are from 0 to 65535, the first no higher than the last")
    if protocol == "icmp" and not (-1 <= first <= _LAST_CODE and -1 <= last <= _LAST_CODE):
        raise _invalid("portRange", f"{first}-{last}", "an ICMP type or code is from 0 to 255, or -1 for all")


def _invalid(parameter: str, found: object, why: str) -> EC2ClientError:
    return InvalidParameterValue(f"Invalid value '{found}' for {parameter}. {why}")


def security_groups(ec2: Any) -> SecurityGroups:
    """Return the groups of moto's instances, with their rules."""
    interfaces = attached_interfaces(ec2)
    groups = {group.id: group for eni in interfaces for group in eni.group_set}
    return SecurityGroups(
        {eni.private_ip_address: frozenset(group.id for group in eni.group_set) for eni in interfaces},
        {group.id: tuple(_rules(group.ingress_rules, ec2)) for group in groups.values()},
        {group.id: tuple(_rules(group.egress_rules, ec2)) for group in groups.values()},
    )


def attached_interfaces(ec2: Any) -> list[Any]:
    """List the network interfaces of moto's instances."""
    return [eni for eni in ec2.enis.values() if eni.instance is not None and eni in eni.instance.nics.values()]


def _rules(rules: Iterable[Any], ec2: Any) -> Iterable[Rule]:
    # Hosts have no IPv6, so rules for it have no effect.
    for rule in (rule for rule in rules if protocol_name(rule.ip_protocol) != "icmpv6"):
        ports = rule.ip_protocol, rule.from_port, rule.to_port
        if group := rule.source_group.get("GroupId"):
            yield rule_of(*ports, group=group)
        blocks = [rule.cidr_ipv4] if rule.cidr_ipv4 else []
        listed = ec2.managed_prefix_lists.get(rule.prefix_list_id)
        if listed and listed.address_family == "IPv4":
            blocks += [entry["Cidr"] for entry in [[], *listed.entries.values()][-1]]  # of its latest version
        if rule.is_egress and _admits_endpoint(ec2, blocks, group, listed):
            blocks.append(f"{API_ADDRESS}/32")
        yield from (rule_of(*ports, block) for block in blocks)


def _admits_endpoint(ec2: Any, blocks: list[str], group: str | None, listed: Any) -> bool:
    """Whether a rule admits S3, DynamoDB or an interface endpoint, all of which are the cloud's API here."""
    if listed and listed.owner_id == "AWS" and listed.prefix_list_name.rpartition(".")[2] in GATEWAY_SERVICES:
        return True
    return any(
        group in endpoint.security_group_ids
        or any(ip_address(ec2.enis[name].private_ip_address) in ip_network(block, strict=False) for block in blocks)
        for endpoint in ec2.vpc_end_points.values()
        for name in endpoint.network_interface_ids
        if name in ec2.enis
    )
