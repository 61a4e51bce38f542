"""Replace each `nomad_job` in a run's copy by a `terraform_data`, so that Terraform renders it and submits nothing.

No override file can change a resource's type, so the copy's own files are rewritten. A stand-in's `input` has the
jobspec and the path of its template, and its `triggers_replace` has the variables: a user's override file can still set
one without the other.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from nomad_testkit.files.private import replace_private
from nomad_testkit.hcl.scanning import (
    Statement,
    arguments_of,
    first_argument,
    pieces,
    rewritten,
    statements,
    with_references,
)
from nomad_testkit.hcl.syntax import read_text
from nomad_testkit.provision.terraform.config.job_resources import (
    NOMAD_JOB,
    PREFIX,
    STAND_IN,
    can_stand_in,
    stand_in_address,
)
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.config.providers import copied_modules
from nomad_testkit.provision.terraform.guards.preflight import outside
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.wait import Deadline
from nomad_testkit.words import short_list

_ATTRIBUTES_FILE = "nomad_testkit_jobs.tf"
_MOST_NAMED = 6
_REPEATING = ("count", "for_each")
_ADDRESS_LISTS = ("depends_on", "replace_triggered_by")
_ADDRESS = re.compile(rf"(?<![\w.-])({NOMAD_JOB}\.[\w-]+(?:\[[^\]]*\])?)(?:\.\w+)*")
_REFERENCE = re.compile(rf"(?<![\w.-])(?:resource\.)?{NOMAD_JOB}\.([\w-]+)")
_READS_FILE = re.compile(r'(?:"\$\{\s*)?(?:\w+\(\s*)*?(?:templatefile|file)\(')
_THROUGH = re.compile(r'(?:"\$\{\s*)?(?:local\.([\w-]+)|data\.template_file\.([\w-]+)\.rendered)(?:\s*\}")?')
_FROM_JOBSPEC = {
    "id": (r'job\s+"([^"]+)"', '"{name}"'),
    "name": (r'job\s+"([^"]+)"', '"{name}"'),
    "namespace": (r'namespace\s*=\s*"([^"]+)"', '"default"'),
    "region": (r'region\s*=\s*"([^"]+)"', '"global"'),
}
"""The attributes that the provider takes from a jobspec, each with its pattern and its value without a match."""
_CONSTANT = {
    "type": '"service"',
    "status": '"running"',
    "modify_index": '"0"',
    "deployment_id": '""',
    "deployment_status": '""',
    "datacenters": "[]",
    "allocation_ids": "[]",
    "task_groups": "[]",
}


def stand_in_for_jobs(workspace: Workspace, runner: Runner, deadline: Deadline) -> list[str]:
    """Rewrite a copy before `init`, and list the addresses of its jobs. It keeps Nomad's provider only for other uses.

    If some job cannot be replaced, none is: the provider then needs consent, like any other.
    Raise TerraformError if downloading the modules does not end.
    """
    root = workspace.modules()
    if not root.is_complete:  # `init` would download the modules only together with the providers
        if not workspace.get_modules(runner, deadline):
            return []  # `init` says why
        root = workspace.modules()
    addresses = [module.prefix + address for module in root.walk() for address in _jobs_in(module.folder)]
    if not addresses or not can_stand_in(root):
        return []
    own, foreign = module_folders(workspace)
    if any(map(_jobs_in, foreign)):
        return []
    for folder in own:
        _Jobs(folder).replace()
    root = workspace.modules()
    if "nomad" not in outside(root, {}):
        for module in (one for one in root.walk() if one.folder.resolve() in own):
            rewrite_files(module.folder, partial(_without_provider, module))
    return addresses


def stand_in_line(addresses: Sequence[str]) -> str:
    """Return the substitution for the verdict."""
    listed = short_list(addresses, _MOST_NAMED)
    return f"{STAND_IN} stands in for {listed}: the apply renders each jobspec, and Nomad's provider submits none"


def module_folders(workspace: Workspace) -> tuple[list[Path], list[Path]]:
    """List the folders of a copy's modules: those in it, and those behind a link, which must not be rewritten."""
    if (index := workspace.directory / ".terraform/modules/modules.json").exists():
        copied_modules(index)
    root = workspace.modules()
    folders = dict.fromkeys(module.folder.resolve() for module in root.walk())
    own = [folder for folder in folders if workspace.contains(folder)]
    return own, [folder for folder in folders if folder not in own]


