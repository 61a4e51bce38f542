"""Deploy with Terraform or OpenTofu: apply the configuration, tag its hosts, and destroy them from its state.

The testkit finds a cluster's hosts by the run's tags. A user's configuration does not set them, so the hosts in its
state are tagged once they exist.
"""

import logging
import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

from nomad_testkit import substitutions
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import DeployError, SettingsError, TeardownError, TerraformError, TestkitError, near_miss
from nomad_testkit.events import Progress
from nomad_testkit.examples.roles import Roles
from nomad_testkit.files.private import replace_private
from nomad_testkit.provision.apply import Context, create_key_pair
from nomad_testkit.provision.terraform.account.first_stage import refuse_unplanned
from nomad_testkit.provision.terraform.account.lookups import explain_failure
from nomad_testkit.provision.terraform.account.remote_states import answer_remote_states
from nomad_testkit.provision.terraform.account.zones import provide_zones
from nomad_testkit.provision.terraform.ami_sets.giving import give_amis
from nomad_testkit.provision.terraform.config.cluster_outputs import ROLES
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.config.roles import is_bastion, named_by_setting
from nomad_testkit.provision.terraform.copy.home_keys import give_home_keys
from nomad_testkit.provision.terraform.copy.nested_calls import pin_nested_calls
from nomad_testkit.provision.terraform.copy.old_versions import lift_old_versions
from nomad_testkit.provision.terraform.copy.refused import leave_out_refused, without_refused
from nomad_testkit.provision.terraform.copy.sizes import Sizes
from nomad_testkit.provision.terraform.environment import environment, ignored_values
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.account import guard_account
from nomad_testkit.provision.terraform.guards.adopted import judge_apply, own_part, release
from nomad_testkit.provision.terraform.guards.plan import guard_plan, lift_prevent_destroy
from nomad_testkit.provision.terraform.guards.preflight import notices, refuse
from nomad_testkit.provision.terraform.guards.proxy import guard_proxy
from nomad_testkit.provision.terraform.guards.tags import ignore_run_tags
from nomad_testkit.provision.terraform.hosts.adoption import (
    adopt,
    await_tags,
    find_groups,
    nameable_hosts,
    refuse_older,
)
from nomad_testkit.provision.terraform.hosts.groups import Group
from nomad_testkit.provision.terraform.inbound.files import remove_files
from nomad_testkit.provision.terraform.inbound.narrowing import narrowed_plan, record_narrowed
from nomad_testkit.provision.terraform.job_stand_ins import stand_in_for_jobs, stand_in_line
from nomad_testkit.provision.terraform.overrides import write_override
from nomad_testkit.provision.terraform.planned import strings_in
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.secrets import FOLDER
from nomad_testkit.provision.terraform.stand_in import (
    choose_stand_in,
    refuse_unused_image,
    report_recorded,
    report_stand_in,
    stand_in_variables,
)
from nomad_testkit.provision.terraform.state import Applied, State
from nomad_testkit.provision.terraform.state_bucket import delete_state, state_kept
from nomad_testkit.provision.terraform.stored import Inputs
from nomad_testkit.provision.terraform.tool import LOCK_FILE, Tool, checked, find_tool
from nomad_testkit.provision.terraform.variables import inputs
from nomad_testkit.provision.terraform.variables.choices import choices_of
from nomad_testkit.provision.terraform.variables.values import Values, key_pair_name
from nomad_testkit.provision.terraform.vendor_lookups import fetch_looked_up_images
from nomad_testkit.provision.terraform.versions import drop_verified_hashes, pin_versions
from nomad_testkit.provision.terraform.workspace import PLAN, STATE, Workspace, apply_plan, saved_plan
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import GROUP_TAG, RUN_TAG
from nomad_testkit.targets.aws.errors import AWS_ERRORS
from nomad_testkit.targets.aws.scaling_groups import all_scaling_groups
from nomad_testkit.targets.base import Target, find_instances, instances, is_real_account
from nomad_testkit.wait import Deadline

