"""Render the jobs of a configuration that is not the cluster's, by a plan of a copy that can reach nothing.

The copy keeps only what computes values: variables, locals, modules and the jobs' stand-ins. Every other resource, data
source and provider is removed, and a reference to it becomes a value that the plan does not know. Nothing is applied.
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.errors import ExampleError
from nomad_testkit.hcl.scanning import Statement, arguments_of, code_of, rewritten, with_references
from nomad_testkit.provision.terraform.config.configuration import Configuration
from nomad_testkit.provision.terraform.config.job_resources import PREFIX, STAND_IN, job_address, job_resources
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.guards.preflight import outside
from nomad_testkit.provision.terraform.job_stand_ins import blocks_of, module_folders, rewrite_files, stand_in_for_jobs
from nomad_testkit.provision.terraform.planned import has_mark, without_indices
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.provision.terraform.variables.tfvars import in_environment
from nomad_testkit.provision.terraform.workspace import Workspace, partial_plan
from nomad_testkit.wait import Deadline

SECONDS = 300.0
_UNKNOWN = "jsondecode(timestamp())"
"""A plan knows neither its value nor its type, so it has every attribute."""
_READERS = {"template_file": "hashicorp/template", "local_file": "hashicorp/local"}
"""The data sources that stay, with their providers: they only read files."""
_NEED_OTHERS = ("depends_on", "provider", "providers")
_REFERENCE = re.compile(r"(?<![\w.-])(?:resource\.)?((?:data\.|ephemeral\.)?[A-Za-z_][\w-]*\.[\w-]+)(?:\.([\w-]+))?")
_MOST_NAMED = 3


@dataclass(frozen=True)
class PlannedJob:
    """The arguments of one stand-in as far as a plan knows them, or why it does not."""

    address: str
    values: Mapping[str, Any] = field(repr=False)
    obstacle: str = ""


@dataclass(frozen=True)
class PlanValues:
    """The values of a configuration's variables besides its own, as `Workspace.create` takes them."""

    var_files: Sequence[Path] = ()
    suggested: Mapping[str, Any] = field(default_factory=dict, repr=False)
    given: Mapping[str, Any] = field(default_factory=dict, repr=False)


def plan_jobs(
    folder: Path, tool: Tool, selected: str, scratch: Path, values: PlanValues
) -> tuple[Workspace, list[PlannedJob]]:
    """Plan a copy of a configuration in `scratch`, in the workspace `selected`, and return the copy and its jobs.

    Raise ExampleError if it cannot be copied, isolated or initialized, and TerraformError if the program does not end.
    """
    configuration, deadline = Configuration.read(folder).with_var_files(values.var_files), Deadline.after(SECONDS)
    workspace = Workspace.create(
        scratch,
        configuration,
        tool,
        suggested=values.suggested,
        given=values.given,
        environ=os.environ,
        choices={"workspace": selected},
    )
    runner = workspace.offline_runner(tool)
    addresses = stand_in_for_jobs(workspace, runner, deadline)
    have = {*configuration.mentioned(), *in_environment(os.environ), *values.suggested, *values.given}
    required = [name for name, one in configuration.variables.items() if one.required and one.parsed]
    unset = {f"var.{name}" for name in required if name not in have}
    sources = _isolate(workspace, unset)
    workspace.prepare(runner, deadline=deadline, progress=lambda line: None)
    _require_isolated(workspace)
    if not addresses and job_resources(Module.read(folder)):
        raise ExampleError(f"{folder}: its modules could not be downloaded at the first attempt; try again")
    plan, errors = partial_plan(workspace, runner, deadline)
    jobs = []
    for planned in plan.get("resource_changes", ()):
        if planned["type"] == STAND_IN:
            address, change = job_address(planned["address"]), planned["change"]
            unknown = [change["after_unknown"].get(name) for name in ("input", "triggers_replace")]
            obstacle = _lacking(folder, sources.get(without_indices(address), []), unset) if has_mark(unknown) else ""
            jobs.append(PlannedJob(address, change["after"], obstacle))
    if errors:
        planned_blocks = {without_indices(job.address) for job in jobs}
        # If every block has some instance, another instance may still be missing.
        failed = [address for address in addresses if address not in planned_blocks] or [f"other jobs of {folder.name}"]
        obstacle = f"{tool.product} cannot plan {folder} without its providers: {errors}"
        if unset:  # such as one in a `count`
            obstacle = f"{_lacking(folder, sorted(unset), unset)}. {obstacle}"
        jobs += [PlannedJob(address, {}, obstacle) for address in failed]
    return workspace, jobs


def _isolate(workspace: Workspace, unset: set[str]) -> dict[str, list[str]]:
    """Remove all that a provider does from a copy. Return, for each job, what it needs of that and of `unset`."""
    own, foreign = module_folders(workspace)
    if foreign:
        raise ExampleError(f"{workspace.origin}: the module {foreign[0]} cannot be copied; use relative sources")
    if in_json := [file.name for folder in own for file in source_files(folder) if file.suffix == ".json"]:
        raise ExampleError(f"{workspace.origin}: found {in_json[0]}; expected only files in the native syntax")
    root = workspace.modules()
    by_folder = {module.folder.resolve(): module for module in root.walk()}
    parts = {folder: _Part.read(one, unset if one is root else set()) for folder, one in by_folder.items()}
    sources = {
        module.prefix + job_address(address): list(dict.fromkeys(_sources(parts, module, address, set())))
        for module in root.walk()
        for address in parts[module.folder.resolve()].kept
        if address.startswith(f"{STAND_IN}.")
    }
    for folder, part in parts.items():
        rewrite_files(folder, part.isolated)
    return sources


