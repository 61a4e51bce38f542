"""After an apply, wait until the groups have settled, and bring the cluster up to date with its new hosts."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import astuple, replace
from datetime import UTC, datetime

from nomad_testkit.checks.diagnosis import diagnosis
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.groups import with_names
from nomad_testkit.cluster.steps import step
from nomad_testkit.errors import (
    BrokenError,
    TestkitError,
    WaitTimeout,
)
from nomad_testkit.examples.roles import Roles
from nomad_testkit.operations.health import WITHIN
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.changes.new_servers import Outsider, explain
from nomad_testkit.provision.terraform.changes.regrouping import (
    UNGROUPED,
    named,
    reshape,
    run_tags,
)
from nomad_testkit.provision.terraform.changes.rollout_watch import INTERVAL, RolloutWatch
from nomad_testkit.provision.terraform.config.roles import is_bastion
from nomad_testkit.provision.terraform.deploy import refuse_region
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.hosts.adoption import adopt, await_tags, find_groups, refuse_older
from nomad_testkit.provision.terraform.hosts.groups import Group, holders
from nomad_testkit.provision.terraform.hosts.login import with_login
from nomad_testkit.provision.terraform.hosts.role_discovery import RoleDiscovery
from nomad_testkit.provision.terraform.stand_in import (
    report_recorded,
)
from nomad_testkit.provision.terraform.state import Applied, State
from nomad_testkit.results.of_errors import failures_of, with_results
from nomad_testkit.targets.aws.errors import probe_aws
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

_TOO_FAST = (
    "Servers went before their replacements could vote. If the new ones are sound, give them more time: a longer "
    "instance_warmup, or a launch lifecycle hook"
)
_MAY_BE_SLOW = "It may only be slow. If so, give it more time: a longer instance_warmup, or a launch lifecycle hook."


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
    run_began = datetime.fromtimestamp(context.run.key_path.stat().st_mtime, UTC)
    refuse_older(groups, state, context.target, run_began)
    watch.groups = lambda: groups
    new_names = {group.name for group in groups} - {*cluster.sizes, *cluster.other_groups}
    reshape(cluster, other_groups=(*cluster.other_groups, *filter(is_bastion, new_names)))

    _await_groups(watch, context, deadline, allow_quorum_loss=allow_quorum_loss)
    # A look passes over a new group or host that AWS does not know yet. Hosts with a tag count as they are.
    present = [replace(group, size=0) for group in groups]
    adopt(present, run_id=cluster.run_id, target=context.target, tags=run_tags(cluster), deadline=deadline)
    await_tags(groups, run_id=cluster.run_id, target=context.target, deadline=deadline)
    cluster.refresh()
    others = tuple(filter(None, cluster.other_groups))
    _log_in_anew(watch, Applied(example, {}, {}, others=others, state=state), context)

    divisible = [group.name for group in groups if group.instance_ids and group.name in new_names]
    _assign_roles(cluster, example, state, groups, divisible, context, deadline.child(WITHIN))
    cluster.changes.touch(cluster.hosts)  # Terraform stops and starts an instance to change it in place


def _await_groups(watch: RolloutWatch, context: Context, deadline: Deadline, *, allow_quorum_loss: bool) -> None:
    """Wait until no instance refresh runs, and every group has its desired capacity in service."""
    cluster = watch.cluster

    def probe() -> Ok[None] | Pending | Broken:
        verdict = watch.look()
        if watch.quorum_lost and not allow_quorum_loss:
            return Broken(f"{'; '.join(watch.quorum_lost.values())}. {_TOO_FAST}")
        return verdict

    try:
        with step(cluster, "wait for the groups to settle"):
            wait_until(
                "the groups to settle",
                lambda: probe_aws(probe),
                deadline=deadline,
                interval=INTERVAL,
                on_pending=context.progress,
            )
    except (BrokenError, WaitTimeout) as error:
        failure: TestkitError = error
        if not allow_quorum_loss and (outsider := watch.new_servers.first_outsider(watch.quorum_lost)):
            failure = _never_a_member(error, watch, outsider)
        with suppress(TestkitError):
            if explanation := diagnosis(cluster).strip():
                failure.add_note(with_names(explanation, cluster.names))
        if failure is error:
            raise
        raise failure from None


def _never_a_member(error: TestkitError, watch: RolloutWatch, outsider: Outsider) -> BrokenError:
    """Return the error of a lost quorum with its cause. It keeps the id and the items, which acceptances hold."""
    found = explain(watch.cluster, outsider, watch.new_servers.members_of(outsider.agent))
    sentence = "; ".join([*found.clauses, *watch.quorum_lost.values()])
    remedy = _MAY_BE_SLOW if found.may_be_slow else ""
    failure = BrokenError("\n".join(filter(None, [sentence, remedy, found.logs])))
    failure.seen = sentence
    results = [replace(one, cause="", details="", remedy=remedy) for one in failures_of(error, "the apply")]
    return with_results(failure.with_causes(error.causes), results)


def all_groups(example: TerraformExample, state: State, names: Mapping[str, str]) -> list[Group]:
    """List what has hosts: under its earlier name if its address had one, else under the name of a first apply."""
    groups = list(named(state, names))
    known: set[str] = set()
    for group in groups:
        known.update(filter(None, (group.asg_name, *group.instance_ids)))
    for group in find_groups(example, state):
        new_ids = tuple(one for one in group.instance_ids if one not in known)
        is_new_scaling_group = group.asg_name and group.asg_name not in known
        if new_ids or group.tag or is_new_scaling_group:
            groups.append(replace(group, instance_ids=new_ids))
    return [*groups, *_named_by_tag(state, groups, known)]


def _named_by_tag(state: State, groups: Sequence[Group], known: set[str]) -> list[Group]:
    """List the auto scaling groups that are missing from `groups`, and whose hosts an output names by a tag.

    Such a group has no name of its own, but its instance refresh has to be awaited.
    """
    name_of_tag = {group.tag: group.name for group in groups if group.tag}
    listed = known | {group.asg_name for group in groups}
    found = []
    for resource in state.of_type("aws_autoscaling_group"):
        group = holders(state)[resource.address]
        if group.asg_name in listed:
            continue
        for tag in resource.values.get("tag") or ():
            if name := name_of_tag.get((tag["key"], tag["value"])):
                found.append(replace(group, name=name))
                break
    return found


def _log_in_anew(watch: RolloutWatch, applied: Applied, context: Context) -> None:
    """Find the keys and users of the new hosts, which may differ from those of their predecessors."""
    cluster = watch.cluster
    reshape(cluster, secrets=with_login(applied, context, cluster.secrets))
    hosts = []
    for host in cluster.hosts:
        if host.instance_id in watch.before:
            hosts.append(host)
        else:
            host.close()
            hosts.append(cluster.make_host(host.instance))
    reshape(cluster, hosts=hosts)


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
    expected = _sizes_of(cluster, present)
    probe = RoleDiscovery(
        cluster.hosts, expected, _roles_of(cluster, present), divisible, deadline, expects_nomad=cluster.has("nomad")
    )
    layout = wait_until("the agents of the new hosts", probe, deadline=deadline, interval=INTERVAL)

    moved = [Group(name, instance_ids=(instance_id,)) for instance_id, name in layout.moved.items()]
    if moved:
        adopt(moved, run_id=cluster.run_id, target=context.target, tags={}, deadline=deadline)
        await_tags(moved, run_id=cluster.run_id, target=context.target, deadline=deadline)
    others = dict.fromkeys((*cluster.other_groups, *layout.others))
    others.pop(UNGROUPED, None)
    reshape(cluster, other_groups=tuple(others), roles=layout.roles)
    cluster.refresh()

    sizes = _final_sizes(cluster, expected)
    outputs = {**state.public_outputs, **{f"num_{name}": count for name, count in sizes.items()}}
    reshape(cluster, sizes=sizes, outputs=outputs, example=example.deployed(outputs, layout.roles))


def _roles_of(cluster: Cluster, present: Collection[str]) -> Roles:
    """Return the cluster's roles without the groups that the apply has removed."""
    return Roles(*(tuple(name for name in role if name in present) for role in astuple(cluster.roles)))


def _sizes_of(cluster: Cluster, present: Collection[str]) -> dict[str, int]:
    """Count the running hosts of the groups that are part of the cluster; the earlier groups come first."""
    counts = Counter(host.instance.group for host in cluster.hosts)
    in_order = (*cluster.sizes, *sorted(present))
    return {name: counts[name] for name in in_order if name in present and name not in cluster.other_groups}


def _final_sizes(cluster: Cluster, expected: Mapping[str, int]) -> dict[str, int]:
    """Count the hosts by group, without the groups that have lost all their hosts to others."""
    counts = Counter(host.instance.group for host in cluster.hosts)
    return {name: counts[name] for name in (*expected, *counts) if counts[name] or not expected[name]}
