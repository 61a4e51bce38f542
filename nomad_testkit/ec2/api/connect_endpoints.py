"""Endpoints of EC2 Instance Connect, which moto lacks. They are only recorded: no tunnel leads through them."""

import secrets
from typing import Any

from moto.core.responses import ActionResult
from moto.ec2.exceptions import EC2ClientError

from nomad_testkit.ec2.api.parts import Ec2Part, Ec2Requests


class ConnectEndpoints(Ec2Part):
    """Keeps their descriptions by their ids."""

    def __init__(self, region_name: str, account_id: str) -> None:
        self.connect_endpoints: dict[str, dict[str, Any]] = {}
        super().__init__(region_name, account_id)


class ConnectEndpointResponses(Ec2Requests):
    """Creates, describes and deletes them."""

    def create_instance_connect_endpoint(self) -> ActionResult:
        self.error_on_dryrun()
        backend, name = self.ec2_backend, f"eice-{secrets.token_hex(9)[:17]}"
        subnet = backend.get_subnet(self._get_param("SubnetId"))
        groups = self._get_param("SecurityGroupIds") or [backend.get_default_security_group(subnet.vpc_id).id]
        backend.check_groups(groups, subnet)
        tags = self._parse_tag_specification().get("instance-connect-endpoint", {})
        where = f"{self.partition}:ec2:{self.region}:{self.current_account}"
        backend.connect_endpoints[name] = {
            "InstanceConnectEndpointId": name,
            "InstanceConnectEndpointArn": f"arn:{where}:instance-connect-endpoint/{name}",
            "OwnerId": self.current_account,
            "State": "create-complete",
            "VpcId": subnet.vpc_id,
            "SubnetId": subnet.id,
            "AvailabilityZone": subnet.availability_zone,
            "SecurityGroupIds": groups,
            "PreserveClientIp": self._get_bool_param("PreserveClientIp", False),
            "IpAddressType": self._get_param("IpAddressType", "ipv4"),
            "Tags": [{"Key": key, "Value": value} for key, value in tags.items()],
        }
        return ActionResult({"InstanceConnectEndpoint": backend.connect_endpoints[name]})

    def describe_instance_connect_endpoints(self) -> ActionResult:
        names = self._get_param("InstanceConnectEndpointIds") or self.ec2_backend.connect_endpoints
        answer = ActionResult({"InstanceConnectEndpoints": list(map(self._connect_endpoint, names))})
        found = self._matching(answer, self._filters_from_querystring(), "InstanceConnectEndpoints")
        return ActionResult({"InstanceConnectEndpoints": found})

    def delete_instance_connect_endpoint(self) -> ActionResult:
        self.error_on_dryrun()
        endpoint = self._connect_endpoint(self._get_param("InstanceConnectEndpointId"))
        del self.ec2_backend.connect_endpoints[endpoint["InstanceConnectEndpointId"]]
        return ActionResult({"InstanceConnectEndpoint": {**endpoint, "State": "delete-complete"}})

    def _connect_endpoint(self, name: str) -> dict[str, Any]:
        if name not in self.ec2_backend.connect_endpoints:
            raise EC2ClientError("InvalidInstanceConnectEndpointId.NotFound", f"The endpoint '{name}' does not exist")
        return dict(self.ec2_backend.connect_endpoints[name])
