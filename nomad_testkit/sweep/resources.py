"""Find the resources of one run, or of all runs, by tag; or one resource by name if it bears the tag."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from datetime import datetime
from itertools import batched
from typing import Any

from nomad_testkit.runs.tags import (
    AUTO_SCALING_GROUP,
    EXPIRES_TAG,
    IMAGE,
    INSTANCE,
    INSTANCE_PROFILE,
    KEPT_TAG,
    KEY_PAIR,
    LAUNCH_TEMPLATE,
    NEVER,
    PROMOTED_TAG,
    ROLE,
    RUN_TAG,
    SECURITY_GROUP,
    SNAPSHOT,
    VOLUME,
    checked_run_id,
    expiry_of,
    tag_value,
)
from nomad_testkit.sweep.packer_leftovers import untagged
from nomad_testkit.targets.aws.errors import unless_missing
from nomad_testkit.targets.aws.scaling_groups import all_scaling_groups
from nomad_testkit.targets.base import pages_of

RUN_NAME = re.compile(r".*-nt-[0-9]{8}-[0-9a-f]{6}")
DEFAULT = "sweep never deletes a default; if its VPC is not the run's, remove the tag"


@dataclass(frozen=True, slots=True)
class Resource:
    """One resource that bears the run's tag; `id` is the identifier that deletes it."""

    kind: str
    name: str
    id: str
    state: str = ""
    run_id: str = field(default="", compare=False)
    """The value of its tag nomad-testkit-run."""
    created: datetime | None = field(default=None, compare=False)
    """When AWS created it; None for kinds without a creation time in AWS's response."""
    expires: datetime | None = field(default=None, compare=False)
    """The time in its tag nomad-testkit-expires; None without that tag."""
    is_kept: bool = field(default=False, compare=False)
    """Whether it never expires, by that tag."""
    stays: str = field(default="", compare=False)
    """Why the sweep does not delete it; empty if it does."""

    def __str__(self) -> str:
        return f"{self.kind} {self.name}" if self.id == self.name else f"{self.kind} {self.name} ({self.id})"


@dataclass(frozen=True, slots=True)
class Kind:
    """How EC2 or Auto Scaling names a kind. Its calls follow from the noun, as ``describe_volumes`` and ``Volumes``."""

    noun: str
    name: str
    created: str = ""
    id: str = ""
    """Empty if the name is the identifier."""
    asked: Mapping[str, Any] = field(default_factory=dict)
    filters: Mapping[str, Sequence[str]] = field(default_factory=dict)

    @property
    def describe(self) -> str:
        """The call that lists it."""
        return f"describe_{self.noun}s"

    def listed(self, answer: Mapping[str, Any]) -> list[dict[str, Any]]:
        """Return what an answer lists; AWS leaves out some empty lists."""
        if self.noun == "instance":
            reservations = answer.get("Reservations") or []
            return [instance for reservation in reservations for instance in reservation.get("Instances", ())]
        return list(answer.get(f"{self.noun.title().replace('_', '')}s") or [])

    def find(self, client: Any, name: str) -> list[dict[str, Any]]:
        """Return the resource of this name. Raise boto3's errors unchanged."""
        if self.noun == "security_group":  # outside of the default VPC, only a filter finds it by name
            asked: dict[str, Any] = {"Filters": [{"Name": "group-name", "Values": [name]}]}
        else:
            asked = {f"{self.name}s": [name]}
        return self.listed(getattr(client, self.describe)(**asked))


_FILTER_VALUES = 190
"""EC2 takes 200 in one request, including the states."""
_LIVING = {"instance-state-name": ["pending", "running", "shutting-down", "stopping", "stopped"]}
_DETACHED = ["available", "error"]
"""An attached volume is deleted with its instance, or found once the instance has ended."""
_ATTACHED = ["creating", "in-use"]
"""A volume keeps this state for a while after its instance has ended."""
KINDS: Mapping[str, Kind] = {
    AUTO_SCALING_GROUP: Kind("auto_scaling_group", "AutoScalingGroupName", "CreatedTime"),
    INSTANCE: Kind("instance", "InstanceId", "LaunchTime", filters=_LIVING),
    LAUNCH_TEMPLATE: Kind("launch_template", "LaunchTemplateName", "CreateTime", id="LaunchTemplateId"),
    KEY_PAIR: Kind("key_pair", "KeyName", "CreateTime"),
    VOLUME: Kind("volume", "VolumeId", "CreateTime", filters={"status": _DETACHED}),
    SECURITY_GROUP: Kind("security_group", "GroupName", id="GroupId"),
    IMAGE: Kind("image", "Name", "CreationDate", id="ImageId", asked={"Owners": ["self"]}),
    SNAPSHOT: Kind("snapshot", "SnapshotId", "StartTime", asked={"OwnerIds": ["self"]}),
}