DESTROY_SECONDS = 1800.0
"""For a destroy: an auto scaling group alone may take ten minutes on AWS."""
KIND = "Terraform state"
"""The kind of Terraform's entry in a run's journal."""
logger = logging.getLogger(__name__)

_ACCOUNTED_FOR = {GROUP_TAG, "aws:autoscaling:groupName"}
"""Tags of the hosts of a finished apply, and of those that their auto scaling group terminates."""


def apply_terraform(
    example: TerraformExample,
    context: Context,
    *,
    deadline: Deadline,
    progress: Progress,
    on_failure: Callable[[State], None] = lambda state: None,
) -> Applied:
    """Apply a copy of a configuration in the run's folder, and tag its groups with the run's tags.

    The setting `terraform` names the program, by default one in PATH; `progress` gets its output.
    `on_failure` gets the state of an apply that has failed.

    Raise PreflightError if no suitable program is found, ExampleError if it rejects the configuration or if the plan
    is not safe in an AWS account, TerraformError if the apply fails, and DeployError if it has no hosts or has taken
    over an existing resource. What was created so far is in the state: `destroy_terraform` destroys it.
    """
    run, target, tags = context.run, context.target, context.tags
    started = datetime.now(UTC)
    tool = find_tool(context.settings.terraform, example.folder)
    context.progress(f"applying {example.folder} with {tool}" + (f", {tool.why}" if tool.why else ""))
    for name in ignored_values(os.environ):
        context.progress(f"{name} is ignored, with its -var and -var-file; use a *.auto.tfvars file or --nomad-var")

    workspace, needs_key_pair = guarded_copy(example, tool, context, deadline=deadline, progress=progress)
    before = nameable_hosts(example, target)
    with running_again(workspace, run.run_id, target, tags, tool) as runner:
        if needs_key_pair:
            create_key_pair(context, deadline)
        try:
            _apply_stages(workspace, runner, example, context, deadline, progress)
        except TerraformError as error:
            if not is_real_account(target) and not deadline.passed:
                explain_failure(error, runner, example, replace(context.settings, region=target.region))
            if deadline.passed:
                error.add_note("The setting timeout (--nomad-timeout) gives a deployment more time.")
            try:
                on_failure(own_part(workspace.state(runner), run))
            except Exception as second:  # it must not hide the failure
                logger.warning("the hosts of the failed apply cannot be reached: %s", second)
            raise
        state = workspace.state(runner)
    report_recorded(state, target, context.progress)
    outputs = state.public_outputs
    refuse_region(example, outputs, target)
    own = own_part(state, run)
    groups = find_groups(example, own)
    refuse_older(groups, own, target, started, before)
    refuse_unused_image(state, context)
    others = _others(groups, context)
    hosts = adopt(groups, run_id=run.run_id, target=target, tags=tags, deadline=deadline)
    await_tags(groups, run_id=run.run_id, target=target, deadline=deadline)
    if others := tuple(dict.fromkeys([*others, *_unrelated(example, context)])):
        context.progress(f"not part of the cluster: {', '.join(others)}")
    port = str(example.variables.get("ssh_port", ""))
    return Applied(
        example,
        outputs,
        hosts={group: count for group, count in hosts.items() if group not in others},
        ssh_ports=dict.fromkeys(hosts, int(port)) if port.isascii() and port.isdigit() else {},
        hints=Roles(**{role: (hint.group,) for role, hint in example.group_outputs.items()}),
        divisible=tuple(group.name for group in groups if group.instance_ids),
        others=others,
        state=state,
    )


