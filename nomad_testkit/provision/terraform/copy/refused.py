"""Leave out of a copy the resources that the embedded EC2 refuses, if no host depends on them.

Whatever else refers to one gets a placeholder, and so is still applied: a policy may also allow what the hosts need.
"""

import re
import shutil
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from nomad_testkit import substitutions
from nomad_testkit.ec2.aws_services import REFUSED_TYPES, only_recorded
from nomad_testkit.errors import TerraformError
from nomad_testkit.events import Progress
from nomad_testkit.files.private import write_private
from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.scanning import Statement, rewritten, with_references
from nomad_testkit.provision.terraform.config.dependencies import Node, dependencies
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Scope
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.job_stand_ins import own_modules, rewrite_files
from nomad_testkit.provision.terraform.messages import Failure
from nomad_testkit.provision.terraform.planned import without_indices
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.wait import Deadline

_LEARNED = "refused-types"
"""The file in a workspace's folder with the types that the cloud has refused, besides those that are known."""

_HOSTS = re.compile(r"aws_(instance|autoscaling_group|launch_(template|configuration)|spot_\w+_request|ec2_fleet)\.")
_REFUSAL = re.compile(r"(StatusCode|status code): 501|NotImplemented|does not offer the service")
_ADDRESS_LISTS = ("depends_on", "replace_triggered_by")
_STEPS = r"(?![\w-])((?:\.[\w*-]+|\[(?:[^\[\]]|\[[^\[\]]*\])*\])*)"
_TEXT, _ARN = '"left-out"', '"arn:aws:execute-api:us-east-1:123456789012:left-out"'
_FORGET_SECONDS = 180.0


@dataclass(frozen=True)
class Refused:
    """The refused resources and data sources of a configuration."""

    dispensable: Sequence[Node]
    needed: Mapping[str, str]
    """By address, why each of the others cannot be left out."""

    @classmethod
    def find(cls, root: Module, variables: Mapping[str, Any], learned: Collection[str] = ()) -> Refused:
        """Search the blocks that have instances with these variables; `learned` are further types."""

        def is_refused(block: Block) -> bool:
            if block.kind not in ("resource", "data"):
                return False
            return bool(REFUSED_TYPES.fullmatch(block.labels[0])) or block.address.rpartition(".")[0] in learned

        if not any(is_refused(block) for module in root.walk() for block in module.blocks):
            return cls((), {})
        blocks = {(one.scope.module, one.block.address): one.block for one in Scope(root, Inputs(variables, {})).walk()}
        of_hosts = {_address(node): dependencies(*node) for node in blocks if _HOSTS.match(node[1])}
        reasons = {node: _why_needed(node, root, of_hosts) for node, block in blocks.items() if is_refused(block)}
        needed = {_address(node): why for node, why in reasons.items() if why}
        return cls([node for node, why in reasons.items() if not why], needed)

    def substitutions(self) -> list[str]:
        """Return the line about those that are left out, if there are any."""
        listed = ", ".join(map(_address, self.dispensable))
        return [f"left out, as the embedded EC2 refuses them and no host depends on them: {listed}"] if listed else []

    def obstacle(self) -> str:
        """Describe those that stay; empty if there are none."""
        listed = "".join(f"\n- {address}: {why}" for address, why in self.needed.items())
        return listed and f"the embedded EC2 refuses these, and they cannot be left out:{listed}"


def leave_out_refused(workspace: Workspace, variables: Mapping[str, Any], failures: Iterable[Failure] = ()) -> Refused:
    """Rewrite a copy whose modules are installed. `failures` of a plan or apply show further refused types."""
    file = workspace.folder / _LEARNED
    learned = set(file.read_text().split()) if file.exists() else set()
    refused = {_type_of(one.address) for one in failures if _REFUSAL.search(one.text)}
    # Hosts may need a route or a rule without any reference to it.
    learned |= {type_ for type_ in refused if only_recorded(type_.removeprefix("data."))}
    if learned:
        write_private(file, "\n".join(sorted(learned)))
    own = {module.folder for module in own_modules(workspace)}
    found = Refused.find(workspace.modules(), variables, learned)
    found = replace(found, dispensable=[(module, name) for module, name in found.dispensable if module.folder in own])
    for module, name in found.dispensable:
        rewrite_files(module.folder, partial(_without, name))
    return found