def own_modules(workspace: Workspace) -> list[Module]:
    """List the modules of a copy whose files may be changed."""
    own, _ = module_folders(workspace)
    return [one for one in workspace.modules().walk() if one.folder.resolve() in own]


def _native_files(folder: Path) -> list[Path]:
    """List a module's files, but for those in the JSON syntax."""
    return [file for file in source_files(folder) if file.suffix != ".json"]


def blocks_of(folder: Path) -> Iterator[Statement]:
    """Yield the outermost blocks of a module's native files."""
    for file in _native_files(folder):
        yield from (statement for statement in statements(read_text(file)) if statement.is_block)


def rewrite_files(folder: Path, change: Callable[[Statement], str]) -> None:
    """Replace each outermost statement of a module's native files."""
    for file in _native_files(folder):
        text = read_text(file)
        if (new := rewritten(text, change)) != text:
            replace_private(file, new)


def _is_job(statement: Statement) -> bool:
    return statement.name == "resource" and statement.labels[:-1] == (NOMAD_JOB,)


def _jobs_in(folder: Path) -> list[str]:
    if not any(NOMAD_JOB in read_text(file) for file in _native_files(folder)):
        return []
    return list(dict.fromkeys(".".join(block.labels) for block in blocks_of(folder) if _is_job(block)))


@dataclass
class _Jobs:
    """Rewrites one module."""

    folder: Path
    arguments: dict[tuple[str, ...], dict[str, str]] = field(default_factory=dict)
    """Of each block, by its kind and its labels."""
    referenced: set[str] = field(default_factory=set)

    def replace(self) -> None:
        for block in blocks_of(self.folder):
            self.arguments.setdefault((block.name, *block.labels), {}).update(arguments_of(block.inner))
        rewrite_files(self.folder, self._outermost)
        if self.referenced:
            values = "".join(f"  {PREFIX}{name} = {self._attributes(name)}\n" for name in sorted(self.referenced))
            replace_private(self.folder / _ATTRIBUTES_FILE, f"locals {{\n{values}}}\n")

    def _outermost(self, block: Statement) -> str:
        if NOMAD_JOB not in block.text:
            return block.text
        if block.name == "import" and re.search(rf"\b{NOMAD_JOB}\.", arguments_of(block.inner).get("to", "")):
            return ""
        if block.name in ("moved", "removed"):
            return block.with_inner(rewritten(block.inner, lambda one: one.with_inner(stand_in_address(one.inner))))
        if _is_job(block):
            body = rewritten(rewritten(block.inner, self._of_stand_in), self._with_references)
            return f'resource "{STAND_IN}" "{PREFIX}{block.labels[1]}" {{{body}{block.tail}'
        return self._with_references(block)

    def _of_stand_in(self, part: Statement) -> str:
        """Return what a part of a job becomes. Provisioners and conditions go: they expect a job that runs."""
        if part.name in (*_REPEATING, "depends_on"):
            return part.text
        if part.name == "jobspec":
            template = self._template(part.inner)
            file = f"try({_closed(template)}, null)" if template else "null"
            return f"input = {{ file = {file}, jobspec = {_closed(part.inner)} }}"
        if part.name == "hcl2" or (part.name, *part.labels) == ("dynamic", "hcl2"):
            # A second plan would show the values that have changed.
            return f"triggers_replace = sensitive({_variables(part)})"
        if part.name == "lifecycle":
            ignored = set(re.findall(r"\w+", arguments_of(part.inner).get("ignore_changes", "")))
            names = [new for old, new in (("jobspec", "input"), ("hcl2", "triggers_replace")) if {old, "all"} & ignored]
            return f"lifecycle {{ ignore_changes = [{', '.join(names)}] }}" if names else ""
        return ""

    def _template(self, jobspec: str) -> str:
        """Return the expression for the path of the file that a jobspec comes from; empty if that is not plain."""
        if through := _THROUGH.fullmatch(jobspec):
            local, data = through.groups()
            if local:
                jobspec = self.arguments.get(("locals",), {}).get(local, "")
            else:
                jobspec = self.arguments.get(("data", "template_file", data), {}).get("template", "")
        # Only at the beginning is a call surely in no `for`, whose names the stand-in would not have.
        call = _READS_FILE.match(jobspec)
        return first_argument(jobspec[call.end() :]) if call else ""

    def _with_references(self, statement: Statement) -> str:
        if statement.is_block:
            return statement.with_inner(rewritten(statement.inner, self._with_references))
        if statement.name in _ADDRESS_LISTS:
            return statement.with_inner(_ADDRESS.sub(lambda match: stand_in_address(match[1]), statement.inner))
        return statement.with_inner(with_references(statement.inner, _REFERENCE, self._reference))

    def _reference(self, match: re.Match[str]) -> str:
        if ("resource", NOMAD_JOB, match[1]) not in self.arguments:
            return match[0]
        self.referenced.add(match[1])
        return f"local.{PREFIX}{match[1]}"

    def _attributes(self, name: str) -> str:
        """Return an expression with the shape and the attributes of a job's resource, for what refers to it."""
        stand_in, arguments = f"{STAND_IN}.{PREFIX}{name}", self.arguments["resource", NOMAD_JOB, name]
        values = {**_CONSTANT, "jobspec": "one.input.jobspec"}
        for attribute, (pattern, default) in _FROM_JOBSPEC.items():
            escaped = pattern.replace("\\", "\\\\").replace('"', '\\"')
            # The provider's are not sensitive, even if the jobspec is.
            found = f'regex("(?m)^\\\\s*{escaped}", nonsensitive(sensitive(one.input.jobspec)))[0]'
            values[attribute] = f"try({found}, {default.format(name=name)})"
        job = "{\n" + "".join(f"    {attribute} = {value}\n" for attribute, value in values.items()) + "  }"
        if "for_each" in arguments:
            return f"{{ for key, one in {stand_in} : key => {job} }}"
        if "count" in arguments:
            return f"[for one in {stand_in} : {job}]"
        return f"[for one in [{stand_in}] : {job}][0]"


