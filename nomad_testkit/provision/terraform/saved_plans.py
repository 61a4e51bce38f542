"""Write a plan to a file, read it as JSON, and apply exactly that file."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from nomad_testkit.errors import TerraformError
from nomad_testkit.events import Progress
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.wait import Deadline

PLAN = "plan"
"""The file in a workspace's folder; it contains secrets."""
_CHANGES = 2
"""The status of ``plan -detailed-exitcode`` if the plan is not empty."""


def saved_plan(workspace: Workspace, runner: Runner, file: Path, deadline: Deadline) -> dict[str, Any] | None:
    """Write a plan to a file, and return it as JSON, with secrets; None if it is empty.

    Raise ExampleError if a configuration that was never applied is invalid, and TerraformError for other failures.
    """
    arguments = ["plan", "-detailed-exitcode", "-lock=false", f"-out={file}", *workspace.options()]
    status, said = runner.work(arguments, deadline=deadline, progress=lambda line: None)
    if status == 0:
        return None
    if status != _CHANGES:
        workspace.refuse_invalid(runner, deadline=deadline, progress=lambda line: None)
        raise _failed("plan", workspace, runner, said.own_words(), again=bool(workspace.in_state(runner)))
    # OpenTofu needs variables that are part of the sources of modules, and older versions refuse the option.
    needs_variables = runner.tool.product == "OpenTofu" and not runner.tool.version.startswith(("1.6.", "1.7."))
    return dict(json.loads(runner.ask("show", "-json", *(workspace.var_files() if needs_variables else ()), str(file))))


def apply_plan(workspace: Workspace, runner: Runner, deadline: Deadline, progress: Progress) -> None:
    """Apply exactly the plan that was checked, and delete it. Raise TerraformError."""
    # Ephemeral variables are not part of a plan; versions without them refuse the option.
    version = tuple(int(part) for part in runner.tool.version.split(".")[:2])
    has_ephemerals = version >= ((1, 11) if runner.tool.product == "OpenTofu" else (1, 10))
    options = [one for one in workspace.options() if has_ephemerals or one not in workspace.var_files()]
    again, file = bool(workspace.in_state(runner)), workspace.folder / PLAN
    status, said = runner.work(["apply", *options, str(file)], deadline=deadline, progress=progress)
    file.unlink(missing_ok=True)
    if status:
        raise _failed("apply", workspace, runner, said.own_words(), again=again)


def _failed(verb: str, workspace: Workspace, runner: Runner, words: str, *, again: bool) -> TerraformError:
    what = f"{verb} {workspace.origin}{' again' * again}"
    return TerraformError(f"{runner.tool.product} could not {what}; its output:\n{words}")
