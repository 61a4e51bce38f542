"""VPC endpoints. Hosts call the cloud's one API with or without them."""

from typing import Any

from moto.core.base_backend import BaseBackend
from moto.core.responses import ActionResult
from moto.ec2.models.vpcs import AWS_ENDPOINT_SERVICES

from nomad_testkit.ec2.api.parts import Ec2Part, Ec2Requests

GATEWAY_SERVICES = ("s3", "dynamodb")


class VpcEndpoints(Ec2Part):
    """Corrects moto's endpoints."""

    def _collect_default_endpoint_services(self, account_id: str, region: str) -> list[dict[str, Any]]:
        # moto would import a dozen of its services, some of which need packages that are not installed.
        zones = [zone.name for zone in self.describe_availability_zones()]
        kinds = [(name, "Interface") for name in dict.fromkeys(AWS_ENDPOINT_SERVICES)]
        return [
            service
            for name, kind in (*kinds, *((name, "Gateway") for name in GATEWAY_SERVICES))
            for service in BaseBackend.default_vpc_endpoint_service_factory(
                region, zones, name, kind, kind != "Gateway"
            )
        ]

    def create_vpc_endpoint(self, **request: Any) -> Any:
        # moto would give the interfaces addresses outside their subnets.
        kind, subnets = request["endpoint_type"] or "Gateway", request["subnet_ids"]
        endpoint = super().create_vpc_endpoint(**{**request, "endpoint_type": kind, "subnet_ids": []})
        endpoint.subnet_ids = list(subnets)
        if kind == "Gateway":
            endpoint.private_dns_enabled = False
        elif not endpoint.security_group_ids:
            endpoint.security_group_ids = [self.get_default_security_group(endpoint.vpc_id).id]
        self._connect(endpoint)
        return endpoint

    def modify_vpc_endpoint(self, vpc_id: str, **changes: Any) -> None:
        super().modify_vpc_endpoint(vpc_id, **changes)
        endpoint = self.vpc_end_points[vpc_id]  # moto's name for the endpoint's id
        if prefix_list := endpoint.destination_prefix_list_id:
            for table in changes["remove_route_tables"]:
                self.delete_route(table, prefix_list)
            for table in changes["add_route_tables"]:
                self.create_route(table, None, gateway_id=endpoint.id, destination_prefix_list_id=prefix_list)
        self._connect(endpoint)

    def _connect(self, endpoint: Any) -> None:
        """Give an endpoint one network interface in each of its subnets, and no others."""
        present = {self.enis[name].subnet.id: name for name in endpoint.network_interface_ids}
        for subnet in present.keys() - endpoint.subnet_ids:
            self.delete_network_interface(present.pop(subnet))
        for subnet in (subnet for subnet in endpoint.subnet_ids if subnet not in present):
            description = f"VPC Endpoint Interface {endpoint.id}"
            present[subnet] = self.create_network_interface(subnet, None, description=description).id
        endpoint.network_interface_ids = list(present.values())


class VpcEndpointResponses(Ec2Requests):
    """The parameters that moto ignores or misreads."""

    def describe_vpc_endpoint_services(self) -> ActionResult:
        for one in self._get_param("Filters", []):
            one["Value"] = one.get("Values", [])
        return super().describe_vpc_endpoint_services()

    def create_vpc_endpoint(self) -> ActionResult:
        answer = super().create_vpc_endpoint()
        endpoint = answer.result["VpcEndpoint"]
        endpoint.ip_address_type = self._get_param("IpAddressType", "ipv4")
        endpoint.dns_options = {"DnsRecordIpType": "ipv4", **self._get_param("DnsOptions", {})}
        return answer
