"""Decide from a plan or a comparison whether hosts get anything new, or lose a grant. If in doubt, they do."""

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from nomad_testkit.baseline.difference import PROBLEMS, Difference
from nomad_testkit.baseline.record import CLOUD, CONFIGURATION, METRICS, OBSERVATION, Facts, Record, kind_of
from nomad_testkit.baseline.views.resources import MOVED, RESOURCE, type_of

LEFT = "left to the night, since the hosts get nothing new"
"""Why a review skips a test."""
_AROUND_HOSTS = re.compile(
    r"aws_(iam_(?!instance_profile)|(vpc_|default_)?security_group|s3_bucket(?!_object)|cloudwatch_|sns_|sqs_|kms_"
    r"|dynamodb_table$|ecr_|budgets_|backup_|flow_log|[ae]?lb(_|$))"
)
"""The types that put nothing on a host, and do not decide how one is replaced. They may take a grant away."""
_HOSTS = re.compile(r"aws_(\w*instance|launch_|autoscaling_|\w*fleet)")
_TAGS = {"tags", "tags_all"}
_NO_GRANT = re.compile(
    r"aws_(cloudwatch_(\w*(alarm|filter)|dashboard)|budgets_|backup_|flow_log|\w+_(versioning|lifecycle|logging))"
    r"|.* (tags|tags_all|description|force_\w+|\w*(retention|rotation|deletion|capacity|recovery)\w*)$"
)
"""The types, and after a space the attributes, that decide nobody's access."""
_RESTRICTS = re.compile(r"(?<!aws_iam)_polic|default_|exclusive|member|acl|lock|owner|payment|encryption|listener_rule")
"""The types whose creation may deny something, or overwrite a grant."""
_GRANTEES = re.compile(r"aws_(instance|spot_instance_request|launch_\w+|iam_instance_profile|[ae]?lb)$")
_GRANTS = ("role", "security_groups", "vpc_security_group_ids", "network_interfaces")
_PARENTS = ("role", "user", "security_group_id", "bucket", "key_id", "queue_url", "arn", "repository", "listener_arn")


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


def differences_reach_hosts(old: Record, new: Record, differences: Sequence[Difference]) -> bool:
    """Return whether any difference may affect the hosts."""
    if may_lose_grant(old, new, differences):
        return True
    for one in differences:
        kind = kind_of(one.section)
        if one.group != CONFIGURATION:
            # The others are what a host reports, and not what it has got.
            if one.section not in _cloud_sections(old, new) and kind not in (*PROBLEMS, METRICS):
                return True
        elif kind == RESOURCE and one.key != MOVED:
            only_tags = one.key.split()[-1] in _TAGS
            if _reaches_hosts(_type(one.section), only_tags=only_tags):
                return True
    return False


def may_lose_grant(old: Record, new: Record, differences: Sequence[Difference]) -> bool:
    """Return whether the cloud's view has lost a grant, or a resource that it does not cover may have."""
    if not all(view in one.views for one in (old, new) for view in (CLOUD, CONFIGURATION)):
        return True
    # A loss without an old value is an exposure.
    if any(one.is_loss and one.old and one.section in (OBSERVATION, *_cloud_sections(old, new)) for one in differences):
        return True
    # The cloud's view has one peer for all security groups but the hosts', so it misses a swap of two.
    if _uses_of_groups(old) - _uses_of_groups(new):
        return True
    uncovered = _uncovered(old) | _uncovered(new)
    uncovered |= {one.section for one in differences if one.key == MOVED and f"{RESOURCE} {one.old}" in uncovered}
    created = [one.section for one in differences if one.key == "the resource" and one.new]
    for one in differences:
        if one.section not in uncovered or one.key == MOVED or _NO_GRANT.match(f"{_type(one.section)} {one.key}"):
            continue
        if one.section in created:
            if _RESTRICTS.search(_type(one.section)) and not _belongs_to(one.section, created, _resources(new)):
                return True
        elif one.old or one.key.split()[-1] not in ("ingress", "egress", "listener"):  # more of these deny nothing
            return True
    return False


def _uses_of_groups(record: Record) -> Counter[str]:
    return Counter(re.findall(r"<[^<>]*aws_security_group\.[^<>]*>", str(_resources(record))))


def _uncovered(record: Record) -> set[str]:
    """Return the resources around the hosts, without the security groups and policies that the cloud's view covers."""
    resources = _resources(record)
    around = {section for section in resources if _AROUND_HOSTS.match(_type(section))}
    if any(group.unseen for group in record.views[CLOUD].values()):
        return around
    grants = [resources[one].get(name) for one in resources if _GRANTEES.match(_type(one)) for name in _GRANTS]
    used = [*grants, *re.findall(r"<\w+\..*?>", str(grants))]  # a role's name, or the addresses in a list or a block
    parts = {one for one in around if _parent(resources[one]) in used}
    used += [resources[one].get("policy_arn") for one in parts]
    # That view ignores the conditions under which a role may be assumed.
    return {one for one in around - parts if _reference(one) not in used or _type(one) == "aws_iam_role"}


def _belongs_to(part: str, parents: Iterable[str], resources: Mapping[str, Facts]) -> bool:
    """Return whether a resource is a part of one of some others, as a bucket's policy is of its bucket."""
    return any(
        _parent(resources[part]) in (_reference(one), resources[one].get("name"), resources[one].get("bucket"))
        for one in parents
        if _type(part).startswith(f"{_type(one)}_")
    )


def _parent(facts: Facts) -> str:
    return next((str(facts[name]) for name in _PARENTS if name in facts), "")


def _reference(section: str) -> str:
    return f"<{section.partition(' ')[2]}>"


def _type(section: str) -> str:
    return "".join(type_of(section))


def _resources(record: Record) -> Mapping[str, Facts]:
    return {name: facts for group in record.views[CONFIGURATION].values() for name, facts in group.sections.items()}


def _cloud_sections(*records: Record) -> set[str]:
    return {section for one in records for group in one.views[CLOUD].values() for section in group.sections}


def _reaches_hosts(type_: str, *, only_tags: bool) -> bool:
    if only_tags:
        return bool(_HOSTS.match(type_))
    return not _AROUND_HOSTS.match(type_)
