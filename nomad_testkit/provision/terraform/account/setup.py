"""Apply the set-up configuration and the lower roots before a run's example, and destroy them after the last such run.

Their names are fixed, so the runs of one embedded EC2 share them. Each run has a mark, and one has the workspaces,
which it hands on at its end. They thus always lie in the directory of a run, where `down` and `sweep` find them.
"""

import json
import os
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from nomad_testkit import substitutions
from nomad_testkit.errors import ExampleError, TerraformError
from nomad_testkit.events import Progress
from nomad_testkit.files.locks import FileLock
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.provision.apply import Context, create_key_pair
from nomad_testkit.provision.terraform.account.lower_roots import lower_roots
from nomad_testkit.provision.terraform.account.setup_example import read_setup
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.copy.refused import inherit_refused, without_refused
from nomad_testkit.provision.terraform.deploy import destroy_terraform, guarded_copy, made_by_terraform, running_again
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.preflight import preflight
from nomad_testkit.provision.terraform.planned import strings_in
from nomad_testkit.provision.terraform.secrets import FOLDER
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.provision.terraform.tool import find_tool
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.provision.terraform.workspace import PLAN, STATE, Workspace, apply_plan, saved_plan
from nomad_testkit.redaction import remember
from nomad_testkit.results.values import digest
from nomad_testkit.runs.run import Run, state_path
from nomad_testkit.sweep.destroy import sweep
from nomad_testkit.sweep.tag_search import Scope
from nomad_testkit.targets.base import Target, find_instances, is_real_account
from nomad_testkit.wait import Deadline
from nomad_testkit.words import short_list

HOME = "setup"
"""In the directory of one run; it is laid out like a run's directory."""
_MARK = "uses-setup.json"
_ID = "id"
"""The file in HOME with the value of its resources' run tag. It is no run's, so that no run's sweep deletes them."""
_ORDER = "lower-roots"
"""The file in HOME that lists the lower roots' directories, which are beside it, in the order of their applies."""
_OF_THE_NETWORK = ("aws_vpc", "aws_subnet", "aws_security_group")
_MOST_NAMED = 6


def with_setup(example: TerraformExample, context: Context, deadline: Deadline, step: Progress) -> TerraformExample:
    """Apply the set-up configuration and the lower roots; return the example with their outputs.

    Raise SettingsError or ExampleError before anything is created, and TerraformError if an apply fails.
    """
    target, settings = context.target, context.settings
    if is_real_account(target):
        if settings.setup:
            context.progress(f"{settings.setup} is not applied: on AWS, the configuration uses what the account has")
        return example
    if settings.setup or settings.remote_states:
        preflight(example, replace(settings, target="embedded", region=target.region))
    if setup := read_setup(example, settings):
        example = _with_outputs(example, setup, context, deadline, step)
    return with_lower_roots(example, context, deadline, step)


def _with_outputs(
    example: TerraformExample, setup: Values, context: Context, deadline: Deadline, step: Progress
) -> TerraformExample:
    """Apply the set-up configuration; return the example with its outputs in variables of their names."""
    settings = context.settings
    context.progress(f"applying the set-up configuration {setup.example.folder}")
    with _held(context, deadline, f"This is the set-up configuration, from {settings.source('setup')}.") as home:
        state = _apply(setup, home, context, deadline, step)
    names = [resource.address for resource in state.resources]
    listed = short_list(names, _MOST_NAMED)
    line = f"the set-up configuration {settings.setup} stands in for what the AWS account has: {listed or 'nothing'}"
    substitutions.state(line, context.progress)
    declared = example.configuration.variables
    values = {name: one for name, one in state.outputs.items() if name in declared and name not in example.given}
    if values:
        noun = "variables" if len(values) > 1 else "variable"
        context.progress(f"its outputs go into the {noun} {', '.join(values)}")
    return example.replace(**values) if values else example


