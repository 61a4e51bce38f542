"""moto's Auto Scaling groups with zone balancing, health checks, lifecycle hooks and instance refreshes.

The User Guide has "Auto Scaling groups with multiple instance types and purchase options" for mixed instances policies,
and "Prepare to add a lifecycle hook" for notifications.
"""

import copy
import json
import logging
import math
import sys
import time
import uuid
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from itertools import cycle, islice
from typing import Any

from moto.autoscaling.exceptions import AutoscalingClientError
from moto.autoscaling.models import ASG_NAME_TAG, FakeAutoScalingGroup, FakeLaunchConfiguration, InstanceState
from moto.core.exceptions import ServiceException
from moto.core.utils import utcnow
from moto.ec2.exceptions import EC2ClientError

from nomad_testkit.ec2.api.group_checks import ONLY_AT_LAUNCH, check_sizes, check_template, template_error
from nomad_testkit.ec2.api.instance_refresh import InstanceRefresh
from nomad_testkit.ec2.api.launch_checks import LaunchRefused
from nomad_testkit.ec2.api.lifecycle_hooks import LAUNCHING, TERMINATING, CloudLifecycleHook, LifecycleActions
from nomad_testkit.ec2.api.scaling_activities import CAPACITY, EC2_CHECK, ScalingActivity
from nomad_testkit.ec2.api.scheduled_actions import ScheduledAction
from nomad_testkit.ec2.api.zone_balancing import spread, surplus

log = logging.getLogger(__name__)

_HOUR = 3600  # seconds
_ELB_CHECK = "an ELB system health check failure"


class GroupMember(InstanceState):
    """A member that remembers what it was launched from; moto shows its group's current settings instead."""

    def __init__(self, instance: Any, *args: Any, purchase: Purchase | None = None, **kwargs: Any) -> None:
        super().__init__(instance, *args, **kwargs)
        group = self.auto_scaling_group
        self.purchase = purchase or Purchase()
        self.origin = group.origin(self.purchase)
        self.in_service_at = time.monotonic()
        self.activity: ScalingActivity | None = None
        self.balanced = "AddToLoadBalancer" not in group._suspended_processes
        """Whether the group registers it with its load balancers."""

    @property
    def launch_template(self) -> dict[str, str] | None:
        if isinstance(self.origin, FakeLaunchConfiguration):
            return None
        template, number = self.origin.template, self.origin.number
        return {"LaunchTemplateId": template.id, "LaunchTemplateName": template.name, "Version": str(number)}

    @property
    def launch_configuration_name(self) -> str | None:
        return str(self.origin.name) if isinstance(self.origin, FakeLaunchConfiguration) else None

    @property
    def weighted_capacity(self) -> str | None:
        return str(self.purchase.weight) if self.purchase.weight != 1 else None

    @property
    def in_grace_period(self) -> bool:
        """Whether failed health checks of users and load balancers do not count yet."""
        lasts = self.auto_scaling_group.health_check_grace_period
        return self.lifecycle_state == "InService" and time.monotonic() - self.in_service_at < lasts

    @property
    def unchecked(self) -> bool:
        """Whether its group goes by the health checks of load balancers, and it has not passed one of them."""
        group = self.auto_scaling_group
        if "ELB" not in group.health_check_type or not group.attachments:
            return False
        balancers = group.autoscaling_backend.balancers()
        found = (
            one for name in group.attachments if name in balancers.targets for one in balancers.health(name).items()
        )
        states = [health.state for target, health in found if target.id == self.instance.id]
        return not states or not {"healthy", "unused", "unavailable"}.issuperset(states)

    def enter_service(self) -> None:
        """Change the state to InService."""
        self.lifecycle_state = "InService"
        self.in_service_at = time.monotonic()
        if self.activity:
            self.activity.end()


def _created(member: GroupMember, _: datetime) -> datetime:
    created: datetime = getattr(member.origin, "create_time", None) or member.origin.created_time
    return created


