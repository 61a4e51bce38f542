"""Lift a `required_version` that only an older Terraform meets."""

from __future__ import annotations

from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.job_stand_ins import own_modules
from nomad_testkit.provision.terraform.overrides import write_override
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.tool import Tool, is_too_new, required_version
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.wait import Deadline


def lift_old_versions(workspace: Workspace, runner: Runner, deadline: Deadline) -> list[str]:
    """Override such constraints in all modules of a copy before `init`, and return the substitution, if any."""
    lifted: dict[str, list[str]] = {}
    _lift(workspace, runner.tool, lifted)
    if not Module.read(workspace.directory, installed=True).is_complete:
        workspace.get_modules(runner, deadline)  # if that fails, `init` says why
        _lift(workspace, runner.tool, lifted)
    listed = "; ".join(f"{pin} in {', '.join(dict.fromkeys(places))}" for pin, places in lifted.items())
    return (
        [f"{runner.tool.product} {runner.tool.version} stands in for the required_version {listed}"] if listed else []
    )


def _lift(workspace: Workspace, tool: Tool, lifted: dict[str, list[str]]) -> None:
    for module in own_modules(workspace):
        if is_too_new(tool.version, pin := required_version(module.folder)):
            write_override(module.folder, "program", {"terraform": {"required_version": f">= {tool.version}"}})
            lifted.setdefault(pin, []).append(module.prefix.removesuffix(".") or workspace.origin.name)
