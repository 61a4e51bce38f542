"""EC2 Fleets and Spot requests, by which Packer and others buy instances."""

from collections.abc import Iterator, Mapping
from types import SimpleNamespace
from typing import Any

from moto.ec2.models.fleets import Fleet
from moto.ec2.models.spot_requests import SpotInstanceRequest
from moto.ec2.utils import random_spot_request_id

_IGNORED = ("BlockDeviceMappings", "EbsOptimized", "IamInstanceProfile", "Monitoring", "NetworkInterfaces", "Placement")


class CloudFleet(Fleet):
    """A fleet whose instances have all properties of their launch template; moto passes on only some."""

    def create_on_demand_requests(self, weight_to_add: float) -> None:
        self.on_demand_instances += [vars(launch) for launch in self._launched(weight_to_add)]

    def create_spot_requests(self, weight_to_add: float) -> list[Any]:
        requests: list[Any] = self.spot_requests
        requests += self._launched(weight_to_add, MarketType="spot")
        return requests

    def _launched(self, weight: float, **market: str) -> Iterator[SimpleNamespace]:
        counts, added = self.get_launch_spec_counts(weight)
        for spec, count in counts.items():
            asked = {
                "LaunchTemplate": spec.launch_template_spec,
                "ImageId": spec.image_id,
                "InstanceType": spec.instance_type,
                "SubnetId": spec.subnet_id,
                "InstanceMarketOptions": market,
            }
            reservation = self.ec2_backend.launch(asked, count, spec.tag_specifications, fleet_id=self.id)
            for instance in reservation.instances:
                request_id = None
                if market:  # Packer tags the request
                    request = FulfilledSpotRequest(instance, {})
                    self.ec2_backend.spot_instance_requests[request.id] = request
                    request_id = request.id
                yield SimpleNamespace(id=request_id, instance=instance, launch_spec=spec)
        self.fulfilled_capacity += added


class CloudSpotRequest(SpotInstanceRequest):
    """A request whose instance is launched like any other."""

    def launch_instance(self) -> Any:
        what = self.launch_specification
        asked = {
            "ImageId": what.image_id,
            "InstanceType": what.instance_type,
            "KeyName": what.key_name,
            "SubnetId": what.subnet_id,
            "SecurityGroupIds": [group.id for group in what.groups],
            "UserData": self.user_data,
            "InstanceMarketOptions": {"MarketType": "spot"},
        }
        # moto keeps only a part of the request's specification.
        asked |= {name: value for name, value in self.ec2_backend.spot_launch.items() if name in _IGNORED}
        if asked.get("NetworkInterfaces"):
            del asked["SecurityGroupIds"]
        instance = self.ec2_backend.launch(asked, tags=self.all_tags, spot_fleet_id=self.spot_fleet_id).instances[0]
        instance.spot_instance_request_id = self.id
        return instance


class FulfilledSpotRequest(SpotInstanceRequest):
    """The request that AWS creates for a Spot Instance of RunInstances or of a fleet."""

    def __init__(self, instance: Any, options: Mapping[str, Any]) -> None:
        self.instance = instance
        unused = ("valid_from", "launch_group", "availability_zone_group", "user_data", "kernel_id", "ramdisk_id")
        super().__init__(
            instance.ec2_backend,
            random_spot_request_id(),
            price=options.get("MaxPrice"),
            image_id=instance.image_id,
            spot_instance_type=options.get("SpotInstanceType", "one-time"),
            valid_until=options.get("ValidUntil"),
            key_name=instance.key_name,
            security_groups=[group.id for group in instance.security_groups],
            instance_type=instance.instance_type,
            placement=instance.placement.zone,
            monitoring_enabled=instance.monitored,
            subnet_id=instance.subnet_id,
            tags={},
            spot_fleet_id=None,
            instance_interruption_behaviour=options.get("InstanceInterruptionBehavior"),
            **dict.fromkeys(unused),
        )
        instance.spot_instance_request_id = self.id

    def launch_instance(self) -> Any:
        return self.instance