def _apply_stages(
    workspace: Workspace,
    runner: Runner,
    example: TerraformExample,
    context: Context,
    deadline: Deadline,
    progress: Progress,
) -> None:
    """Apply the addresses of the setting `apply_first`, if it has any, and then everything."""
    run, target, first = context.run, context.target, context.settings.apply_first
    in_account = is_real_account(target)  # which may hold what the configuration describes
    try:
        if not in_account:
            fetch_looked_up_images(workspace, runner, example, context, deadline)
        for number, targets in enumerate([first, ()] if first else [()]):
            if targets:
                context.progress(f"applying {', '.join(targets)} first")
            if targets or in_account:
                planning = partial(saved_plan, workspace, runner, workspace.folder / PLAN, deadline, targets)
                plan, replacements = narrowed_plan(workspace, context, planning)
                if targets:
                    refuse_unplanned(plan, context.settings)
                if in_account:
                    state, applied = workspace.state(runner), first if number else ()
                    guard_plan(plan, workspace, example, context, state, applied=applied, replacements=replacements)
            if not number:
                run.journal.record(KIND, str(workspace.directory), tool=str(runner.tool.path))
            if targets or in_account:
                with state_kept(workspace, context):
                    apply_plan(workspace, runner, deadline, progress)
                record_narrowed(run, replacements, workspace.state(runner))
                judge_apply(workspace, runner, run, target, context.progress)
            else:
                whole = partial(workspace.apply, runner, deadline=deadline, progress=progress)
                without_refused(whole, workspace, runner, example.variables, context.progress)
    finally:
        if not in_account:
            report_stand_in(workspace, target, run.run_id, context.progress)


def guarded_copy(
    example: TerraformExample,
    tool: Tool,
    context: Context,
    *,
    deadline: Deadline,
    progress: Progress,
    stand_in: str = "",
    before_init: Callable[[Workspace], None] = lambda workspace: None,
    key_path: Path | None = None,
) -> tuple[Workspace, bool]:
    """Return a copy that is ready to apply, with all guards, and whether it needs the run's key pair.

    Its `nomad_job` resources are only rendered, unless the settings allow Nomad's provider. `key_path` is the
    run's private key, if the context has another folder than the run's.
    Raise ExampleError or SettingsError for what the user has to set, and DeployError for an unknown AMI.
    """
    run_id, target = context.run.run_id, context.target
    # Tests that were written with this consent expect the jobs to run.
    submits_jobs = "nomad" in (context.settings.allow_outside or ())

    def init(workspace: Workspace) -> None:
        before_init(workspace)
        # It only downloads, perhaps from a bucket: the backend is local, and no provider is configured yet.
        with target.in_place_of_aws() if is_real_account(target) else nullcontext({}) as credentials:
            runner = _runner(workspace, tool, run_id, target, context.tags, **credentials)
            pin_nested_calls(workspace, runner, deadline)
            for line in lift_old_versions(workspace, runner, deadline):
                substitutions.state(line, context.progress)
            if not submits_jobs and (jobs := stand_in_for_jobs(workspace, runner, deadline)):
                substitutions.state(stand_in_line(jobs), context.progress)
            workspace.prepare(runner, deadline=deadline, progress=progress)

    workspace, needs_key_pair = prepare(example, tool, context, init)
    choose_stand_in(workspace, example, target, run_id, stand_in)
    changes = give_home_keys(workspace, example.variables, key_path or context.run.key_path)
    if not is_real_account(target):
        changes += leave_out_refused(workspace, example.variables).substitutions()
    for line in changes:
        substitutions.state(line, context.progress)
    if is_real_account(target):  # an account of the user, and maybe one of several
        guard_account(workspace.directory, target.client("sts").get_caller_identity()["Account"])
        ignore_run_tags(workspace.directory, {RUN_TAG: run_id, **context.tags})
    else:
        for name in guard_proxy(workspace.directory):
            line = f"the embedded EC2's owner stands in for the role that the provider {name} assumes"
            substitutions.state(line, context.progress)
        ignore_run_tags(workspace.directory)
        drop_verified_hashes(workspace.directory)  # on AWS, `down` may install the providers anew on another machine
    return workspace, needs_key_pair


