"""Where a cluster comes from: the contract that every kind meets, and what those with an EC2 API have in common."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Protocol

from nomad_testkit.modules.network import Instance
from nomad_testkit.modules.steps import GROUP_TAG, RUN_TAG, checked_run_id, tag_value

if TYPE_CHECKING:
    from nomad_testkit.nodes.access import Access


CONNECTED = "connected"


class Source(Protocol):
    """What a cluster needs of the place where its hosts are; a `Target` can also create and end them.

    There are three kinds: ``embedded`` and ``aws``, which are targets, and ``connected``, a cluster that was there
    before. A member that only targets have is absent from a connected cluster, and asking for it raises Lacking.
    """

    @property
    def name(self) -> str:
        """The kind: ``embedded``, ``aws`` or ``connected``."""
        ...

    @property
    def region(self) -> str:
        """The region of AWS, or of Nomad for a connected cluster."""
        ...

    def instances(self, run_id: str) -> list[Instance]:
        """List the hosts of a run, with those that have ended or do not answer; only ``running`` ones can be used."""
        ...

    def address(self, instance: Instance) -> str:
        """Return the address at which this machine reaches an instance."""
        ...

    def access(self, instance: Instance) -> Access | None:
        """Return how to reach an instance's agents and its shell; None if the run's own key and secrets do."""
        ...

    def describe(self) -> Mapping[str, Any]:
        """Return, in JSON types and without secrets, what another process needs to attach."""
        ...


class OnEc2(ABC):
    """The part of `Source` that all kinds with an EC2 API share."""

    @abstractmethod
    def client(self, service: str) -> Any:
        """Return a boto3 client, such as client("ec2")."""

    def instances(self, run_id: str) -> list[Instance]:
        """Find the instances of a run by their tags, terminated ones too."""
        return instances(self.client, run_id, terminated=True)

    def access(self, instance: Instance) -> Access | None:
        """Return None: the run has a key and secrets of its own."""
        return None


def is_connected(description: Mapping[str, Any]) -> bool:
    """Return whether a run is a cluster that `connect` found, and not one that nomad_testkit deployed."""
    return bool(description.get("target", {}).get("name") == CONNECTED)


def has_ec2(source: Source) -> bool:
    """Return whether a source has an EC2 API, with instances to stop, consoles and security groups."""
    return hasattr(source, "client")


def instances(client: Callable[[str], Any], run_id: str, *, terminated: bool = False) -> list[Instance]:
    """Find the instances of a run (DescribeInstances); with `terminated` also those that are terminated.

    An instance that was just launched may still lack its tags, and is then missing.
    """
    from nomad_testkit.targets.base import find_instances

    states = ["pending", "running", "shutting-down", "stopping", "stopped"] + ["terminated"] * terminated
    filters = {f"tag:{RUN_TAG}": [checked_run_id(run_id)], "instance-state-name": states}
    listed = map(_instance, find_instances(client("ec2"), filters).values())
    return sorted(listed, key=lambda instance: (instance.group, instance.instance_id))


def _instance(facts: Mapping[str, Any]) -> Instance:
    return Instance(
        instance_id=facts["InstanceId"],
        group=group_of(facts),
        state=facts["State"]["Name"],
        private_ip=facts.get("PrivateIpAddress", ""),
        public_ip=facts.get("PublicIpAddress", ""),
        availability_zone=facts.get("Placement", {}).get("AvailabilityZone", ""),
        image_id=facts.get("ImageId", ""),
        launched=str(facts.get("LaunchTime", "")),
    )


def group_of(resource: Mapping[str, Any]) -> str:
    """Return the example's name for an auto scaling group, or for that of an instance; empty without such a tag."""
    return tag_value(resource.get("Tags", ()), GROUP_TAG)
