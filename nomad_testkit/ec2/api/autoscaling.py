"""moto's Auto Scaling API, corrected, and with the requests that it lacks."""

from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from types import SimpleNamespace
from typing import Any

from botocore import xform_name
from moto.autoscaling.exceptions import AutoscalingClientError, ValidationError
from moto.autoscaling.responses import AutoScalingResponse
from moto.core.responses import ActionResult, EmptyResult
from moto.ec2.exceptions import EC2ClientError

from nomad_testkit.ec2.api.auto_scaling_group import TERMINATION_POLICIES, CloudAutoScalingGroup
from nomad_testkit.ec2.api.group_checks import template_error
from nomad_testkit.ec2.api.instance_refresh import InstanceRefresh
from nomad_testkit.ec2.api.lifecycle_hooks import LAUNCHING, TERMINATING, CloudLifecycleHook, LifecycleActions
from nomad_testkit.ec2.api.refusals import Refusal
from nomad_testkit.ec2.api.scaling_activities import EC2_CHECK, USER_CHECK, USER_REQUEST, ScalingActivity
from nomad_testkit.ec2.api.scheduled_actions import ScheduledActions

_NOTIFICATIONS = tuple(
    f"autoscaling:{event}"
    for event in (
        "EC2_INSTANCE_LAUNCH",
        "EC2_INSTANCE_LAUNCH_ERROR",
        "EC2_INSTANCE_TERMINATE",
        "EC2_INSTANCE_TERMINATE_ERROR",
        "TEST_NOTIFICATION",
    )
)
_PROCESSES = (
    "AZRebalance",
    "AddToLoadBalancer",
    "AlarmNotification",
    "HealthCheck",
    "InstanceRefresh",
    "Launch",
    "ReplaceUnhealthy",
    "ScheduledActions",
    "Terminate",
)
_SETTINGS = (
    "AvailabilityZoneDistribution",
    "AvailabilityZoneImpairmentPolicy",
    "CapacityRebalance",
    "CapacityReservationSpecification",
    "Context",
    "DefaultCooldown",
    "DefaultInstanceWarmup",
    "DeletionProtection",
    "DesiredCapacityType",
    "InstanceLifecyclePolicy",
    "InstanceMaintenancePolicy",
    "MaxInstanceLifetime",
    "PlacementGroup",
    "ServiceLinkedRoleARN",
)
"""The settings that moto forgets when it creates or updates a group."""


class AttachmentRequests(AutoScalingResponse):
    """Only changes the lists of a group; `ec2.balancers` registers the members that follow from them."""

    @property
    def _group(self) -> Any:
        return self.autoscaling_backend.autoscaling_groups[self._get_param("AutoScalingGroupName")]

    def _sources(self) -> tuple[list[str], list[str]]:
        """Return the names of the classic load balancers and the ARNs of the target groups in a request."""
        sources = [source["Identifier"] for source in self._get_param("TrafficSources", [])]
        return (
            [*self._get_param("LoadBalancerNames", []), *(one for one in sources if not one.startswith("arn:"))],
            [*self._get_param("TargetGroupARNs", []), *(one for one in sources if one.startswith("arn:"))],
        )

    def _check_sources(self) -> None:
        backend, (names, arns) = self.autoscaling_backend, self._sources()
        _check("Load Balancers", [name for name in names if name not in backend.elb_backend.load_balancers])
        _check("Target Groups", [arn for arn in arns if arn not in backend.elbv2_backend.target_groups])

    def attach_traffic_sources(self) -> ActionResult:
        """Answer AttachTrafficSources, and the older requests for one kind of source."""
        self._check_sources()
        group, (names, arns) = self._group, self._sources()
        group.load_balancer_names = list(dict.fromkeys([*group.load_balancer_names, *names]))
        group.target_group_arns = list(dict.fromkeys([*group.target_group_arns, *arns]))
        if names or arns:
            self.autoscaling_backend.balancers()
        return EmptyResult()

    def detach_traffic_sources(self) -> ActionResult:
        """Answer DetachTrafficSources, and the older requests for one kind of source."""
        group, (names, arns) = self._group, self._sources()
        group.load_balancer_names = [name for name in group.load_balancer_names if name not in names]
        group.target_group_arns = [arn for arn in group.target_group_arns if arn not in arns]
        return EmptyResult()

    attach_load_balancers = attach_load_balancer_target_groups = attach_traffic_sources
    detach_load_balancers = detach_load_balancer_target_groups = detach_traffic_sources

    def describe_traffic_sources(self) -> ActionResult:
        """Answer DescribeTrafficSources."""
        kind = self._get_param("TrafficSourceType")
        sources = [one for one in self._group.traffic_sources if kind in (None, one["Type"])]
        return ActionResult({"TrafficSources": [{**one, "State": "Added"} for one in sources]})


