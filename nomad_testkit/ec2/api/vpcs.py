"""VPCs, subnets, network ACLs and gateways that users create, with what moto lacks."""

import ipaddress
from collections import defaultdict
from collections.abc import Mapping
from functools import cache
from typing import Any
from unittest.mock import patch

import moto.ec2.models.subnets as subnet_models
import moto.ec2.models.vpcs as vpc_models
from moto.core.responses import ActionResult
from moto.ec2.exceptions import DependencyViolationError, EC2ClientError, InvalidParameterValue

from nomad_testkit.ec2.api.parts import Ec2Part, Ec2Requests
from nomad_testkit.ec2.api.security_groups import attached_interfaces, check_rule
from nomad_testkit.ec2.vpc.network import VPC
from nomad_testkit.ec2.vpc.security_groups import ALL, Rule, rule_of
from nomad_testkit.ec2.vpc.subnets import AclEntry, SubnetAcl, Subnets

DEFAULT_VPC = "vpc-00000000000000001"
"""The same in every cloud, as are the ids of its subnets, so that a file of variables can name them."""
_UNUSABLE = [ipaddress.IPv4Network(block) for block in ("0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3")]
_EVERYWHERE = "0.0.0.0/0"
_LAST_ENTRY = 32767
_ALLOW_ALL = AclEntry(Rule(ALL, cidr=_EVERYWHERE), True)


class CloudSubnet(subnet_models.Subnet):
    """A subnet with the attributes that moto lacks or garbles."""

    enable_dns64 = False

    @property
    def ipv6_cidr_block_association_set(self) -> list[dict[str, Any]]:
        return list(self.ipv6_cidr_block_associations.values())


