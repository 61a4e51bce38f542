"""Scaling activities: the launches and terminations of Auto Scaling groups, with causes in the words of AWS."""

import json
import uuid
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

CAPACITY = "a difference between desired and actual capacity"
EC2_CHECK = "an EC2 health check indicating it has been terminated or stopped"
USER_CHECK = "a user health-check"
USER_REQUEST = "a user request"
REFRESH = "an instance refresh"


@dataclass
class ScalingActivity:
    """One launch or termination; the attributes are those of the API's Activity."""

    auto_scaling_group_name: str
    auto_scaling_group_arn: str
    description: str
    cause: str
    details: str
    activity_id: str = field(default_factory=lambda: str(uuid.uuid4()))
    start_time: datetime = field(default_factory=lambda: datetime.now(UTC))
    end_time: datetime | None = None
    status_code: str = "InProgress"
    status_message: str | None = None
    progress: int = 50

    @classmethod
    def launch(cls, group: Any, instance: Any | None) -> ScalingActivity:
        """Record a launch; without an instance, one that is about to fail."""
        name = f": {instance.id}" if instance else ""
        return cls._of(group, f"Launching a new EC2 instance{name}", "started", CAPACITY, instance)

    @classmethod
    def termination(cls, group: Any, instance: Any, why: str) -> ScalingActivity:
        """Record a termination in response to `why`."""
        return cls._of(group, f"Terminating EC2 instance: {instance.id}", "taken out of service", why, instance)

    @classmethod
    def _of(cls, group: Any, description: str, done: str, why: str, instance: Any | None) -> ScalingActivity:
        cause = f"At {datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ} an instance was {done} in response to {why}."
        place = {"Subnet ID": instance.subnet_id, "Availability Zone": instance.placement.zone} if instance else {}
        return cls(group.name, group.arn, description, cause, json.dumps(place))

    def end(self, failure: str = "") -> None:
        """End the activity, with an error message if it has failed."""
        if self.end_time is not None:
            return
        self.end_time, self.progress = datetime.now(UTC), 100
        self.status_code = "Failed" if failure else "Successful"
        if failure:
            self.status_message = failure
            self.description += f".  Status Reason: {failure}"
