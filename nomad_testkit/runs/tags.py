"""The tags of a run's resources, with its id and its expiry, and the kinds of resources in its journal."""

import re
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

from nomad_testkit.errors import UsageError

RUN_TAG = "nomad-testkit-run"
RUN_ID_LENGTH = 20
GROUP_TAG = "nomad-testkit-group"
EXPIRES_TAG = "nomad-testkit-expires"
"""When a run expires, such as 2026-03-14T15:09:26Z; only on targets that cost money."""
NEVER = "never"
"""The expiry of an AMI that is kept until its run is destroyed by name."""
KEPT_TAG = "nomad-testkit-kept-ami"
"""The id of an AMI that is kept. A copy with all of its tags has another id, and is not the run's."""
PROMOTED_TAG = "nomad-testkit-promoted"
"""When an AMI was promoted. Nothing deletes an AMI or a snapshot with this tag."""

KEY_PAIR = "key pair"
ROLE = "IAM role"
INSTANCE_PROFILE = "instance profile"
SECURITY_GROUP = "security group"
LAUNCH_TEMPLATE = "launch template"
AUTO_SCALING_GROUP = "auto scaling group"
INSTANCE = "instance"
VOLUME = "volume"
IMAGE = "AMI"
SNAPSHOT = "snapshot"


def checked_run_id(run_id: str) -> str:
    """Return a run's id if names and tags may contain it. Raise UsageError.

    A ``*`` would match every run in EC2's filters.

    >>> checked_run_id("nt-20260314-ab12cd")
    'nt-20260314-ab12cd'
    """
    if not re.fullmatch(rf"[a-z0-9][a-z0-9-]{{0,{RUN_ID_LENGTH - 1}}}", run_id):
        expected = f"1 to {RUN_ID_LENGTH} small letters, digits and -, beginning with a letter or digit"
        raise UsageError(f"the run id is {run_id!r}; expected {expected}")
    return run_id


def tag_list(tags: Mapping[str, str]) -> list[dict[str, str]]:
    """Return tags in the format of the AWS API."""
    return [{"Key": key, "Value": value} for key, value in tags.items()]


def tag_value(tags: Iterable[Mapping[str, Any]], key: str) -> str:
    """Return the value of a tag from an answer of the AWS API; empty without the tag."""
    return next((str(tag.get("Value", "")) for tag in tags if tag.get("Key") == key), "")


def tag_specification(resource_type: str, tags: Mapping[str, str]) -> dict[str, Any]:
    """Return one of the TagSpecifications of a call that creates a resource."""
    return {"ResourceType": resource_type, "Tags": tag_list(tags)}


def expiry_tags(seconds: float | None, *, now: datetime | None = None) -> dict[str, str]:
    """Return the tag of a run that expires after some seconds; empty without a limit.

    >>> expiry_tags(3600, now=datetime(2026, 3, 14, 15, 9, tzinfo=UTC))
    {'nomad-testkit-expires': '2026-03-14T16:09:00Z'}
    """
    if seconds is None:
        return {}
    at = (now or datetime.now(UTC)) + timedelta(seconds=seconds)
    return {EXPIRES_TAG: at.strftime("%Y-%m-%dT%H:%M:%SZ")}


def expiry_of(tags: Iterable[Mapping[str, Any]]) -> datetime | None:
    """Read the expiry from a resource's tags; None if the tag is missing or no time.

    >>> expiry_of([{"Key": "nomad-testkit-expires", "Value": "2026-03-14T16:09:00Z"}])
    datetime.datetime(2026, 3, 14, 16, 9, tzinfo=datetime.timezone.utc)
    """
    try:
        return datetime.strptime(tag_value(tags, EXPIRES_TAG), "%Y-%m-%dT%H:%M:%SZ").replace(tzinfo=UTC)
    except ValueError:
        return None


def seconds_left(expires: str | None) -> float | None:
    """Return the seconds until an expiry, never below 0; None if the value is no time."""
    at = expiry_of([{"Key": EXPIRES_TAG, "Value": expires or ""}])
    return max(0.0, (at - datetime.now(UTC)).total_seconds()) if at else None
