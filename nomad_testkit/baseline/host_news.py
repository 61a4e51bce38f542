"""Decide from a plan or a comparison whether hosts get anything new. An unknown kind of resource may reach them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any

from nomad_testkit.baseline.difference import PROBLEMS, Difference
from nomad_testkit.baseline.record import CLOUD, CONFIGURATION, METRICS, Record, kind_of
from nomad_testkit.baseline.views.resources import MOVED, RESOURCE, type_of

LEFT = "left to the night, since the hosts get nothing new"
"""Why a review skips a test."""
_AROUND_HOSTS = re.compile(
    r"aws_(iam_(?!instance_profile)|(vpc_|default_)?security_group|s3_bucket(?!_object)|cloudwatch_|sns_|sqs_|kms_"
    r"|dynamodb_table$|ecr_|budgets_|backup_|flow_log|[ae]?lb(_|$))"
)
"""The types that put nothing on a host, and do not decide how one is replaced. The comparison judges their effect."""
_HOSTS = re.compile(r"aws_(\w*instance|launch_|autoscaling_|\w*fleet)")
_TAGS = {"tags", "tags_all"}


def changes_nothing(change: Mapping[str, Any]) -> bool:
    """Return whether a plan at most reads a resource, or opens an ephemeral one. An unknown action is a change."""
    return change["actions"] in (["no-op"], ["read"], ["open"])


def plan_reaches_hosts(plan: Mapping[str, Any]) -> bool:
    """Return whether a plan may give hosts anything new."""
    for resource in plan.get("resource_changes", ()):
        change = resource["change"]
        before, after = change.get("before") or {}, change.get("after") or {}
        differing = {name for name in (*before, *after) if before.get(name) != after.get(name)}
        only_tags = change["actions"] == ["update"] and bool(differing) and differing <= _TAGS
        if not changes_nothing(change) and _reaches_hosts(resource["type"], only_tags=only_tags):
            return True
    return bool(plan.get("action_invocations"))


def differences_reach_hosts(old: Record, new: Record, differences: Iterable[Difference]) -> bool:
    """Return whether the hosts of a fresh deployment may have got anything that those of an earlier one had not."""
    if not (CONFIGURATION in old.views and CONFIGURATION in new.views):
        return True
    grants = {
        section for one in (old, new) for group in one.views.get(CLOUD, {}).values() for section in group.sections
    }
    for one in differences:
        kind = kind_of(one.section)
        if one.group != CONFIGURATION:
            # The others are what a host reports, and not what it has got.
            if one.section not in grants and kind not in (*PROBLEMS, METRICS):
                return True
        elif kind == RESOURCE and one.key != MOVED:
            only_tags = one.key.split()[-1] in _TAGS
            if _reaches_hosts("".join(type_of(one.section)), only_tags=only_tags):
                return True
    return False


def _reaches_hosts(type_: str, *, only_tags: bool) -> bool:
    if only_tags:
        return bool(_HOSTS.match(type_))
    return not _AROUND_HOSTS.match(type_)
