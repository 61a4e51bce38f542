"""Instance refresh: replace the members of an Auto Scaling group a few at a time.

See "Use an instance refresh to update instances in an Auto Scaling group" in the User Guide, and RefreshPreferences in
the API Reference.
"""

import copy
import math
import time
import uuid
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from moto.autoscaling.exceptions import AutoscalingClientError, ValidationError

from nomad_testkit.ec2.api.hardware import Alarm
from nomad_testkit.ec2.api.scaling_activities import REFRESH

PATIENCE = 3600.0
"""Seconds that a refresh waits for protected members, for those in standby and for new ones, before it fails."""
BOOT_SECONDS = 30.0
"""About how long after a termination its replacement runs its user data on AWS; here that takes two seconds.

A server that joins so soon is told that the terminated one is alive. With `bootstrap_expect`, Nomad then asks that one
for its peers, and for a minute or more forwards no request to the leader (`maybeBootstrap` in its nomad/serf.go).
"""
_CHECKPOINT_DELAY = 3600


class InstanceRefresh:
    """One refresh; the attributes without underscore are those of the API.

    `advance` has to be called whenever the state of a member changes, with the lock of the API held.
    """

    def __init__(self, group: Any, preferences: Mapping[str, Any], desired: Mapping[str, Any]) -> None:
        _check(preferences)
        self.instance_refresh_id = str(uuid.uuid4())
        self.auto_scaling_group_name = group.name
        self.status = "InProgress"
        self.status_reason: str | None = None
        self.strategy = "Rolling"
        self.start_time = datetime.now(UTC)
        self.end_time: datetime | None = None
        self.rollback_details: dict[str, Any] | None = None
        warmup = group.default_instance_warmup
        self.preferences = {
            "MinHealthyPercentage": 90,
            "InstanceWarmup": group.health_check_grace_period if warmup is None else warmup,
            "SkipMatching": False,
            "AutoRollback": False,
            "ScaleInProtectedInstances": "Wait",
            "StandbyInstances": "Wait",
            **(getattr(group, "instance_maintenance_policy", None) or {}),
            **preferences,
        }
        self.desired_configuration = dict(desired) or None
        self._group = group
        self.launches_from: Any = None
        """A group with the desired configuration; the real one gets it only if the refresh succeeds."""
        if desired:
            self.launches_from = self._configure(copy.copy(group))
        if self.preferences["AutoRollback"] and (why := self._irreversible()):
            raise ValidationError(f"The request isn't valid. The AutoRollback parameter cannot be set: {why}")
        self.alarm = Alarm(group.ec2_backend.hardware.lock, self.advance)
        self._launch_at = 0.0
        self._original = {state.instance.id for state in group.instance_states}
        self._plan([state for state in self._members() if not self._matches(state)])
        self._checkpoints = list(self.preferences.get("CheckpointPercentages") or [100])

    def _plan(self, outdated: list[Any]) -> None:
        self._earlier = {state.instance.id for state in self._group.instance_states}
        self._outdated = {state.instance.id for state in outdated if self._choice(state) != "Ignore"}
        self._total, self._checkpoints = len(self._outdated), [100]
        self._resume_at, self._progress_at = 0.0, time.monotonic()

    def _configure(self, group: Any) -> Any:
        desired = self.desired_configuration or {}
        group.mixed_instances_policy = desired.get("MixedInstancesPolicy")
        group._set_launch_configuration(None, desired.get("LaunchTemplate"), group.mixed_instances_policy)
        return group

    def _matches(self, state: Any) -> bool:
        wanted = self._group.origin(state.purchase, self.launches_from)
        return bool(self.preferences["SkipMatching"] and state.origin is wanted)

    def _choice(self, state: Any) -> str:
        """Return what the preferences say about a member: Wait, Ignore, or another word if it may be replaced."""
        if state.lifecycle_state == "Standby":
            return str(self.preferences["StandbyInstances"])
        return str(self.preferences["ScaleInProtectedInstances"]) if state.protected_from_scale_in else "Refresh"

    def _irreversible(self) -> str:
        if not self.desired_configuration:
            return "the instance refresh has no desired configuration."
        version = (self._group.launch_template or {}).get("Version")
        return f"the group uses the launch template version {version}." if version in ("$Latest", "$Default") else ""

    @property
    def active(self) -> bool:
        """Whether the refresh has not ended."""
        return self.end_time is None

    @property
    def surplus(self) -> int:
        """How many members more than the desired capacity the group has while this lasts."""
        if self.status not in ("InProgress", "RollbackInProgress") or time.monotonic() < self._resume_at:
            return 0
        highest: int | None = self.preferences.get("MaxHealthyPercentage")
        more: int = math.floor(self._group.desired_capacity * ((highest or 100) - 100) / 100)
        # With nothing to spare, a replacement is launched first, unless the request has left the choice to AWS.
        first = highest is not None or self.preferences["MinHealthyPercentage"] == 100
        return min(max(more, int(first and self._least() >= self._group.desired_capacity)), len(self._due()))

    @property
    def outgoing(self) -> list[Any]:
        """The members for which the `surplus` is launched."""
        return self._due()[: self.surplus]

    @property
    def delays_launches(self) -> bool:
        """Whether it has terminated a member so recently that on AWS the replacement would still be booting."""
        return self.status in ("InProgress", "RollbackInProgress") and time.monotonic() < self._launch_at

    @property
    def instances_to_update(self) -> int:
        """The number of instances that are not replaced yet, or whose replacement still warms up."""
        if self.rollback_details:
            return int(self.rollback_details["InstancesToUpdateOnRollback"])
        return self._unfinished()

    @property
    def percentage_complete(self) -> int:
        """The part of the instances that is replaced; a rollback takes it back to 0."""
        undone = math.ceil(100 * self._unfinished() / self._total) if self._total else 0
        if self.rollback_details:
            return int(self.rollback_details["PercentageCompleteOnRollback"] * undone / 100)
        return 100 - undone

    def _unfinished(self) -> int:
        if self.status in ("Successful", "RollbackSuccessful"):
            return 0
        return min(self._total, len(self._left()) + len(self._warming()))

    def advance(self) -> None:
        """Replace as many members as the group can spare now, or end."""
        self.alarm.stop()
        if self.status == "Cancelling":
            launching = [one for one in self._group.active_instances() if one.lifecycle_state != "InService"]
            if not launching and not self._group.terminating:
                self._end("Cancelled", "Cancelled due to user request.")
        elif not self.active or {"Launch", "Terminate", "InstanceRefresh"} & set(self._group._suspended_processes):
            return
        elif (pause := self._resume_at - time.monotonic()) > 0:
            self.alarm.set(pause + 0.01)
        elif self.status == "Baking":
            self._succeed()
        else:
            began = time.monotonic()  # what falls due during this look still gets its alarm
            self._replace()
            self.status_reason = self._waits_for()
            if self.status_reason:
                self._wait(began)
            else:
                self._reach_checkpoint()

    def _replace(self) -> None:
        due, warming = self._due(), self._warming()
        serving = [state for state in self._group.active_instances() if state.lifecycle_state == "InService"]
        spare = len([state for state in serving if state not in warming]) - self._least()
        if not warming and not self.surplus and len(serving) >= self._group.desired_capacity:
            spare = max(spare, 1)  # or a small group would never be refreshed
        if due and spare > 0 and not self._group.terminating:
            self._progress_at = time.monotonic()
            # With a shorter warm-up, the group's owner says that its hosts boot faster.
            self._launch_at = self._progress_at + min(BOOT_SECONDS, self.preferences["InstanceWarmup"])
            self._group.terminate(due[:spare], REFRESH)
        self._group.balance()

    def _waits_for(self) -> str | None:
        """Say why the next checkpoint is not reached yet; None if it is."""
        warming, left = self._warming(), self._left()
        if leaving := self._group.terminating:
            return f"Waiting for terminating instances before continuing. For example: {leaving[0]} is terminating."
        if warming:
            example = warming[0].instance.id
            return f"Waiting for instances to warm up before continuing. For example: {example} is warming up."
        if self._due() or sum(one.purchase.weight for one in self._group.active_instances()) < self._capacity():
            return "Waiting for remaining instances to be available."
        if len(left) > self._beyond_checkpoint():
            state = "in standby" if left[0].lifecycle_state == "Standby" else "protected from scale in"
            return f"Waiting for remaining instances to be available. For example: {left[0].instance.id} is {state}."
        return None

    def _wait(self, now: float) -> None:
        """Advance again once a member has warmed up or can be launched; fail if nothing has come of an hour."""
        warmup = self.preferences["InstanceWarmup"]
        ends = [state.in_service_at + warmup for state in self._warming() if state.lifecycle_state == "InService"]
        hooked = self._group.terminating or any(one.lifecycle_state == "Pending:Wait" for one in self._warming())
        if ends := [end for end in (*ends, self._launch_at) if end > now]:
            self._progress_at = min(ends)
            self.alarm.set(min(ends) - now + 0.01)
        elif hooked:  # a hook has its own time-out
            self._progress_at = now
        elif now < self._progress_at + PATIENCE:
            self.alarm.set(self._progress_at + PATIENCE - now + 0.01)
        elif self.preferences["AutoRollback"] and not self.rollback_details:
            self.roll_back(f"The instance refresh failed: {self.status_reason}")
        else:
            self._end("RollbackFailed" if self.rollback_details else "Failed", f"Timed out. {self.status_reason}")

    def _reach_checkpoint(self) -> None:
        bake = self.preferences.get("BakeTime")
        if len(self._checkpoints) > 1:
            self._checkpoints.pop(0)
            pause = self.preferences.get("CheckpointDelay", _CHECKPOINT_DELAY)
            self.status_reason = "Waiting for the checkpoint delay before continuing."
        elif self.rollback_details:
            return self._end("RollbackSuccessful")
        elif bake:
            self.status, pause = "Baking", bake
        else:
            return self._succeed()
        self._progress_at = self._resume_at = time.monotonic() + pause
        return self.advance()

    def _succeed(self) -> None:
        if self.desired_configuration and self._checkpoints[-1] == 100:
            self._configure(self._group)
        self._end("Successful")

    def cancel(self, *, wait: bool = True) -> None:
        """Replace no more members; with `wait`, end only once those that are launching or terminating have done so."""
        self.status, self.status_reason, self.launches_from = "Cancelling", None, None
        self._group.balance()
        if wait:
            self.advance()
        else:
            self._end("Cancelled", "Cancelled due to user request.")

    def roll_back(self, reason: str) -> None:
        """Replace the members that this refresh has launched with ones of the group's own configuration."""
        if why := self._irreversible():
            raise AutoscalingClientError("IrreversibleInstanceRefresh", f"It cannot be rolled back: {why}")
        self.rollback_details = {
            "RollbackReason": reason,
            "RollbackStartTime": datetime.now(UTC),
            "PercentageCompleteOnRollback": self.percentage_complete,
            "InstancesToUpdateOnRollback": self.instances_to_update,
        }
        self.status, self.launches_from = "RollbackInProgress", None
        self._plan([state for state in self._members() if state.instance.id not in self._original])
        self.advance()

    def _end(self, status: str, reason: str | None = None) -> None:
        self.alarm.stop()
        self.status, self.status_reason, self.end_time, self.launches_from = status, reason, datetime.now(UTC), None
        self._group.balance()

    def _capacity(self) -> int:
        return int(self._group.desired_capacity)

    def _least(self) -> int:
        return math.ceil(self._capacity() * int(self.preferences["MinHealthyPercentage"]) / 100)

    def _members(self) -> list[Any]:
        standby = [state for state in self._group.instance_states if state.lifecycle_state == "Standby"]
        return [*self._group.active_instances(), *standby]

    def _left(self) -> list[Any]:
        return [one for one in self._members() if one.instance.id in self._outdated and self._choice(one) != "Ignore"]

    def _beyond_checkpoint(self) -> int:
        return self._total - math.ceil(self._total * int(self._checkpoints[0]) / 100)

    def _due(self) -> list[Any]:
        """List the members that may be replaced before the next checkpoint."""
        left = self._left()
        return [one for one in left if self._choice(one) != "Wait"][: max(len(left) - self._beyond_checkpoint(), 0)]

    def _warming(self) -> list[Any]:
        """List the new members that are not in service for long enough, or not healthy for their load balancers."""
        since = time.monotonic() - self.preferences["InstanceWarmup"]
        new = [state for state in self._group.active_instances() if state.instance.id not in self._earlier]
        return [one for one in new if one.lifecycle_state != "InService" or one.in_service_at > since or one.unchecked]


def _check(preferences: Mapping[str, Any]) -> None:
    if (preferences.get("AlarmSpecification") or {}).get("Alarms"):
        raise NotImplementedError("StartInstanceRefresh with AlarmSpecification")
    least, most = preferences.get("MinHealthyPercentage"), preferences.get("MaxHealthyPercentage")
    if most is not None and (least is None or most - least > 100):
        raise ValidationError(
            "MaxHealthyPercentage needs a MinHealthyPercentage, and the difference cannot be greater than 100."
        )
    checkpoints = list(preferences.get("CheckpointPercentages") or ())
    if checkpoints != sorted(set(checkpoints)):
        raise ValidationError("CheckpointPercentages must be unique and in ascending order.")