def _check(kind: str, unknown: Sequence[str]) -> None:
    if unknown:
        raise ValidationError(
            f"Provided {kind} may not be valid. Please ensure they exist and try again. Found: {', '.join(unknown)}"
        )


class PolicyRequests(AutoScalingResponse):
    """No alarm triggers a policy here: only ExecutePolicy does."""

    def put_scaling_policy(self) -> ActionResult:
        answer = super().put_scaling_policy()
        policies = self.autoscaling_backend.policies
        policy = policies.pop(self._get_param("PolicyName"))
        policy.enabled = self._get_bool_param("Enabled", True)
        policy.predictive_scaling_configuration = policy.predictive_scaling_configuration or None
        policies[policy.arn] = policy
        return answer

    def delete_policy(self) -> ActionResult:
        self._name_by_arn()
        return super().delete_policy()

    def execute_policy(self) -> ActionResult:
        self._name_by_arn()
        return super().execute_policy()

    def _name_by_arn(self) -> None:
        group, name = self._get_param("AutoScalingGroupName"), self._get_param("PolicyName")
        for policy in self.autoscaling_backend.describe_policies(group, [name])[:1]:
            self.params["PolicyName"] = policy.arn


class _Groups(OrderedDict[str, CloudAutoScalingGroup]):
    """Groups by name, with AWS's error for a missing one; moto does not check."""

    def __missing__(self, name: str) -> CloudAutoScalingGroup:
        raise ValidationError(f"AutoScalingGroup name not found - AutoScalingGroup '{name}' not found")


def _constant(**answer: Any) -> Callable[[Any], ActionResult]:
    return lambda _: ActionResult(answer)


