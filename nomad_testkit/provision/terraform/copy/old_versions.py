"""Lift a `required_version` that only an older Terraform meets."""

import json
import re

from nomad_testkit.files.private import write_private
from nomad_testkit.hcl.syntax import unquoted
from nomad_testkit.provision.terraform.job_stand_ins import own_modules
from nomad_testkit.provision.terraform.overrides import write_override
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.tool import Tool, is_too_new, required_version
from nomad_testkit.provision.terraform.versions import pinned_source
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.wait import Deadline

_UNSUPPORTED = re.compile(r"Error: Unsupported \w+ Core version")
_INSTALLED = re.compile(r"(?m)^- ([\w.-]+) in (.+)$")
_OF_A_REGISTRY = re.compile(r"(?m)^Downloading \S+ (\S+) for ([\w.-]+)\.\.\.$")


def lift_old_versions(workspace: Workspace, runner: Runner, deadline: Deadline) -> list[str]:
    """Override such constraints in all modules of a copy before `init`, and return the substitution, if any."""
    lifted: dict[str, list[str]] = {}
    _lift(workspace, runner.tool, lifted)
    if not workspace.modules().is_complete:
        if not workspace.get_modules(runner, deadline):  # `init` reports any other cause
            _record_downloads(workspace)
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


def _record_downloads(workspace: Workspace) -> None:
    """Write the index that `get` omits if a module's version is unsupported; `init` would download them all anew."""
    said, index = workspace.log_text(), workspace.directory / ".terraform/modules/modules.json"
    if not (_UNSUPPORTED.search(said) and index.parent.is_dir()):
        return
    entries = {key: {"Key": key, "Dir": place} for key, place in _INSTALLED.findall(said)}
    versions = {key: version for version, key in _OF_A_REGISTRY.findall(said)}
    write_private(index, json.dumps({"Modules": list(entries.values())}))
    found = [{"Key": "", "Dir": ".", "Source": ""}]
    for module in workspace.modules().walk():
        names = module.prefix.split(".")[1::2]
        if module.parent and (key := ".".join(names)) in entries:
            source = pinned_source(module.parent.folder, names[-1]) or unquoted(str(module.call.get("source")))
            found.append({**entries[key], "Source": source, "Version": versions.get(key, "")})
    write_private(index, json.dumps({"Modules": found}))