class Inventory:
    """Lists the resources of one run in an account; of all runs if `run_id` is None.

    `client` makes the boto3 client of a service. With `untagged_images` an AMI without the tag counts too if its name
    contains the run's id: Packer leaves one if it is killed between two calls. AMIs that are to be kept are left out if
    `spare_kept` is true, and by default from the list of all runs.

    With `follow`, an untagged auto scaling group counts if it uses a tagged launch template and is not older than it,
    and so do the instances of all groups: Terraform's default tags reach neither. With `of_packer`, so does what an
    old Packer has made for a run but not tagged. Resources whose ids are in `spare` never count.
    """

    def __init__(
        self,
        client: Callable[[str], Any],
        run_id: str | None,
        *,
        untagged_images: bool = False,
        spare_kept: bool | None = None,
        follow: bool = False,
        of_packer: bool = False,
        spare: Set[str] = frozenset(),
    ) -> None:
        self._follow, self._of_packer, self._spare = follow, of_packer, spare
        self._followed: dict[str, str] = {}
        """The run's id by the ARN of each untagged group, which may outlast its template."""
        self.untagged_groups: set[str] = set()
        """The names of those in the last listing that AWS is not deleting."""
        self.members: dict[str, Resource] = {}
        """The group of each instance that was seen in one, by the instance's id."""
        self._spare_kept = run_id is None if spare_kept is None else spare_kept
        self._ec2, self._autoscaling, self._iam = client("ec2"), client("autoscaling"), client("iam")
        self._run_id, self._untagged_images, self._attached_volumes = run_id, untagged_images, False
        # IAM cannot filter by tag and throttles early: list once, then read the matches by name.
        self._listed: dict[str, dict[str, datetime]] = {}
        self._tag = {"tag-key": [RUN_TAG]} if run_id is None else {f"tag:{RUN_TAG}": [checked_run_id(run_id)]}

    def tagged(self, kind: str) -> list[Resource]:
        """List the resources of one kind that bear the tag; instances only until they are terminated.

        IAM has no filter by tag: of roles and instance profiles, those whose names end in a run's id are read.
        Raise boto3's errors unchanged.
        """
        if kind == ROLE:
            return list(self._of_iam(kind, "list_roles", "Roles", "RoleName"))
        if kind == INSTANCE_PROFILE:
            return list(self._of_iam(kind, "list_instance_profiles", "InstanceProfiles", "InstanceProfileName"))
        if kind == AUTO_SCALING_GROUP and self._follow:
            return self.groups()
        listed = self._listing(kind, self._tag)
        if kind == INSTANCE and (members := sorted(self.members.keys() - {one.id for one in listed})):
            for batch in batched(members, _FILTER_VALUES, strict=False):
                found = self._listing(kind, {"instance-id": list(batch)})
                listed += [replace(one, run_id=self.members[one.id].run_id) for one in found if not one.run_id]
        if self._of_packer:
            listed += [one for one in _resources(kind, untagged(self._ec2, kind, self._run_id)) if one not in listed]
        if kind == IMAGE and self._untagged_images:
            listed += [image for image in self._listing(kind, {"name": [f"*-{self._run_id}-*"]}) if image not in listed]
        return listed

    def groups(self) -> list[Resource]:
        """List the auto scaling groups as with `follow`. Raise boto3's errors unchanged."""
        templates = self._listing(LAUNCH_TEMPLATE, self._tag)
        groups, bare = [], set()
        for facts in all_scaling_groups(self._autoscaling):
            (group,) = _resources(AUTO_SCALING_GROUP, [facts])
            arn, run_id = facts.get("AutoScalingGroupARN", group.id), group.run_id
            if not run_id:
                own = (one.run_id for one in templates if _was_made_from(facts, one))
                run_id = self._followed[arn] = self._followed.get(arn) or next(own, "")
            if group.id in self._spare:
                continue
            if run_id and self._run_id in (None, run_id) and not (group.is_kept and self._spare_kept):
                groups.append(replace(group, run_id=run_id))
                bare |= set() if group.run_id or group.state else {group.id}
                self.members |= {member["InstanceId"]: groups[-1] for member in facts.get("Instances", ())}
        self.untagged_groups = bare
        return groups

    def everything(self) -> list[Resource]:
        """List all resources that bear the tag. Raise boto3's errors unchanged."""
        return [resource for kind in (*KINDS, INSTANCE_PROFILE, ROLE) for resource in self.tagged(kind)]

    def named(self, kind: str, name: str, id: str | None = None) -> list[Resource]:
        """Find one resource by name, an instance by id, if it exists and bears the tag.

        Raise boto3's errors unchanged.
        """
        resources = unless_missing(lambda: list(self._by_name(kind, name, id or ""))) or []
        resources = [resource for resource in resources if resource.id not in self._spare]
        return [resource for resource in resources if resource.run_id and self._run_id in (None, resource.run_id)]

    def _by_name(self, kind: str, name: str, id: str) -> Iterator[Resource]:
        if kind in (AUTO_SCALING_GROUP, LAUNCH_TEMPLATE, KEY_PAIR, SECURITY_GROUP):
            yield from _resources(kind, KINDS[kind].find(self._client(kind), name))
        elif kind == ROLE:
            yield tagged_resource(ROLE, name, self._iam.list_role_tags(RoleName=name)["Tags"])
        elif kind == INSTANCE_PROFILE:
            profile = self._iam.get_instance_profile(InstanceProfileName=name)["InstanceProfile"]
            yield tagged_resource(kind, name, profile.get("Tags", ()), profile.get("CreateDate"))
        elif kind == INSTANCE and id.startswith("i-"):
            yield from _resources(kind, KINDS[kind].find(self._ec2, id))

    def _client(self, kind: str) -> Any:
        return self._autoscaling if kind == AUTO_SCALING_GROUP else self._ec2

    def _listing(self, kind: str, filters: Mapping[str, Sequence[str]]) -> list[Resource]:
        client, look = self._client(kind), KINDS[kind]
        filters = {**filters, **look.filters}
        if kind == VOLUME and self._attached_volumes:
            filters["status"] = [*_DETACHED, *_ATTACHED]
        wanted = [{"Name": name, "Values": [*values]} for name, values in filters.items()]
        answers = pages_of(client, look.describe, **look.asked, Filters=wanted)
        resources = [resource for answer in answers for resource in _resources(kind, look.listed(answer))]
        resources = [resource for resource in resources if resource.id not in self._spare]
        return [resource for resource in resources if not (resource.is_kept and self._spare_kept)]

    def look_anew(self, *, attached_volumes: bool = False) -> None:
        """Make the next call list all roles and instance profiles again, not only the known ones.

        `attached_volumes` is for when all instances have ended.
        """
        self._listed.clear()
        self._attached_volumes = attached_volumes

    def _of_iam(self, kind: str, call: str, resources: str, name_key: str) -> Iterator[Resource]:
        if kind not in self._listed:
            pages = self._iam.get_paginator(call).paginate()
            names = {item[name_key]: item["CreateDate"] for page in pages for item in page[resources]}
            self._listed[kind] = {name: made for name, made in names.items() if self._belongs_to_run(name)}
        for name, made in self._listed[kind].items():
            for resource in self.named(kind, name):
                yield replace(resource, created=made)

    def _belongs_to_run(self, name: str) -> bool:
        return bool(RUN_NAME.fullmatch(name)) if self._run_id is None else name.endswith(f"-{self._run_id}")


