"""Scheduled actions of Auto Scaling groups, which change a group's size once or by a cron expression."""

from datetime import UTC, datetime
from typing import Any
from zoneinfo import ZoneInfo

from moto.autoscaling.exceptions import AutoscalingClientError, ValidationError
from moto.autoscaling.models import AutoScalingBackend, FakeScheduledAction, make_int
lazy from cronsim import CronSim, CronSimError

from nomad_testkit.ec2.api.hardware import Alarm
from nomad_testkit.ec2.api.refusals import Refusal
from nomad_testkit.errors import errors_as


def next_time(recurrence: str, after: datetime) -> datetime | None:
    """Return the next time that a cron expression of five fields matches, or None. Raises ValidationError.

    >>> next_time("30 9 * * MON-FRI", datetime(2026, 7, 3, 9, 30, tzinfo=UTC)).isoformat()
    '2026-07-06T09:30:00+00:00'
    """
    with errors_as(ValidationError, f"Given recurrence string:{recurrence} is invalid", CronSimError):
        time: datetime | None = next(CronSim(recurrence, after), None)
    return time


class ScheduledAction(FakeScheduledAction):
    """An action that changes its group at the start time, and then as often as its recurrence says."""

    start_time: datetime | None

    def __init__(self, group: Any, *args: Any) -> None:
        super().__init__(group.name, *args)
        self._group = group
        self.alarm = Alarm(group.ec2_backend.hardware.lock, self._run)
        if self.start_time and self.start_time <= datetime.now(UTC):
            raise ValidationError("Given start time is in the past")
        if self.desired_capacity is not None and self.desired_capacity < (self.min_size or 0):
            raise AutoscalingClientError(*Refusal.SCHEDULED_CAPACITY.error())
        if not self.start_time and not self.recurrence:
            raise ValidationError("Expected a start time or a recurrence")
        try:
            self._zone = ZoneInfo(self.time_zone or "UTC")
        except (KeyError, ValueError) as error:
            raise ValidationError(f"Given time zone {self.time_zone} is unknown") from error
        self.start_time = self.start_time or self._next()

    def _next(self) -> datetime | None:
        time = next_time(self.recurrence, datetime.now(self._zone)) if self.recurrence else None
        return time if time is None or not self.end_time or time <= self.end_time else None

    def wait(self) -> None:
        """Wait until the start time. Without one, the action is over, and its group forgets it."""
        if self.start_time is None:
            self._group.scheduled_actions.pop(self.scheduled_action_name, None)
            return
        self.alarm.set((self.start_time - datetime.now(UTC)).total_seconds())

    def _run(self) -> None:
        if "ScheduledActions" not in self._group._suspended_processes:
            self._resize()
        self.start_time = self._next()
        self.wait()

    def _resize(self) -> None:
        group = self._group
        group.min_size = group.min_size if self.min_size is None else self.min_size
        group.max_size = group.max_size if self.max_size is None else self.max_size
        wanted = group.desired_capacity if self.desired_capacity is None else self.desired_capacity
        group.set_desired_capacity(min(max(wanted, group.min_size), group.max_size))


class ScheduledActions(AutoScalingBackend):
    """Keeps the scheduled actions of each group, and carries them out."""

    def put_scheduled_update_group_action(self, name: str, scheduled_action_name: str, **given: Any) -> ScheduledAction:
        group = self.autoscaling_groups[name]
        sizes = [make_int(given[size]) for size in ("desired_capacity", "max_size", "min_size")]
        # moto parses times without their zone.
        times = [given[time] and given[time].replace(tzinfo=UTC) for time in ("start_time", "end_time")]
        action = ScheduledAction(group, *sizes, scheduled_action_name, *times, given["recurrence"], given["timezone"])
        if before := group.scheduled_actions.get(scheduled_action_name):
            before.alarm.stop()
        group.scheduled_actions[scheduled_action_name] = action
        action.wait()
        return action

    def describe_scheduled_actions(
        self, autoscaling_group_name: str | None = None, scheduled_action_names: list[str] | None = None
    ) -> list[ScheduledAction]:
        names = [autoscaling_group_name] if autoscaling_group_name else self.autoscaling_groups
        actions = [action for name in names for action in self.autoscaling_groups[name].scheduled_actions.values()]
        return [
            action
            for action in actions
            if not scheduled_action_names or action.scheduled_action_name in scheduled_action_names
        ]

    def delete_scheduled_action(self, auto_scaling_group_name: str, scheduled_action_name: str) -> None:
        action = self.autoscaling_groups[auto_scaling_group_name].scheduled_actions.pop(scheduled_action_name, None)
        if action is None:
            raise ValidationError("Scheduled action name not found")
        action.alarm.stop()