def destroy_terraform(run: Run, *, target: Target, progress: Progress, down: str = "") -> list[str]:
    """Destroy what was applied in a run's folder, prove that its state is empty, and return what was destroyed.

    What the run has only adopted is dropped from the state first. `down` is the run whose teardown this is, if that
    is another one. Raise TeardownError, with how to try again, if something is left, and PreflightError if the program
    is gone.
    """
    workspace = Workspace.load(run.folder)
    if workspace is None:
        return []
    try:
        tool = checked(workspace.tool)
    except TestkitError:  # the program that wrote the state is gone, so another has to do
        tool = find_tool(None, workspace.directory)
    if not is_real_account(target) and made_by_terraform(run.folder):  # earlier releases applied it without the guard
        guard_proxy(workspace.directory)
    remove_files(workspace)  # another machine may download the modules anew, without their part of these
    with running_again(workspace, run.run_id, target, {}, tool) as runner:
        deadline = Deadline.after(DESTROY_SECONDS)
        if (workspace.directory / STATE).exists() and run.description().get("restored"):
            workspace.prepare(runner, deadline=deadline, progress=progress)
        remedy = f"Run `python -m nomad_testkit down {down or run.run_id}` again once the cause is removed."
        workspace.take_back_forgotten(run.folder / FOLDER, runner, deadline=deadline, progress=progress)
        still_tagged = release(workspace, runner, run, target, deadline)
        lift_prevent_destroy(workspace)
        strays = [] if still_tagged else terminate_strays(workspace, runner, target, run.run_id)
        _end_attachments(workspace, runner, target)
        gone = workspace.destroy(
            runner,
            remedy=remedy,
            embedded=not is_real_account(target),
            deadline=deadline,
            progress=progress,
        )
    if still_tagged:  # the run and its bucket stay, so that every sweep knows what to spare
        lines = "".join(f"\n  - {line}" for line in still_tagged)
        raise TeardownError(f"the run's tags cannot be removed from what it has only adopted:{lines}\n{remedy}")
    if any(entry.kind == KIND for entry in run.journal.left()):
        run.journal.destroyed(KIND, str(workspace.directory))
    return [*strays, *(f"{address} of {tool.product}" for address in gone), *delete_state(run, target)]


@contextmanager
def running_again(
    workspace: Workspace, run_id: str, target: Target, tags: Mapping[str, str], tool: Tool | None = None
) -> Iterator[Runner]:
    """Yield a workspace's runner, in any process; meanwhile, requests for AWS's own endpoints go to the target.

    By default it runs the program of the apply. Raise PreflightError if that is gone.
    """
    tool = tool or checked(workspace.tool)
    with target.in_place_of_aws() as routing:
        yield _runner(workspace, tool, run_id, target, tags, **routing)


def made_by_terraform(folder: Path) -> bool:
    """Return whether something was applied in a run's `folder`."""
    return (workspace := Workspace.load(folder)) is not None and (workspace.directory / STATE).exists()


def _runner(
    workspace: Workspace, tool: Tool, run_id: str, target: Target, tags: Mapping[str, str], /, **routing: str
) -> Runner:
    variables = environment(
        os.environ,
        variables=workspace.variables,
        tags={RUN_TAG: run_id, **tags},
        plugins=Cache().root / "terraform-plugins",
        region=target.region,
        endpoint_url=target.endpoint_url,
        credentials=target.credentials,
    )
    variables |= stand_in_variables(workspace, run_id, os.environ)
    return Runner(tool, workspace.directory, {**variables, **routing}, workspace.log, workspace.secrets)


def _others(groups: Sequence[Group], context: Context) -> tuple[str, ...]:
    """List the groups that nobody needs to look at. Raise SettingsError if the setting names an unknown one."""
    names = [group.name for group in groups]
    by_address = {group.address: group.name for group in groups if group.address}
    others = set(filter(is_bastion, names))
    for name in context.settings.other_hosts or ():
        # A group gets another short name when a similar one is added.
        meant = {name} if name in names else {by_address[one] for one in named_by_setting(by_address, [name])}
        if not meant:
            source = context.settings.source("other_hosts")
            raise SettingsError(f"{source}: found {name!r}, expected one of the groups {', '.join(names)}")
        others |= meant
    return tuple(name for name in names if name in others)