def _was_made_from(group: Mapping[str, Any], template: Resource) -> bool:
    """Return whether a group uses a launch template and is not older than it; an older one was only pointed at it."""
    mixed = group.get("MixedInstancesPolicy", {}).get("LaunchTemplate", {})
    parts = (mixed, *mixed.get("Overrides", ()))
    used = [group.get("LaunchTemplate", {}), *(part.get("LaunchTemplateSpecification", {}) for part in parts)]
    named = {one.get("LaunchTemplateId") or one.get("LaunchTemplateName") for one in used}
    is_later = template.created is not None and group.get("CreatedTime") and group["CreatedTime"] >= template.created
    return bool(is_later) and not named.isdisjoint({template.id, template.name})


def _resources(kind: str, found: Iterable[Mapping[str, Any]]) -> Iterator[Resource]:
    look = KINDS[kind]
    for facts in found:
        # It is production's now, even if it still has the name or the tags of its run.
        if kind in (IMAGE, SNAPSHOT) and tag_value(facts.get("Tags", ()), PROMOTED_TAG):
            continue
        if kind == IMAGE and tag_value(facts.get("Tags", ()), KEPT_TAG) not in ("", facts["ImageId"]):
            continue
        state = facts.get("State", facts.get("Status", ""))
        state = state["Name"] if isinstance(state, dict) else state
        name, tags, made = facts.get(look.name, ""), facts.get("Tags", ()), facts.get(look.created)
        resource = tagged_resource(kind, name, tags, made, id=facts[look.id or look.name], state=state)
        yield replace(resource, stays=DEFAULT) if (kind, name) == (SECURITY_GROUP, "default") else resource


def tagged_resource(
    kind: str,
    name: str,
    tags: Iterable[Mapping[str, Any]],
    created: datetime | str | None = None,
    *,
    id: str = "",
    state: str = "",
) -> Resource:
    """Return a resource with the run and the expiry that its tags name."""
    tags = list(tags)
    created = datetime.fromisoformat(created) if isinstance(created, str) else created
    is_kept = tag_value(tags, EXPIRES_TAG) == NEVER
    return Resource(kind, name, id or name, state, tag_value(tags, RUN_TAG), created, expiry_of(tags), is_kept)
