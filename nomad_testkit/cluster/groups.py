"""The groups of a run: the names of their hosts, their auto scaling groups, and why these fail to launch."""

import logging
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from nomad_testkit.errors import Cause
from nomad_testkit.targets.aws.scaling_groups import scaling_groups
from nomad_testkit.targets.base import group_of
from nomad_testkit.wait import Clock
lazy from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error

logger = logging.getLogger(__name__)

INTERVAL = 10.0
"""Seconds between two looks at the scaling activities."""


def group_names(instances: Iterable[tuple[str, str]], known: Mapping[str, str] | None = None) -> dict[str, str]:
    """Name instances, given as pairs of id and group, after their group and their position in it.

    Those with a `known` name keep it, and the others are counted after them.

    >>> group_names([("i-1", "clients"), ("i-2", "servers"), ("i-3", "servers")])
    {'i-1': 'clients-0', 'i-2': 'servers-0', 'i-3': 'servers-1'}
    """
    names = dict(known or {})
    counts = Counter(map(group_in, names.values()))
    for instance_id, group in instances:
        if instance_id not in names:
            names[instance_id] = f"{group}-{counts[group]}"
            counts[group] += 1
    return names


def group_in(name: str) -> str:
    """Return the group in a name that `group_names` has given.

    >>> group_in("gpu-clients-12")
    'gpu-clients'
    """
    return name.rpartition("-")[0]


def with_names(text: str, names: Mapping[str, str]) -> str:
    """Put each host's name before its id, unless it is there already; commands and quoted values keep the id alone.

    >>> with_names("missing on i-0a1b2c3d (127.31.0.5), not on clients-1 (i-1a1b2c3d)", {"i-0a1b2c3d": "clients-0"})
    'missing on clients-0 (i-0a1b2c3d, 127.31.0.5), not on clients-1 (i-1a1b2c3d)'
    >>> with_names("run `consul force-leave i-0a1b2c3d`", {"i-0a1b2c3d": "clients-0"})
    'run `consul force-leave i-0a1b2c3d`'
    """

    def named(found: re.Match[str]) -> str:
        name = names.get(found["id"] or "")
        if name == found["id"]:  # the nodes of a connected cluster may be named so
            return found[0]
        return f"{name} ({found['id']}{', ' + found['at'] if found['at'] else ''})" if name else found[0]

    return re.sub(r"`[^`\n]*`|(?<![\w('\"-])(?P<id>i-[0-9a-f]{8,17})\b(?: \((?P<at>[\d.]+)\))?", named, text)


def names_alone(text: str) -> str:
    """Leave out the ids and addresses that `with_names` has put behind the hosts' names.

    >>> names_alone("missing on clients-0 (i-0a1b2c3d, 127.31.0.5), not on i-1a1b2c3d (127.31.0.6)")
    'missing on clients-0, not on i-1a1b2c3d (127.31.0.6)'
    """
    return re.sub(r"(-\d+) \(i-[0-9a-f]{8,17}(?:, [\d.]+)?\)", r"\1", text)


def largest_sizes(client: Callable[[str], Any], run_id: str) -> dict[str, int]:
    """Return the maximum size of each auto scaling group of a run, by the example's name; empty if AWS refuses."""
    try:
        return {group_of(group): int(group["MaxSize"]) for group in scaling_groups(client("autoscaling"), run_id)}
    except AWS_ERRORS:
        return {}


def group_activities(client: Callable[[str], Any], run_id: str) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield the scaling activities of a run, each with the example's name of its group. Raises AWS_ERRORS."""
    autoscaling = client("autoscaling")
    for group in scaling_groups(autoscaling, run_id):
        name = group["AutoScalingGroupName"]
        for activity in autoscaling.describe_scaling_activities(AutoScalingGroupName=name)["Activities"]:
            yield group_of(group) or name, activity


def why_terminated(client: Callable[[str], Any], run_id: str, instance_id: str) -> str:
    """Return the reason for which an auto scaling group has terminated an instance; empty if none is known to have."""
    with suppress(*AWS_ERRORS):
        for _, activity in group_activities(client, run_id):
            if activity.get("Description") == f"Terminating EC2 instance: {instance_id}":
                return re.sub(r"At \S+Z ", "", str(activity["Cause"])).removesuffix(".")
    return ""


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


def named(causes: Iterable[Cause], names: Mapping[str, str]) -> tuple[Cause, ...]:
    """Return causes with the names of their hosts in place of instance ids."""
    return tuple(replace(cause, host=names.get(cause.host, cause.host)) for cause in causes)
