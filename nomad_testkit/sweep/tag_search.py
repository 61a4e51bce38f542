"""Find what bears a run's tag in all services, besides what `Inventory` lists.

The Resource Groups Tagging API is an index: it shows new resources late and deleted ones for hours, and it omits auto
scaling groups, roles and users. So it only names candidates, which the service that owns them has to confirm.
"""

import enum
from collections.abc import Callable, Iterator, Mapping, Set
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

from nomad_testkit.runs.tags import INSTANCE_PROFILE, ROLE, RUN_TAG, tag_value
from nomad_testkit.sweep import ec2_kinds
from nomad_testkit.sweep.ec2_kinds import EC2_KINDS, INTERFACE, RULE, Ec2Kind
from nomad_testkit.sweep.resources import DEFAULT, KINDS, RUN_NAME, Resource, tagged_resource
from nomad_testkit.sweep.service_kinds import (
    BUCKET,
    SERVICE_KINDS,
    ServiceKind,
    Tags,
    bucket_created,
    is_missing,
    kind_of,
)
from nomad_testkit.targets.aws import account
from nomad_testkit.targets.aws.errors import AWS_ERRORS, RETRY_SECONDS, describe_error, is_denied, retry_transient
from nomad_testkit.targets.aws.required_reads import TAG_INDEX
from nomad_testkit.wait import Deadline

Clients = Callable[[str], Any]
"""Returns the boto3 client of a service in one region."""

HOME = "us-east-1"
"""The only region whose index shows global services, such as Route 53."""
_INVENTORY_TYPES = {kind.noun.replace("_", "-") for kind in KINDS.values()}
_NOT_INDEXED = (ROLE, "IAM user")
_NOT_DELETED = "sweep does not delete this kind"
_UNCONFIRMED = "if it no longer exists, remove its tag with `aws resourcegroupstaggingapi untag-resources`"


class Scope(enum.Enum):
    """How far a sweep searches."""

    MODULES = enum.auto()
    """Only the kinds that the bundled modules create."""
    INDEX = enum.auto()
    """Also the index, and auto scaling groups that use the run's launch templates."""
    SERVICES = enum.auto()
    """Also the services themselves, for what the index omits or does not show yet."""


def home_clients(region: str, endpoint_url: str | None) -> Clients | None:
    """Return the clients of HOME if a search of `region` needs them; other partitions and endpoints have no HOME."""
    is_apart = region.startswith(("cn-", "us-gov-", "eusc-")) or "-iso" in region
    return None if region == HOME or is_apart or endpoint_url else account.clients(HOME, endpoint_url=None)


