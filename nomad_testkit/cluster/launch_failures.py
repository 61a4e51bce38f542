"""Say why a group launches fewer instances than it should, while a deployment still waits for them."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection
from typing import Any

from nomad_testkit.cluster.groups import group_activities
from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error
from nomad_testkit.wait import Clock

logger = logging.getLogger(__name__)

INTERVAL = 10.0
"""Seconds between two looks at the scaling activities."""


class LaunchFailures:
    """Reads the scaling activities of a run at most every INTERVAL seconds, and only while instances are missing."""

    def __init__(self, client: Callable[[str], Any], run_id: str, clock: Clock) -> None:
        self._client, self._run_id, self._clock = client, run_id, clock
        self._next = clock() + INTERVAL / 2  # a launch takes AWS a few seconds
        self._seen = ""

    def why(self, lacking: Collection[str], *, now: bool = False) -> str:
        """Return the last failure of each of these groups for a message, beginning with ``; ``; empty without one."""
        if not lacking:
            return ""
        if now or self._clock() >= self._next:
            self._next = self._clock() + INTERVAL
            failures: dict[str, str] = {}
            try:
                for group, activity in group_activities(self._client, self._run_id):
                    # The latest comes first; AWS tries again after a failure.
                    if group in lacking and activity["StatusCode"] in ("Failed", "Cancelled"):
                        failures.setdefault(group, str(activity.get("StatusMessage") or activity["StatusCode"]))
            except AWS_ERRORS as error:
                logger.warning("the scaling activities of %s: %s", self._run_id, describe_error(error))
            self._seen = "".join(f"; {group} cannot be launched: {why}" for group, why in sorted(failures.items()))
        return self._seen