def with_lower_roots(
    example: TerraformExample, context: Context, deadline: Deadline, step: Progress
) -> TerraformExample:
    """Apply the lower roots, also over an earlier version of them, and return the example with their answers."""
    roots = lower_roots(example, context.settings)
    if not roots:
        return example
    # A stored copy has other paths. Two lines may have one directory, with different variables.
    paths = [os.path.relpath(root.values.example.folder, example.folder) for root in roots]
    keys = [digest(f"{path} {paths[:number].count(path)}") for number, path in enumerate(paths)]
    answers: dict[str, Any] = {}
    with _held(context, deadline, f"This is a lower root, from {context.settings.source('remote_states')}.") as home:
        replace_private(home / _ORDER, "\n".join(dict.fromkeys([*keys, *_order(home)])))
        for root, path, key in zip(roots, paths, keys, strict=True):
            context.progress(f"applying the lower root {root.values.example.folder}")
            values = replace(root.values, example=replace(root.values.example, answers=dict(answers)))
            answers |= dict.fromkeys(root.names, _apply(values, home / key, context, deadline, step).typed_outputs)
            line = f"an apply of {path} stands in for the remote state {', '.join(root.names)}"
            substitutions.state(line, context.progress)
    return replace(example, answers=answers)


def homes(run: Run) -> list[Path]:
    """List the directories of a run that may have a workspace of these, in the order of their applies."""
    home = run.folder / HOME
    return [home, *(home / key for key in _order(home))]


def states_below(run: Run, target: Target) -> list[tuple[State, Module]]:
    """Return the state and the modules of each of a run's lower roots, and of its set-up. Raise TerraformError."""
    if not uses_setup(run):
        return []
    found = []
    with _locked(target):  # another run may have taken them over
        places = [home for one in (run, *_sharing(run)) for home in homes(one)]
        for workspace in filter(None, map(Workspace.load, places)):
            with running_again(workspace, run.run_id, target, {}) as runner:
                found.append((workspace.state(runner), workspace.modules()))
    return found


def _order(home: Path) -> list[str]:
    return (home / _ORDER).read_text().split() if (home / _ORDER).exists() else []


@contextmanager
def _held(context: Context, deadline: Deadline, note: str) -> Iterator[Path]:
    """Mark a run, take the workspaces over, and yield their directory. An error of the block gets a note."""
    run, target, settings = context.run, context.target, context.settings
    mark = {name: target.describe().get(name) for name in ("endpoint_url", "warden_pid")}
    mark["setup"] = settings.setup and str(settings.setup.resolve())
    if settings.remote_states:
        lines = [(str(line), line.settings) for line in settings.remote_states]
        mark["lower_roots"] = digest(str([lines, settings.workspace]))
    with _locked(target, deadline):
        if not uses_setup(run):
            replace_private(run.folder / _MARK, json.dumps(mark))
        for other in _sharing(run):
            with suppress(FileNotFoundError):
                (other.folder / HOME).rename(run.folder / HOME)
        try:
            yield private_folder(run.folder / HOME)
        except (ExampleError, TerraformError) as error:
            error.add_note(note)
            raise


def release_setup(run: Run, target: Target, progress: Progress) -> list[str]:
    """Destroy a run's set-up and list what it had, unless another run uses it. Raise TeardownError."""
    if not uses_setup(run):
        return []
    gone, home = [], run.folder / HOME
    with _locked(target):
        if home.exists() and (others := _sharing(run)):
            home.rename(others[0].folder / HOME)
        for owner in [_owner(one) for one in reversed(homes(run)) if (one / _ID).exists()]:
            gone += destroy_terraform(owner, target=target, progress=progress, down=run.run_id)
            deadline = Deadline.after(target.teardown_seconds)
            gone += sweep(target.client, owner.run_id, owner.journal, deadline=deadline, scope=Scope.MODULES)
        shutil.rmtree(home, ignore_errors=True)
        (run.folder / _MARK).unlink()
    return gone