def _unrelated(example: TerraformExample, context: Context) -> list[str]:
    """List the groups of another image beside those that outputs name for every role, such as a NAT instance."""
    if len(example.group_outputs) < len(ROLES):
        return []
    named = {hint.group for hint in example.group_outputs.values()}
    hosts = instances(context.target.client, context.run.run_id)
    images = {host.image_id for host in hosts if host.group in named}
    related = {host.group for host in hosts if host.image_id in images or re.search("nomad|consul|client", host.group)}
    return [host.group for host in hosts if images and host.group and host.group not in related]


def refuse_region(example: TerraformExample, outputs: Mapping[str, Any], target: Target) -> None:
    """Raise DeployError if the outputs name another region than the target's."""
    if outputs.get("aws_region", target.region) != target.region:
        raise DeployError(
            f"{example.folder}: the output aws_region is {outputs['aws_region']!r}; expected {target.region!r}, the "
            "region of the target; choose it with --nomad-region"
        )


def prepare(
    example: TerraformExample, tool: Tool, context: Context, init: Callable[[Workspace], None]
) -> tuple[Workspace, bool]:
    """Copy a configuration, let `init` install what it needs, and give its variables the run's values.

    Return the copy, and whether a variable names the run's key pair, which the caller has to create.
    Raise ExampleError or SettingsError for what the user has to set, and DeployError for an unknown AMI.
    """
    run_id, target, settings = context.run.run_id, context.target, context.settings
    values = Values(example, Module.read(example.folder), settings, embedded=not is_real_account(target))
    refuse(values, target.region)
    if values.embedded and values.chosen_image:
        target.image(example)  # its error says more than the provider's
    suggested = values.suggested(run_id, target)
    declared = example.configuration.variables
    # Terraform would take TF_VAR_… for a string.
    lists = {name: one for name, one in suggested.items() if isinstance(one, list) and not declared[name].type}
    given = {name: one for name, one in lists.items() if name not in example.assigned} | dict(example.given)
    workspace = Workspace.create(
        context.run.folder,
        example.configuration,
        tool,
        suggested=suggested,
        given=given,
        environ=os.environ,
        choices=choices_of(example, settings),
    )
    choose_versions(workspace.directory, values)
    for name, version in settings.provider_version.items():
        line = f"version {version} of the provider {name} stands in for what {example.folder.name} requires"
        substitutions.state(line, context.progress)
    init(workspace)
    values = replace(values, root=workspace.modules())
    refuse(values, target.region)
    if values.embedded:
        answer_remote_states(workspace, values.root, settings, example.answers)
    for notice in notices(values, target.region):
        context.progress(notice)
    key_pairs = values.key_pairs(run_id, target)
    image = f"the image under test, {values.chosen_image or target.own_image},"
    chosen = {
        image: values.images(target),
        f"the target's region, {target.region},": values.regions(target.region),
        "the run's key pair": key_pairs,
        "the target's network": values.network(target),
    }
    for what, variables in chosen.items():
        given |= variables
        if what == image and settings.amis:  # `give_amis` replaces these, and says so
            continue
        if told := [name + (" (instead of your value)" if name in example.assigned else "") for name in variables]:
            context.progress(f"{what} goes into the variable{'s' if len(told) > 1 else ''} {', '.join(told)}")
        if what != image and (replaced := [name for name in variables if example.variables.get(name)]):
            substitutions.record([f"{what} stands in for the value of {', '.join(replaced)} in {example.folder.name}"])
    if settings.aws_vpc and is_real_account(target) and not chosen["the target's network"]:
        context.progress(
            f"{settings.source('aws_vpc')} does not reach {example.folder.name}, which chooses its own network: it has "
            "no required variable without a value for a VPC or subnets"
        )
    if settings.source_required and not values.chosen_image and chosen[image]:
        names = ", ".join(chosen[image])
        line = f"the kit's Debian 12 with Consul and Nomad stands in for the AMI in {names}"
        substitutions.record([substitutions.of_stand_in(line)])
    given |= _resize(workspace, values, given, context)
    _replace_network(workspace, values, context)
    for line in provide_zones(values, target):
        substitutions.state(line, context.progress)
    if settings.amis:
        given = give_amis(values, given, workspace.folder, target, context.progress)
    workspace.give({name: value for name, value in given.items() if name in declared})
    _override_images(workspace, values, context)
    is_own = "ssh_key_name" in inputs.variables_of(inputs.uses(values.root, inputs.OWN_KEY_PAIR))
    by_name = suggested.get("ssh_key_name") == key_pair_name(run_id) and not example.given.get("ssh_key_name")
    return workspace, bool(key_pairs) or (by_name and not is_own)