_RANKS: Mapping[str, Callable[[GroupMember, datetime], Any]] = {
    "AllocationStrategy": lambda _, now: 0,  # each member is what the strategy chose
    "OldestLaunchTemplate": _created,
    "OldestLaunchConfiguration": _created,
    "ClosestToNextInstanceHour": lambda member, now: -((now - member.instance.launch_time).total_seconds() % _HOUR),
    "NewestInstance": lambda member, _: -member.auto_scaling_group.instance_states.index(member),
    "OldestInstance": lambda member, _: member.auto_scaling_group.instance_states.index(member),
}
"""For each termination policy, the rank of a member at a time; the lowest is terminated first."""
TERMINATION_POLICIES = ("Default", *_RANKS)
_DEFAULT_POLICY = ("OldestLaunchTemplate", "ClosestToNextInstanceHour")


class CloudAutoScalingGroup(FakeAutoScalingGroup):
    """A group that balances its instances over zones and honours suspended processes and lifecycle hooks."""

    instance_states: list[GroupMember]
    ec2_launch_template: Any

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        backend = kwargs["ec2_backend"]
        self.actions = LifecycleActions(backend.hardware.lock, self._proceed)
        self.refreshes: list[InstanceRefresh] = []
        self.scheduled_actions: dict[str, ScheduledAction] = {}
        self.capacity_rebalance = False
        self.default_instance_warmup: int | None = None
        self.notifications: dict[str, list[str]] = {}
        """Event types by the ARN of a topic."""
        self._terminations: dict[str, ScalingActivity] = {}
        check_sizes(kwargs["min_size"], kwargs["max_size"], kwargs["desired_capacity"])
        super().__init__(*args, **{**kwargs, "desired_capacity": 0})
        self._check_template()
        self.set_desired_capacity(kwargs["desired_capacity"])

    def check_update(self, request: Mapping[str, Any]) -> None:
        """Raise AutoscalingClientError if AWS refuses these parameters of UpdateAutoScalingGroup; change nothing."""
        least, most = request.get("MinSize", self.min_size), request.get("MaxSize", self.max_size)
        check_sizes(least, most, request.get("DesiredCapacity"))
        sources = [request.get(name) for name in ("LaunchConfigurationName", "LaunchTemplate", "MixedInstancesPolicy")]
        zones, subnets = request.get("AvailabilityZones", []), request.get("VPCZoneIdentifier")
        # A group whose AMI is gone can still be emptied.
        if not (any(sources) or zones or subnets):
            return
        updated = copy.copy(self)
        updated.refreshes = []
        updated._set_azs_and_vpcs(zones, subnets, update=True)
        try:
            if any(sources):
                configuration, template, updated.mixed_instances_policy = copy.deepcopy(sources)
                updated._set_launch_configuration(configuration, template, updated.mixed_instances_policy)
            updated._check_template()
        except EC2ClientError as error:
            raise template_error(error) from error

    def _check_template(self) -> None:
        """Check the launch template with the first instance type, as AWS does even for an empty group."""
        overrides = (self.mixed_instances_policy or {}).get("LaunchTemplate", {}).get("Overrides") or [{}]
        if self.ec2_launch_template is not None and "InstanceRequirements" not in overrides[0]:
            check_template(self.ec2_backend, self._parameters(_purchase(overrides[0], spot=False)), self._subnets())

    @property
    def _exists(self) -> bool:
        return self.autoscaling_backend.autoscaling_groups.get(self.name) is self

    def active_instances(self) -> list[GroupMember]:
        active = ("Pending", "Pending:Wait", "InService")
        members = [state for state in self.instance_states if state.lifecycle_state in active]
        # With Capacity Rebalancing, an interrupted instance is replaced before its end.
        return [state for state in members if not (self.capacity_rebalance and state.instance.interruption)]

    @property
    def terminating(self) -> list[str]:
        """The instances that it has taken out of service, and that are not terminated yet."""
        return list(self._terminations)

    @property
    def _source(self) -> Any:
        """The group whose settings new members get; an instance refresh may have others than this one."""
        return (self.refreshes and self.refreshes[-1].launches_from) or self

    @property
    def attachments(self) -> list[str]:
        """The names of its classic load balancers, and the ARNs of its target groups."""
        return [*self.load_balancer_names, *self.target_group_arns]

    @property
    def traffic_sources(self) -> list[dict[str, str]]:
        """Its attachments, as the API describes them."""
        return [{"Identifier": one, "Type": "elbv2" if one.startswith("arn:") else "elb"} for one in self.attachments]

    def balanced_instances(self) -> list[GroupMember]:
        """List the members that its load balancers should have as targets."""
        return [state for state in self.instance_states if state.lifecycle_state == "InService" and state.balanced]

    def draining_instances(self) -> list[GroupMember]:
        """List the members that are terminated once their load balancers have drained them."""
        return [state for state in self.instance_states if state.lifecycle_state == "Terminating"]

    def failed_balancer_checks(self, instance_ids: Collection[str]) -> None:
        """Replace the members that a load balancer reports as unhealthy, unless they are in their grace period."""
        failed = [one for one in self.balanced_instances() if one.instance.id in instance_ids]
        if "HealthCheck" not in self._suspended_processes:
            for state in (state for state in failed if not state.in_grace_period):
                state.health_status = "Unhealthy"
                self.check_health(_ELB_CHECK)
        self.advance_refresh()

    def hooks(self, transition: str) -> list[CloudLifecycleHook]:
        """List the group's hooks for a transition."""
        hooks = self.autoscaling_backend.describe_lifecycle_hooks(self.name)
        return [hook for hook in hooks if hook.lifecycle_transition == transition]

    def started(self, state: GroupMember) -> None:
        """Put a member into service once its instance runs, after the launch hooks if there are any."""
        if state.lifecycle_state != "Pending":
            return
        if hooks := self.hooks(LAUNCHING):
            state.lifecycle_state = "Pending:Wait"
            self.actions.begin(state.instance.id, hooks, partial(announce, self))
        else:
            state.enter_service()
            self.advance_refresh()

    def ended(self, instance_id: str) -> None:
        """End the actions and the activities of an instance that is terminated."""
        self.actions.cancel(instance_id)
        if activity := self._terminations.pop(instance_id, None):
            activity.end()
            self.instance_states = [state for state in self.instance_states if state.instance.id != instance_id]
        if self._exists:
            self.advance_refresh()

    def terminate(self, states: Sequence[GroupMember], why: str) -> None:
        """Terminate members in response to `why`, after load balancers have drained them."""
        serving = self.balanced_instances() if self.attachments else []
        for state in states:
            if state.instance.id not in self._terminations:
                activity = ScalingActivity.termination(self, state.instance, why)
                self._terminations[state.instance.id] = activity
                self.autoscaling_backend.activities.append(activity)
        draining = [state for state in states if state in serving and state.instance.state == "running"]
        for state in draining:
            state.lifecycle_state = "Terminating"
        self.drained([state for state in states if state not in draining])

    def drained(self, states: Sequence[GroupMember]) -> None:
        """Terminate members that get no traffic any more, after the termination hooks if there are any."""
        hooks = self.hooks(TERMINATING)
        without_hooks = []
        for state in states:
            if hooks and state.instance.state not in ("shutting-down", "terminated"):
                state.lifecycle_state = "Terminating:Wait"
                self.actions.begin(state.instance.id, hooks, partial(announce, self))
            else:
                without_hooks.append(state)
        self._end(without_hooks)

    def _end(self, states: Sequence[GroupMember]) -> None:
        """Remove members from the group, and terminate their instances even if they are protected from users."""
        self.instance_states = [state for state in self.instance_states if state not in states]
        for state in states:
            state.instance.disable_api_termination = False
            # AWS notices too late that someone else terminates an instance to tell it so.
            state.instance.ended_by_group = state.instance.state == "running"
            self.ec2_backend.terminate_instances([state.instance.id])

    def check_health(self, why: str = EC2_CHECK) -> None:
        """Mark members unhealthy if their instances do not run, and replace them.

        As in "Health checks for instances in an Auto Scaling group" of the User Guide, but without delay. The processes
        HealthCheck and ReplaceUnhealthy can be suspended.
        """
        if not self._exists:
            return
        serving = [state for state in self.instance_states if state.lifecycle_state in ("Pending", "InService")]
        if "HealthCheck" not in self._suspended_processes:
            for state in serving:
                if state.instance.state not in ("pending", "running"):
                    state.health_status = "Unhealthy"
        unhealthy = [state for state in serving if state.health_status == "Unhealthy" and self._replaceable(state)]
        if unhealthy and "ReplaceUnhealthy" not in self._suspended_processes:
            self.terminate(unhealthy, why)
            self.balance()

    @staticmethod
    def _replaceable(state: GroupMember) -> bool:
        # AWS would also replace a host that never booted, again and again.
        return bool(state.instance.has_served or state.instance.state == "running")

    def _proceed(self, instance_id: str, result: str) -> None:
        """Continue with a member whose hooks are done, or one of whose hooks was abandoned."""
        state = next((state for state in self.instance_states if state.instance.id == instance_id), None)
        if state is None:
            return
        if state.lifecycle_state != "Terminating:Wait" and result == "CONTINUE":
            state.enter_service()
        else:  # when terminating, with either result; ABANDON only skips the other hooks
            self._end([state])
            self.balance()
        self.advance_refresh()

    def advance_refresh(self) -> None:
        """Continue with the current instance refresh, if there is one."""
        if self.refreshes:
            self.refreshes[-1].advance()

    def close(self) -> None:
        """Stop all timers."""
        self.actions.close()
        for refresh in self.refreshes:
            refresh.alarm.stop()
        for action in self.scheduled_actions.values():
            action.alarm.stop()

    def set_desired_capacity(self, new_capacity: int | None) -> None:
        self.desired_capacity = self.min_size if new_capacity is None else new_capacity
        self.balance()

    def balance(self) -> None:
        """Launch or terminate instances until the group has its desired capacity.

        If a launch fails, the scaling activities show it, as on AWS. The first launch of a new group raises instead,
        unless AWS is known to accept such a group.
        """
        active = self.active_instances()
        wanted = (self.desired_capacity or 0) + (self.refreshes[-1].surplus if self.refreshes else 0)
        extra = sum(member.purchase.weight for member in active) - wanted
        delayed = self.refreshes and self.refreshes[-1].delays_launches
        if extra < 0 and "Launch" not in self._suspended_processes and not delayed:
            try:
                self._launch(purchases(self._source.mixed_instances_policy, wanted, [one.purchase for one in active]))
            except (EC2ClientError, AutoscalingClientError) as error:
                accepted = isinstance(error, LaunchRefused) and error.refusal in ONLY_AT_LAUNCH
                if not (self._exists or accepted):
                    raise
                log.warning("%s cannot launch an instance: %s", self.name, error)
                activity = ScalingActivity.launch(self, None)
                activity.end(f"{error.message.removesuffix('.')}. Launching EC2 instance failed.")
                self.autoscaling_backend.activities.append(activity)
        elif extra > 0 and "Terminate" not in self._suspended_processes:
            self.terminate(self._surplus(active, extra), CAPACITY)

    def _surplus(self, active: Sequence[GroupMember], extra: int) -> list[GroupMember]:
        policies = [
            policy
            for name in self.termination_policies
            for policy in (_DEFAULT_POLICY if name == "Default" else (name,))
        ]
        now = utcnow()
        order = surplus(
            [state.availability_zone for state in active],
            [bool(state.protected_from_scale_in) for state in active],
            [(*(_RANKS[policy](state, now) for policy in policies), number) for number, state in enumerate(active)],
        )
        chosen = []
        for state in (active[number] for number in order):
            extra -= state.purchase.weight
            if extra < 0:
                break
            chosen.append(state)
        return chosen

    def _launch(self, wanted: Sequence[Purchase]) -> None:
        tags = {"instance": {**self.get_propagated_tags(), ASG_NAME_TAG: self.name}}
        for purchase, count in Counter(wanted).items():
            asked = self._parameters(purchase)
            if self.placement_group:
                asked["Placement"] = {**asked.get("Placement", {}), "GroupName": self.placement_group}
            for subnet, in_subnet in self._spread(count).items():
                reservation = self.ec2_backend.launch({**asked, "SubnetId": subnet}, in_subnet, tags, for_group=True)
                for instance in reservation.instances:
                    instance.autoscaling_group = self
                    self._add(instance, purchase)

    def _add(self, instance: Any, purchase: Purchase) -> None:
        member = GroupMember(
            instance,
            lifecycle_state="InService" if instance.state == "running" else "Pending",
            protected_from_scale_in=self.new_instances_protected_from_scale_in,
            purchase=purchase,
        )
        member.activity = ScalingActivity.launch(self, instance)
        self.autoscaling_backend.activities.append(member.activity)
        self.instance_states.append(member)

    def origin(self, purchase: Purchase, source: Any = None) -> Any:
        """Return what a new member is launched from: the version of a launch template, or a launch configuration."""
        if purchase.template:
            return self.ec2_backend._get_template_from_args({"Version": "$Default", **dict(purchase.template)})
        source = source or self._source
        template = source.ec2_launch_template
        return source.launch_config if template is None else template.get_version(source.launch_template_version)

    def _parameters(self, purchase: Purchase) -> dict[str, Any]:
        """Return the parameters of RunInstances for a purchase."""
        config = self.origin(purchase)
        spot = purchase.spot or getattr(config, "spot_price", None)
        market = {"InstanceMarketOptions": {"MarketType": "spot"}} if spot else {}
        if not isinstance(config, FakeLaunchConfiguration):
            template = {"LaunchTemplateId": config.template.id, "Version": str(config.number)}
            return {"LaunchTemplate": template, "InstanceType": purchase.instance_type, **market}
        profile = config.iam_instance_profile or ""  # a name or an ARN
        return {
            "ImageId": config.image_id,
            "UserData": config.user_data,
            "SecurityGroups": config.security_groups,
            "InstanceType": config.instance_type,
            "KeyName": config.key_name,
            "EbsOptimized": config.ebs_optimized,
            "Placement": {"Tenancy": getattr(config, "placement_tenancy", None) or "default"},
            "AssociatePublicIpAddress": config.associate_public_ip_address,
            "MetadataOptions": config.metadata_options,
            "BlockDeviceMappings": config.block_device_mapping_dict,
            "IamInstanceProfile": {"Arn" if profile.startswith("arn:") else "Name": profile},
            **market,
        }

    def _subnets(self) -> list[Any]:
        if self.vpc_zone_identifier:
            return [self.ec2_backend.get_subnet(name.strip()) for name in self.vpc_zone_identifier.split(",")]
        defaults = self.ec2_backend.get_default_subnets()
        return [defaults[zone] for zone in self.availability_zones if zone in defaults]

    def _spread(self, count: int) -> dict[str, int]:
        if not (subnets := self._subnets()):
            raise EC2ClientError(
                "MissingInput", f"No default subnet for availability zones: {self.availability_zones}."
            )
        # AWS rebalances the zones afterwards. This group does not, so a successor takes its predecessor's place.
        outgoing = self.refreshes[-1].outgoing if self.refreshes else []
        staying = [state for state in self.active_instances() if state not in outgoing]
        members = [(state.instance.subnet_id, state.availability_zone) for state in staying]
        return spread(count, [(subnet.id, subnet.availability_zone) for subnet in subnets], members)

    def _set_azs_and_vpcs(
        self, availability_zones: list[str], vpc_zone_identifier: str | None, update: bool = False
    ) -> None:
        # Version 2 of Terraform's provider puts empty items before the subnets.
        subnets = [name.strip() for name in (vpc_zone_identifier or "").split(",") if name.strip()]
        super()._set_azs_and_vpcs(availability_zones, ",".join(subnets) or None, update)

    def _set_launch_configuration(
        self, launch_config_name: str | None, launch_template: Any, mixed_instances_policy: Any
    ) -> None:
        # moto keeps the launch template when a group changes to a launch configuration.
        if launch_config_name:
            self.ec2_launch_template = None
        # It adds the template's name to a policy, and refuses to read that again.
        named = (mixed_instances_policy or {}).get("LaunchTemplate", {}).get("LaunchTemplateSpecification", {})
        if "LaunchTemplateId" in named:
            named.pop("LaunchTemplateName", None)
        super()._set_launch_configuration(launch_config_name, launch_template, mixed_instances_policy)

    def update(self, *args: Any, **kwargs: Any) -> None:
        # moto forgets the policy when a request changes something else.
        if not any(kwargs.get(name) for name in ("launch_config_name", "launch_template", "mixed_instances_policy")):
            kwargs["mixed_instances_policy"] = self.mixed_instances_policy
        super().update(*args, **kwargs)


