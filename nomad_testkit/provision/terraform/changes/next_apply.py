"""The steps of one more apply of a deployed configuration.

Each apply has its own copy of the configuration. The copy takes over the state only once its plan is accepted, so a
refusal changes nothing, and `down` always finds a copy that has been planned.
"""

import json
import logging
import shutil
import tempfile
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.steps import step
from nomad_testkit.errors import (
    DeployError,
    Lacking,
    QuorumAtRisk,
    TerraformError,
    TestkitError,
    UsageError,
)
from nomad_testkit.events import Progress
from nomad_testkit.examples.login_key import public_line
from nomad_testkit.files.private import replace_private
from nomad_testkit.interrupts import deferred
from nomad_testkit.operations.health import WITHIN, require_healthy
from nomad_testkit.provision.apply import Context, create_key_pair
from nomad_testkit.provision.tag_in_use import claim_name, claim_tags, refuse_tags_in_use
from nomad_testkit.provision.terraform.account.first_stage import applied_so_far, may_declare
from nomad_testkit.provision.terraform.account.lookups import explain_failure
from nomad_testkit.provision.terraform.account.remote_states import answers_of
from nomad_testkit.provision.terraform.account.setup import with_lower_roots
from nomad_testkit.provision.terraform.changes.ignored_changes import stop_ignoring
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
from nomad_testkit.provision.terraform.changes.rollout_watch import RolloutWatch
from nomad_testkit.provision.terraform.changes.second_plan import Change, changes_in
from nomad_testkit.provision.terraform.changes.settling import settle
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.copy.refused import inherit_refused
from nomad_testkit.provision.terraform.deploy import guarded_copy, running_again
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.adopted import judge_apply
from nomad_testkit.provision.terraform.guards.auto_join import terraform_tags
from nomad_testkit.provision.terraform.guards.plan import guard_plan, inherit_adopted
from nomad_testkit.provision.terraform.hosts.groups import Group
from nomad_testkit.provision.terraform.inbound.files import Replacement
from nomad_testkit.provision.terraform.inbound.narrowing import narrowed_plan, record_narrowed
from nomad_testkit.provision.terraform.messages import Output
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.secrets import FOLDER
from nomad_testkit.provision.terraform.stand_in import (
    report_stand_in,
    stand_in_of,
)
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.provision.terraform.state_bucket import state_kept
from nomad_testkit.provision.terraform.stored import NOTE
from nomad_testkit.provision.terraform.tool import LOCK_FILE, checked
from nomad_testkit.provision.terraform.variables.choices import next_example, next_settings, with_new_image
from nomad_testkit.provision.terraform.vendor_lookups import fetch_looked_up_images
from nomad_testkit.provision.terraform.workspace import PLAN, STATE, Workspace, apply_plan, saved_plan
from nomad_testkit.redaction import redact
from nomad_testkit.runs.run import Run
from nomad_testkit.settings.root_lines import RootLine
from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error
from nomad_testkit.targets.aws.scaling_groups import find_scaling_group
from nomad_testkit.targets.base import as_target, is_real_account
from nomad_testkit.wait import Deadline

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class NextInputs:
    """What differs from the last apply; see `reapply`."""

    variables: Mapping[str, Any] = field(repr=False)
    ami: str | None
    amis: Mapping[str, str] | None
    directory: str | Path | None
    var_files: Sequence[str | Path] = ()
    allow_outside: Collection[str] = ()
    provider_version: Mapping[str, str] = field(default_factory=dict)
    is_whole: bool = False
    """Whether its var files and providers' versions replace those of the last apply, instead of adding to them."""
    remote_states: tuple[RootLine, ...] = ()
    """The lower roots of the next version, which are applied first; without them, the earlier answers stay."""


