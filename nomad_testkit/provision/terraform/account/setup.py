"""Apply the set-up configuration in an embedded EC2 before a run's example, and destroy it after the last such run.

Its names are fixed, so the runs of one cloud share it. Each has a mark, and one of them has its workspace, which it
hands on at its end. The workspace thus always lies in the directory of a run, where `down` and `sweep` find it.
"""

from __future__ import annotations

import json
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from nomad_testkit import substitutions
from nomad_testkit.errors import ExampleError, TerraformError
from nomad_testkit.events import Progress
from nomad_testkit.files.locks import FileLock
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.provision.apply import Context, Plan, apply, key_pair_step
from nomad_testkit.provision.terraform.account.setup_example import read_setup
from nomad_testkit.provision.terraform.deploy import destroy_terraform, guarded_copy, made_by_terraform, running_again
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.preflight import preflight
from nomad_testkit.provision.terraform.planned import strings_in
from nomad_testkit.provision.terraform.secrets import FOLDER
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.provision.terraform.tool import find_tool
from nomad_testkit.provision.terraform.variables.values import Values, key_pair_name
from nomad_testkit.provision.terraform.workspace import PLAN, STATE, Workspace, apply_plan, saved_plan
from nomad_testkit.redaction import remember
from nomad_testkit.runs.run import Run, state_path
from nomad_testkit.sweep.destroy import sweep
from nomad_testkit.sweep.tag_search import Scope
from nomad_testkit.targets.base import Target, is_real_account
from nomad_testkit.wait import Deadline

HOME = "setup"
"""In the directory of one run; it is laid out like a run's directory."""
_MARK = "uses-setup.json"
_ID = "id"
"""The file in HOME with the value of its resources' run tag. It is no run's, so that no run's sweep deletes them."""
_MOST_NAMED = 6


def with_setup(example: TerraformExample, context: Context, deadline: Deadline, step: Progress) -> TerraformExample:
    """Apply the set-up configuration, if there is one; return the example with its outputs in variables of their names.

    Raise SettingsError or ExampleError before anything is created, and TerraformError if the apply fails.
    """
    run, target, settings = context.run, context.target, context.settings
    if settings.setup and is_real_account(target):
        context.progress(f"{settings.setup} is not applied: on AWS, the example uses what the account has")
        return example
    if (setup := read_setup(example, settings)) is None:
        return example
    preflight(example, replace(settings, target="embedded", region=target.region))
    context.progress(f"applying the set-up configuration {setup.example.folder}")
    with _locked(target, deadline):
        cloud = {name: target.describe().get(name) for name in ("endpoint_url", "warden_pid")}
        replace_private(run.folder / _MARK, json.dumps({**cloud, "setup": str(setup.example.folder.resolve())}))
        for other in _sharing(run):
            with suppress(FileNotFoundError):
                (other.folder / HOME).rename(run.folder / HOME)
        state = _apply(setup, context, deadline, step)
    names = [resource.address for resource in state.resources]
    listed = ", ".join(names[:_MOST_NAMED])
    if len(names) > _MOST_NAMED:
        listed += f" and {len(names) - _MOST_NAMED} more"
    line = f"the set-up configuration {settings.setup} stands in for what the AWS account has: {listed or 'nothing'}"
    substitutions.state(line, context.progress)
    remember(*(text for name in state.sensitive for text in strings_in(state.outputs[name])))
    declared = example.configuration.variables
    values = {name: one for name, one in state.outputs.items() if name in declared and name not in example.given}
    if values:
        noun = "variables" if len(values) > 1 else "variable"
        context.progress(f"its outputs go into the {noun} {', '.join(values)}")
    return example.replace(**values) if values else example


def release_setup(run: Run, target: Target, progress: Progress) -> list[str]:
    """Destroy a run's set-up and list what it had, unless another run uses it. Raise TeardownError."""
    if not uses_setup(run):
        return []
    gone, home = [], run.folder / HOME
    with _locked(target):
        if home.exists() and (others := _sharing(run)):
            home.rename(others[0].folder / HOME)
        elif (home / _ID).exists():
            owner = _owner(run)
            gone += destroy_terraform(owner, target=target, progress=progress, down=run.run_id)
            deadline = Deadline.after(target.teardown_seconds)
            gone += sweep(target.client, owner.run_id, owner.journal, deadline=deadline, scope=Scope.MODULES)
        shutil.rmtree(home, ignore_errors=True)
        (run.folder / _MARK).unlink()
    return gone


def uses_setup(run: Run) -> bool:
    """Return whether a run has begun to apply a set-up configuration, and has not released it."""
    return (run.folder / _MARK).exists()


def _apply(setup: Values, context: Context, deadline: Deadline, step: Progress) -> State:
    """Apply a new copy, also over an earlier one: that may be unfinished, or older than the user's files."""
    home, target = context.run.folder / HOME, context.target
    earlier = Workspace.load(home) if made_by_terraform(home) else None
    if earlier is None:
        shutil.rmtree(home / FOLDER, ignore_errors=True)
    if not (private_folder(home) / _ID).exists():
        replace_private(home / _ID, f"set-{context.run.run_id.removeprefix('nt-')}")
    owner = _owner(context.run)
    folder = Path(tempfile.mkdtemp(prefix="apply-", dir=home / FOLDER)) if earlier else home
    try:
        workspace, needs_key_pair = guarded_copy(
            setup.example,
            find_tool(context.settings.terraform, setup.example.folder),
            replace(context, run=Run(owner.run_id, folder), settings=setup.settings),
            deadline=deadline,
            progress=step,
        )
        if needs_key_pair and all(entry.name != key_pair_name(owner.run_id) for entry in owner.journal.left()):
            key_pair = Plan(owner.run_id, (key_pair_step(owner.run_id, context.public_key),))
            apply(key_pair, target.client, owner.journal, deadline=deadline)
        with running_again(workspace, owner.run_id, target, {}) as runner:
            if earlier is None:
                workspace.apply(runner, deadline=deadline, progress=step)
                return workspace.state(runner)
            earlier.await_state(deadline)
            shutil.copy(earlier.directory / STATE, workspace.directory / STATE)
            plan = saved_plan(workspace, runner, workspace.folder / PLAN, deadline)
            workspace.succeed(earlier, home)
            if plan:
                apply_plan(workspace, runner, deadline, step)
            return workspace.state(runner)
    except (ExampleError, TerraformError) as error:
        error.add_note(f"This is the set-up configuration, from {context.settings.source('setup')}.")
        raise


def _owner(run: Run) -> Run:
    return Run((run.folder / HOME / _ID).read_text(), run.folder / HOME)


def _sharing(run: Run) -> list[Run]:
    """List the other runs with the same set-up configuration in the same cloud."""
    mine, found = (run.folder / _MARK).read_text(), []
    for other in Run.every():
        with suppress(OSError):
            if other.run_id != run.run_id and (other.folder / _MARK).read_text() == mine:
                found.append(other)
    return found


@contextmanager
def _locked(target: Target, deadline: Deadline | None = None) -> Iterator[None]:
    """Keep the other runs of a cloud away from its set-ups. Clouds take turns with their directories, and the locks."""
    lock = FileLock(private_folder(state_path() / "setups") / f"{Path(target.describe()['state_dir']).name}.lock")
    lock.acquire("another run to apply or destroy its set-up configuration", deadline=deadline)
    try:
        yield
    finally:
        lock.release()
