"""Judge a plan before it is applied in an AWS account: it may only create what is new, and can be destroyed again."""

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
from nomad_testkit.provision.admission import REMEDY
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.join_tags import JoinTag
from nomad_testkit.provision.tag_in_use import AUTO_JOIN, bearers_of, others_bearing
from nomad_testkit.provision.terraform.account.first_stage import applied_so_far
from nomad_testkit.provision.terraform.config.origins import origins, parts
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.account import unlimited_providers
from nomad_testkit.provision.terraform.guards.adopted import Existing, can_be_listed, clients_in, identity, scope_of
from nomad_testkit.provision.terraform.guards.auto_join import planned_joins, terraform_tags
from nomad_testkit.provision.terraform.guards.listings import LISTINGS
from nomad_testkit.provision.terraform.guards.ownership import Lookup, Objection, Ownership
from nomad_testkit.provision.terraform.guards.resource_types import PROTECTIONS
from nomad_testkit.provision.terraform.inbound.files import Replacement
from nomad_testkit.provision.terraform.inbound.guard import InboundGuard
from nomad_testkit.provision.terraform.inbound.rules import PlannedInbound
from nomad_testkit.provision.terraform.messages import Output
from nomad_testkit.provision.terraform.overrides import write_override
from nomad_testkit.provision.terraform.planned import Planned
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.targets.aws import account
from nomad_testkit.targets.aws.errors import AWS_ERRORS, aws_errors_as, describe_error

_ADOPTED = "adopted.json"
"""In a workspace's folder: the blocks that were allowed though they may not be the run's. Only a judged one has it."""
_DEVICES = (
    *("root_block_device", "ebs_block_device", "block_device_mappings.ebs"),
    *("launch_specification.root_block_device", "launch_specification.ebs_block_device"),
)
_HOSTS = ("aws_autoscaling_group", "aws_instance", "aws_spot_instance_request")
_AFTER_CONSENT = "The teardown leaves what it can tell was there before, but restores nothing."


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
    state: State,
    *,
    applied: Sequence[str] = (),
    replacements: Sequence[Replacement] = (),
) -> None:
    """Raise one ExampleError with everything in a plan that lacks consent, and report what has it.

    Record what the account has of the planned types, for `adopted`. `state` is that of the earlier applies, and
    `applied` are the addresses of an earlier stage in this workspace, whose plan was judged too. `replacements` are
    those of `narrowed_plan`.
    """
    judge = _Judge(plan, workspace, example, context, Existing.before_apply(context.run, state))
    allowed, hide = set(context.settings.allow_outside or ()), Output(workspace.secrets).hide
    refusals = list(dict.fromkeys(judge.refusals()))
    refused = [one for one in refusals if allowed.isdisjoint(one.consents)]
    openings = judge.openings(replacements)
    if not context.settings.aws_allow_anywhere:
        refused += openings
    if refused:
        lines = "".join(f"\n  - {one.what}: {one.objection.reason}; {one.objection.remedy}" for one in refused)
        names = ",".join(sorted({*allowed, *(name for one in refused for name in one.consents[:1])}))
        consent = ""
        if all(one.consents for one in refused):
            consent = f"\nTo accept that, give --nomad-allow-outside {names}. {_AFTER_CONSENT}"
        raise ExampleError(
            hide(f"{example.folder}: its plan is not safe in account {judge.identity['Account']}:{lines}\n")
            + applied_so_far(applied)
            + consent
        )
    for one in (*refusals, *openings):
        context.progress(hide(f"allowed: {one.what}: {one.objection.reason}"))
    owner = judge.ownership
    adopted = {one.block for one in owner.planned if one.is_managed and owner.objections(one)}
    judge.existing.allowed = sorted({*judge.existing.allowed, *adopted, *judge.unlisted})
    judge.existing.save()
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
        for module in workspace.modules().walk():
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
            if resources and workspace.contains(folder):
                write_override(folder, "destroy", {"resource": resources})


def _prevents_destroy(block: Block) -> bool:
    return any(one.body.get("prevent_destroy") for one in block.nested("lifecycle"))


