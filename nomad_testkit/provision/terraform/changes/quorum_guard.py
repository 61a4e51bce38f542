"""Find out from a plan whether its apply would take down so many servers at once that the others have no quorum."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

STABILIZATION_SECONDS = 10
"""Autopilot's default: a new server has no vote until it has been healthy for so long."""
_LAUNCHING = "autoscaling:EC2_INSTANCE_LAUNCHING"
_TRIGGERS = ("launch_configuration", "launch_template", "mixed_instances_policy")
"""A change of these starts the instance refresh of a group."""
_RESTARTING = ("instance_type", "user_data", "user_data_base64")
"""To change these in place, the provider stops an instance."""
_ONE_BY_ONE = "Change one server per apply, or put the servers into an auto scaling group with an instance_refresh."


@dataclass(frozen=True, slots=True)
class Loss:
    """The servers that one resource takes down at once."""

    address: str
    count: int
    how: str
    remedy: str
    added: int = 0
    """The servers that it launches before, which vote too."""


def quorum_risks(plan: Mapping[str, Any], servers: Mapping[str, Mapping[str, int]]) -> list[str]:
    """Describe each quorum that a plan would lose; `servers` are the numbers of servers, by product and resource."""
    products: dict[str, list[str]] = {}
    for product, counts in servers.items():
        total, losses = sum(counts.values()), list(host_losses(plan, counts))
        lost, voters = sum(loss.count for loss in losses), total + sum(loss.added for loss in losses)
        if breaks_quorum(losses, total):
            lines = [f"  - {loss.address} {loss.how}" for loss in losses]
            remedies = [loss.remedy for loss in losses] if total > 2 else ["Only three or more servers can spare one."]
            text = "\n".join(
                [f"{lost} of {voters} servers would go at once, and a quorum is {voters // 2 + 1}:", *lines]
            )
            products.setdefault(f"{text}\n{' '.join(dict.fromkeys(remedies))}", []).append(product)
    return [f"{' and '.join(names)}: {text}" for text, names in products.items()]


def breaks_quorum(losses: Sequence[Loss], total: int) -> bool:
    """Return whether so many servers have no quorum after some losses."""
    voters = total + sum(loss.added for loss in losses)
    return bool(losses) and voters - sum(loss.count for loss in losses) <= voters // 2


def host_losses(plan: Mapping[str, Any], counts: Mapping[str, int]) -> Iterator[Loss]:
    """Yield what a plan takes down of the resources with these numbers of hosts."""
    # A deposed object is left from a failed replacement; its successor has the address.
    planned = [one for one in plan.get("resource_changes", ()) if not one.get("deposed")]
    hooks = [one["change"]["after"] or {} for one in planned if one["type"] == "aws_autoscaling_lifecycle_hook"]
    for resource in planned:
        count = counts.get(resource.get("previous_address") or resource["address"], 0)
        address, change, is_group = resource["address"], resource["change"], resource["type"] == "aws_autoscaling_group"
        if count and "delete" in change["actions"]:
            causes = ", ".join(dict.fromkeys(str(path[0]) for path in change.get("replace_paths", ())))
            how = f"is replaced{f' because of {causes}' if causes else ''}"
            remedy = "Keep the group's name and address, and let an instance_refresh replace its hosts."
            how = how if "create" in change["actions"] else "is destroyed"
            yield Loss(address, count, how, remedy if is_group else _ONE_BY_ONE)
        elif count and change["actions"] == ["update"] and is_group:
            yield from _of_group(address, count, change, hooks)
        elif count and change["actions"] == ["update"] and (names := _changed(change, *_RESTARTING)):
            yield Loss(address, count, f"is stopped to change {', '.join(names)}", _ONE_BY_ONE)


def _of_group(address: str, count: int, change: Mapping[str, Any], hooks: list[Mapping[str, Any]]) -> Iterator[Loss]:
    group = change["after"]
    # With weights, a host counts for several units of capacity.
    units = (change["before"].get("desired_capacity") or count) if _is_weighted(group) else count
    wanted = min(_first(group.get("desired_capacity"), units), _first(group.get("max_size"), units))
    size = math.ceil(wanted * count / units)
    if size < count:
        yield Loss(address, count - size, f"shrinks from {count} to {size}", "Remove one server per apply.")
    refresh = _block(group, "instance_refresh")
    triggers = ["tag" if name == "tags" else name for name in refresh.get("triggers") or ()]
    if not (size and refresh and _changed(change, *_TRIGGERS, *triggers)):
        return
    size = max(size, _first(group.get("min_size"), 0))
    preferences, policy = _block(refresh, "preferences"), _block(group, "instance_maintenance_policy")
    least = _first(preferences.get("min_healthy_percentage"), policy.get("min_healthy_percentage"), 90)
    most = _first(preferences.get("max_healthy_percentage") or None, policy.get("max_healthy_percentage"), 0)
    warmup = _first(
        preferences.get("instance_warmup"),
        group.get("default_instance_warmup") or None,
        group.get("health_check_grace_period"),
        300,
    )
    if warmup <= STABILIZATION_SECONDS and not _waits_for_hosts(group, hooks):
        how = f"has an instance refresh with a warm-up of {warmup} s, so it goes on before a new server can vote"
        remedy = "Set instance_warmup to the time that a server needs to boot and vote, or add a launch lifecycle hook."
        yield Loss(address, min(size, count), how, remedy)
        return
    spare, added = size - math.ceil(size * least / 100), math.floor(size * max(most - 100, 0) / 100)
    added = max(added, int(not spare and (least == 100 or most > 0)))  # then a replacement is launched first
    batch = min(max(spare + added, 1), size)
    how = (
        f"has an instance refresh that replaces {batch} at a time (healthy: at least {least}%, at most {most or 100}%)"
    )
    # New servers that have warmed up vote, but so do old ones that the group has just terminated.
    remedy = "Replace one server at a time: min_healthy_percentage = 100 and max_healthy_percentage = 110."
    yield Loss(address, batch, how, remedy, added + max(size - count, 0))


def _is_weighted(group: Mapping[str, Any]) -> bool:
    overrides = _block(_block(group, "mixed_instances_policy"), "launch_template").get("override") or ()
    return any(one.get("weighted_capacity") for one in overrides)


def _waits_for_hosts(group: Mapping[str, Any], hooks: list[Mapping[str, Any]]) -> bool:
    """Return whether a hook or a load balancer decides when a new host of a group is ready."""
    own = [hook for hook in hooks if hook.get("autoscaling_group_name") == group.get("name")]
    launching = any(hook.get("lifecycle_transition") == _LAUNCHING for hook in [*own, *_initial_hooks(group)])
    return launching or "ELB" in (group.get("health_check_type") or "")


def _initial_hooks(group: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    return list(group.get("initial_lifecycle_hook") or ())


def _changed(change: Mapping[str, Any], *names: str) -> list[str]:
    """List those of these attributes that change; a value that is not known yet is absent from ``after``."""
    return [name for name in names if (change["before"].get(name) or None) != (change["after"].get(name) or None)]


def _block(values: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    return (values.get(name) or [{}])[0] or {}


def _first(*values: Any) -> int:
    """Return the first number that is set; the provider has null, an empty text or -1 for one that is not."""
    return next(int(value) for value in values if value not in (None, "") and int(value) >= 0)