def uses_setup(run: Run) -> bool:
    """Return whether a run has begun to apply a set-up configuration, and has not released it."""
    return (run.folder / _MARK).exists()


def _apply(setup: Values, home: Path, context: Context, deadline: Deadline, step: Progress) -> State:
    """Apply a new copy, also over an earlier one: that may be unfinished, or older than the user's files."""
    target = context.target
    earlier = Workspace.load(home) if made_by_terraform(home) else None
    if earlier is None:
        shutil.rmtree(home / FOLDER, ignore_errors=True)
    if not (private_folder(home) / _ID).exists():
        # It ends like the run's id, so that variables such as cluster_name get the same value in every root.
        prefix = "set" if home.name == HOME else home.name
        replace_private(home / _ID, f"{prefix}-{context.run.run_id.removeprefix('nt-')}")
    owner = _owner(home)
    folder = Path(tempfile.mkdtemp(prefix="apply-", dir=home / FOLDER)) if earlier else home
    workspace, needs_key_pair = guarded_copy(
        setup.example,
        find_tool(context.settings.terraform, setup.example.folder),
        replace(context, run=Run(owner.run_id, folder), settings=setup.settings),
        deadline=deadline,
        progress=step,
        before_init=lambda copy: inherit_refused(copy, earlier),
        key_path=context.run.key_path,
    )
    if needs_key_pair:
        create_key_pair(replace(context, run=owner, tags={}), deadline)
    with running_again(workspace, owner.run_id, target, {}) as runner:
        if earlier is None:
            first = partial(workspace.apply, runner, deadline=deadline, progress=step)
            without_refused(first, workspace, runner, setup.example.variables, context.progress)
        else:
            earlier.await_state(deadline)
            shutil.copy(earlier.directory / STATE, workspace.directory / STATE)
            plan = saved_plan(workspace, runner, workspace.folder / PLAN, deadline)
            _refuse_deletions_in_use(plan or {}, setup, target)
            workspace.succeed(earlier, home)
            if plan:
                apply_plan(workspace, runner, deadline, step)
        state = workspace.state(runner)
    remember(*(text for name in state.sensitive for text in strings_in(state.outputs[name])))
    return state


def _refuse_deletions_in_use(plan: Mapping[str, Any], setup: Values, target: Target) -> None:
    """Raise TerraformError at once for what the provider would retry for twenty minutes."""
    deleted = [one for one in plan.get("resource_changes", ()) if "delete" in one["change"]["actions"]]
    ids = {one["change"]["before"].get("id"): one for one in deleted}
    hosts = find_instances(target.client("ec2"), {"instance-state-name": ["pending", "running"]}) if ids else {}
    used = set(strings_in([facts for instance, facts in hosts.items() if instance not in ids]))
    if found := [one["address"] for id, one in ids.items() if one["type"] in _OF_THE_NETWORK and id in used]:
        raise TerraformError(
            f"the plan of {setup.example.folder.name} deletes {', '.join(found)}, which hosts still use"
        )


def _owner(home: Path) -> Run:
    return Run((home / _ID).read_text(), home)


def _sharing(run: Run) -> list[Run]:
    """List the other runs with the same set-up configuration in the same cloud."""
    mine, found = (run.folder / _MARK).read_text(), []
    for other in Run.every():
        with suppress(OSError):
            if other.run_id != run.run_id and (other.folder / _MARK).read_text() == mine:
                found.append(other)
    return found


def _locked(target: Target, deadline: Deadline | None = None) -> AbstractContextManager[None]:
    """Keep the other runs of a cloud away from its set-ups. Clouds take turns with their directories, and the locks."""
    lock = FileLock(private_folder(state_path() / "setups") / f"{Path(target.describe()['state_dir']).name}.lock")
    return lock.holding("another run to apply or destroy its set-up configuration", deadline=deadline)
