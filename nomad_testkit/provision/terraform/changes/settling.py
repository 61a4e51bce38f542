"""After another apply: find the groups that are new, wait until all have settled, and require a healthy cluster."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import astuple, replace
from datetime import UTC, datetime

from nomad_testkit.checks.diagnosis import diagnosis
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.groups import with_names
from nomad_testkit.cluster.steps import step
from nomad_testkit.errors import BrokenError, TestkitError, WaitTimeout
from nomad_testkit.examples.roles import Roles
from nomad_testkit.operations.health import WITHIN, require_healthy
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.applied import Applied
from nomad_testkit.provision.terraform.changes.regrouping import UNGROUPED, named, reshape, run_tags
from nomad_testkit.provision.terraform.changes.rollout_watch import INTERVAL, RolloutWatch
from nomad_testkit.provision.terraform.deploy import refuse_region
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.hosts.adoption import adopt, await_tags, find_groups, refuse_older
from nomad_testkit.provision.terraform.hosts.groups import Group, holders
from nomad_testkit.provision.terraform.hosts.login import with_login
from nomad_testkit.provision.terraform.hosts.role_discovery import RoleDiscovery, is_bastion
from nomad_testkit.provision.terraform.recorded import report_recorded
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.targets.aws.errors import probe_aws
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

_TOO_FAST = (
    "Servers went before their replacements could vote. If the new ones are sound, give them more time: a longer "
    "instance_warmup, or a launch lifecycle hook"
)


def settle(
    watch: RolloutWatch,
    example: TerraformExample,
    state: State,
    names: Mapping[str, str],
    context: Context,
    deadline: Deadline,
    *,
    allow_quorum_loss: bool,
) -> None:
    """Wait until the cluster is what the state says. Raise BrokenError, WaitTimeout, CheckFailed and DeployError."""
    cluster = watch.cluster
    report_recorded(state, context.target, context.progress)
    refuse_region(example, state.public_outputs, context.target)
    groups = all_groups(example, state, names)
    refuse_older(groups, state, context.target, datetime.fromtimestamp(context.run.key_path.stat().st_mtime, UTC))
    watch.groups = lambda: groups
    new = {group.name for group in groups} - {*cluster.sizes, *cluster.other_groups}
    reshape(cluster, other_groups=(*cluster.other_groups, *filter(is_bastion, new)))

    def probe() -> Ok[None] | Pending | Broken:
        verdict = watch.look()
        if allow_quorum_loss or not watch.quorum_lost:
            return verdict
        return Broken(f"{'; '.join(watch.quorum_lost.values())}. {_TOO_FAST}")

    try:
        with step(cluster, "wait for the groups to settle"):
            what, report = "the groups to settle", context.progress
            wait_until(what, lambda: probe_aws(probe), deadline=deadline, interval=INTERVAL, on_pending=report)
    except (BrokenError, WaitTimeout) as error:
        with suppress(TestkitError):
            if explanation := diagnosis(cluster).strip():
                error.add_note(with_names(explanation, cluster.names))
        raise
    # A look passes over a new group or host that AWS does not know yet. Hosts with a tag count as they are.
    present = [replace(group, size=0) for group in groups]
    adopt(present, run_id=cluster.run_id, target=context.target, tags=run_tags(cluster), deadline=deadline)
    await_tags(groups, run_id=cluster.run_id, target=context.target, deadline=deadline)
    cluster.refresh()
    _log_in_anew(
        watch, Applied(example, {}, {}, others=tuple(filter(None, cluster.other_groups)), state=state), context
    )
    divisible = [group.name for group in groups if group.instance_ids and group.name in new]
    _assign_roles(cluster, example, state, groups, divisible, context, deadline.child(WITHIN))
    require_healthy(cluster, within=deadline.child(WITHIN).remaining())


def all_groups(example: TerraformExample, state: State, names: Mapping[str, str]) -> list[Group]:
    """List what has hosts: under its earlier name if its address had one, else under the name of a first apply."""
    groups = list(named(state, names))
    known = {one for group in groups for one in (group.asg_name, *group.instance_ids) if one}
    for group in find_groups(example, state):
        ids = tuple(one for one in group.instance_ids if one not in known)
        if ids or group.tag or (group.asg_name and group.asg_name not in known):
            groups.append(replace(group, instance_ids=ids))
    # Where outputs name hosts by a tag, a new auto scaling group has no name, but its refresh has to be awaited.
    by_tag = {group.tag: group.name for group in groups if group.tag}
    listed = known | {group.asg_name for group in groups}
    for resource in state.of_type("aws_autoscaling_group"):
        group, tags = holders(state)[resource.address], resource.values.get("tag") or ()
        name = next(filter(None, (by_tag.get((tag["key"], tag["value"])) for tag in tags)), "")
        if name and group.asg_name not in listed:
            groups.append(replace(group, name=name))
    return groups


def _log_in_anew(watch: RolloutWatch, applied: Applied, context: Context) -> None:
    """Find the keys and users of the new hosts, which may differ from those of their predecessors."""
    cluster = watch.cluster
    new = [host for host in cluster.hosts if host.instance_id not in watch.before]
    reshape(cluster, secrets=with_login(applied, context, cluster.secrets))
    for host in new:
        host.close()
    reshape(cluster, hosts=[cluster.make_host(host.instance) if host in new else host for host in cluster.hosts])


def _assign_roles(
    cluster: Cluster,
    example: TerraformExample,
    state: State,
    groups: Sequence[Group],
    divisible: Sequence[str],
    context: Context,
    deadline: Deadline,
) -> None:
    """Wait for the user data of the new hosts, and give the cluster the roles, sizes and outputs that it has now."""
    present = {group.name for group in groups}
    hints = Roles(*(tuple(name for name in role if name in present) for role in astuple(cluster.roles)))
    counts = Counter(host.instance.group for host in cluster.hosts)
    sizes = {name: counts[name] for name in (*cluster.sizes, *sorted(present)) if name in present}
    sizes = {name: count for name, count in sizes.items() if name not in cluster.other_groups}
    probe = RoleDiscovery(cluster.hosts, sizes, hints, divisible, deadline)
    layout = wait_until("the agents of the new hosts", probe, deadline=deadline, interval=INTERVAL)
    if moved := [Group(name, instance_ids=(instance_id,)) for instance_id, name in layout.moved.items()]:
        adopt(moved, run_id=cluster.run_id, target=context.target, tags={}, deadline=deadline)
        await_tags(moved, run_id=cluster.run_id, target=context.target, deadline=deadline)
    others = [name for name in (*cluster.other_groups, *layout.others) if name != UNGROUPED]
    reshape(cluster, other_groups=tuple(dict.fromkeys(others)), roles=layout.roles)
    cluster.refresh()
    counts = Counter(host.instance.group for host in cluster.hosts)
    sizes = {name: counts[name] for name in (*sizes, *counts) if counts[name] or not sizes[name]}
    outputs = {**state.public_outputs, **{f"num_{name}": count for name, count in sizes.items()}}
    reshape(cluster, sizes=sizes, outputs=outputs, example=example.deployed(outputs, layout.roles))