def choose_versions(directory: Path, values: Values) -> None:
    """Put the versions of the setting `provider_version` in place of the root module's constraints."""
    settings, root = values.settings, values.root
    known = sorted({name for module in root.walk() for name in module.provider_names()})
    remote = any(module.absent_calls() for module in root.walk())
    required = {}
    for name, version in settings.provider_version.items():
        if name not in known and not remote and not any(module.unread for module in root.walk()):
            source = settings.source(f"provider_version {name}")
            raise SettingsError(
                f"{source}: found {name}, which the configuration does not use; {near_miss(name, known)}"
            )
        user = next((module for module in root.walk() if name in module.provider_names()), root)
        required[name] = {"source": user.provider_source(name), "version": version}
    if required:
        write_override(directory, "versions", {"terraform": {"required_providers": required}})
        (directory / LOCK_FILE).unlink(missing_ok=True)  # it would insist on other versions
    if stored := Inputs.read(directory):
        pin_versions(directory, stored.versions)


def _resize(workspace: Workspace, values: Values, given: Mapping[str, Any], context: Context) -> dict[str, Any]:
    """Give the copy the sizes of the settings, and return the variables that change for that."""
    # One object may hold both a size and an AMI.
    example = replace(values.example, variables={**values.example.variables, **given})
    sizes = Sizes.find(example, values.root, workspace.folder)
    sizes.write(workspace.folder)
    for line in sizes.substitutions:
        substitutions.state(line, context.progress)
    return sizes.variables


def _replace_network(workspace: Workspace, values: Values, context: Context) -> None:
    """Replace the VPC and subnet ids that are written into the copy; no override file reaches a part of a value."""
    if not (ids := values.literal_network(context.target)):
        return
    quoted = re.compile(f'(?<=")({"|".join(map(re.escape, ids))})(?=")')
    for folder in {module.folder.resolve() for module in values.root.walk()}:
        for file in source_files(folder) if workspace.contains(folder) else ():
            text, count = quoted.subn(lambda match: ids[match[1]], file.read_text(errors="replace"))
            if count:
                replace_private(file, text)
    pairs = ", ".join(f"{new} for {old}" for old, new in ids.items())
    substitutions.state(
        f"the target's network stands in for ids in {values.example.folder.name}: {pairs}", context.progress
    )


def write_image(workspace: Workspace, values: Values, image: str | None) -> list[str]:
    """Give an image to the arguments that have a literal id or a lookup instead of a variable, and list them."""
    places = []
    folders: dict[Path, dict[str, dict[str, Any]]] = {}
    for use in values.without_image_variable():
        if workspace.contains(use.module.folder):
            type_, name = use.block.labels
            folders.setdefault(use.module.folder, {}).setdefault(type_, {})[name] = {use.argument: image}
            places.append(f"{use.address}.{use.argument}")
    for folder, resources in folders.items():
        write_override(folder, "image", {"resource": resources})
    return places