class TagSearch:
    """Searches one region for the resources of one run; of all runs if `run_id` is None.

    `home` adds the global services from the index of HOME. Without `iam`, that service is left to another region.
    Resources whose ids are in `spare` are not listed.
    """

    def __init__(
        self,
        client: Clients,
        run_id: str | None,
        scope: Scope,
        *,
        home: Clients | None = None,
        iam: bool = True,
        spare: Set[str] = frozenset(),
    ) -> None:
        self._client, self._run_id, self.scope, self._home, self._iam = client, run_id, scope, home, iam
        self.spare = spare
        self.unsearched: dict[str, str] = {}
        """Why something could not be searched, by its description. The search is complete only if this is empty."""
        self._arns: dict[str, str] = {}
        """The ARNs of EC2's resources in the index, by id."""
        self._unindexed: dict[str, datetime | None] | None = None
        """The candidates that the services have listed, with their creation times."""
        self._deadline: Deadline | None = None

    def find(self, deadline: Deadline | None = None) -> list[Resource]:
        """List the resources; those that cannot be confirmed or deleted have the reason in `stays`."""
        if self.scope is Scope.MODULES:
            return []
        self._deadline = deadline
        indexed = self._index("the tag index of all services", self._client)
        if self._home is not None:
            shown = self._index(f"the tag index of global services in {HOME}", self._home)
            indexed |= {arn: tags for arn, tags in shown.items() if _is_global(arn) and ":s3:" not in arn}
        of_ec2 = {arn: tags for arn, tags in indexed.items() if arn.split(":")[2] == "ec2"}
        self._arns |= {arn.rpartition("/")[2]: arn for arn in of_ec2}
        if self._unindexed is None:
            self._unindexed = dict(self._listed()) if self.scope is Scope.SERVICES else {}
        resources = list(self._of_ec2(of_ec2))
        for arn in dict.fromkeys([*(arn for arn in indexed if arn not in of_ec2), *self._unindexed]):
            if resource := self._confirmed(arn, indexed.get(arn, ())):
                resources.append(replace(resource, created=resource.created or self._unindexed.get(arn)))
            else:  # IAM throttles early: read the tags of others' resources only once
                self._unindexed.pop(arn, None)
        return [one for one in resources if one.id.removesuffix(":*") not in self.spare]

    def line(self, resource: Resource) -> str:
        """Describe a resource that is left: by its ARN unless the modules create its kind, and with why it stays."""
        arn = self._arns.get(resource.id) if resource.stays or resource.kind not in KINDS else None
        return (f"{resource.kind} {arn}" if arn else str(resource)) + (resource.stays and f": {resource.stays}")

    def _ask[T](self, call: Callable[[], T]) -> T:
        deadline = self._deadline.child(RETRY_SECONDS) if self._deadline else None
        return retry_transient("a search by tag", call, deadline=deadline)

    def _note_failure(self, what: str, error: Exception, action: str = "it") -> None:
        remedy = f"; allow {action}, as the policy of `nomad-testkit iam-policy` does" if is_denied(error) else ""
        self.unsearched.setdefault(what, f"{what} could not be searched: {describe_error(error)}{remedy}")

    def _note_failed_listing(self, kind: str, error: Exception) -> None:
        """Record that a service has not listed a kind, unless it is denied and the index covers that kind.

        The bundled policies leave the other services to the permissions of the Terraform that creates such resources.
        """
        if kind in _NOT_INDEXED or not is_denied(error):
            self._note_failure(f"each {kind}", error)

    def _is_wanted(self, tags: Tags) -> bool:
        value = tag_value(tags, RUN_TAG)
        return bool(value) and self._run_id in (None, value)

    def _index(self, what: str, client: Clients) -> dict[str, Tags]:
        if what in self.unsearched:
            return {}
        wanted = {"Key": RUN_TAG, **({"Values": [self._run_id]} if self._run_id else {})}
        pages = client("resourcegroupstaggingapi").get_paginator("get_resources").paginate(TagFilters=[wanted])
        try:
            listed = self._ask(lambda: [one for page in pages for one in page.get("ResourceTagMappingList", ())])
        except AWS_ERRORS as error:
            self._note_failure(what, error, TAG_INDEX)
            return {}
        return {one["ResourceARN"]: one["Tags"] for one in listed if self._is_wanted(one.get("Tags", ()))}

    def _of_ec2(self, indexed: Mapping[str, Tags]) -> Iterator[Resource]:
        by_type: dict[str, dict[str, Tags]] = {}
        for arn, tags in indexed.items():
            by_type.setdefault(arn.split(":", 5)[5].partition("/")[0], {})[arn] = tags
        for arn_type, kind in EC2_KINDS.items():
            candidates = by_type.pop(arn_type, {})
            # A new rule goes with its group, and costs nothing.
            if candidates or (self.scope is Scope.SERVICES and kind.kind != RULE):
                yield from self._of_kind(kind, candidates)
        for arn_type in sorted(by_type.keys() - _INVENTORY_TYPES):
            for arn, tags in by_type[arn_type].items():
                exists = partial(ec2_kinds.exists, self._client("ec2"), arn_type, arn.rpartition("/")[2])
                if resource := self._undeletable(arn_type.replace("-", " "), arn, tags, exists):
                    yield resource

    def _of_kind(self, kind: Ec2Kind, candidates: Mapping[str, Tags]) -> Iterator[Resource]:
        filters = {f"tag:{RUN_TAG}": self._run_id} if self._run_id else {"tag-key": RUN_TAG}
        ec2 = self._client("ec2")
        try:
            listed = self._ask(partial(ec2_kinds.described, ec2, kind.noun, filters))
        except AWS_ERRORS as error:
            if kind.kind == INTERFACE:  # the index also shows those of every terminated host
                self._note_failure(f"each {INTERFACE}", error)
            else:
                self._note_failed_listing(kind.kind, error)
                yield from (_unconfirmed(kind.kind, arn, tags, error) for arn, tags in candidates.items())
            return
        for facts in listed:
            tags, name = facts.get("Tags", facts.get("TagSet", ())), facts.get(kind.key, "")
            if name and self._is_wanted(tags):
                created = facts.get("CreateTime", facts.get("CreationTimestamp"))
                resource = tagged_resource(kind.kind, name, tags, created, state=ec2_kinds.state_of(facts))
                if not ec2_kinds.is_default(facts):
                    yield resource
                # A default goes with its VPC, but may be shown for longer.
                elif self._undeletable("VPC", name, tags, partial(ec2_kinds.exists, ec2, "vpc", facts["VpcId"])):
                    yield replace(resource, stays=DEFAULT)

    def _listed(self) -> Iterator[tuple[str, datetime | None]]:
        since = _first_day(self._run_id)
        for kind in SERVICE_KINDS:
            if kind.every is None or (kind.service == "iam" and not self._iam):
                continue
            try:
                listed = self._ask(partial(self._every, kind, *kind.every))
            except AWS_ERRORS as error:
                self._note_failed_listing(kind.kind, error)
                continue
            yield from ((arn, created) for arn, created in listed if created is None or created >= since)

    def _every(self, kind: ServiceKind, call: str, path: str) -> list[Any]:
        client = self._client(kind.service)
        request = {"Scope": "Local"} if call == "list_policies" else {}
        listed = list(filter(None, client.get_paginator(call).paginate(**request).search(path)))
        if kind.service == "elb" and listed:  # its API knows no ARNs
            owner = self._client("sts").get_caller_identity()["Account"]
            prefix = f"arn:{client.meta.partition}:elasticloadbalancing:{client.meta.region_name}:{owner}"
            return [(f"{prefix}:loadbalancer/{name}", created) for name, created in listed]
        return listed

    def _confirmed(self, arn: str, indexed_tags: Tags) -> Resource | None:
        kind, name = kind_of(arn)
        if kind is None:
            return self._undeletable("resource", arn, indexed_tags, lambda: None)
        by_name = kind.kind in (ROLE, INSTANCE_PROFILE)
        if by_name and RUN_NAME.fullmatch(name):  # `Inventory` reads these
            return None
        client = self._client(kind.service)
        if kind.exists is not None:
            return self._undeletable(kind.kind, arn, indexed_tags, partial(kind.exists, client, arn, name))
        assert kind.tags is not None
        try:
            tags = list(self._ask(partial(kind.tags, client, arn, name)))
        except AWS_ERRORS as error:
            if is_missing(error):
                return None
            if indexed_tags:
                return _unconfirmed(kind.kind, arn, indexed_tags, error)
            self._note_failed_listing(kind.kind, error)
            return None
        if not self._is_wanted(tags):
            return None
        created = bucket_created(client, name) if kind.kind == BUCKET and self._run_id is None else None
        resource = tagged_resource(kind.kind, name if by_name else arn, tags, created)
        return resource if by_name or kind.delete else replace(resource, stays=_NOT_DELETED)

    def _undeletable(self, kind: str, arn: str, tags: Tags, exists: Callable[[], object]) -> Resource | None:
        try:
            answer = self._ask(exists)
        except AWS_ERRORS as error:
            return None if is_missing(error) else _unconfirmed(kind, arn, tags, error)
        stays = f"{_NOT_DELETED}; {_UNCONFIRMED}" if answer is None else _NOT_DELETED
        return replace(tagged_resource(kind, arn, tags), stays=stays) if answer or answer is None else None


def _unconfirmed(kind: str, arn: str, tags: Tags, error: Exception) -> Resource:
    return replace(tagged_resource(kind, arn, tags), stays=f"not confirmed ({describe_error(error)}); {_UNCONFIRMED}")


def _is_global(arn: str) -> bool:
    return not arn.split(":")[3]


def is_account_wide(resource: Resource) -> bool:
    """Return whether the searches of several regions may find a resource."""
    return resource.kind in (ROLE, INSTANCE_PROFILE) or (resource.id.startswith("arn:") and _is_global(resource.id))


def _first_day(run_id: str | None) -> datetime:
    """Return a time before which a run has created nothing, even if its machine's clock was hours ahead."""
    with suppress(ValueError):
        return datetime.strptime((run_id or "")[:11], "nt-%Y%m%d").replace(tzinfo=UTC) - timedelta(days=1)
    return datetime.min.replace(tzinfo=UTC)