class Vpcs(Ec2Part):
    """Creates networks whose hosts this cloud can connect, and refuses what AWS refuses."""

    def create_default_vpc(self) -> Any:
        with patch.object(vpc_models, "random_vpc_id", lambda: DEFAULT_VPC):  # moto has no argument for the id
            vpc = super().create_default_vpc()
        gateway = self.create_internet_gateway()
        self.attach_internet_gateway(gateway.id, vpc.id)
        (table,) = self.describe_route_tables(filters={"vpc-id": vpc.id})
        self.create_route(table.id, _EVERYWHERE, gateway_id=gateway.id)
        return vpc

    def create_default_subnet(self, availability_zone: str) -> Any:
        subnet_id = f"subnet-{ord(availability_zone[-1]) - ord('a') + 10:017x}"
        with patch.object(subnet_models, "random_subnet_id", lambda: subnet_id):
            return super().create_default_subnet(availability_zone)

    def create_vpc(self, cidr_block: str, *args: Any, **kwargs: Any) -> Any:
        _check_block(cidr_block)
        return super().create_vpc(cidr_block, *args, **kwargs)

    def associate_vpc_cidr_block(self, vpc_id: str, cidr_block: str, *args: Any, **kwargs: Any) -> Any:
        _check_block(cidr_block)
        return super().associate_vpc_cidr_block(vpc_id, cidr_block, *args, **kwargs)

    def delete_vpc(self, vpc_id: str) -> Any:
        gateways = [gateway.vpc.id for gateway in self.internet_gateways.values() if gateway.vpc]
        acls = [acl.vpc_id for acl in self.network_acls.values() if not acl.default]
        if vpc_id in (*gateways, *acls):
            raise DependencyViolationError(f"The vpc '{vpc_id}' has dependencies and cannot be deleted.")
        vpc = super().delete_vpc(vpc_id)
        for key in [key for key, acl in self.network_acls.items() if acl.vpc_id == vpc_id]:
            del self.network_acls[key]
        return vpc

    def create_subnet(
        self,
        vpc_id: str,
        cidr_block: str,
        ipv6_cidr_block: str | None = None,
        availability_zone: str | None = None,
        availability_zone_id: str | None = None,
        **kwargs: Any,
    ) -> Any:
        block = _network(cidr_block)
        for other in self.describe_subnets() if block else ():
            # Equal ones have the same gateway, so that it is the address of no host.
            if other.vpc_id != vpc_id and other.cidr != block and other.cidr_block and other.cidr.overlaps(block):
                raise EC2ClientError(
                    "InvalidSubnet.Conflict",
                    f"The CIDR '{cidr_block}' conflicts with {other.cidr} of {other.vpc_id}: "
                    "in the embedded EC2, subnets of two VPCs are equal or do not overlap",
                )
        if not availability_zone:  # moto would take the subnet for the zone's default one
            zones = {zone.zone_id: zone.name for zone in self.describe_availability_zones()}
            availability_zone = zones.get(availability_zone_id)
        subnet = super().create_subnet(
            vpc_id, cidr_block, ipv6_cidr_block, availability_zone, availability_zone_id, **kwargs
        )
        subnet.__class__ = CloudSubnet
        return subnet

    def delete_subnet(self, subnet_id: str) -> Any:
        if any(interface.subnet.id == subnet_id for interface in self.enis.values()):
            raise DependencyViolationError(f"The subnet '{subnet_id}' has dependencies and cannot be deleted.")
        subnet = super().delete_subnet(subnet_id)
        for acl in self.network_acls.values():
            acl._associations = {key: value for key, value in acl._associations.items() if value.subnet_id != subnet_id}
        for table in self.route_tables.values():
            table._associations = {key: value for key, value in table._associations.items() if value != subnet_id}
        return subnet

    def create_network_acl(self, vpc_id: str, *args: Any, default: bool = False, **kwargs: Any) -> Any:
        acl = super().create_network_acl(vpc_id, *args, default=default, **kwargs)
        for egress in () if default else (True, False):  # every ACL ends with these
            nothing = dict.fromkeys(("icmp_code", "icmp_type", "port_range_from", "port_range_to", "ipv6_cidr_block"))
            self.create_network_acl_entry(
                network_acl_id=acl.id,
                rule_number=_LAST_ENTRY,
                protocol=ALL,
                rule_action="deny",
                egress=egress,
                cidr_block=_EVERYWHERE,
                **nothing,
            )
        return acl

    def create_network_acl_entry(self, **entry: Any) -> Any:
        _check_entry(entry)
        return super().create_network_acl_entry(**entry)

    def replace_network_acl_entry(self, **entry: Any) -> Any:
        _check_entry(entry)
        return super().replace_network_acl_entry(**entry)

    def delete_network_acl_entry(self, network_acl_id: str, rule_number: int, egress: bool) -> Any:
        try:
            return super().delete_network_acl_entry(network_acl_id, rule_number, egress)
        except StopIteration:
            way = "egress" if egress else "ingress"
            raise EC2ClientError(
                "InvalidNetworkAclEntry.NotFound",
                f"The {way} entry with rule number '{rule_number}' does not exist in network ACL '{network_acl_id}'",
            ) from None

    def create_nat_gateway(self, subnet_id: str, allocation_id: str, *args: Any, **kwargs: Any) -> Any:
        if allocation_id:
            self.address_by_allocation([allocation_id])  # which must exist
        gateway = super().create_nat_gateway(subnet_id, allocation_id, *args, **kwargs)
        gateway.availability_mode = "zonal"  # without it, version 6 of Terraform's provider reads no address
        return gateway

    def delete_nat_gateway(self, nat_gateway_id: str) -> Any:
        gateway = self.nat_gateways.get(nat_gateway_id)
        if gateway is None:
            raise EC2ClientError("NatGatewayNotFound", f"The Nat Gateway {nat_gateway_id} was not found")
        for address in self.addresses:
            if address.eni is gateway._eni:
                self.disassociate_address(address.public_ip)
        self.enis.pop(gateway._eni.id, None)
        return super().delete_nat_gateway(nat_gateway_id)

    def has_internet(self, interface: Any) -> bool:
        """Whether an interface's route table leads to the internet."""
        route = self._default_route(interface.subnet)
        if route is None:
            return False
        if gateway := route.nat_gateway:
            return (
                gateway.state == "available"
                and gateway.connectivity_type != "private"
                and self._leads_out(self._default_route(self.get_subnet(gateway.subnet_id)))
            )
        # In the default VPC, all hosts of a cloud with egress have it.
        return self._leads_out(route) and bool(interface.public_ip or self.get_vpc(interface.subnet.vpc_id).is_default)

    def _default_route(self, subnet: Any) -> Any:
        """Return the route for all addresses outside the VPC, or None."""
        tables = [table for table in self.route_tables.values() if table.vpc_id == subnet.vpc_id]
        own = [table for table in tables if subnet.id in table._associations.values()]
        in_force = own or [table for table in tables if table.main_association_id]
        routes = [route for table in in_force for route in table.routes]
        return next((route for route in routes if route.destination_cidr_block == _EVERYWHERE), None)

    def _leads_out(self, route: Any) -> bool:
        gateway = self.internet_gateways.get(route.gateway_id) if route else None
        return gateway is not None and gateway.vpc is not None and gateway.vpc.id == route.route_table.vpc_id