class CloudAutoScalingResponse(AttachmentRequests, PolicyRequests):
    """Requests that moto does not implement, or whose parameters it ignores."""

    describe_adjustment_types = _constant(
        AdjustmentTypes=[
            {"AdjustmentType": kind} for kind in ("ChangeInCapacity", "ExactCapacity", "PercentChangeInCapacity")
        ]
    )
    describe_auto_scaling_notification_types = _constant(AutoScalingNotificationTypes=_NOTIFICATIONS)
    describe_lifecycle_hook_types = _constant(LifecycleHookTypes=[LAUNCHING, TERMINATING])
    describe_scaling_process_types = _constant(Processes=[{"ProcessName": name} for name in _PROCESSES])
    describe_termination_policy_types = _constant(TerminationPolicyTypes=TERMINATION_POLICIES)

    def create_launch_configuration(self) -> ActionResult:
        if (key := self._get_param("KeyName")) and key not in self.autoscaling_backend.ec2_backend.key_pairs:
            raise AutoscalingClientError(*Refusal.CONFIGURATION_KEY.error(name=key))
        if image_id := self._get_param("ImageId"):
            self.params["ImageId"] = self.autoscaling_backend.ec2_backend.with_stand_in(image_id)
        answer = super().create_launch_configuration()
        config = self.autoscaling_backend.launch_configurations[self._get_param("LaunchConfigurationName")]
        config.placement_tenancy = self._get_param("PlacementTenancy")
        if self._get_param("AssociatePublicIpAddress") is None:  # then the subnet decides
            config.associate_public_ip_address = None
        return answer

    def create_auto_scaling_group(self) -> ActionResult:
        backend, name = self.autoscaling_backend, self._get_param("AutoScalingGroupName")
        self._check_sources()
        self._check_termination_policies()
        hooks = [
            CloudLifecycleHook.from_request(name, given)
            for given in self._get_param("LifecycleHookSpecificationList", None) or []
        ]
        answer = super().create_auto_scaling_group()
        # In time for the first instances: to start, they need the lock that this request holds.
        backend.lifecycle_hooks.update({f"{name}_{hook.name}": hook for hook in hooks})
        self._group.health_check_grace_period = self._get_int_param("HealthCheckGracePeriod") or 0
        self._keep_settings()
        self.attach_traffic_sources()
        return answer

    def update_auto_scaling_group(self) -> ActionResult:
        self._check_termination_policies()
        group = self._group
        group.check_update(self._get_params())
        # In time for a smaller size. moto ignores these parameters.
        group.termination_policies = self._get_param("TerminationPolicies") or group.termination_policies
        self._keep_settings()
        return super().update_auto_scaling_group()

    def _keep_settings(self) -> None:
        for name in _SETTINGS:
            if (value := self._get_param(name)) is not None:
                removed = value in (-1, "", {"MinHealthyPercentage": -1, "MaxHealthyPercentage": -1})
                setattr(self._group, xform_name(name), None if removed else value)

    def _check_termination_policies(self) -> None:
        for policy in self._get_param("TerminationPolicies") or ():
            if policy not in TERMINATION_POLICIES:
                raise ValidationError(f"Termination policy {policy!r} is not one of {', '.join(TERMINATION_POLICIES)}")

    def describe_scaling_activities(self) -> ActionResult:
        name, ids = self._get_param("AutoScalingGroupName"), self._get_param("ActivityIds") or ()
        groups = self.autoscaling_backend.autoscaling_groups
        deleted = self._get_bool_param("IncludeDeletedGroups", False)
        activities = [
            activity
            for activity in reversed(self.autoscaling_backend.activities)
            if (
                activity.auto_scaling_group_name == name
                if name
                else deleted or activity.auto_scaling_group_name in groups
            )
            and (not ids or activity.activity_id in ids)
        ]
        start, most = int(self._get_param("NextToken") or 0), self._get_int_param("MaxRecords") or 100
        more = str(start + most) if len(activities) > start + most else None
        return ActionResult({"Activities": activities[start : start + most], "NextToken": more})

    def start_instance_refresh(self) -> ActionResult:
        """Answer StartInstanceRefresh."""
        group = self._group
        if group.refreshes and group.refreshes[-1].active:
            raise AutoscalingClientError(
                "InstanceRefreshInProgress",
                "An Instance Refresh is already in progress and blocks the execution of this Instance Refresh.",
            )
        if (strategy := self._get_param("Strategy", "Rolling")) != "Rolling":
            raise NotImplementedError(f"StartInstanceRefresh with the strategy {strategy}")
        refresh = InstanceRefresh(
            group, self._get_param("Preferences", {}), self._get_param("DesiredConfiguration", {})
        )
        group.refreshes.append(refresh)
        refresh.advance()
        return ActionResult({"InstanceRefreshId": refresh.instance_refresh_id})

    def cancel_instance_refresh(self) -> ActionResult:
        """Answer CancelInstanceRefresh."""
        refresh = self._active_refresh("InProgress", "Baking", "RollbackInProgress", "Cancelling")
        refresh.cancel(wait=self._get_bool_param("WaitForTransitioningInstances", True))
        return ActionResult({"InstanceRefreshId": refresh.instance_refresh_id})

    def rollback_instance_refresh(self) -> ActionResult:
        """Answer RollbackInstanceRefresh."""
        refresh = self._active_refresh("InProgress", "Baking")
        refresh.roll_back("The rollback was requested by a user.")
        return ActionResult({"InstanceRefreshId": refresh.instance_refresh_id})

    def _active_refresh(self, *statuses: str) -> InstanceRefresh:
        group: CloudAutoScalingGroup = self._group
        if not group.refreshes or group.refreshes[-1].status not in statuses:
            raise AutoscalingClientError(
                "ActiveInstanceRefreshNotFound",
                f"No in progress or pending Instance Refresh found for Auto Scaling group {group.name}",
            )
        return group.refreshes[-1]

    def set_instance_protection(self) -> ActionResult:
        answer = super().set_instance_protection()
        self._group.advance_refresh()
        return answer

    def describe_instance_refreshes(self) -> ActionResult:
        """Answer DescribeInstanceRefreshes."""
        ids = self._get_param("InstanceRefreshIds") or ()
        refreshes = [each for each in reversed(self._group.refreshes) if not ids or each.instance_refresh_id in ids]
        return ActionResult({"InstanceRefreshes": refreshes})

    def enable_metrics_collection(self) -> ActionResult:
        # moto would disable all others.
        self._group.metrics = list(dict.fromkeys([*self._group.metrics, *self._get_param("Metrics", [])]))
        return EmptyResult()

    def disable_metrics_collection(self) -> ActionResult:
        """Answer DisableMetricsCollection."""
        named = self._get_param("Metrics") or self._group.metrics
        self._group.metrics = [metric for metric in self._group.metrics if metric not in named]
        return EmptyResult()

    def put_notification_configuration(self) -> ActionResult:
        """Answer PutNotificationConfiguration; nothing is ever sent, because the cloud has no SNS."""
        self._group.notifications[self._get_param("TopicARN")] = self._get_param("NotificationTypes")
        return EmptyResult()

    def delete_notification_configuration(self) -> ActionResult:
        """Answer DeleteNotificationConfiguration."""
        self._group.notifications.pop(self._get_param("TopicARN"), None)
        return EmptyResult()

    def describe_notification_configurations(self) -> ActionResult:
        """Answer DescribeNotificationConfigurations."""
        names = self._get_param("AutoScalingGroupNames")
        configurations = [
            {"AutoScalingGroupName": group.name, "TopicARN": topic, "NotificationType": kind}
            for group in self.autoscaling_backend.describe_auto_scaling_groups(names)
            for topic, kinds in group.notifications.items()
            for kind in kinds
        ]
        return ActionResult({"NotificationConfigurations": configurations})

    def set_instance_health(self) -> ActionResult:
        if (status := self._get_param("HealthStatus")) not in ("Healthy", "Unhealthy"):
            raise ValidationError(f"Valid instance health states are: [Healthy, Unhealthy]; found {status!r}")
        group, state = self.autoscaling_backend._member(self._get_param("InstanceId"))
        if status == "Unhealthy" and self._get_bool_param("ShouldRespectGracePeriod", True) and state.in_grace_period:
            return EmptyResult()
        state.health_status = status
        group.check_health(USER_CHECK)
        return EmptyResult()

    def put_lifecycle_hook(self) -> ActionResult:
        hooks, group = self.autoscaling_backend.lifecycle_hooks, self._group
        key = f"{group.name}_{self._get_param('LifecycleHookName')}"
        hooks[key] = CloudLifecycleHook.from_request(group.name, self._get_params(), hooks.get(key))
        return EmptyResult()

    def delete_lifecycle_hook(self) -> ActionResult:
        hooks, group = self.autoscaling_backend.lifecycle_hooks, self._group
        if hook := hooks.pop(f"{group.name}_{self._get_param('LifecycleHookName')}", None):
            group.actions.complete_all(hook)
        return EmptyResult()

    def complete_lifecycle_action(self) -> ActionResult:
        """Answer CompleteLifecycleAction."""
        if (result := self._get_param("LifecycleActionResult")) not in ("CONTINUE", "ABANDON"):
            raise ValidationError(f"LifecycleActionResult must be CONTINUE or ABANDON; found {result!r}")
        return self._act(LifecycleActions.complete, result)

    def record_lifecycle_action_heartbeat(self) -> ActionResult:
        """Answer RecordLifecycleActionHeartbeat."""
        return self._act(LifecycleActions.heartbeat)

    def _act(self, act: Callable[..., bool], *result: str) -> ActionResult:
        """Complete or prolong the lifecycle action that the request names."""
        actions, hook = self._group.actions, str(self._get_param("LifecycleHookName"))
        token = str(self._get_param("LifecycleActionToken"))
        member = str(self._get_param("InstanceId") or actions.member_with_token(token))
        if not act(actions, member, hook, *result):
            raise ValidationError(f"No active Lifecycle Action found with instance ID {member}")
        return EmptyResult()

    def delete_auto_scaling_group(self) -> ActionResult:
        self.autoscaling_backend.delete_auto_scaling_group(
            self._get_param("AutoScalingGroupName"), force=self._get_bool_param("ForceDelete", False)
        )
        return EmptyResult()


