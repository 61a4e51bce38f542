"""Find out what an apply has only adopted, and keep the teardown away from it.

The plan's guard predicts this from tables. Here AWS demonstrates it: before each apply the account is listed, and
afterwards each resource of the state is compared with those lists.
"""

import json
import logging
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.errors import DeployError, TeardownError, TerraformError, WaitTimeout
from nomad_testkit.events import Progress
from nomad_testkit.files.formats import UNREADABLE, numbered, read_facts
from nomad_testkit.files.private import replace_private
from nomad_testkit.provision.terraform.guards.listings import LISTINGS, ONLY_IN_STATE
from nomad_testkit.provision.terraform.guards.resource_types import (
    MEMBERS,
    REFUSES_DUPLICATES,
    identities,
    is_any,
    parents_of,
)
from nomad_testkit.provision.terraform.planned import UNKNOWN, Planned, values_at, without_indices
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.secrets import FOLDER
from nomad_testkit.provision.terraform.state import Resource, State
from nomad_testkit.provision.terraform.workspace import STATE, Workspace
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import RUN_TAG
from nomad_testkit.sweep.untag import untag
from nomad_testkit.targets.aws import account
from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error
from nomad_testkit.targets.base import Target
from nomad_testkit.wait import Deadline

logger = logging.getLogger(__name__)

_FILE = "existing.json"
_NAMES = ("id", "arn", "name", "key_name", "key_pair_id")
"""The attributes by which the sweep may find a resource."""


@dataclass
class Adopted:
    """A resource of the state that the run has not created, or not demonstrably."""

    address: str
    existed: bool
    """Whether AWS has listed it before the apply. If not, no list covers it, and it is no part of something new."""
    names: dict[str, str]
    region: str = ""
    may_have_tags: bool = False
    """Whether the provider may have given it the run's tags, and they are not removed yet."""

    def __str__(self) -> str:
        when = "existed before the run" if self.existed else "may have existed before the run"
        return f"{self.address} ({self.names.get('id', 'no id')}) {when}"


@dataclass
class Existing:
    """What the account had before a run's applies. Resources are known by `identity`, which survives a move."""

    file: Path
    listed: dict[str, dict[str, list[str]]] = field(default_factory=dict)
    """The names that AWS has listed, by type and parent, and then by region."""
    imported: list[str] = field(default_factory=list)
    allowed: list[str] = field(default_factory=list)
    """The blocks that the plan's guard has objected to, and the user has allowed."""
    own: list[str] = field(default_factory=list)
    """What earlier applies have created."""
    adopted: dict[str, Adopted] = field(default_factory=dict)

    @classmethod
    def load(cls, run: Run) -> Existing | None:
        """Return a run's record; None for an embedded EC2 and for releases up to 0.5. Raise TestkitError."""
        file = run.folder / FOLDER / _FILE
        try:
            facts = read_facts(file)
            adopted = {
                key: Adopted(**{name: one[name] for name in Adopted.__dataclass_fields__})
                for key, one in facts["adopted"].items()
            }
            return cls(file, facts["listed"], facts["imported"], facts["allowed"], facts["own"], adopted)
        except FileNotFoundError:
            return None
        except UNREADABLE as error:
            raise TeardownError(f"{file} cannot be read, so nothing tells what {run.run_id} may delete") from error

    @classmethod
    def before_apply(cls, run: Run, state: State) -> Existing:
        """Return the record for the next apply, given the state of the earlier ones."""
        record = cls.load(run)
        if record is None:  # an earlier release may have applied them
            return cls(run.folder / FOLDER / _FILE, own=[identity(one.type, one.values) for one in state.resources])
        record.compare(state)
        return record

    def save(self) -> None:
        """Write it beside the run's workspaces, so that the bucket with the state gets it too."""
        facts = {name: value for name, value in asdict(self).items() if name != "file"}
        replace_private(self.file, json.dumps(numbered(facts)))

    def add(self, resource: Planned, region: str, names: Iterable[str]) -> None:
        """Note what AWS has listed for a planned resource."""
        by_region = self.listed.setdefault(scope_of(resource.type, resource.after), {})
        by_region[region] = sorted({*by_region.get(region, ()), *names})

    def compare(self, state: State) -> list[Resource]:
        """List the resources of a state that are not the run's, and note each in `adopted` or `own`."""
        in_aws = [one for one in state.resources if one.type.startswith("aws_") and one.type not in ONLY_IN_STATE]
        existed = {one.address: self._existed(one) for one in in_aws}
        # What no list covers is new if it is a part of something new, which may be such a part too.
        while parts := [one for one in in_aws if existed[one.address] is None and _is_new_part(one, in_aws, existed)]:
            existed |= {one.address: False for one in parts}
        foreign = []
        for one in in_aws:
            verdict = existed[one.address]
            if verdict or (verdict is None and not self._may_be_destroyed(one)):
                foreign.append(one)
                names = {name: str(one.values[name]) for name in _NAMES if one.values.get(name)}
                found = Adopted(one.address, bool(verdict), names, _region_of(one), "tags_all" in one.values)
                self.adopted.setdefault(identity(one.type, one.values), found).address = one.address
        self.own = sorted({*self.own, *(identity(one.type, one.values) for one in state.without(foreign).resources)})
        return foreign

    def _may_be_destroyed(self, resource: Resource) -> bool:
        """Judge a resource that no list covers. Consent to a part of something else is none to delete an older part."""
        listing = LISTINGS.get(resource.type)
        is_part = bool(parents_of(resource.type)) and (listing is None or bool(listing.by))
        may_overwrite = is_part and not is_any(resource.type, REFUSES_DUPLICATES)
        return without_indices(resource.address) in self.allowed and not may_overwrite

    def _existed(self, resource: Resource) -> bool | None:
        """Return None if no list covers it."""
        key = identity(resource.type, resource.values)
        if key in self.own or key in self.imported:
            return key in self.imported
        by_region = self.listed.get(scope_of(resource.type, resource.values))
        listing = LISTINGS.get(resource.type)
        # A creation that has failed halfway may leave a resource without its name.
        if listing is None or by_region is None or (listing.key and not resource.values.get(listing.key)):
            return None
        region, name = _region_of(resource), listing.name_of(resource.values)
        return any(name in names for names in ([by_region[region]] if region in by_region else by_region.values()))


