"""Apply a deployed configuration again, and let it replace its hosts in its own way.

Each apply has its own copy of the configuration. The copy takes over the state only once its plan is accepted, so a
refusal changes nothing, and `down` always finds a copy that has been planned.
"""

from __future__ import annotations

import json
import logging
import shutil
import tempfile
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import astuple, dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from nomad_testkit.checks.diagnosis import diagnosis
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.groups import with_names
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.steps import step
from nomad_testkit.errors import (
    BrokenError,
    DeployError,
    Lacking,
    QuorumAtRisk,
    TerraformError,
    TestkitError,
    UsageError,
    WaitTimeout,
)
from nomad_testkit.events import Progress
from nomad_testkit.examples.login_key import public_line
from nomad_testkit.examples.roles import Roles
from nomad_testkit.files.private import replace_private
from nomad_testkit.interrupts import deferred, termination_raises
from nomad_testkit.operations.health import WITHIN, require_healthy
from nomad_testkit.provision.apply import Context, Plan, apply, key_pair_step
from nomad_testkit.provision.tag_in_use import claim_name, claim_tags, refuse_tags_in_use
from nomad_testkit.provision.terraform.account.first_stage import applied_so_far, may_declare
from nomad_testkit.provision.terraform.account.lookups import explain_failure
from nomad_testkit.provision.terraform.changes.quorum_guard import quorum_risks
from nomad_testkit.provision.terraform.changes.regrouping import (
    UNGROUPED,
    apply_lock,
    groups_by_address,
    named,
    regroup_after_kill,
    reshape,
    run_tags,
    state_so_far,
    unfinished,
)
from nomad_testkit.provision.terraform.changes.rollout_watch import INTERVAL, RolloutWatch
from nomad_testkit.provision.terraform.changes.second_plan import Change, changes_in
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.deploy import guarded_copy, refuse_region, running_again
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.adopted import judge_apply
from nomad_testkit.provision.terraform.guards.auto_join import terraform_tags
from nomad_testkit.provision.terraform.guards.plan import guard_plan, inherit_adopted
from nomad_testkit.provision.terraform.hosts.adoption import adopt, await_tags, find_groups, refuse_older
from nomad_testkit.provision.terraform.hosts.groups import Group, holders
from nomad_testkit.provision.terraform.hosts.login import with_login
from nomad_testkit.provision.terraform.hosts.role_discovery import RoleDiscovery, is_bastion
from nomad_testkit.provision.terraform.messages import Output
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.secrets import FOLDER
from nomad_testkit.provision.terraform.stand_in import (
    report_recorded,
    report_stand_in,
    stand_in_of,
)
from nomad_testkit.provision.terraform.state import Applied, State
from nomad_testkit.provision.terraform.state_bucket import state_kept
from nomad_testkit.provision.terraform.tool import checked
from nomad_testkit.provision.terraform.variables.choices import next_example, next_settings, with_new_image
from nomad_testkit.provision.terraform.variables.values import key_pair_name
from nomad_testkit.provision.terraform.vendor_lookups import fetch_looked_up_images
from nomad_testkit.provision.terraform.workspace import PLAN, STATE, Workspace, apply_plan, saved_plan
from nomad_testkit.redaction import redact
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error, probe_aws
from nomad_testkit.targets.base import as_target
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

logger = logging.getLogger(__name__)

_LOCK_FILE = ".terraform.lock.hcl"
_TEMPLATES = ("aws_launch_template.", "aws_launch_configuration.")
_TOO_FAST = (
    "Servers went before their replacements could vote. If the new ones are sound, give them more time: a longer "
    "instance_warmup, or a launch lifecycle hook"
)


