"""Judge the plan from one version of a configuration to the next. Nothing here does I/O."""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from nomad_testkit.provision.terraform.changes.holdings import forcing, holding
from nomad_testkit.provision.terraform.changes.quorum_guard import Loss, breaks_quorum, host_losses
from nomad_testkit.provision.terraform.planned import strings_in, without_indices
from nomad_testkit.results.result import CHECK, DEFECT, FAILED, WARNED, Result, merged
from nomad_testkit.results.result import OF_THE_PLAN as OF_THE_PLAN

Json = Mapping[str, Any]

_INSTANCES = ("aws_instance", "aws_spot_instance_request")
_RENEWING = {"ami", "user_data", "user_data_base64", "instance_type", "launch_template"}
"""Attributes whose change is routine: an operator gives it to one instance at a time."""
_USUAL_SERVERS = 3


@dataclass(frozen=True)
class PlanVerdict:
    """What a plan would do to a cluster."""

    of_quorum: Sequence[Result]
    of_data: Sequence[Result]
    warnings: Sequence[Result]


def judge_plan(
    plan: Json, servers: Mapping[str, Mapping[str, int]], hosts: Collection[str], outputs: Json
) -> PlanVerdict:
    """Judge a plan; `servers` are as for `quorum_risks`, and `hosts` are the ids of the cluster's instances."""
    resources = [one for one in plan.get("resource_changes", ()) if not one.get("deposed")]
    renewed = renewals(plan)
    others = {one["address"]: one for one in resources if one["address"] not in renewed}
    of_quorum, warnings = [], []
    reported: set[str] = set()
    for product, counts in servers.items():
        fatal = _fatal_losses(list(others.values()), counts)
        of_quorum += [_failure(others[loss.address], f"{product}'s quorum", resources, loss) for loss in fatal]
        reported.update(loss.address for loss in fatal)
        at_once = [loss for loss in host_losses(plan, counts) if loss.address in renewed]
        if breaks_quorum(at_once, sum(counts.values())):
            warnings.append(_warning(at_once))
    of_data, in_use = [], _used_by_remaining_hosts(resources)
    for one in others.values():
        is_destroyed = "delete" in one["change"]["actions"] and instance_of(one) not in hosts
        if is_destroyed and one["address"] not in reported and (held := holding(one, outputs, in_use)):
            of_data.append(_failure(one, held, resources))
    return PlanVerdict(merged(of_quorum), merged(of_data), merged(warnings))


def renewals(plan: Json) -> set[str]:
    """Return the addresses of the single instances that a plan replaces or restarts for a routine reason."""
    found = set()
    for one in filter(instance_of, plan.get("resource_changes", ())):
        if (
            _stops_hosts(one)
            and one["change"]["actions"] != ["delete"]
            and _RENEWING.issuperset(forcing(one["change"]))
        ):
            found.add(one["address"])
    return found


def instance_of(resource: Json) -> str:
    """Return the id that a plan's resource has now, if it is a single instance."""
    before = resource["change"].get("before") or {}
    if resource["type"] not in _INSTANCES or resource.get("deposed"):
        return ""
    return str(before.get("spot_instance_id") or before.get("id") or "")


def _used_by_remaining_hosts(resources: Sequence[Json]) -> set[str]:
    """Return the ids in what the auto scaling groups have launched, if a plan leaves their hosts running."""
    launched: set[str] = set()
    for one in resources:
        before = one["change"].get("before") or {}
        if one["type"] == "aws_autoscaling_group" and before.get("desired_capacity") and not _stops_hosts(one):
            launched.update(strings_in(before))
    templates = [one["change"].get("before") or {} for one in resources if one["type"].startswith("aws_launch_")]
    return {text for template in templates if template.get("id") in launched for text in strings_in(template)}


def _stops_hosts(resource: Json) -> bool:
    address = resource.get("previous_address") or resource["address"]
    return any(host_losses({"resource_changes": [resource]}, {address: 1}))


def _fatal_losses(resources: Sequence[Json], counts: Mapping[str, int]) -> list[Loss]:
    if sum(counts.values()) < _USUAL_SERVERS:
        # Any instance refresh takes a single server down, so judge it as if each were three.
        counts = {address: count * _USUAL_SERVERS for address, count in counts.items()}
        resources = [_enlarged(one) if one["type"] == "aws_autoscaling_group" else one for one in resources]
    losses = list(host_losses({"resource_changes": resources}, counts))
    return losses if breaks_quorum(losses, sum(counts.values())) else []


def _enlarged(group: Json) -> Json:
    change = dict(group["change"])
    for side in ("before", "after"):
        if values := change.get(side):
            sizes = [name for name in ("min_size", "max_size", "desired_capacity") if values.get(name)]
            change[side] = values | {name: values[name] * _USUAL_SERVERS for name in sizes}
    return {**group, "change": change}


def _subject(resource: Json) -> str:
    return f"{OF_THE_PLAN}: {re.sub(r'.[0-9]+]', '', resource['address'])}"


def _failure(resource: Json, lost: str, resources: Sequence[Json], loss: Loss | None = None) -> Result:
    actions, attributes = resource["change"]["actions"], ", ".join(forcing(resource["change"]))
    if loss and "delete" not in actions:
        how, remedy = loss.how, loss.remedy
    elif attributes:
        how, remedy = f"is replaced because of {attributes}", f"Keep its {attributes}, or add that to ignore_changes."
    elif "create" in actions:
        how, remedy = "is replaced", "See its replace_triggered_by."
    elif successor := _successor(resource, resources):
        how = f"is destroyed and created anew as {successor}"
        remedy = f"Add a moved block with from = {resource['address']} and to = {successor}."
    else:
        how, remedy = "is destroyed", "Restore it, or let go of it with a removed block that has destroy = false."
    cause = f"in the upgrade, {resource['address']} {how}, which loses {lost}"
    subject, fate = _subject(resource), how
    if "delete" in actions:  # whatever the reason, the same data is lost
        fate = "is replaced" if "create" in actions else "is destroyed"
    failure = Result(DEFECT, subject, FAILED, cause, remedy, (f"{resource['address']} {fate}",), is_of_plan=True)
    has_siblings = sum(_subject(one) == subject for one in resources) > 1
    return replace(failure, sentences=(without_indices(how),), needs_items=has_siblings and "delete" in actions)


def _successor(resource: Json, resources: Sequence[Json]) -> str:
    """Return the new resource of the same type that is most like a destroyed one."""
    before = resource["change"]["before"]

    def likeness(other: Json) -> tuple[int, bool]:
        same = sum(before.get(name) == value for name, value in other["change"]["after"].items())
        return same, str(other.get("index")) == str(resource.get("index"))

    created = [one for one in resources if one["type"] == resource["type"] and one["change"]["actions"] == ["create"]]
    return str(max(created, key=likeness)["address"]) if created else ""


def _warning(losses: Sequence[Loss]) -> Result:
    blocks = ", ".join(dict.fromkeys(without_indices(loss.address) for loss in losses))
    cause = (
        f"a plain apply would take the servers down at once, and lose the quorum: {blocks} {losses[0].how}; "
        "apply it to one server at a time, with -target"
    )
    return Result(CHECK, "a plain apply keeps the quorum", WARNED, cause)