def identity(type_: str, values: Mapping[str, Any]) -> str:
    """Return what tells a resource from all others."""
    name = LISTINGS[type_].name_of(values) if type_ in LISTINGS else values.get("id")
    return f"{scope_of(type_, values)} {name}"


def scope_of(type_: str, values: Mapping[str, Any]) -> str:
    """Return the type of a resource, and what a request for its list has to name."""
    attributes = LISTINGS[type_].scope if type_ in LISTINGS else ()
    return " ".join([type_, *(str(values.get(name)) for name in attributes)])


def can_be_listed(resource: Planned) -> bool:
    """Return whether a plan has what the request for a resource's list needs."""
    if resource.type not in LISTINGS:
        return False
    return all(resource.values(name) not in ([], [UNKNOWN]) for name in LISTINGS[resource.type].scope)


def clients_in(region: str, target: Target) -> Callable[[str], Any]:
    """Return the clients of a region of the target's account; by default, of the target's own."""
    return target.client if region in ("", target.region) else account.clients(region, endpoint_url=target.endpoint_url)


def judge_apply(workspace: Workspace, runner: Runner, run: Run, target: Target, progress: Progress) -> None:
    """Judge a finished apply by the values that it has found. Raise DeployError if it has adopted without consent."""
    if (record := Existing.load(run)) is None:
        return
    earlier = set(record.adopted)
    record.compare(workspace.state(runner))
    problems = _remove_tags(record, run, target)
    found = [one for key, one in record.adopted.items() if key not in earlier]
    refused = [one for one in found if one.existed and without_indices(one.address) not in record.allowed]
    for line in (*(f"{one}, so the teardown will leave it" for one in found if one not in refused), *problems):
        progress(runner.hide(f"warning: {line}"))
    if refused:
        lines = "".join(f"\n  - {one}" for one in refused)
        raise DeployError(
            runner.hide(f"{workspace.origin}: its apply has taken over what the account had already:{lines}\n")
            + "The teardown leaves these, but the apply may have changed them: compare them with their own "
            "configuration. Give them names or parents that only this run has"
        )


def own_part(state: State, run: Run) -> State:
    """Return a state without what the run has only adopted."""
    record = Existing.load(run)
    return state.without(record.compare(state)) if record else state


def release(workspace: Workspace, runner: Runner, run: Run, target: Target, deadline: Deadline) -> list[str]:
    """Drop what the run has only adopted from its state, and remove the run's tags; return where that has failed.

    Raise TeardownError if the state still has any of it.
    """
    if (record := Existing.load(run)) is None:
        return []
    try:
        foreign = record.compare(workspace.final_state(runner, deadline))
        problems = _remove_tags(record, run, target)
        if foreign:
            workspace.forget(list(dict.fromkeys(one.address for one in foreign)), runner, deadline)
    except (TerraformError, WaitTimeout) as error:
        raise TeardownError(f"{error}\nNothing was destroyed from the state in {workspace.directory}.") from error
    for one in record.adopted.values():
        logger.warning("%s", runner.hide(f"warning: {one}, so the teardown leaves it"))
    return [runner.hide(line) for line in problems]


def adopted_names(run: Run) -> set[str]:
    """Return the ids, names and ARNs of what a run has only adopted, as far as they are known without Terraform."""
    record, workspace = Existing.load(run), Workspace.load(run.folder)
    if record is None or workspace is None:
        return set()
    with suppress(OSError, ValueError, KeyError):  # no state, or an encrypted one
        record.compare(State.parse((workspace.directory / STATE).read_text()))
    return {name for one in record.adopted.values() for name in one.names.values()}


def _remove_tags(record: Existing, run: Run, target: Target) -> list[str]:
    """Take the run's tags off what it has adopted, since any later sweep would delete it; and save the record."""
    record.save()
    problems = []
    for one in (one for one in record.adopted.values() if one.may_have_tags):
        resource_id = one.names.get("key_pair_id") or one.names.get("id", "")
        try:
            untag(clients_in(one.region, target), resource_id, one.names.get("arn", ""))
            one.may_have_tags = False
        except AWS_ERRORS as error:
            problems.append(f"{one}, and may still have the tag {RUN_TAG} = {run.run_id}: {describe_error(error)}")
    record.save()
    return problems


def _region_of(resource: Resource) -> str:
    """Return a resource's region; empty for a global one. Before version 6, the AWS provider has it only in ARNs."""
    arn = str(resource.values.get("arn")).split(":")
    return str(resource.values.get("region") or (arn[3] if len(arn) > 5 else ""))


def _is_new_part(resource: Resource, others: list[Resource], existed: Mapping[str, bool | None]) -> bool:
    return any(existed[parent.address] is False for parent in _parents(resource, others))


def _parents(resource: Resource, others: list[Resource]) -> Iterator[Resource]:
    for path, types in {**(parents_of(resource.type) or {}), **MEMBERS.get(resource.type, {})}.items():
        for value in values_at(resource.values, path):
            yield from (one for one in others if is_any(one.type, types) and value in identities(one.values))