@dataclass(frozen=True)
class Reapplied:
    """What another apply has done to a cluster."""

    changes: Sequence[Change]
    """Its plan, without secrets."""
    replaced: Sequence[Host]
    """The earlier hosts that are gone."""
    launched: Sequence[Host]
    kept: Sequence[Host]
    quorum_lost: Sequence[str] = ()
    """The agents that were seen without a quorum; only `allow_quorum_loss` lets that pass."""

    @property
    def note(self) -> str:
        """Why no host was replaced; empty if one was."""
        if self.replaced:
            return ""
        if not self.changes:
            return "the apply replaced no host: its plan was empty"
        templates = [one.address for one in self.changes if any(kind in one.address for kind in _TEMPLATES)]
        if not templates:
            return "the apply replaced no host: it changed no instance, launch template or launch configuration"
        return (
            f"the apply replaced no host, although it changed {', '.join(templates)}. An auto scaling group replaces "
            "its hosts only with an instance_refresh block, and only if the version of its launch template changes: "
            'use latest_version instead of "$Latest". operations.roll replaces them without one'
        )


def reapply(
    cluster: Cluster,
    variables: Mapping[str, Any] | None = None,
    *,
    ami: str | None = None,
    directory: str | Path | None = None,
    var_files: Sequence[str | Path] = (),
    allow_quorum_loss: bool = False,
    allow_outside: Collection[str] = (),
    provider_version: Mapping[str, str] | None = None,
    within: float = 3600.0,
    progress: Progress = logger.info,
    before_apply: Callable[[], object] | None = None,
    amis: Mapping[str, str] | None = None,
) -> Reapplied:
    """Apply a cluster's Terraform configuration again, and watch until its groups have settled and it is healthy.

    `variables`, `var_files`, `ami` and `directory`, such as the module's next version, change the inputs; all others
    stay those of the last apply. `allow_outside` and `provider_version` add to the settings of these names.
    `before_apply` is called once the plan is accepted, before anything changes.
    `amis` has new AMIs for some roles, by the names of the setting `amis`.

    Raise QuorumAtRisk, before anything changes, if the plan takes down a quorum of servers at once and
    `allow_quorum_loss` is not set; Lacking if Terraform did not deploy the cluster; UsageError for other bad input;
    TerraformError if the plan or the apply fails; and BrokenError, CheckFailed or, after `within` seconds, WaitTimeout.

    >>> assert reapply(nomad_cluster, ami="ami-0123456789abcdef0").replaced  # doctest: +SKIP
    """
    run, target, deadline = Run.find(cluster.run_id), as_target(cluster.target), Deadline.after(within)
    variables = dict(variables or {})
    if ami and variables.get("ami_id", ami) != ami:
        raise UsageError(f"found ami={ami!r} and ami_id={variables['ami_id']!r}; expected only one of them")
    ami = variables.get("ami_id") or ami
    if ami and amis:
        raise UsageError(f"found ami={ami!r} and amis={amis!r}; expected only one of them")

    def say(line: str) -> None:
        progress(redact(line))

    with termination_raises(), _next_folder(run, cluster) as (earlier, scratch):
        settings = next_settings(
            earlier, target, ami=ami, allow_outside=allow_outside, provider_version=provider_version or {}, amis=amis
        )
        folder = Path(directory or earlier.origin).absolute()
        example = next_example(earlier, folder, variables, [Path(file).absolute() for file in var_files], scratch)
        # The next version of a configuration may have dropped one.
        first = tuple(one for one in settings.apply_first if may_declare(Module.read(folder), one))
        settings = replace(settings, apply_first=first)
        if ami:
            example = with_new_image(example, settings, target, besides=variables)
        context = Context(run, public_line(run.key_path), target, run_tags(cluster), settings, say)
        if not target.is_real_account:
            refuse_tags_in_use(terraform_tags(example), target, run.run_id)
        cluster.refresh()
        with step(cluster, f"plan {folder.name}"):
            workspace, needs_key_pair = guarded_copy(
                example,
                checked(earlier.tool),
                replace(context, run=Run(run.run_id, scratch)),
                deadline=deadline,
                progress=logger.debug,
                stand_in=ami or stand_in_of(earlier),
                before_init=lambda copy: _inherit(copy, earlier, lock=directory is None and not provider_version),
            )
            workspace = replace(workspace, secrets=[*workspace.secrets, *earlier.secrets])
            with running_again(workspace, run.run_id, target, context.tags) as runner:
                names = groups_by_address(cluster, state := workspace.state(runner))
                if directory and not target.is_real_account:  # it may look up other images than the earlier one
                    fetch_looked_up_images(workspace, runner, example, context, deadline)
                plan = _plan(workspace, runner, example, context, deadline, first) if first else {}
                is_staged = bool(changes_in(plan, str))
                if not is_staged:
                    plan = _plan(workspace, runner, example, context, deadline)

        def accept(plan: Mapping[str, Any], applied: Sequence[str] = ()) -> list[Change]:
            changes = changes_in(plan, Output(workspace.secrets).hide)
            say(f"the plan of {folder}: {', '.join(f'{one.action} {one.address}' for one in changes) or 'no changes'}")
            if target.is_real_account:
                guard_plan(plan, workspace, example, context, state, applied=applied)
                inherit_adopted(workspace, earlier)
            _guard_quorum(cluster, plan, state, names, say if allow_quorum_loss else None, applied)
            moves = {one.get("previous_address"): one["address"] for one in plan.get("resource_changes", ())}
            names.update({moves[address]: name for address, name in names.items() if address in moves})
            return list(changes)

        changes = accept(plan)
        if before_apply is not None:
            before_apply()
        _claim(example, context, deadline, needs_key_pair=needs_key_pair)
        with RolloutWatch(cluster, lambda: list(named(state, names)), say) as watch:
            watch.groups = lambda: list(named(state_so_far(workspace), names))
            with _taken_over(run, watch, workspace, earlier, example, names):
                with running_again(workspace, run.run_id, target, context.tags) as runner:
                    if plan:
                        with step(cluster, f"apply {folder.name}"), watch.in_background():
                            _apply(workspace, runner, context, deadline)
                            if is_staged and (plan := _plan(workspace, runner, example, context, deadline)):
                                state = workspace.state(runner)
                                changes += accept(plan, first)
                                _apply(workspace, runner, context, deadline)
                    state = workspace.state(runner)
                if directory and not target.is_real_account:
                    report_stand_in(workspace, target, run.run_id, say)
                settle(watch, example, state, names, context, deadline, allow_quorum_loss=allow_quorum_loss)
    now = {host.instance_id for host in cluster.hosts}
    result = Reapplied(
        changes,
        replaced=[host for host in watch.before.values() if host.instance_id not in now],
        launched=[host for host in cluster.hosts if host.instance_id not in watch.before],
        kept=[host for host in cluster.hosts if host.instance_id in watch.before],
        quorum_lost=tuple(watch.quorum_lost),
    )
    if result.note and progress == logger.info:  # nobody reads the progress
        logger.warning("%s", result.note)
    elif result.note:
        say(result.note)
    else:
        say(f"{len(result.replaced)} hosts are gone, {len(result.launched)} are new and {len(result.kept)} were kept")
    return result