class _Judge:
    def __init__(
        self,
        plan: Mapping[str, Any],
        workspace: Workspace,
        example: TerraformExample,
        context: Context,
        existing: Existing,
    ) -> None:
        self.plan, self.workspace, self.example, self.context = plan, workspace, example, context
        self.target, self.existing = context.target, existing
        self.identity = self.target.client("sts").get_caller_identity()
        self.root = workspace.modules()
        self.ownership = Ownership(plan, self.root, context.run.run_id, self._exists)
        self.clients: Callable[[str], Callable[[str], Any]] = cache(lambda region: clients_in(region, self.target))
        self.unlisted: set[str] = set()
        """The blocks of whose type AWS has refused a list."""

    def refusals(self) -> Iterator[Refusal]:
        for key in unlimited_providers(self.plan, self.workspace.directory, self.identity["Account"]):
            remedy = f'give it allowed_account_ids = ["{self.identity["Account"]}"]'
            yield Refusal(f"provider {key}", Objection("it could not be limited to this account", remedy))
        for resource in (one for one in self.ownership.planned if one.is_managed):
            consents = ("import",) if resource.is_imported else (resource.block, resource.type)
            yield from (Refusal(resource.block, one, consents) for one in self.ownership.objections(resource))
            yield from (Refusal(resource.block, one, (resource.block, resource.type)) for one in _protections(resource))
            if resource.is_imported and resource.type in _HOSTS:
                reason = "its hosts would become a part of the cluster, and be terminated with it"
                yield Refusal(resource.block, Objection(reason, "test existing hosts with `nomad-testkit connect`"))
        yield from self._list_account()
        yield from self._deletions()
        for action in self.plan.get("action_invocations") or ():
            objection = Objection("an action can change any resource", "remove its action_trigger")
            yield Refusal(action["address"], objection, ("action",))
        yield from self._joins()

    def openings(self, replacements: Sequence[Replacement]) -> list[Refusal]:
        """List what may let strangers in; the setting `aws_allow_anywhere` is the consent."""
        guard = InboundGuard(PlannedInbound(self.plan, self.root, self.target), replacements)
        with aws_errors_as(DeployError, f"the networks of {self.example.folder} cannot be read"):
            found = [Refusal(resource.block, Objection(reason, REMEDY)) for resource, reason in guard.reasons()]
        return list(dict.fromkeys(found))

    def _list_account(self) -> Iterator[Refusal]:
        """Record what exists of each type that the plan creates; refuse one for which AWS does not say."""
        failures: dict[tuple[str, str], str] = {}
        for resource in (one for one in self.ownership.planned if one.is_managed):
            # After a `removed` block, the run may import what it has created itself.
            if resource.is_imported and identity(resource.type, resource.change["before"]) not in self.existing.own:
                self.existing.imported.append(identity(resource.type, resource.change["before"]))
            if not (resource.is_created and can_be_listed(resource)):
                continue
            for region in self._regions(resource) or [self.target.region]:
                request = scope_of(resource.type, resource.after), region
                if request not in failures:
                    failures[request] = self._list(resource, region)
                if why := failures[request]:
                    self.unlisted.add(resource.block)
                    listing = LISTINGS[resource.type]
                    reason = f"AWS does not list the existing ones, so the teardown could not tell them apart ({why})"
                    remedy = f"allow these credentials {listing.operation} in {listing.service}"
                    yield Refusal(resource.block, Objection(reason, remedy), (resource.block, resource.type))

    def _list(self, resource: Planned, region: str) -> str:
        """Record one list; return why that has failed, or nothing."""
        try:
            self.existing.add(resource, region, LISTINGS[resource.type].names(self.clients(region), resource.after))
        except AWS_ERRORS as error:
            return describe_error(error)
        return ""

    def _deletions(self) -> Iterator[Refusal]:
        """Refuse to delete or replace what the run has only adopted."""
        foreign = {*self.existing.adopted, *self.existing.imported}
        for one in self.plan.get("resource_changes", ()):
            change = one["change"]
            if "delete" in change["actions"] and identity(one["type"], change["before"] or {}) in foreign:
                objection = Objection("the plan deletes it, but the run has only adopted it", "keep it as it is")
                yield Refusal(one["address"], objection)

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
    """Yield why something would outlast the teardown."""
    if not resource.type.startswith("aws_"):
        return
    for name in (name for name in PROTECTIONS if resource.after.get(name) is True):
        if resource.type != "aws_volume_attachment":  # it ends with its instance, which is the run's
            yield Objection(f"with {name}, the teardown cannot delete all of it", "set that to false for tests")
    if resource.after.get("skip_final_snapshot") is False and not resource.after.get("replicate_source_db"):
        yield Objection("its final snapshot would stay", "set skip_final_snapshot = true for tests")
    if argument := _leaves_instances(resource):
        yield Objection("its instances would keep running after the teardown", f"set {argument} = true for tests")
    # The volumes of a group's or a fleet's hosts get no tag of the run, so no sweep would find them.
    devices = _DEVICES if resource.type.startswith(("aws_launch_", "aws_spot_fleet_")) else ()
    if any(one.get("delete_on_termination") in (False, "false") for path in devices for one in _blocks(resource, path)):
        yield Objection("its volumes would outlive their hosts", "set delete_on_termination = true for tests")


def _leaves_instances(resource: Planned) -> str:
    """Return the argument without which a fleet's instances outlive it; empty if they do not."""
    if resource.type == "aws_ec2_fleet":
        argument, value = "terminate_instances", resource.after.get("terminate_instances")
    elif resource.type == "aws_spot_fleet_request":
        argument, value = "terminate_instances_on_delete", resource.after.get("terminate_instances_on_delete")
        if value in (None, "") and resource.knows(argument):
            value = resource.after.get("terminate_instances_with_expiration")
    else:
        return ""
    return "" if value in (True, "true") else argument


def _blocks(resource: Planned, path: str) -> list[Mapping[str, Any]]:
    return [one for one in resource.values(path) if isinstance(one, Mapping)]
