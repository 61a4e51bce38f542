"""Plan a copy as it is written, and again with narrower blocks in the inbound rules that admit strangers.

Only Terraform can compute a rule's blocks, so the first plan tells what to replace.
"""

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from nomad_testkit import substitutions
from nomad_testkit.cluster.narrowed_rules import NarrowedRule, narrowed_rules, store_narrowed, written_blocks
from nomad_testkit.ec2.vpc.security_groups import Rule
from nomad_testkit.errors import DeployError
from nomad_testkit.provision.admission import substitution
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.inbound.files import RULE_IDS, TWIN, Replacement, remove_files, write_files
from nomad_testkit.provision.terraform.inbound.rules import (
    GROUPS,
    Opening,
    PlannedInbound,
    block_arguments,
    ports_of,
    rules_in,
)
from nomad_testkit.provision.terraform.messages import Output
from nomad_testkit.provision.terraform.planned import Planned
from nomad_testkit.provision.terraform.state import Resource, State
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.redaction import HIDDEN
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.aws.errors import aws_errors_as
from nomad_testkit.targets.base import is_real_account
from nomad_testkit.words import short_list

_MOST_NAMED = 3


class NarrowedPlan(NamedTuple):
    """A saved plan, and how its copy differs from what the team wrote."""

    plan: dict[str, Any]
    replacements: Sequence[Replacement] = ()


def narrowed_plan(workspace: Workspace, context: Context, plan: Callable[[], dict[str, Any] | None]) -> NarrowedPlan:
    """Call `plan`, which saves a plan; in an account, call it again if rules were narrowed.

    What stays wide is for the plan's guard to refuse. Raise DeployError, and as `plan`.
    """
    if not is_real_account(context.target):
        return NarrowedPlan(plan() or {})
    remove_files(workspace)  # those of an earlier stage
    written = plan() or {}
    with aws_errors_as(DeployError, f"the networks of {workspace.origin} cannot be read"):
        wanted = list(_replacements(PlannedInbound(written, workspace.modules(), context.target)))
    if not (replacements := write_files(workspace, wanted)):
        return NarrowedPlan(written)
    substitutions.state(Output(workspace.secrets).hide(_line(replacements)), context.progress)
    return NarrowedPlan(plan() or {}, replacements)


def _replacements(inbound: PlannedInbound) -> Iterator[Replacement]:
    openings = list(inbound.openings())
    wide = [opening for opening in openings if not inbound.admission.admits(opening.block)]
    if not wide:
        return
    groups = {resource: inbound.group_of(resource) for resource in inbound.with_rules}
    taken: dict[tuple[Hashable, Rule], set[str]] = {}
    for opening in openings:
        taken.setdefault((groups[opening.resource], ports_of(opening.rule)), set()).add(opening.block)
    for opening in wide:
        if not _is_adopted(opening.resource, inbound):
            blocks = taken[groups[opening.resource], ports_of(opening.rule)]
            yield Replacement(opening, inbound.admission.narrowed(opening.block, blocks))


def _is_adopted(resource: Planned, inbound: PlannedInbound) -> bool:
    """Return whether others may rely on a resource's rules as they are."""
    if resource.type != "aws_default_security_group":
        return resource.is_imported
    vpcs = inbound.sources(resource, "vpc_id")
    return resource.is_imported or not (vpcs and all(map(inbound.is_own_vpc, vpcs)))


def shown_block(opening: Opening) -> str:
    """Return a rule's block for a message."""
    argument = "ingress" if opening.resource.type in GROUPS else opening.argument
    is_secret = opening.resource.is_sensitive(argument) and not opening.block.endswith("/0")
    return HIDDEN if is_secret else opening.block


def _line(replacements: Sequence[Replacement]) -> str:
    places = list(dict.fromkeys(item.opening.resource.block for item in replacements))
    written = [shown_block(item.opening) for item in replacements]
    instead = [block for item in replacements for block in item.instead]
    return substitution(written, instead, short_list(places, _MOST_NAMED))


def record_narrowed(run: Run, replacements: Sequence[Replacement], state: State) -> None:
    """Store the rules that an apply has narrowed, for the audit and the comparison."""
    groups = {resource.address: _group_id(resource) for resource in state.resources}
    rules = [
        NarrowedRule(group_id, ports_of(item.opening.rule), item.opening.block, item.instead)
        for item in replacements
        if (group_id := groups.get(item.opening.resource.address))
    ]
    store_narrowed(run, rules)


def written_state(state: State, run: Run) -> State:
    """Return a run's state as if no rule had been narrowed. Raise TestkitError if the run's record is damaged."""
    narrowed = narrowed_rules(run.run_id)
    twins = [resource.values.get("id") for resource in state.resources if resource.name.startswith(TWIN)]

    def written_rule(resource: Resource, rule: Mapping[str, Any]) -> Mapping[str, Any]:
        found = dict(rule)
        for argument in block_arguments(resource.type):
            if value := rule.get(argument):
                is_list = isinstance(value, list)
                blocks = written_blocks(value if is_list else [value], _group_id(resource), ports_of(rule), narrowed)
                found[argument] = blocks if is_list else next(iter(blocks), value)
        return found

    def written(resource: Resource) -> Resource:
        if ids := resource.values.get(RULE_IDS):
            return replace(resource, values={**resource.values, RULE_IDS: [name for name in ids if name not in twins]})
        if not (rules := [written_rule(resource, rule) for rule in rules_in(resource.type, resource.values)]):
            return resource
        return replace(resource, values={**resource.values, "ingress": rules} if resource.type in GROUPS else rules[0])

    own = [resource for resource in state.resources if not resource.name.startswith(TWIN)]
    return replace(state, resources=tuple(map(written, own)))


def _group_id(resource: Resource) -> str:
    return str(resource.values.get("id" if resource.type in GROUPS else "security_group_id") or "")