def _apply(workspace: Workspace, runner: Runner, context: Context, deadline: Deadline) -> None:
    with state_kept(workspace, context):
        apply_plan(workspace, runner, deadline, context.progress)
    judge_apply(workspace, runner, context.run, context.target, context.progress)


def _plan(
    workspace: Workspace,
    runner: Runner,
    example: TerraformExample,
    context: Context,
    deadline: Deadline,
    targets: Sequence[str] = (),
) -> dict[str, Any]:
    try:
        return saved_plan(workspace, runner, workspace.folder / PLAN, deadline, targets) or {}
    except TerraformError as error:
        if not context.target.is_real_account and runner.failures:
            explain_failure(error, runner, example, context.settings)
        raise


@contextmanager
def _next_folder(run: Run, cluster: Cluster) -> Iterator[tuple[Workspace, Path]]:
    """Yield a run's workspace and a folder for the next one, which is removed unless it has taken over."""
    first = Workspace.load(run.folder)
    if first is None:
        raise Lacking(f"expected a cluster that Terraform or OpenTofu deployed, found {run}")
    if not first.choices:
        raise Lacking(f"expected a run of this release, found {run}, which has not kept the inputs of its apply")
    regroup_after_kill(run, cluster)
    lock = apply_lock(run)
    if not lock.try_acquire():
        raise UsageError(f"another process is applying the configuration of {run}; wait until it has ended")
    try:
        earlier = Workspace.load(run.folder) or first
        if (earlier.directory / f".{STATE}.lock.info").exists():
            raise UsageError(f"the state of {run} is locked, perhaps by the apply of a killed process; try again")
        scratch = Path(tempfile.mkdtemp(prefix="apply-", dir=run.folder / FOLDER))
        try:
            yield earlier, scratch
        except AWS_ERRORS as error:
            raise DeployError(f"{run} could not be applied again: {describe_error(error)}") from error
        finally:
            if not (Workspace.load(run.folder) or earlier).folder.is_relative_to(scratch):
                shutil.rmtree(scratch)
    finally:
        lock.release()