@dataclass(frozen=True, slots=True)
class Purchase:
    """The type and purchase option of one instance; by default, those of the launch template."""

    instance_type: str | None = None
    template: tuple[tuple[str, str], ...] = ()
    """The launch template of an override, as items; empty for that of the group."""
    spot: bool = False
    weight: int = 1
    """The capacity that the instance counts for."""


def purchases(policy: Mapping[str, Any] | None, desired: int, members: Sequence[Purchase]) -> list[Purchase]:
    """Choose the instances that a group lacks.

    On-Demand instances get the first override, as with the strategy `prioritized`; Spot instances take turns.

    >>> policy = {
    ...     "LaunchTemplate": {"Overrides": [{"InstanceType": "m5.large"}, {"InstanceType": "c5.large"}]},
    ...     "InstancesDistribution": {"OnDemandBaseCapacity": 1, "OnDemandPercentageAboveBaseCapacity": 0},
    ... }
    >>> [(each.instance_type, each.spot) for each in purchases(policy, 3, [])]
    [('m5.large', False), ('m5.large', True), ('c5.large', True)]
    """
    missing = desired - sum(member.weight for member in members)
    if not policy:
        return [Purchase()] * missing
    distribution = policy.get("InstancesDistribution") or {}
    base = int(distribution.get("OnDemandBaseCapacity") or 0)
    percentage = int(distribution.get("OnDemandPercentageAboveBaseCapacity", 100))
    on_demand = min(base, desired) + math.ceil(max(desired - base, 0) * percentage / 100)
    on_demand -= sum(member.weight for member in members if not member.spot)
    overrides = policy["LaunchTemplate"].get("Overrides") or [{}]
    spot = islice(cycle(overrides), sum(member.spot for member in members) % len(overrides), None)
    chosen = []
    while missing > 0:
        purchase = _purchase(next(spot) if on_demand <= 0 else overrides[0], spot=on_demand <= 0)
        chosen.append(purchase)
        missing -= purchase.weight
        on_demand -= purchase.weight
    return chosen


