"""Placement groups, which moto lacks. Instances name theirs, but all hosts run on one machine."""

import secrets
from typing import Any

from moto.core.responses import ActionResult, EmptyResult
from moto.ec2.exceptions import EC2ClientError, InvalidParameterValue
from moto.ec2.models.core import TaggedEC2Resource
from moto.ec2.utils import EC2_PREFIX_TO_RESOURCE, EC2_RESOURCE_TO_PREFIX, generic_filter

from nomad_testkit.ec2.api.parts import Ec2Part, Ec2Requests

_STRATEGIES = ("cluster", "spread", "partition")

# moto tags only resources whose kind it knows.
EC2_RESOURCE_TO_PREFIX["placement-group"], EC2_PREFIX_TO_RESOURCE["pg"] = "pg", "placement-group"


class PlacementGroup(TaggedEC2Resource):
    """A placement group; its attributes are those of the API."""

    state = "available"

    def __init__(self, ec2_backend: Any, name: str, strategy: str, partitions: int | None, level: str | None) -> None:
        self.ec2_backend = ec2_backend
        self.id = self.group_id = f"pg-{secrets.token_hex(9)[:17]}"
        self.group_name, self.strategy = name, strategy
        self.partition_count = (partitions or 2) if strategy == "partition" else None
        self.spread_level = (level or "rack") if strategy == "spread" else None
        where = f"{ec2_backend.partition}:ec2:{ec2_backend.region_name}:{ec2_backend.account_id}"
        self.group_arn = f"arn:{where}:placement-group/{name}"


class PlacementGroups(Ec2Part):
    """Keeps the placement groups."""

    def __init__(self, region_name: str, account_id: str) -> None:
        self.placement_groups: dict[str, PlacementGroup] = {}
        super().__init__(region_name, account_id)

    def get_placement_group(self, name_or_id: str) -> PlacementGroup:
        """Return a placement group. Raises EC2ClientError."""
        for group in self.placement_groups.values():
            if name_or_id in (group.group_name, group.id):
                return group
        raise EC2ClientError("InvalidPlacementGroup.Unknown", f"The placement group '{name_or_id}' is unknown.")


class PlacementGroupResponses(Ec2Requests):
    """CreatePlacementGroup, DescribePlacementGroups and DeletePlacementGroup."""

    def create_placement_group(self) -> ActionResult:
        self.error_on_dryrun()
        name, strategy = self._get_param("GroupName"), self._get_param("Strategy")
        if not name or strategy not in _STRATEGIES:
            found = f"found {name!r} and {strategy!r}"
            raise InvalidParameterValue(f"expected a GroupName and a Strategy of {', '.join(_STRATEGIES)}, {found}")
        if name in self.ec2_backend.placement_groups:
            raise EC2ClientError("InvalidPlacementGroup.Duplicate", f"The placement group '{name}' already exists.")
        partitions, level = self._get_param("PartitionCount"), self._get_param("SpreadLevel")
        group = PlacementGroup(self.ec2_backend, name, strategy, partitions, level)
        group.add_tags(self._parse_tag_specification().get("placement-group", {}))
        self.ec2_backend.placement_groups[name] = group
        return ActionResult({"PlacementGroup": group})

    def describe_placement_groups(self) -> ActionResult:
        self.error_on_dryrun()
        named = [*self._get_param("GroupNames", []), *self._get_param("GroupIds", [])]
        groups = list(map(self.ec2_backend.get_placement_group, named or self.ec2_backend.placement_groups))
        return ActionResult({"PlacementGroups": generic_filter(self._filters_from_querystring(), groups)})

    def delete_placement_group(self) -> ActionResult:
        self.error_on_dryrun()
        name = self.ec2_backend.get_placement_group(self._get_param("GroupName")).group_name
        # An auto scaling group is gone here while its last instances still shut down.
        living = (one for one in self.ec2_backend.all_instances() if one.state not in ("shutting-down", "terminated"))
        if any(instance.placement.group_name == name for instance in living):
            message = f"The placement group '{name}' is in use and may not be deleted."
            raise EC2ClientError("InvalidPlacementGroup.InUse", message)
        del self.ec2_backend.placement_groups[name]
        return EmptyResult()