@contextmanager
def next_apply_of(cluster: Cluster, inputs: NextInputs, within: float, progress: Progress) -> Iterator[NextApply]:
    """Yield an apply whose copy is ready to be planned. The caller handles signals. Raise as `reapply`."""
    cluster.changes.before_change()
    run, target, ami = Run.find(cluster.run_id), as_target(cluster.target), inputs.ami
    deadline = Deadline.after(within)
    with _next_folder(run, cluster) as (earlier, scratch):
        settings = next_settings(
            earlier,
            target,
            ami=ami,
            allow_outside=inputs.allow_outside,
            provider_version=inputs.provider_version,
            amis=inputs.amis,
        )
        if inputs.is_whole:
            settings = replace(settings, provider_version=inputs.provider_version)
        if inputs.remote_states:
            settings = replace(settings, remote_states=inputs.remote_states)
        folder = Path(inputs.directory or earlier.origin).absolute()
        var_files = [Path(file).absolute() for file in inputs.var_files]
        example = next_example(earlier, folder, inputs.variables, var_files, scratch, only_these_files=inputs.is_whole)
        settings = replace(settings, apply_first=_still_declared(settings.apply_first, folder))
        if ami:
            example = with_new_image(example, settings, target, besides=inputs.variables)
        context = Context(run, public_line(run.key_path), target, run_tags(cluster), settings, progress)
        if not is_real_account(target):
            refuse_tags_in_use(terraform_tags(example), target, run.run_id)
            example = replace(example, answers=answers_of(earlier))
            if inputs.remote_states:
                below = replace(settings, var=earlier.choices.get("var", {}), terraform=earlier.tool)
                example = with_lower_roots(example, replace(context, settings=below), deadline, logger.debug)
        cluster.refresh()
        next_apply = NextApply(cluster, earlier, example, folder, context, deadline, bool(inputs.directory))
        next_apply.copy(scratch, ami=ami, keep_providers=inputs.directory is None and not inputs.provider_version)
        yield next_apply


def _still_declared(addresses: Sequence[str], folder: Path) -> tuple[str, ...]:
    """Leave out the addresses that the next version of a configuration has dropped."""
    return tuple(address for address in addresses if may_declare(Module.read(folder), address))


