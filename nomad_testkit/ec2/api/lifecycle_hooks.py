"""Lifecycle hooks: they delay the launch or termination of a member of an Auto Scaling group.

See "Amazon EC2 Auto Scaling lifecycle hooks" in its User Guide.
"""

import time
import uuid
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from moto.autoscaling.exceptions import AutoscalingClientError, ValidationError
from moto.autoscaling.models import LifecycleHook

from nomad_testkit.ec2.api.hardware import Alarm
from nomad_testkit.ec2.api.refusals import Refusal

LAUNCHING, TERMINATING = "autoscaling:EC2_INSTANCE_LAUNCHING", "autoscaling:EC2_INSTANCE_TERMINATING"
_LONGEST_WAIT = 48 * 3600  # seconds
_SHORTEST_HEARTBEAT, _LONGEST_HEARTBEAT = 30, 7200


class CloudLifecycleHook(LifecycleHook):
    """A hook with its own role and notification target; moto invents them."""

    given: Mapping[str, Any]

    @classmethod
    def from_request(cls, group: str, given: Mapping[str, Any], earlier: Any = None) -> CloudLifecycleHook:
        """Create a hook from the parameters of a request; what they leave out stays as in the `earlier` one."""
        given = {**(earlier.given if earlier else {}), **given}
        if given.get("LifecycleTransition") not in (LAUNCHING, TERMINATING):
            raise ValidationError(f"LifecycleTransition must be {LAUNCHING} or {TERMINATING}")
        if given.get("HeartbeatTimeout") is not None:
            _check_heartbeat(int(given["HeartbeatTimeout"]))
        hook = cls(
            given["LifecycleHookName"],
            group,
            given.get("LifecycleTransition"),
            int(given.get("HeartbeatTimeout") or 0) or None,
            given.get("DefaultResult"),
        )
        hook.given = given
        hook.role_arn = given.get("RoleARN")
        hook.notification_target_arn = given.get("NotificationTargetARN")
        hook.notification_metadata = given.get("NotificationMetadata")
        return hook


def _check_heartbeat(seconds: int) -> None:
    if not _SHORTEST_HEARTBEAT <= seconds <= _LONGEST_HEARTBEAT:
        comparison, limit = (
            ("less", _LONGEST_HEARTBEAT) if seconds > _LONGEST_HEARTBEAT else ("greater", _SHORTEST_HEARTBEAT)
        )
        raise AutoscalingClientError(*Refusal.HEARTBEAT.error(seconds=seconds, comparison=comparison, limit=limit))


@dataclass
class _Action:
    """A lifecycle action: one member waits for one hook."""

    hook: Any
    expiry: Alarm
    token: str = field(default_factory=lambda: str(uuid.uuid4()))
    began: float = field(default_factory=time.monotonic)


class LifecycleActions:
    """The lifecycle actions of a group.

    When the last action of a member ends, `proceed` is called with the member's id and CONTINUE or ABANDON.
    """

    def __init__(self, lock: AbstractContextManager[object], proceed: Callable[[str, str], None]) -> None:
        self._lock, self._proceed = lock, proceed
        self._waiting: dict[tuple[str, str], _Action] = {}

    def begin(self, member: str, hooks: Sequence[Any], announce: Callable[..., None] = lambda *_: None) -> None:
        """Start an action for each hook; `announce` gets the hook, the member and the action's token."""
        self.cancel(member)
        for hook in hooks:
            expiry = Alarm(self._lock, partial(self.complete, member, hook.name, hook.default_result))
            self._waiting[member, hook.name] = _Action(hook, expiry)
            expiry.set(hook.heartbeat_timeout)
            announce(hook, member, self._waiting[member, hook.name].token)

    def complete(self, member: str, hook: str, result: str) -> bool:
        """Complete an action; False if it is unknown. ABANDON ends all actions of the member."""
        action = self._waiting.pop((member, hook), None)
        if action is None:
            return False
        action.expiry.stop()
        if result == "ABANDON":
            self.cancel(member)
        if not any(waiting == member for waiting, _ in self._waiting):
            self._proceed(member, result)
        return True

    def heartbeat(self, member: str, hook: str) -> bool:
        """Restart the timer of an action; False if it is unknown."""
        action = self._waiting.get((member, hook))
        if action is not None:
            seconds = action.hook.heartbeat_timeout
            left = min(100 * seconds, _LONGEST_WAIT) - (time.monotonic() - action.began)  # its GlobalTimeout
            action.expiry.set(min(seconds, left))
        return action is not None

    def complete_all(self, hook: Any) -> None:
        """Complete the actions of a hook that has been deleted: launches are abandoned, terminations continue."""
        for member in [member for member, name in self._waiting if name == hook.name]:
            self.complete(member, hook.name, "ABANDON" if hook.lifecycle_transition == LAUNCHING else "CONTINUE")

    def member_with_token(self, token: str) -> str | None:
        """Return the member whose action has a token."""
        return next((member for (member, _), action in self._waiting.items() if action.token == token), None)

    def cancel(self, member: str) -> None:
        """Cancel the actions of a member."""
        for key in [key for key in self._waiting if key[0] == member]:
            self._waiting.pop(key).expiry.stop()

    def close(self) -> None:
        """Cancel all actions."""
        for member in {member for member, _ in self._waiting}:
            self.cancel(member)