def _purchase(override: Mapping[str, Any], *, spot: bool) -> Purchase:
    if "InstanceRequirements" in override:
        raise NotImplementedError("MixedInstancesPolicy with InstanceRequirements; use InstanceType")
    template = override.get("LaunchTemplateSpecification") or {}
    weight = int(override.get("WeightedCapacity") or 1)
    return Purchase(override.get("InstanceType"), tuple(sorted(template.items())), spot, weight)


def announce(group: Any, hook: Any, instance_id: str, token: str) -> None:
    """Send the notifications of one action. As on AWS, a target that is missing does not stop the action."""
    launching = hook.lifecycle_transition.endswith("LAUNCHING")
    detail = {
        "LifecycleActionToken": token,
        "AutoScalingGroupName": group.name,
        "LifecycleHookName": hook.name,
        "EC2InstanceId": instance_id,
        "LifecycleTransition": hook.lifecycle_transition,
        "Origin": "EC2" if launching else "AutoScalingGroup",
        "Destination": "AutoScalingGroup" if launching else "EC2",
        **({"NotificationMetadata": hook.notification_metadata} if hook.notification_metadata else {}),
    }
    envelope = {
        "Service": "AWS Auto Scaling",
        "Time": datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z"),
        "AccountId": group.autoscaling_backend.account_id,
        "RequestId": str(uuid.uuid4()),
    }
    arn, message = hook.notification_target_arn or "", json.dumps(envelope | detail)
    try:
        if ":sqs:" in arn and (sqs := _backend("sqs", group)):
            sqs.send_message(arn.rpartition(":")[2], message)
        elif ":sns:" in arn and (sns := _backend("sns", group)):
            sns.publish(message, arn=arn, subject=f"Auto Scaling: Lifecycle action for instance {instance_id}")
    except ServiceException as error:
        log.warning("the hook %s of %s cannot notify %s: %s", hook.name, group.name, arn, error)


def _backend(service: str, group: Any) -> Any:
    """Return a service of moto; None if no request has loaded it, so that it has no queue or topic."""
    models, own = sys.modules.get(f"moto.{service}.models"), group.autoscaling_backend
    backends = getattr(models, f"{service}_backends", None)
    return None if backends is None else backends[own.account_id][own.region_name]
