"""Launch each new host in its predecessor's zone.

A group launches into its emptiest zone, and into any if all are level. Whichever host is terminated then, three servers
in three zones can end with two in one.
"""

import logging
from collections.abc import Sequence

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.faults.scaling import Json, await_launch, restore_zones, update
from nomad_testkit.targets.base import as_target, find_instances

logger = logging.getLogger(__name__)


def launch_successors(cluster: Cluster, group: Json, old: Sequence[Host]) -> None:
    """Raise a group's desired capacity by one for each of some members. Raises AWS_ERRORS.

    The caller has suspended AZRebalance, which would terminate the hosts in the other zones.
    """
    name, desired = group["AutoScalingGroupName"], group["DesiredCapacity"]
    largest = max(group["MaxSize"], desired + len(old))
    subnets = group.get("VPCZoneIdentifier")
    everywhere = {"VPCZoneIdentifier": subnets} if subnets else {"AvailabilityZones": group["AvailabilityZones"]}
    facts = find_instances(as_target(cluster.target).client("ec2"), ids=[host.instance_id for host in old])
    for size, host in enumerate(old, start=desired + 1):
        with Repairs() as repairs:
            if place := _place_in(group, facts[host.instance_id]):
                what = f"let {name} launch in all its zones"
                repairs.plan(what, restore_zones, cluster, [], group=name, zones=everywhere)
                update(cluster, name, **place)
            update(cluster, name, DesiredCapacity=size, MaxSize=largest)
            if place and not await_launch(cluster, name):
                zone = host.instance.availability_zone
                logger.warning("%s has launched nothing in %s, the zone of %s; it may use any now", name, zone, host)


def _place_in(group: Json, instance: Json) -> Json:
    """Return the settings that confine a group to an instance's place; empty if the group no longer has that."""
    if subnets := group.get("VPCZoneIdentifier"):
        subnet = instance.get("SubnetId")
        return {"VPCZoneIdentifier": subnet} if subnet in [one.strip() for one in subnets.split(",")] else {}
    zone = instance["Placement"]["AvailabilityZone"]
    return {"AvailabilityZones": [zone]} if zone in group["AvailabilityZones"] else {}
