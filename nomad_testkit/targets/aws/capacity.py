"""Read the capacity of an auto scaling group: with weights, a host counts for several units."""

from collections.abc import Iterable, Mapping
from typing import Any

from nomad_testkit.errors import Lacking


def capacity_of(members: Iterable[Mapping[str, Any]]) -> int:
    """Return the units of a group's DesiredCapacity that some of its instances provide.

    >>> capacity_of([{"WeightedCapacity": "4"}, {}])
    5
    """
    return sum(int(member.get("WeightedCapacity") or 1) for member in members)


def require_unweighted(group: Mapping[str, Any]) -> None:
    """Raise Lacking unless the desired capacity of a group is a number of hosts."""
    overrides = group.get("MixedInstancesPolicy", {}).get("LaunchTemplate", {}).get("Overrides", ())
    weighed = group["Instances"] or overrides
    if capacity_of(weighed) != len(weighed) or group.get("DesiredCapacityType", "units") != "units":
        raise Lacking(
            f"{group['AutoScalingGroupName']} has weighted capacity; expected a group whose desired capacity is its "
            "number of hosts. Change it with Terraform (`reapply`)"
        )