def _inherit(copy: Workspace, earlier: Workspace, *, lock: bool) -> None:
    """Give a copy what a team's checkout has after an apply: the state, the files that it wrote, and the log."""
    for path in {Path(STATE), *earlier.files_written()}:
        if (lock or path.name != _LOCK_FILE) and not (copy.directory / path).exists():
            (copy.directory / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(earlier.directory / path, copy.directory / path)
    shutil.copy(earlier.log, copy.log)


def _guard_quorum(
    cluster: Cluster,
    plan: Mapping[str, Any],
    state: State,
    names: Mapping[str, str],
    warn: Progress | None,
    applied: Sequence[str] = (),
) -> None:
    """Raise QuorumAtRisk for a plan that would lose a quorum; with `warn`, only report it."""
    sizes = {address: _size(cluster, one) for address in names for one in named(state, {address: names[address]})}
    servers = {}
    for agent in cluster.agents:
        groups = Counter(host.instance.group for host in servers_of(cluster, agent))
        servers[agent.title()] = {address: size for address, size in sizes.items() if names[address] in groups}
    risks = "\n".join(quorum_risks(plan, servers))
    if risks and warn is None:
        raise QuorumAtRisk(
            redact(f"{risks}\n{applied_so_far(applied)} To apply it anyway, pass allow_quorum_loss=True")
        )
    if risks and warn:
        warn(f"warning: {risks}")


def _size(cluster: Cluster, group: Group) -> int:
    """Count the running hosts of an instance or an auto scaling group."""
    ids = set(group.instance_ids)
    if group.asg_name:
        answer = (
            as_target(cluster.target)
            .client("autoscaling")
            .describe_auto_scaling_groups(AutoScalingGroupNames=[group.asg_name])
        )
        ids = {member["InstanceId"] for one in answer["AutoScalingGroups"] for member in one["Instances"]}
    return sum(host.instance_id in ids for host in cluster.hosts)


def _claim(example: TerraformExample, context: Context, deadline: Deadline, *, needs_key_pair: bool) -> None:
    """Claim the discovery tags and create the key pair that the earlier applies did not need."""
    run = context.run
    have = {entry.name for entry in run.journal.left()}
    claim_tags([tag for tag in terraform_tags(example) if claim_name(tag) not in have], context, deadline)
    if needs_key_pair and key_pair_name(run.run_id) not in have:
        key_pair = Plan(run.run_id, (key_pair_step(run.run_id, context.public_key, context.tags),))
        apply(key_pair, context.target.client, run.journal, deadline=deadline)


@contextmanager
def _taken_over(
    run: Run,
    watch: RolloutWatch,
    workspace: Workspace,
    earlier: Workspace,
    example: TerraformExample,
    names: Mapping[str, str],
) -> Iterator[None]:
    """Make a workspace the run's; however the block ends, the run's record then has the hosts that exist."""
    cluster = watch.cluster
    with deferred(logger.warning, "recording the apply first"):
        replace_private(unfinished(run), json.dumps(names))
        workspace.succeed(earlier, run.folder)
        reshape(cluster, other_groups=(*cluster.other_groups, UNGROUPED))
        run.amend({**cluster.describe(), "example": example.describe()})
    try:
        yield
    finally:
        with deferred(logger.warning, "tagging the new hosts first"), suppress(TestkitError, *AWS_ERRORS):
            (workspace.folder / PLAN).unlink(missing_ok=True)
            watch.tag(watch.groups())
            cluster.refresh()
            run.amend(cluster.describe())
            unfinished(run).unlink()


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
    cluster.disturbances.touch(cluster.hosts)  # Terraform stops and starts an instance to change it in place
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