def inherit_refused(copy: Workspace, earlier: Workspace | None) -> None:
    """Let the copy for a later apply leave out the same types."""
    if earlier and (earlier.folder / _LEARNED).exists():
        shutil.copy(earlier.folder / _LEARNED, copy.folder / _LEARNED)


def without_refused[T](
    command: Callable[[], T], workspace: Workspace, runner: Runner, variables: Mapping[str, Any], progress: Progress
) -> T:
    """Run a plan or a first apply, and run it again without each type that it shows to be refused."""
    while True:
        try:
            return command()
        except TerraformError as error:
            found = leave_out_refused(workspace, variables, runner.failures)
            if not found.dispensable:
                if found.needed:
                    error.add_note(found.obstacle())
                raise
        for line in found.substitutions():
            substitutions.state(line, progress)
        # The cloud may have refused only a later request for one, and would refuse that again.
        left_out = set(map(_address, found.dispensable))
        if half_made := [one for one in workspace.in_state(runner) if without_indices(one) in left_out]:
            workspace.forget(half_made, runner, Deadline.after(_FORGET_SECONDS))
        runner.failures.clear()
        runner.errors.clear()


def _address(node: Node) -> str:
    return node[0].prefix + node[1]


def _type_of(address: str) -> str:
    """Return the type in an address, with ``data.`` for a data source."""
    return re.sub(r"^(module\.[\w-]+\.)*", "", without_indices(address)).rpartition(".")[0]


def _why_needed(node: Node, root: Module, of_hosts: Mapping[str, set[Node]]) -> str:
    module, name = node
    if _HOSTS.match(name):
        return "it launches hosts"
    for host, needed in of_hosts.items():
        # All calls of a module share its files.
        if any((other.folder, its) == (module.folder, name) for other, its in needed):
            return f"{host} depends on it"
    if name.startswith("aws_cloudformation_") and any(its.startswith("aws_launch_") for _, its in dependencies(*node)):
        return "it may launch hosts"
    if unread := [file for one in root.walk() for file in one.unread]:
        return f"a host in {unread[0]}, which cannot be parsed here, may depend on it"
    for block in module.blocks:
        if ".json" in block.place and (block.address == name or name in str(block.body)):
            return f"{block.place.split()[0]} is in the JSON syntax, which is not rewritten"
    return ""


def _without(name: str, block: Statement) -> str:
    """Return an outermost block without the resource of a name."""
    if ".".join((block.name, *block.labels)).removeprefix("resource.") == name:
        return ""
    return block.text if block.name in ("moved", "removed") else _with_placeholders(name, block)


def _with_placeholders(name: str, statement: Statement) -> str:
    if name not in statement.inner:
        return statement.text
    if statement.is_block:
        return statement.with_inner(rewritten(statement.inner, partial(_with_placeholders, name)))
    reference = rf"(?<![\w.-])(?:resource\.)?{re.escape(name)}{_STEPS}"
    if statement.name in _ADDRESS_LISTS:
        return statement.with_inner(re.sub(rf'"?{reference}"?[ \t]*,?', "", statement.inner))
    return statement.with_inner(with_references(statement.inner, re.compile(reference), _placeholder))


def _placeholder(reference: re.Match[str]) -> str:
    steps = reference[1]
    text = _ARN if steps.endswith("arn") else _TEXT
    if "*" in steps:
        return f"[{text}]"
    return text if "." in re.sub(r"\[.*\]", "", steps) else "{}"