class CloudAutoScalingBackend(ScheduledActions):
    """moto's Auto Scaling, corrected where AWS behaves differently."""

    _url_module = SimpleNamespace(url_paths={"{0}/": CloudAutoScalingResponse.dispatch})
    balancers: Callable[[], Any]
    """Returns the cloud's `Balancers`, which from then on keep the members of groups registered."""

    def __init__(self, region_name: str, account_id: str) -> None:
        super().__init__(region_name, account_id)
        self.autoscaling_groups = _Groups()
        self.activities: list[ScalingActivity] = []

    def create_auto_scaling_group(self, name: str, *args: Any, **kwargs: Any) -> CloudAutoScalingGroup:
        if name in self.autoscaling_groups:
            raise AutoscalingClientError(
                "AlreadyExists", f"AutoScalingGroup by this name already exists - A group with the name {name} exists"
            )
        try:
            return super().create_auto_scaling_group(name, *args, **kwargs)  # type: ignore[no-any-return]
        except EC2ClientError as error:
            raise template_error(error) from error

    def update_attached_elbs(self, group_name: str) -> None:
        """Leave the registration of members to `balancers`."""

    update_attached_target_groups = update_attached_elbs

    def delete_auto_scaling_group(self, group_name: str, *, force: bool = False) -> None:
        group = self.autoscaling_groups[group_name]
        members = [state.instance.id for state in group.instance_states]
        if members and not force:
            raise AutoscalingClientError(
                "ResourceInUse",
                "You cannot delete an AutoScalingGroup while there are instances or pending Spot instance "
                "request(s) still in the group.",
            )
        group.close()
        for hook in self.describe_lifecycle_hooks(group_name):
            self.delete_lifecycle_hook(group_name, hook.name)
        del self.autoscaling_groups[group_name]
        if members:
            self.ec2_backend.cut_power = True
            self.ec2_backend.terminate_instances(members)

    def set_desired_capacity(self, group_name: str, desired_capacity: int | None) -> None:
        group = self.autoscaling_groups[group_name]
        value = f"New SetDesiredCapacity value {desired_capacity}"
        if desired_capacity is not None and desired_capacity < (group.min_size or 0):
            raise ValidationError(f"{value} is below min value {group.min_size} for the AutoScalingGroup.")
        if desired_capacity is not None and group.max_size is not None and desired_capacity > group.max_size:
            raise ValidationError(f"{value} is above max value {group.max_size} for the AutoScalingGroup.")
        group.set_desired_capacity(desired_capacity)

    def execute_policy(self, group_name: str) -> None:
        if group_name not in self.policies:  # the name of the policy, whatever moto calls it
            raise ValidationError(f"PolicyName not found - {group_name}")
        super().execute_policy(group_name)

    def _member(self, instance_id: str) -> tuple[CloudAutoScalingGroup, Any]:
        for group in self.autoscaling_groups.values():
            for state in group.instance_states:
                if state.instance.id == instance_id:
                    return group, state
        raise ValidationError(f"Instance Id not found - No managed instance found for instance ID: {instance_id}")

    def terminate_instance(self, instance_id: str, should_decrement: bool) -> ScalingActivity:
        group, state = self._member(instance_id)
        if state.lifecycle_state == "Pending":
            raise AutoscalingClientError(*Refusal.STILL_LAUNCHING.error(activity=f"of launching {instance_id}"))
        group.terminate([state], USER_REQUEST)
        activity = self.activities[-1]
        group.set_desired_capacity((group.desired_capacity or 0) - bool(should_decrement))
        return activity

    def resume_processes(self, group_name: str, scaling_processes: list[str]) -> None:
        super().resume_processes(group_name, scaling_processes)
        group = self.autoscaling_groups[group_name]
        group.check_health()
        group.balance()
        group.advance_refresh()

    def notify_terminate_instances(self, instance_ids: Iterable[str]) -> None:
        for group in self.autoscaling_groups.values():
            if gone := [state for state in group.instance_states if state.instance.id in instance_ids]:
                group.terminate(gone, EC2_CHECK)
                group.balance()