@dataclass
class _Part:
    """The blocks of one module, by the names with which expressions refer to them."""

    module: Module
    kept: dict[str, dict[str, str]] = field(default_factory=dict)
    """The arguments of each block that stays."""
    removed: dict[str, dict[str, str]] = field(default_factory=dict)

    @classmethod
    def read(cls, module: Module, unset: set[str]) -> _Part:
        part = cls(module, removed={name: {} for name in unset})
        for block in blocks_of(module.folder):
            arguments = {name: text for name, text in arguments_of(block.inner).items() if name not in _NEED_OTHERS}
            if block.name == "locals":
                part.kept |= {f"local.{name}": {name: text} for name, text in arguments.items()}
            elif block.name in ("resource", "data", "ephemeral", "module", "output"):
                (part.kept if part._stays(block) else part.removed).setdefault(_name(block), {}).update(arguments)
        return part

    def _stays(self, block: Statement) -> bool:
        kind, label = block.name, next(iter(block.labels), "")
        if kind == "resource":
            return _name(block).startswith(f"{STAND_IN}.{PREFIX}")
        if kind == "data":
            return _READERS.get(label) == self.module.provider_source(label.partition("_")[0])
        if kind == "variable":
            return f"var.{label}" not in self.removed
        return kind in ("locals", "module") or (kind == "output" and self.module.parent is not None)

    def isolated(self, block: Statement) -> str:
        """Return what stays of a block."""
        if not (block.is_block and self._stays(block)):
            return ""
        body = block.inner
        if block.name != "locals":
            body = rewritten(body, lambda one: "" if one.name in _NEED_OTHERS else one.text)
        return block.with_inner(with_references(body, _REFERENCE, self._value))

    def written(self, name: str, attribute: str | None) -> str:
        """Return the expression of a removed block's argument, such as a namespace's name, if it needs no other."""
        arguments = self.removed.get(name, {})
        text = arguments.get(attribute or "", "")
        others = (match[1] for match in _REFERENCE.finditer(code_of(text)))
        if {"count", "for_each"} & arguments.keys() or any(other in self.removed for other in others):
            return ""
        return text

    def _value(self, match: re.Match[str]) -> str:
        name, attribute = match.groups()
        if name not in self.removed:
            return match[0]
        if text := self.written(name, attribute):
            return f"({text}\n)" if "\n" in text else f"({text})"
        return f"{_UNKNOWN}.{attribute}" if attribute else _UNKNOWN


def _name(block: Statement) -> str:
    return ".".join(block.labels if block.name == "resource" else (block.name, *block.labels))


def _sources(parts: Mapping[Path, _Part], module: Module, name: str, seen: set[str]) -> Iterator[str]:
    """Yield the removed blocks and unset variables that something in a module may depend on."""
    if module.prefix + name in seen:
        return
    seen.add(module.prefix + name)
    part = parts[module.folder.resolve()]
    if name in part.removed:
        yield module.prefix + name
        return
    texts = list(part.kept.get(name, {}).values())
    if name.startswith("var.") and module.parent:
        call = ".".join(module.prefix.split(".")[-3:-1])
        module = module.parent
        part = parts[module.folder.resolve()]
        texts = [part.kept.get(call, {}).get(name.removeprefix("var."), "")]
    for other, attribute in _REFERENCE.findall(code_of("\n".join(texts))):
        if other.startswith("module.") and (child := module.children.get(other.removeprefix("module."))):
            yield from _sources(parts, child, f"output.{attribute}", seen)
        elif not part.written(other, attribute):
            yield from _sources(parts, module, other, seen)


def _require_isolated(workspace: Workspace) -> None:
    """Raise ExampleError if a copy still has anything that a plan could start; `init` has only downloaded it."""
    root = workspace.modules()
    installed = {f"hashicorp/{path.name}" for path in workspace.directory.glob(".terraform/providers/*/*/*")}
    left = {*outside(root, {}), *(installed - {*_READERS.values()})}
    if left:
        raise ExampleError(f"{workspace.origin}: {', '.join(sorted(left))} could not be removed from the run's copy")


def _lacking(folder: Path, sources: list[str], unset: set[str]) -> str:
    """Say why the plan does not know a jobspec, with the remedy."""
    if variables := [name.removeprefix("var.") for name in sources if name in unset]:
        return (
            f"{folder} has no value for {', '.join(variables)}; set each in terraform.tfvars there, or in TF_VAR_NAME"
        )
    needed = ", ".join(sources[:_MOST_NAMED]) or "a value that only an apply computes"
    return (
        f"it needs {needed}, and {folder} is only planned, without its providers; take the value from a variable, or "
        "move the job into the cluster's configuration"
    )
