"""Lost runs: runs that own tagged resources in some region but no process."""

import logging
import re
from collections.abc import Iterable, Iterator, Mapping, Set
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from nomad_testkit.errors import TeardownError, TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.runs.journal import Entry, Journal
from nomad_testkit.runs.tags import IMAGE
from nomad_testkit.sweep.destroy import sweep
from nomad_testkit.sweep.resources import Inventory, Resource
from nomad_testkit.sweep.tag_search import Clients, Scope, TagSearch, is_account_wide
from nomad_testkit.targets.aws.errors import aws_errors_as, retry_transient
from nomad_testkit.wait import Deadline

logger = logging.getLogger(__name__)

_RUN_ID = re.compile(r"nt-([0-9]{8})-[0-9a-f]{6}")
SWEEP_SECONDS = 600.0
"""For the end of one run's resources in one region: AWS takes minutes to terminate an instance."""


@dataclass(frozen=True, slots=True)
class LostRun:
    """A run and its remaining resources."""

    run_id: str
    started: datetime
    """When the oldest remaining resource was created."""
    expires: datetime | None
    """The expiry in the resources' tags; None without such a tag."""
    resources: Mapping[str, tuple[Resource, ...]]
    """By region; those without a region, such as roles, are listed with the first."""

    @property
    def has_image(self) -> bool:
        """Whether an AMI is among its resources."""
        return any(resource.kind == IMAGE for resources in self.resources.values() for resource in resources)

    def __str__(self) -> str:
        count = sum(map(len, self.resources.values()))
        until = f", may live until {self.expires:%Y-%m-%d %H:%M} UTC" if self.expires else ""
        lines = [f"{self.run_id}, from {self.started:%Y-%m-%d %H:%M} UTC{until}: {count} resources"]
        for region, resources in self.resources.items():
            lines += [f"  {region}: {resource}" for resource in resources]
        return "\n".join(lines)


def find_lost(
    regions: Mapping[str, Clients],
    *,
    older_than: timedelta | None,
    expired: bool = False,
    now: datetime | None = None,
    journals: Mapping[str, Journal] | None = None,
    unasked: list[str],
    home: Clients | None = None,
) -> list[LostRun]:
    """Find the runs whose oldest resource is older than `older_than`, whether or not they are in use.

    With `expired`, runs whose expiry tag has passed are found too.

    Only resources whose tag nomad-testkit-run holds a run's id count. Journals, by the run's id, name resources that
    the tag index does not show yet; those count if they bear the tag. AWS reports no age for many kinds, such as VPCs:
    a run that has nothing else left counts as created at the end of the day in its id, or at its expiry if earlier.

    A region that refuses, for instance by a policy of the organisation, does not stop the search: a line about it is
    added to `unasked`. Raise TeardownError if every region refused. An index or a service that cannot be searched is
    reported in the same way, but all else in its region is still searched. `home` is that of `TagSearch`.
    """
    now = now or datetime.now(UTC)
    runs: dict[str, dict[str, list[Resource]]] = {}
    seen: set[Resource] = set()
    failures: list[str] = []
    for number, (region, client) in enumerate(regions.items()):
        is_first = number == len(failures)
        search = TagSearch(client, None, Scope.SERVICES, home=home if is_first else None, iam=is_first)
        try:
            resources_there = _look(region, client, journals or {}) + search.find()
        except TeardownError as error:
            failures.append(str(error))
            if len(failures) == len(regions):
                raise TeardownError("\n".join(failures)) from error
            unasked.append(str(error))
            continue
        if search.unsearched:
            unasked.append(f"{region}: {'; '.join(search.unsearched.values())}")
        for resource in resources_there:
            day = _RUN_ID.fullmatch(resource.run_id)
            if day is None:
                logger.warning("%s in %s is left alone: no run is called %r", resource, region, resource.run_id)
            elif not is_account_wide(resource) or resource not in seen:
                seen.add(resource)
                runs.setdefault(resource.run_id, {}).setdefault(region, []).append(resource)
    lost = []
    for run_id, by_region in runs.items():
        left = [resource for resources in by_region.values() for resource in resources]
        expires = max((resource.expires for resource in left if resource.expires), default=None)
        latest = min(filter(None, (_end_of_day(run_id), expires)))
        started = min((resource.created for resource in left if resource.created), default=latest)
        old = older_than is not None and now - started > older_than
        if old or (expired and expires is not None and now > expires):
            found_in = {region: tuple(resources) for region, resources in by_region.items()}
            lost.append(LostRun(run_id, started, expires, found_in))
    return sorted(lost, key=lambda run: run.started)


def destroy_lost(
    run: LostRun,
    regions: Mapping[str, Clients],
    *,
    journal: Journal | None = None,
    progress: Progress | None = None,
    home: Clients | None = None,
    spare: Set[str] = frozenset(),
) -> list[str]:
    """Destroy the remaining resources of a run in each of its regions, prove it, and return what was destroyed.

    Raise TeardownError, after all regions have been tried, with what is left and which calls AWS refused.
    """
    destroyed: list[str] = []
    failures: list[str] = []
    for region in run.resources:
        try:
            destroyed += sweep(
                regions[region],
                run.run_id,
                journal,
                deadline=Deadline.after(SWEEP_SECONDS),
                progress=progress,
                spare_kept=True,
                scope=Scope.SERVICES,
                home=home,
                spare=spare,
            )
        except TeardownError as error:
            failures.append(f"{region}: {error}")
    if failures:
        raise TeardownError("\n".join(failures))
    return destroyed


def _look(region: str, client: Clients, journals: Mapping[str, Journal]) -> list[Resource]:
    inventory = Inventory(client, None, follow=True, of_packer=True)
    with aws_errors_as(TeardownError, f"{region} could not be searched for lost runs"):
        resources = retry_transient(f"a look at {region}", inventory.everything)
        known = {(resource.kind, resource.name) for resource in resources}
        for entry in _remembered(journals.values()):
            if (entry.kind, entry.name) not in known:
                resources += inventory.named(entry.kind, entry.name, entry.id)
    return resources


def _remembered(journals: Iterable[Journal]) -> Iterator[Entry]:
    for journal in journals:
        try:
            yield from journal.left()
        except TestkitError as error:
            logger.warning("%s", error)


def _end_of_day(run_id: str) -> datetime:
    day = run_id.split("-")[1]
    try:
        return datetime.strptime(day, "%Y%m%d").replace(tzinfo=UTC) + timedelta(days=1)
    except ValueError:  # an id without a date: its age is unknown, so it counts as new
        return datetime.max.replace(tzinfo=UTC)
