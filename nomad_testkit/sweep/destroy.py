"""Destroy a run's resources by tag and by journal, and prove that nothing is left."""

import logging
import re
from collections.abc import Callable, Iterable, Iterator, Sequence, Set
from datetime import UTC, datetime
from functools import partial
from typing import Any

from nomad_testkit.errors import TeardownError, TestkitError, WaitTimeout
from nomad_testkit.runs.tags import (
    AUTO_SCALING_GROUP,
    IMAGE,
    INSTANCE,
    INSTANCE_PROFILE,
    KEY_PAIR,
    LAUNCH_TEMPLATE,
    ROLE,
    SECURITY_GROUP,
    SNAPSHOT,
    VOLUME,
)
from nomad_testkit.sweep.deletion import AFTER_SECURITY_GROUPS, BEFORE_SECURITY_GROUPS, ORDER, Deletions
from nomad_testkit.sweep.ec2_kinds import ADDRESS, INTERFACE, SUBNET, Facts, described, state_of
from nomad_testkit.sweep.image_users import reason_to_spare
from nomad_testkit.sweep.packer_leftovers import tag_untagged
from nomad_testkit.sweep.resources import KINDS, Inventory, Resource
from nomad_testkit.sweep.service_kinds import is_missing
from nomad_testkit.sweep.tag_search import Clients, Scope, TagSearch
from nomad_testkit.targets.aws.errors import (
    AWS_ERRORS,
    RETRY_SECONDS,
    code_of,
    describe_error,
    is_in_use,
    is_not_found,
    retry_transient,
    unless_missing,
    was_retried,
)
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until
from nomad_testkit.words import counted
lazy from nomad_testkit.events import Progress
lazy from nomad_testkit.runs.journal import Entry, Journal

logger = logging.getLogger(__name__)

INTERVAL = 0.15
"""Seconds between the first two polls of a resource that is being deleted."""
LONGEST = 3.0
"""Seconds between later polls: AWS takes minutes, and throttles frequent calls."""
SHOWN_SECONDS = 20.0
"""Seconds until AWS shows a new resource everywhere. After this time, one that is not shown counts as deleted."""
INSTANCE_SHOWN_SECONDS = 300.0
"""The longest that AWS expects (https://docs.aws.amazon.com/ec2/latest/devguide/eventual-consistency.html). Instances
cost money, and are shown for an hour after their end."""
PATIENCE = 20.0
"""Seconds without progress after which the sweep checks whether what is in use will ever be released."""
_FILTERS = {SECURITY_GROUP: "group-id", SUBNET: "subnet-id", INTERFACE: "network-interface-id"}


def sweep(
    client: Callable[[str], Any],
    run_id: str,
    journal: Journal | None,
    *,
    deadline: Deadline,
    progress: Progress | None = None,
    spare_kept: bool = False,
    scope: Scope = Scope.INDEX,
    home: Clients | None = None,
    spare: Set[str] = frozenset(),
) -> list[str]:
    """Destroy everything that bears the run's tag, and return what it was.

    The journal names resources that the tag index does not show yet; the sweep waits until AWS shows them. A resource
    without the tag is never destroyed, except an AMI that is in the journal and has the run's id in its name, an
    AMI's own snapshots, and what `Inventory` follows. With `spare_kept`, AMIs that `keep_image` has marked stay.
    `scope` and `home` are those of `TagSearch`. `spare` has the ids of resources that are not the run's, whatever
    their tags. In an account, an AMI that may be in use is left, like a resource whose deletion is refused.

    A call that AWS throttles or does not answer is retried for up to RETRY_SECONDS, and the deletion of a resource in
    use until the deadline. Every step runs even if another fails, unless the deadline has passed and the API does not
    answer. Raise TeardownError, with what is left and which calls AWS refused, if something is left or a search has
    failed.
    """
    search, report = TagSearch(client, run_id, scope, home=home, spare=spare), progress or (lambda line: None)
    destroyed = _Sweep(client, run_id, journal, deadline, report, search, spare_kept=spare_kept).run()
    if unsearched := "\n".join(search.unsearched.values()):
        raise TeardownError(f"run {run_id} may have more than the {len(destroyed)} deleted resources: {unsearched}")
    return destroyed


