"""Judge a plan before it is applied in an AWS account: it may only create what is new, and can be destroyed again."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, cached_property
from typing import Any

from nomad_testkit.errors import DeployError, ExampleError
from nomad_testkit.files.private import write_private
from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.syntax import unquoted
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.join_tags import JoinTag
from nomad_testkit.provision.tag_in_use import AUTO_JOIN, bearers_of, others_bearing
from nomad_testkit.provision.terraform.account.first_stage import applied_so_far
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.config.origins import origins, parts
from nomad_testkit.provision.terraform.config.providers import PREFIX
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.account import unlimited_providers
from nomad_testkit.provision.terraform.guards.auto_join import planned_joins, terraform_tags
from nomad_testkit.provision.terraform.guards.ownership import LOOKUPS, Lookup, Objection, Ownership
from nomad_testkit.provision.terraform.guards.resource_types import PROTECTIONS
from nomad_testkit.provision.terraform.messages import Output
from nomad_testkit.provision.terraform.planned import Planned
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.targets.aws import account

_ADOPTED = "adopted.json"
"""In a workspace's folder: the blocks that were allowed though they may not be the run's. Only a judged one has it."""
_DEVICES = ("root_block_device", "ebs_block_device", "block_device_mappings.ebs")
_DESTROY_OVERRIDE = f"{PREFIX}destroy_override.tf.json"


@dataclass(frozen=True, slots=True)
class Refusal:
    """One thing that a plan must not do."""

    what: str
    objection: Objection
    consents: tuple[str, ...] = ()
    """The names in the setting `allow_outside` that allow it, the narrowest first."""


def guard_plan(
    plan: Mapping[str, Any],
    workspace: Workspace,
    example: TerraformExample,
    context: Context,
    *,
    applied: Sequence[str] = (),
) -> None:
    """Raise one ExampleError with everything in a plan that lacks consent, and report what has it.

    `applied` are the addresses of an earlier stage in this workspace, whose plan was judged too.
    """
    judge = _Judge(plan, workspace, example, context)
    allowed, hide = set(context.settings.allow_outside or ()), Output(workspace.secrets).hide
    refusals = list(dict.fromkeys(judge.refusals()))
    if refused := [one for one in refusals if allowed.isdisjoint(one.consents)]:
        lines = "".join(f"\n  - {one.what}: {one.objection.reason}; {one.objection.remedy}" for one in refused)
        names = ",".join(sorted({*allowed, *(name for one in refused for name in one.consents[:1])}))
        consent = f"\nTo accept that, give --nomad-allow-outside {names}. The teardown destroys what a run adopts."
        raise ExampleError(
            hide(f"{example.folder}: its plan is not safe in account {judge.identity['Account']}:{lines}\n")
            + applied_so_far(applied)
            + consent * all(one.consents for one in refused)
        )
    for one in refusals:
        context.progress(hide(f"allowed: {one.what}: {one.objection.reason}"))
    owner = judge.ownership
    adopted = {one.block for one in owner.planned if one.is_managed and owner.objections(one)}
    file = workspace.folder / _ADOPTED
    if applied and not file.exists():  # `inherit_adopted` protects everything
        return
    write_private(file, json.dumps(sorted({*adopted, *(json.loads(file.read_text()) if applied else ())})))


def inherit_adopted(workspace: Workspace, earlier: Workspace) -> None:
    """Keep the protection of what earlier applies have adopted; without their record, of everything."""
    mine, theirs = workspace.folder / _ADOPTED, earlier.folder / _ADOPTED
    if mine.exists() and theirs.exists():
        write_private(mine, json.dumps(sorted({*json.loads(mine.read_text()), *json.loads(theirs.read_text())})))
    else:
        mine.unlink(missing_ok=True)


def lift_prevent_destroy(workspace: Workspace) -> None:
    """Let `destroy` delete what the run has created in spite of `prevent_destroy`; nothing that it has adopted.

    Until then the argument stays, so that a later apply fails as it would in production.
    """
    with suppress(FileNotFoundError):
        adopted = set(json.loads((workspace.folder / _ADOPTED).read_text()))
        # Several calls may share a module's folder.
        lifted: dict[Any, dict[tuple[str, ...], bool]] = {}
        for module in Module.read(workspace.directory, installed=True).walk():
            for block in module.of_kind("resource"):
                if _prevents_destroy(block):
                    own = block.labels[0].startswith("aws_") or not adopted
                    blocks = lifted.setdefault(module.folder, {})
                    own = own and module.prefix + block.address not in adopted
                    blocks[block.labels] = blocks.get(block.labels, True) and own
        for folder, blocks in lifted.items():
            resources: dict[str, dict[str, Any]] = {}
            for type_, name in (labels for labels, own in blocks.items() if own):
                resources.setdefault(type_, {})[name] = {"lifecycle": {"prevent_destroy": False}}
            if resources and folder.resolve().is_relative_to(workspace.folder.resolve()):
                write_private(folder / _DESTROY_OVERRIDE, json.dumps({"resource": resources}))


def _prevents_destroy(block: Block) -> bool:
    return any(one.body.get("prevent_destroy") for one in block.nested("lifecycle"))


class _Judge:
    def __init__(self, plan: Mapping[str, Any], workspace: Workspace, example: TerraformExample, context: Context):
        self.plan, self.workspace, self.example, self.context = plan, workspace, example, context
        self.target = target = context.target
        self.identity = target.client("sts").get_caller_identity()
        self.root = Module.read(workspace.directory, installed=True)
        self.ownership = Ownership(plan, self.root, self._exists)
        self.clients: Callable[[str], Callable[[str], Any]] = cache(
            lambda name: (
                target.client if name == target.region else account.clients(name, endpoint_url=target.endpoint_url)
            )
        )

    def refusals(self) -> Iterator[Refusal]:
        for key in unlimited_providers(self.plan, self.workspace.directory, self.identity["Account"]):
            remedy = f'give it allowed_account_ids = ["{self.identity["Account"]}"]'
            yield Refusal(f"provider {key}", Objection("it could not be limited to this account", remedy))
        for resource in (one for one in self.ownership.planned if one.is_managed):
            consents = ("import",) if resource.is_imported else (resource.block, resource.type)
            yield from (Refusal(resource.block, one, consents) for one in self.ownership.objections(resource))
            yield from (Refusal(resource.block, one, (resource.block, resource.type)) for one in _protections(resource))
            if self._cannot_be_spared(resource):
                reason = "it would get the run's tag, and so be deleted in spite of prevent_destroy"
                yield Refusal(resource.block, Objection(reason, "import it, or read it with a data source"))
        for action in self.plan.get("action_invocations") or ():
            objection = Objection("an action can change any resource", "remove its action_trigger")
            yield Refusal(action["address"], objection, ("action",))
        yield from self._joins()

    def _cannot_be_spared(self, resource: Planned) -> bool:
        """Return whether a protected resource is taken over by its creation, which gives it the default tags."""
        takes_over = resource.type in LOOKUPS or resource.type.startswith("aws_default_")
        if resource.is_imported or not takes_over or not self.ownership.objections(resource):
            return False
        blocks = ((module, block) for module in self.root.walk() for block in module.of_kind("resource"))
        return any(
            module.prefix + block.address == resource.block and _prevents_destroy(block) for module, block in blocks
        )

    def _joins(self) -> Iterator[Refusal]:
        known = [JoinTag(tag.key, tag.value) for tag in terraform_tags(self.example)]
        hosts_regions = {name for one in self.ownership.planned for name in self._regions(one)} or {self.target.region}
        for tag in sorted(planned_joins(self.plan, self.root, known)):
            for region in [tag.region] if tag.region else sorted(hosts_regions):
                try:
                    others = others_bearing(self.clients(region), tag.key, tag.value, self.context.run.run_id)
                except DeployError as error:
                    yield Refusal(f"auto-join by {tag}", Objection(str(error), "allow that call"), (AUTO_JOIN,))
                    continue
                if others:
                    reason = f"the tag is in use in {region} by {bearers_of(others)}, so the clusters would merge"
                    remedy = "give it a value that only this run has, such as var.nomad_testkit_run"
                    yield Refusal(f"auto-join by {tag}", Objection(reason, remedy), (AUTO_JOIN,))

    def _exists(self, lookup: Lookup, resource: Planned) -> bool:
        partition, owner = self.identity["Arn"].split(":")[1], self.identity["Account"]
        return any(
            lookup.exists(self.clients(region), resource.after, f"arn:{partition}:{{}}:{region}:{owner}:")
            for region in self._regions(resource) or [self.target.region]
        )

    def _regions(self, resource: Planned) -> list[str]:
        """List the regions that a resource may be in; before version 6, the AWS provider does not plan it."""
        if not resource.type.startswith("aws_") or resource.type.startswith(("aws_iam_", "aws_route53_")):
            return []
        region = resource.after.get("region")
        return [region] if isinstance(region, str) else self._providers_regions

    @cached_property
    def _providers_regions(self) -> list[str]:
        regions: set[Any] = {self.target.region}
        variables = {name: one.get("value") for name, one in self.plan.get("variables", {}).items()}
        for module in self.root.walk():
            for block in module.of_kind("provider"):
                if module.provider_source(block.labels[0]).endswith("/aws") and block.body.get("region"):
                    for origin in origins(module, block.body["region"]):
                        given = parts(variables.get(origin.variable), origin.path) if origin.variable else None
                        regions |= {origin.literal} if given is None else {one for one in given if isinstance(one, str)}
        if None in regions:  # only Terraform can compute it
            return account.enabled_regions(endpoint_url=self.target.endpoint_url)
        return sorted(unquoted(name) for name in regions if name)


def _protections(resource: Planned) -> Iterator[Objection]:
    if resource.type.startswith("aws_"):
        for name in (name for name in PROTECTIONS if resource.after.get(name) is True):
            yield Objection(f"with {name}, the teardown cannot delete it", "set that to false for tests")
        if resource.after.get("skip_final_snapshot") is False and not resource.after.get("replicate_source_db"):
            yield Objection("its final snapshot would stay", "set skip_final_snapshot = true for tests")
        # The volumes of a group's hosts get no tag of the run, so no sweep would find them.
        devices = _DEVICES if resource.type.startswith("aws_launch_") else ()
        if any(
            one.get("delete_on_termination") in (False, "false") for path in devices for one in _blocks(resource, path)
        ):
            yield Objection("its volumes would outlive their hosts", "set delete_on_termination = true for tests")


def _blocks(resource: Planned, path: str) -> list[Mapping[str, Any]]:
    return [one for one in resource.values(path) if isinstance(one, Mapping)]