@dataclass
class NextApply:
    """The steps of one apply, in this order: `copy`, `first_plan`, `accept` and `apply`."""

    cluster: Cluster
    earlier: Workspace
    example: TerraformExample
    folder: Path
    context: Context
    deadline: Deadline
    is_next_version: bool
    """Whether the configuration comes from another directory than that of the last apply."""
    allow_quorum_loss: bool = False
    on_plan: Callable[[Mapping[str, Any]], object] = lambda plan: None
    """Gets each plan that is to be accepted, that of a second stage too."""
    changes: list[Change] = field(default_factory=list)
    """Those of the plans that were accepted."""
    watch: RolloutWatch | None = None
    """That of its apply, also if that has failed."""
    state: State = field(init=False)
    """The state that was planned against."""
    _workspace: Workspace = field(init=False)
    _needs_key_pair: bool = False
    _names: dict[str, str] = field(default_factory=dict)
    """The name of each group, by its address in the configuration."""
    _replacements: Sequence[Replacement] = ()
    """How the inbound rules of the last plan were narrowed."""
    _is_staged: bool = False
    """Whether the first plan has only the resources of the setting `apply_first`, so that a second one follows."""

    def copy(self, scratch: Path, *, ami: str | None, keep_providers: bool) -> None:
        """Copy the configuration into `scratch`, with the state of the last apply."""
        workspace, self._needs_key_pair = guarded_copy(
            self.example,
            checked(self.earlier.tool),
            replace(self.context, run=Run(self.context.run.run_id, scratch)),
            deadline=self.deadline,
            progress=logger.debug,
            stand_in=ami or stand_in_of(self.earlier),
            before_init=lambda copy: _inherit(copy, self.earlier, lock=keep_providers),
            key_path=self.context.run.key_path,
        )
        self._workspace = replace(workspace, secrets=[*workspace.secrets, *self.earlier.secrets])

    def first_plan(self, *options: str, in_stages: bool = True) -> dict[str, Any]:
        """Plan the resources that have to be applied first or, if none of them changes, all resources."""
        with step(self.cluster, f"plan {self.folder.name}"), self._runner() as runner:
            self.state = self._workspace.state(runner)
            self._names = groups_by_address(self.cluster, self.state)
            if self._may_look_up_other_images:
                fetch_looked_up_images(self._workspace, runner, self.example, self.context, self.deadline)
            if in_stages and (first := self.context.settings.apply_first):
                plan = self._plan(runner, first)
                self._is_staged = bool(changes_in(plan, str))
                if self._is_staged:
                    return plan
            return self._plan(runner, options=options)

    def plan_ignoring_nothing(self) -> dict[str, Any]:
        """Plan as if no group or template had `ignore_changes`. The copy must not be applied afterwards."""
        stop_ignoring(self._workspace)
        return self.first_plan("-refresh=false", in_stages=False)

    @property
    def servers(self) -> dict[str, dict[str, int]]:
        """The numbers of running servers in `state`, by product and resource."""
        sizes = {}
        for address, name in self._names.items():
            for group in named(self.state, {address: name}):
                sizes[address] = _size(self.cluster, group)
        servers = {}
        for agent in self.cluster.agents:
            groups = {host.instance.group for host in servers_of(self.cluster, agent)}
            servers[agent.title()] = {
                address: size for address, size in sizes.items() if self._names[address] in groups
            }
        return servers

    def accept(self, plan: Mapping[str, Any], applied: Sequence[str] = ()) -> None:
        """Report a plan, and raise if a guard refuses it; `applied` are the resources of an earlier stage."""
        changes = changes_in(plan, Output(self._workspace.secrets).hide)
        listed = ", ".join(f"{change.action} {change.address}" for change in changes)
        self.context.progress(f"the plan of {self.folder}: {listed or 'no changes'}")
        if is_real_account(self.context.target):
            guard_plan(
                plan,
                self._workspace,
                self.example,
                self.context,
                self.state,
                applied=applied,
                replacements=self._replacements,
            )
            inherit_adopted(self._workspace, self.earlier)
        self.on_plan(plan)
        self._guard_quorum(plan, applied)
        self._follow_moves(plan)
        self.changes += changes

    def apply(
        self, plan: Mapping[str, Any], *, settles: bool = True, then: Callable[[], object] = bool
    ) -> RolloutWatch:
        """Apply an accepted plan, wait until the cluster has settled, and return the watch that has seen it change.

        `then` is called once the new hosts have started their agents, before the cluster has to be healthy.
        """
        context, workspace, names = self.context, self._workspace, self._names
        self._claim()
        with RolloutWatch(self.cluster, lambda: list(named(self.state, names)), context.progress) as watch:
            self.watch = watch
            watch.groups = lambda: list(named(state_so_far(workspace), names))
            with self._taken_over(watch):
                with self._runner() as runner:
                    if plan:
                        with step(self.cluster, f"apply {self.folder.name}"), watch.in_background():
                            self._apply_stages(runner)
                    state = workspace.state(runner)
                record_narrowed(context.run, self._replacements, state)
                if self._may_look_up_other_images:
                    report_stand_in(workspace, context.target, context.run.run_id, context.progress)
                if not settles:
                    return watch
                settle(
                    watch, self.example, state, names, context, self.deadline, allow_quorum_loss=self.allow_quorum_loss
                )
                then()
                require_healthy(self.cluster, within=self.deadline.child(WITHIN).remaining())
        return watch

    @property
    def _may_look_up_other_images(self) -> bool:
        """Whether the embedded EC2 may have to provide images that the earlier version did not look up."""
        return self.is_next_version and not is_real_account(self.context.target)

    def _runner(self) -> AbstractContextManager[Runner]:
        return running_again(self._workspace, self.context.run.run_id, self.context.target, self.context.tags)

    def _claim(self) -> None:
        """Claim the discovery tags and create the key pair that the earlier applies did not need."""
        have = {entry.name for entry in self.context.run.journal.left()}
        new_tags = [tag for tag in terraform_tags(self.example) if claim_name(tag) not in have]
        claim_tags(new_tags, self.context, self.deadline)
        if self._needs_key_pair:
            create_key_pair(self.context, self.deadline)

    @contextmanager
    def _taken_over(self, watch: RolloutWatch) -> Iterator[None]:
        """Make the copy the run's workspace; however the block ends, the run's record has the hosts that exist."""
        cluster, run, workspace = self.cluster, self.context.run, self._workspace
        with deferred(logger.warning, "recording the apply first"):
            replace_private(unfinished(run), json.dumps(self._names))
            workspace.succeed(self.earlier, run.folder)
            reshape(cluster, other_groups=(*cluster.other_groups, UNGROUPED))
            run.amend({**cluster.describe(), "example": self.example.describe()})
        try:
            yield
        finally:
            with deferred(logger.warning, "tagging the new hosts first"), suppress(TestkitError, *AWS_ERRORS):
                (workspace.folder / PLAN).unlink(missing_ok=True)
                watch.tag(watch.groups())
                cluster.refresh()
                run.amend(cluster.describe())
                unfinished(run).unlink()

    def _plan(self, runner: Runner, targets: Sequence[str] = (), options: Sequence[str] = ()) -> dict[str, Any]:
        workspace = self._workspace
        planning = partial(saved_plan, workspace, runner, workspace.folder / PLAN, self.deadline, targets, options)
        try:
            plan, self._replacements = narrowed_plan(workspace, self.context, planning)
        except TerraformError as error:
            if not is_real_account(self.context.target) and runner.failures:
                explain_failure(error, runner, self.example, self.context.settings)
            raise
        return plan

    def _apply_stages(self, runner: Runner) -> None:
        self._apply_saved_plan(runner)
        if not self._is_staged:
            return
        if rest := self._plan(runner):
            self.state = self._workspace.state(runner)
            self.accept(rest, applied=self.context.settings.apply_first)
            self._apply_saved_plan(runner)

    def _apply_saved_plan(self, runner: Runner) -> None:
        with state_kept(self._workspace, self.context):
            apply_plan(self._workspace, runner, self.deadline, self.context.progress)
        judge_apply(self._workspace, runner, self.context.run, self.context.target, self.context.progress)

    def _guard_quorum(self, plan: Mapping[str, Any], applied: Sequence[str]) -> None:
        """Raise QuorumAtRisk for a plan that would lose a quorum, or only warn if that is allowed."""
        risks = "\n".join(quorum_risks(plan, self.servers))
        if not risks:
            return
        if not self.allow_quorum_loss:
            remedy = "To apply it anyway, pass allow_quorum_loss=True"
            raise QuorumAtRisk(redact(f"{risks}\n{applied_so_far(applied)} {remedy}"))
        self.context.progress(f"warning: {risks}")

    def _follow_moves(self, plan: Mapping[str, Any]) -> None:
        """Keep the name of a group whose address changes, as by a `moved` block."""
        changes = [*plan.get("resource_changes", ()), *plan.get("resource_drift", ())]
        moves = {change.get("previous_address"): change["address"] for change in changes}
        for address, name in list(self._names.items()):
            if address in moves:
                self._names[moves[address]] = name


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
        is_inherited = path.name != NOTE and (lock or path.name != LOCK_FILE)
        if is_inherited and not (copy.directory / path).exists():
            (copy.directory / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(earlier.directory / path, copy.directory / path)
    shutil.copy(earlier.log, copy.log)
    inherit_refused(copy, earlier)


def _size(cluster: Cluster, group: Group) -> int:
    """Count the running hosts of an instance or an auto scaling group."""
    ids = set(group.instance_ids)
    if group.asg_name:
        facts = find_scaling_group(as_target(cluster.target).client("autoscaling"), group.asg_name) or {}
        ids = {member["InstanceId"] for member in facts.get("Instances", ())}
    return sum(host.instance_id in ids for host in cluster.hosts)
