"""What EC2 and Auto Scaling report about the hosts of an audit. Each request is made once, when a rule needs it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

from nomad_testkit.audit.rule import NotChecked
from nomad_testkit.cluster.groups import scaling_groups
from nomad_testkit.cluster.missing_rules import Party, dropped_by, missing_rule, network_acls, security_groups
from nomad_testkit.modules.ports import Port
from nomad_testkit.runs.tags import RUN_TAG
from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error
from nomad_testkit.targets.base import find_image, find_instances

if TYPE_CHECKING:
    from nomad_testkit.audit.facts import HostFacts

T = TypeVar("T")
Json = Mapping[str, Any]


class Cloud:
    """The API of a run's target. Without a `client`, and if the API refuses, its methods raise NotChecked."""

    def __init__(self, client: Callable[[str], Any] | None = None, run_id: str = "", region: str = "") -> None:
        self._client, self._run_id, self.region = client, run_id, region
        self._known: dict[object, Any] = {}

    @property
    def exists(self) -> bool:
        """Whether there is an API."""
        return self._client is not None

    def instance(self, host: HostFacts) -> Json:
        """Return a host as DescribeInstances reports it."""
        if found := self._instances().get(host.host.instance_id):
            return found
        raise NotChecked(f"EC2 does not list {host.name}")

    def scaling_group(self, host: HostFacts) -> Json | None:
        """Return a host's auto scaling group, if it has one."""

        def by_instance(api: Any) -> dict[str, Json]:
            groups = scaling_groups(api, self._run_id)
            return {one["InstanceId"]: group for group in groups for one in group["Instances"]}

        return self._ask("autoscaling", "groups", by_instance).get(host.host.instance_id)

    def lifecycle_hooks(self, group: Json) -> Sequence[Json]:
        """List the lifecycle hooks of an auto scaling group."""
        name = group["AutoScalingGroupName"]
        answer = self._ask(
            "autoscaling", ("hooks", name), lambda api: api.describe_lifecycle_hooks(AutoScalingGroupName=name)
        )
        return list(answer["LifecycleHooks"])

    def has_image(self, image_id: str) -> bool:
        """Return whether an AMI can be launched."""
        return self._ask("ec2", ("image", image_id), lambda api: find_image(api, image_id)) is not None

    def next_image(self, group: Json) -> str:
        """Return the AMI of the next host that an auto scaling group launches."""
        mixed = group.get("MixedInstancesPolicy", {}).get("LaunchTemplate", {}).get("LaunchTemplateSpecification")
        key = ("next image", group["AutoScalingGroupName"])
        if template := group.get("LaunchTemplate") or mixed:
            asked = {
                "LaunchTemplateId": template["LaunchTemplateId"],
                "Versions": [template.get("Version", "$Default")],
            }
            versions = self._ask("ec2", key, lambda api: api.describe_launch_template_versions(**asked))
            return str(versions["LaunchTemplateVersions"][0]["LaunchTemplateData"].get("ImageId", ""))
        names = [group["LaunchConfigurationName"]]
        found = self._ask(
            "autoscaling", key, lambda api: api.describe_launch_configurations(LaunchConfigurationNames=names)
        )
        return str(found["LaunchConfigurations"][0]["ImageId"])

    def inbound_rules(self, host: HostFacts) -> list[tuple[str, Json]]:
        """List the inbound rules of a host, each with the id of its security group."""
        groups = self._security_groups()
        return [(name, rule) for name in self.party(host).security_groups for rule in groups[name]["IpPermissions"]]

    def party(self, host: HostFacts) -> Party:
        """Return a host as the sender or receiver of a connection."""
        return Party.of(host.group, host.host.private_ip, self.instance(host))

    def obstacle(self, sender: HostFacts, receiver: HostFacts, port: Port) -> str:
        """Describe the security group or network ACL that blocks a connection; empty if none does."""
        ends = (self.party(sender), self.party(receiver), port)
        if missing := missing_rule(self._security_groups(), *ends):
            return missing
        return dropped_by(self._ask("ec2", "acls", lambda api: network_acls(api, self._parties())), *ends) or ""

    def _instances(self) -> Mapping[str, Json]:
        filters = {f"tag:{RUN_TAG}": [self._run_id], "instance-state-name": ["running"]}
        return self._ask("ec2", "instances", lambda api: find_instances(api, filters))

    def _parties(self) -> list[Party]:
        return [Party.of("", "", facts) for facts in self._instances().values()]

    def _security_groups(self) -> Mapping[str, Json]:
        return self._ask("ec2", "security groups", lambda api: security_groups(api, self._parties()))

    def _ask(self, service: str, key: object, request: Callable[[Any], T]) -> T:
        if self._client is None:
            raise NotChecked("needs an EC2 API")
        if key not in self._known:
            try:
                self._known[key] = request(self._client(service))
            except AWS_ERRORS as error:
                self._known[key] = NotChecked(describe_error(error))
        if isinstance(answer := self._known[key], NotChecked):
            raise NotChecked(str(answer))
        return answer  # type: ignore[no-any-return]