class _Sweep:
    def __init__(
        self,
        client: Callable[[str], Any],
        run_id: str,
        journal: Journal | None,
        deadline: Deadline,
        progress: Progress,
        search: TagSearch,
        *,
        spare_kept: bool,
    ) -> None:
        self.ec2, self.autoscaling = client("ec2"), client("autoscaling")
        self.run_id, self.journal, self.deadline, self.progress = run_id, journal, deadline, progress
        self.deletions, self.search, self.follow = Deletions(client, run_id), search, search.scope is not Scope.MODULES
        self.unchanged: tuple[Set[str], float] = frozenset(), deadline.clock()
        """The ids of what is left to delete, and since when."""
        self.destroyed: dict[str, None] = {}
        self.faults: dict[str, None] = {}
        self.terminating: dict[str, Resource] = {}
        self.refused: set[str] = set()
        """The ids of resources that AWS refuses to delete, or that are spared."""
        self.has_spared_image = False
        self.in_use: dict[str, tuple[Resource, str]] = {}
        """By id, the resources that cannot be deleted yet, and why."""
        self.unanswered = False
        """Whether the last call got no response."""
        self.over: set[tuple[str, str]] = set()
        """The kinds and ids of resources that are gone."""
        entries = self.remembered()
        self.shown_at = {(entry.kind, entry.name): self._shown_at(entry) for entry in entries}
        """When AWS shows each resource of the journal, if it exists."""
        built_image = any(entry.kind == IMAGE for entry in entries)
        untagged = built_image and not spare_kept
        self.of_packer = search.scope is Scope.SERVICES or (built_image and self.follow)
        self.inventory = Inventory(
            client,
            run_id,
            untagged_images=untagged,
            spare_kept=spare_kept,
            follow=self.follow,
            of_packer=self.of_packer,
            spare=search.spare,
        )

    def _shown_at(self, entry: Entry) -> float:
        begun = datetime.fromisoformat(entry.facts.get("at", "2000-01-01T00:00:00+00:00"))
        age = (datetime.now(UTC) - begun).total_seconds()
        return self.deadline.clock() + (INSTANCE_SHOWN_SECONDS if entry.kind == INSTANCE else SHOWN_SECONDS) - age

    def run(self) -> list[str]:
        if self.of_packer:
            self.attempt("tagging what Packer left", partial(tag_untagged, self.ec2, self.run_id))
        self.destroy_all(self.found)
        self.prove()
        return list(self.destroyed)

    def destroy_all(self, find: Callable[[str], list[Resource]]) -> None:
        """Destroy what `find` returns for each kind, in the order that AWS requires."""
        for group in find(AUTO_SCALING_GROUP):
            if group.state:  # AWS is deleting it, and refuses every other call
                continue
            if group.id in self.inventory.untagged_groups:
                self.deletions.claim(group)
            # Otherwise the group would replace each terminated instance.
            suspend = partial(self.autoscaling.suspend_processes, AutoScalingGroupName=group.id)
            is_suspended = self.attempt(f"suspending {group}", suspend)
            self.destroy(group)
            if group.id in self.refused and not is_suspended:
                self.refused |= {name for name, its in self.inventory.members.items() if its.id == group.id}
        self.terminate(find(INSTANCE))
        # An instance that is shutting down needs none of these.
        self.destroy_templates(find(LAUNCH_TEMPLATE))
        for kind in (KEY_PAIR, INSTANCE_PROFILE, ROLE):
            for resource in find(kind):
                self.destroy(resource)
        self.destroy_images(find)
        # A group that is still there would launch instances for ever.
        if not any(resource.kind == AUTO_SCALING_GROUP for resource, _ in self.in_use.values()):
            self.attempt("waiting for the instances to terminate", self.await_instances)
        for kind in (VOLUME, *BEFORE_SECURITY_GROUPS):
            for resource in find(kind):
                self.destroy(resource)
        security_groups = find(SECURITY_GROUP)
        for resource in security_groups:
            self.attempt(f"the rules of {resource}", partial(self.deletions.unlink, resource, security_groups))
        for resource in (*security_groups, *(one for kind in AFTER_SECURITY_GROUPS for one in find(kind))):
            self.destroy(resource)

    def destroy_templates(self, templates: Sequence[Resource]) -> None:
        """Delete launch templates, unless an untagged group remains: only they lead a later sweep to it."""
        if templates and self.follow:
            listed = self.attempt(f"looking for each {AUTO_SCALING_GROUP}", self.inventory.groups)
            if not listed or self.inventory.untagged_groups & self.refused:
                self.refused |= {template.id for template in templates}
            if not listed or self.inventory.untagged_groups:
                return
        for template in templates:
            self.destroy(template)

    def destroy_images(self, find: Callable[[str], list[Resource]]) -> None:
        """Delete the AMIs that nothing else uses; the snapshots only once no AMI is spared."""

        def is_own(user: Resource) -> bool:
            return user.run_id == self.run_id or user.id in self.terminating

        for image in find(IMAGE):
            # An embedded EC2's AMI ends with that EC2 anyway.
            if self.follow and (reason := reason_to_spare(self.deletions.client, image.id, ignored=is_own)):
                self.fault(f"{image} is not deleted, since {reason}")
                self.refused.add(image.id)
                self.has_spared_image = True
            else:
                self.destroy(image)
        for snapshot in find(SNAPSHOT):
            if self.has_spared_image:
                self.refused.add(snapshot.id)
            else:
                self.destroy(snapshot)

    def found(self, kind: str) -> list[Resource]:
        """Find the remaining resources of one kind, by tag and by journal; `prove` finds the other kinds."""
        if kind in (*BEFORE_SECURITY_GROUPS, *AFTER_SECURITY_GROUPS):
            return []
        resources = self.look(f"each {kind}", partial(self.inventory.tagged, kind))
        return resources + self.named(entry for entry in self.unlisted(resources) if entry.kind == kind)

    def unlisted(self, listed: Iterable[Resource]) -> list[Entry]:
        """List the journal's entries that may still exist and are not in a list of resources."""
        known = {(resource.kind, text) for resource in listed for text in (resource.id, resource.name)}
        return _without(known, self.remembered())

    def named(self, entries: Iterable[Entry]) -> list[Resource]:
        """Look for entries of the journal by name or id."""
        resources: list[Resource] = []
        for entry in entries:
            find = partial(self.inventory.named, entry.kind, entry.name, entry.id)
            for resource in self.look(f"the {entry.kind} {entry.name}", find):
                if resource.state == "terminated":
                    self.forget(resource)
                else:
                    resources.append(resource)
        return resources

    def remembered(self) -> Sequence[Entry]:
        """List the journal's entries that may still exist."""
        if self.journal is None:
            return ()
        try:
            left = self.journal.left()
        except TestkitError as error:
            self.fault(f"the journal: {error}")
            return ()
        return _without(self.over, left)

    def look(self, what: str, find: Callable[[], Iterable[Resource]]) -> list[Resource]:
        resources: list[Resource] = []
        self.attempt(f"looking for {what}", lambda: resources.extend(find()))
        return resources

    def attempt(self, what: str, action: Callable[[], object], resource: Resource | None = None) -> bool:
        """Do one thing, retrying transient errors; on any other error, note it and go on.

        A resource that is in use is not at fault: `prove` deletes it later.
        """
        if self.unanswered and self.deadline.passed:
            self.fault(f"{what}: not tried, because the deadline has passed and the API does not answer")
            return False
        try:
            retry_transient(what, action, deadline=self.deadline.child(RETRY_SECONDS))
        except AWS_ERRORS as error:
            self.unanswered = code_of(error) == ""
            if resource is not None and is_in_use(error):
                self.in_use[resource.id] = resource, describe_error(error)
            else:
                self.fault(f"{what}: {describe_error(error)}")
                self.refused |= {resource.id} if resource else set()
        except WaitTimeout as error:
            self.fault(f"{what}: {error}")
        else:
            self.unanswered = False
            return True
        return False

    def fault(self, line: str) -> None:
        if line not in self.faults:
            self.faults[line] = None
            logger.warning("sweep of %s: %s", self.run_id, line)

    def destroy(self, resource: Resource) -> None:
        """Delete one resource and note that it is gone; a missing resource counts as deleted, unless it is new."""
        if resource.stays or resource.state == "deleting":
            return
        if self.in_use.pop(resource.id, None) is None:
            self.progress(f"destroying {resource}")
        also: list[Resource] = []
        tries = 0

        def delete() -> None:
            nonlocal tries
            tries += 1
            try:
                also.extend(self.deletions.delete(resource))
            except AWS_ERRORS as error:
                if not is_missing(error):
                    raise
                # An earlier attempt may have deleted it; else AWS does not know a new resource everywhere yet.
                if tries == 1 and not was_retried(error) and self.is_new(resource.kind, resource.name):
                    self.in_use[resource.id] = resource, describe_error(error)

        if self.attempt(f"destroying {resource}", delete, resource) and resource.id not in self.in_use:
            self.gone(resource)
        for snapshot in also:
            self.destroy(snapshot)

    def is_new(self, kind: str, name: str) -> bool:
        """Return whether AWS may not show a resource of the journal everywhere yet."""
        return self.deadline.clock() < self.shown_at.get((kind, name), float("-inf"))

    def gone(self, resource: Resource) -> None:
        self.destroyed[str(resource)] = None
        self.forget(resource)

    def forget(self, resource: Resource) -> None:
        self.over.add((resource.kind, resource.id))
        if self.journal is not None:
            try:
                self.journal.destroyed(resource.kind, resource.id)
            except TestkitError as error:  # a full disk must not keep the rest alive
                self.fault(str(error))

    def terminate(self, instances: Sequence[Resource]) -> None:
        """Terminate instances without an operating system shutdown; if AWS refuses one, terminate the others."""
        moot = self.terminating.keys() | self.refused
        instances = [instance for instance in instances if instance.id not in moot]
        if not instances:
            return
        self.progress(f"terminating {counted(len(instances), 'instance')}")
        ids = [instance.id for instance in instances]
        try:
            retry_transient(
                "ending instances",
                lambda: self.ec2.terminate_instances(InstanceIds=ids, SkipOsShutdown=True),
                deadline=self.deadline.child(RETRY_SECONDS),
            )
        except AWS_ERRORS as error:
            if len(instances) > 1:  # AWS refuses the whole call because of one instance
                for instance in instances:
                    self.terminate([instance])
            elif not is_not_found(error):  # else it goes on running, and is terminated once this call knows it
                self.fault(f"terminating {instances[0]}: {describe_error(error)}")
                self.refused.add(instances[0].id)
            return
        self.terminating.update({instance.id: instance for instance in instances})

    def await_instances(self) -> None:
        """Wait until no instance is left; terminate any that a growing group has just launched, too."""
        left: dict[str, Resource] = {}

        def probe() -> Ok[None] | Pending:
            instances = self.inventory.tagged(INSTANCE)
            seen = {instance.id: instance for instance in instances if instance.id not in self.refused}
            left.clear()
            left.update(seen)
            self.terminate(list(seen.values()))
            if not seen:
                return Ok(None)
            return Pending(", ".join(f"{instance} {instance.state}" for instance in seen.values()))

        try:
            wait_until("the instances to terminate", probe, deadline=self.deadline, interval=INTERVAL, longest=LONGEST)
        finally:
            for instance in self.terminating.values():
                if instance.id not in left and (INSTANCE, instance.id) not in self.over:
                    self.gone(instance)

    def give_up(self, hopeful: Sequence[Resource]) -> None:
        """Count as refused what stays in use, once everything else has been gone for PATIENCE."""
        ids, now = {resource.id for resource in hopeful}, self.deadline.clock()
        if ids != self.unchanged[0] or not ids <= self.in_use.keys():
            self.unchanged = ids, now
        elif now - self.unchanged[1] >= PATIENCE:
            self.unchanged = ids, now
            for resource, holders in blocked(self.deletions.client, hopeful):
                self.fault(f"destroying {resource}: {self.in_use.pop(resource.id)[1]}{holders}")
                self.refused.add(resource.id)

    def prove(self) -> None:
        """Delete again what is still there, and raise TeardownError if that does not help until the deadline."""
        left: list[str] = []
        self.inventory.look_anew(attached_volumes=not self.refused)

        def probe() -> Ok[None] | Pending:
            # In an embedded EC2, the tag on a default security group does no harm.
            resources = [one for one in self.inventory.everything() if self.follow or not one.stays]
            # Some services show a resource for a minute after its deletion; EC2 shows how far that has come.
            resources += [one for one in self.search.find(self.deadline) if one.state or str(one) not in self.destroyed]
            resources += self.named(entry for entry in self.unlisted(resources) if self.is_new(entry.kind, entry.name))
            ids = {resource.id for resource in resources}
            resources += [resource for resource, _ in self.in_use.values() if resource.id not in ids]
            hidden = [entry for entry in self.unlisted(resources) if self.is_new(entry.kind, entry.name)]
            left[:] = map(self.search.line, resources)
            left.extend(f"{entry.kind} {entry.id or entry.name}, which AWS does not show yet" for entry in hidden)
            # Waiting does not help against refused calls.
            self.give_up([resource for resource in resources if resource.id not in self.refused and not resource.stays])
            hopeful = [resource for resource in resources if resource.id not in self.refused and not resource.stays]
            if not hidden and not hopeful:
                return Ok(None)
            self.destroy_all(lambda kind: [resource for resource in hopeful if resource.kind == kind])
            return Pending(", ".join(left))

        proved = self.attempt(
            "proving that nothing is left",
            lambda: wait_until("nothing to be left", probe, deadline=self.deadline, interval=INTERVAL, longest=LONGEST),
        )
        if left or not proved:
            faults = [*self.faults, *(f"destroying {resource}: {why}" for resource, why in self.in_use.values())]
            listed = "\n".join(f"  - {line}" for line in left or ["unknown: it could not be listed"])
            refused = "".join(f"  - {line}\n" for line in [*faults, *self.search.unsearched.values()])
            refused = refused and f"refused:\n{refused}"
            raise TeardownError(
                f"run {self.run_id} is not destroyed; left:\n{listed}\n{refused}"
                f"Sweep it again, or delete what bears the tag nomad-testkit-run = {self.run_id} by hand."
            )