def _variables(hcl2: Statement) -> str:
    """Return the expression for the `vars` of an `hcl2` block, which may be dynamic."""
    arguments = arguments_of(hcl2.inner)
    if hcl2.name == "hcl2":
        return _closed(arguments.get("vars", "{}"))
    content = next((arguments_of(one.inner) for one in statements(hcl2.inner) if one.name == "content"), {})
    items = f"[for key, value in {arguments.get('for_each', '[]')} : {{ key = key, value = value }}]"
    return f"one([for {arguments.get('iterator', 'hcl2')} in {items} : {content.get('vars', '{}')}])"


def _closed(expression: str) -> str:
    """Return an expression after which a line can go on; nothing may follow the marker of a heredoc."""
    ends_in_heredoc = any(one.kind == "heredoc" and one.end == len(expression) for one in pieces(expression))
    return f"{expression}\n" if ends_in_heredoc else expression


def _without_provider(module: Module, block: Statement) -> str:
    """Return a block without its mentions of Nomad's provider, each of which makes `init` install it."""

    def is_nomad(name: str) -> bool:
        return module.provider_source(name.strip('"').partition(".")[0]).endswith("/nomad")

    def part_of_terraform(part: Statement) -> str:
        if part.name != "required_providers":
            return part.text
        return part.with_inner(rewritten(part.inner, lambda one: "" if is_nomad(one.name) else one.text))

    def part_of_call(part: Statement) -> str:
        if part.name != "providers":
            return part.text
        passed = rewritten(part.inner[1:-1], lambda one: "" if is_nomad(one.inner) else one.text)
        return part.with_inner(f"{{{passed}}}")

    if block.name == "provider" and any(map(is_nomad, block.labels)):
        return ""
    if block.name in ("terraform", "module"):
        return block.with_inner(rewritten(block.inner, part_of_call if block.name == "module" else part_of_terraform))
    return block.text