class SubnetResponses(Ec2Requests):
    """The attributes of a subnet that moto ignores."""

    def modify_subnet_attribute(self) -> ActionResult:
        subnet = self.ec2_backend.get_subnet(self._get_param("SubnetId"))
        subnet.enable_dns64 = self._get_param("EnableDns64.Value", subnet.enable_dns64)
        names = {
            "HostnameType": self._get_param("PrivateDnsHostnameTypeOnLaunch"),
            "EnableResourceNameDnsAAAARecord": self._get_param("EnableResourceNameDnsAAAARecordOnLaunch.Value"),
        }
        subnet.private_dns_name_options_on_launch |= {key: value for key, value in names.items() if value is not None}
        return super().modify_subnet_attribute()


@cache  # because every change asks for the same ones
def _network(cidr_block: str | None) -> ipaddress.IPv4Network | None:
    """Parse a block of addresses; return None if the text is not one."""
    try:
        return ipaddress.IPv4Network(str(cidr_block), strict=False)
    except ValueError:
        return None


def _check_block(cidr_block: str) -> None:
    """Refuse what no host can have as its address."""
    network = _network(cidr_block)
    for unusable in _UNUSABLE:
        if network and network.overlaps(unusable):
            raise EC2ClientError("InvalidVpc.Range", f"The CIDR '{cidr_block}' is invalid: it overlaps with {unusable}")


def _check_entry(entry: Mapping[str, Any]) -> None:
    if not entry["ipv6_cidr_block"] and _network(entry["cidr_block"]) is None:
        raise InvalidParameterValue(f"Value ({entry['cidr_block']}) for parameter cidrBlock is invalid.")
    check_rule(entry["protocol"], *_range(entry))


def _range(entry: Mapping[str, Any]) -> tuple[Any, Any]:
    """Return the ports of an entry, or its ICMP type and code."""
    icmp = str(entry["protocol"]).lower() in ("1", "icmp")
    names = ("icmp_type", "icmp_code") if icmp else ("port_range_from", "port_range_to")
    return entry[names[0]], entry[names[1]]


def _entries(acl: Any, *, egress: bool) -> tuple[AclEntry, ...]:
    """Return the entries for one direction in the order of their numbers."""
    # Hosts have no IPv6.
    entries = [entry for entry in acl.entries if entry.egress == egress and entry.cidr_block]
    return tuple(
        AclEntry(
            rule_of(entry.protocol, *_range(vars(entry)), cidr=str(_network(entry.cidr_block))),
            entry.rule_action == "allow",
        )
        for entry in sorted(entries, key=lambda entry: int(entry.rule_number))
    )


def subnets(ec2: Any, *, egress: bool) -> Subnets:
    """Return what separates the hosts of moto's instances; only with `egress`, the internet can be closed."""
    interfaces = attached_interfaces(ec2)
    by_vpc, by_subnet = defaultdict(set), defaultdict(set)
    for eni in interfaces:
        by_vpc[eni.subnet.vpc_id].add(eni.private_ip_address)
        by_subnet[eni.subnet.id].add(eni.private_ip_address)
    acls = {}
    for acl in ec2.network_acls.values():
        inbound, outbound = _entries(acl, egress=False), _entries(acl, egress=True)
        if inbound[:1] == outbound[:1] == (_ALLOW_ALL,):
            continue
        for association in acl.associations:
            if hosts := by_subnet.get(association.subnet_id):
                acls[association.subnet_id] = SubnetAcl(frozenset(hosts), inbound, outbound)
    blocks = [_network(ec2.get_vpc(vpc).cidr_block) for vpc in by_vpc]
    return Subnets(
        {vpc: frozenset(hosts) for vpc, hosts in by_vpc.items()} if len(by_vpc) > 1 else {},
        acls,
        frozenset(eni.private_ip_address for eni in interfaces if egress and not ec2.has_internet(eni)),
        frozenset(str(block.network_address + 2) for block in blocks if block and block != VPC),
    )