def _without(known: Set[tuple[str, str | None]], entries: Iterable[Entry]) -> list[Entry]:
    """Leave out the journal's entries whose kind and id, or kind and name, are known."""
    return [entry for entry in entries if known.isdisjoint({(entry.kind, entry.id), (entry.kind, entry.name)})]


def blocked(client: Callable[[str], Any], in_use: Iterable[Resource]) -> Iterator[tuple[Resource, str]]:
    """Yield the resources that no wait frees, each with what holds it if that is known.

    Call it once everything else that could be deleted has been gone for a while.
    """
    waiting = False
    for resource in sorted(in_use, key=lambda resource: ORDER.index(resource.kind)):
        if resource.kind in (*_FILTERS, ADDRESS, VOLUME):
            try:
                holders = ", ".join(_holders(client, resource))
            except AWS_ERRORS:
                holders = ""
            if holders:
                yield resource, f"; it is used by {holders}"
            else:
                waiting = True
        elif resource.kind in KINDS:
            waiting = True
        elif not waiting:
            yield resource, ""


def _holders(client: Callable[[str], Any], resource: Resource) -> Iterator[str]:
    ec2 = client("ec2")
    if resource.kind == VOLUME:
        volumes = described(ec2, "volume", {}, VolumeIds=[resource.id])
        hosts = [one["InstanceId"] for volume in volumes for one in volume.get("Attachments", ())]
        yield from (f"instance {host}" for host in hosts if _lives(ec2, host))
        return
    if resource.kind == ADDRESS:
        addresses = described(ec2, "address", {}, AllocationIds=[resource.id])
        filters = [{_FILTERS[INTERFACE]: name} for one in addresses if (name := one.get("NetworkInterfaceId"))]
    else:
        filters = [{_FILTERS[resource.kind]: resource.id}]
    for interface in (facts for one in filters for facts in described(ec2, "network_interface", one)):
        if host := interface.get("Attachment", {}).get("InstanceId"):
            yield from [f"instance {host}"] if _lives(ec2, host) else ()
        elif unless_missing(partial(_has_owner, client, interface)):
            yield f"network interface {interface['NetworkInterfaceId']} {interface.get('Description', '')}".strip()
    if resource.kind == SECURITY_GROUP:
        for group in described(ec2, "security_group", {}):
            rules = [*group.get("IpPermissions", ()), *group.get("IpPermissionsEgress", ())]
            named = {pair.get("GroupId") for rule in rules for pair in rule.get("UserIdGroupPairs", ())}
            if resource.id in named - {group["GroupId"]}:
                yield f"a rule of security group {group['GroupId']}"


def _lives(ec2: Any, instance_id: str) -> bool:
    instances = unless_missing(partial(KINDS[INSTANCE].find, ec2, instance_id)) or ()
    return any(one["State"]["Name"] not in ("shutting-down", "terminated") for one in instances)


def _has_owner(client: Callable[[str], Any], interface: Facts) -> bool:
    """Return whether an interface stays; that of a deleted load balancer, gateway or endpoint lingers for minutes."""
    description = interface.get("Description", "")
    if found := re.fullmatch(r"ELB \w+/([^/]+)/\w+", description):
        return bool(client("elbv2").describe_load_balancers(Names=[found[1]]))
    if found := re.fullmatch(r"ELB (\S+)", description):
        return bool(client("elb").describe_load_balancers(LoadBalancerNames=[found[1]]))
    for prefix, noun, key in (("nat", "nat_gateway", "NatGatewayIds"), ("vpce", "vpc_endpoint", "VpcEndpointIds")):
        if found := re.search(rf"\b{prefix}-[0-9a-f]{{8,}}$", description):
            return any(state_of(one) != "deleting" for one in described(client("ec2"), noun, {}, **{key: [found[0]]}))
    return True
