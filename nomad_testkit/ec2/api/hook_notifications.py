"""Announce lifecycle actions to a hook's SQS queue or SNS topic.

See "Prepare to add a lifecycle hook" in the User Guide.
"""

from __future__ import annotations

import json
import logging
import sys
import uuid
from datetime import UTC, datetime
from typing import Any

from moto.core.exceptions import ServiceException

log = logging.getLogger(__name__)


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