def _override_images(workspace: Workspace, values: Values, context: Context) -> None:
    for place in write_image(workspace, values, values.chosen_image):
        context.progress(f"the image under test, {values.chosen_image}, goes into {place}")


def terminate_strays(workspace: Workspace, runner: Runner, target: Target, run_id: str) -> list[str]:
    """Terminate the run's instances that are neither in the state nor in a group, and return their descriptions.

    A killed provider leaves them, and `destroy` would retry the deletion of their security groups and subnets until its
    time-out. Never raise: `destroy` and the sweep report what is left.
    """
    try:
        state = workspace.state(runner)
        known = {resource.values.get("id") for resource in state.resources}
        if not known:
            return []
        groups = _delete_groups(state, target, run_id)
        ec2 = target.client("ec2")
        filters = {f"tag:{RUN_TAG}": [run_id], "instance-state-name": ["pending", "running", "stopping", "stopped"]}
        strays = [
            instance_id
            for instance_id, instance in find_instances(ec2, filters).items()
            if instance_id not in known and _ACCOUNTED_FOR.isdisjoint(tag["Key"] for tag in instance["Tags"])
        ]
        if strays:
            ec2.terminate_instances(InstanceIds=strays, SkipOsShutdown=True)
    except (TerraformError, ValueError, KeyError, *AWS_ERRORS) as error:
        logger.debug("instances of %s that are not in its state are left to the sweep: %s", run_id, error)
        return []
    return [f"{what}, which was not in the state" for what in (*groups, *(f"instance {name}" for name in strays))]


def _end_attachments(workspace: Workspace, runner: Runner, target: Target) -> None:
    """Terminate the instances of attachments with `skip_destroy`, whose volumes `destroy` may try to delete first.

    Never raise: `destroy` and the sweep report what is left.
    """
    with suppress(TerraformError, ValueError, KeyError, *AWS_ERRORS):
        state = workspace.state(runner)
        attached = {
            one.values["instance_id"]
            for one in state.of_type("aws_volume_attachment")
            if one.values.get("skip_destroy")
        }
        if own := [one.values["id"] for one in state.of_type("aws_instance") if one.values["id"] in attached]:
            target.client("ec2").terminate_instances(InstanceIds=own)


def _delete_groups(state: State, target: Target, run_id: str) -> list[str]:
    """Delete the auto scaling groups that use the run's launch templates or configurations, with their instances.

    A group enters the state only once its instances run, and has no default tags. After `destroy`, nothing leads to it.
    """
    tagged = [{"Name": f"tag:{RUN_TAG}", "Values": [run_id]}]
    ec2, autoscaling = target.client("ec2"), target.client("autoscaling")
    own = {one["LaunchTemplateId"] for one in ec2.describe_launch_templates(Filters=tagged)["LaunchTemplates"]}
    # An imported one has other users, so only the tag counts; a launch configuration cannot have it.
    names = [one.values.get("id") for one in state.of_type("aws_launch_configuration")]
    configurations = autoscaling.describe_launch_configurations(LaunchConfigurationNames=names) if names else {}
    started = datetime.strptime(run_id.split("-")[1], "%Y%m%d").replace(tzinfo=UTC)
    launches = configurations.get("LaunchConfigurations", ())
    new = {one["LaunchConfigurationName"] for one in launches if one["CreatedTime"] >= started}
    recorded = {one.values.get("id") for one in state.of_type("aws_autoscaling_group")}
    if not own and not new:
        return []
    strays = [
        group["AutoScalingGroupName"]
        for group in all_scaling_groups(autoscaling)
        if group["AutoScalingGroupName"] not in recorded
        if group.get("LaunchConfigurationName") in new
        or own.intersection(strings_in([group.get("LaunchTemplate"), group.get("MixedInstancesPolicy")]))
    ]
    for name in strays:
        autoscaling.delete_auto_scaling_group(AutoScalingGroupName=name, ForceDelete=True)
    return [f"auto scaling group {name}" for name in strays]
