"""The other regions that may have a copy of a run's AMI, which is destroyed with the run."""

from collections.abc import Callable, Collection
from typing import Any

from nomad_testkit.errors import TeardownError
from nomad_testkit.events import Progress
from nomad_testkit.runs.run import Run
from nomad_testkit.sweep.destroy import sweep
from nomad_testkit.targets.aws import account
from nomad_testkit.targets.base import Target
from nomad_testkit.wait import Deadline

_REGIONS = "ami_regions"
"""In a run's description, the other regions that may have a copy of its AMI."""


def note_regions(run: Run, regions: Collection[str], target: Target) -> None:
    """Record the regions that may get a copy of the run's AMI."""
    if others := {*regions, *run.description().get(_REGIONS, ())} - {target.region, ""}:
        run.amend({_REGIONS: sorted(others)})


def copy_clients(run: Run, target: Target) -> dict[str, Callable[[str], Any]]:
    """Return the clients of each region that `note_regions` has recorded."""
    regions = run.description().get(_REGIONS, ())
    return {region: account.clients(region, endpoint_url=target.endpoint_url) for region in regions}


def destroy_copies(run: Run, target: Target, progress: Progress) -> list[str]:
    """Destroy what a run has in other regions, and return what it was. Raise TeardownError after trying all."""
    gone: list[str] = []
    faults = []
    for region, client in copy_clients(run, target).items():
        try:
            deadline = Deadline.after(target.teardown_seconds)
            gone += sweep(client, run.run_id, run.journal, deadline=deadline, progress=progress)
        except TeardownError as error:
            faults.append(f"{region}: {error}")
    if faults:
        raise TeardownError("\n".join(faults))
    if _REGIONS in run.description():
        run.amend({_REGIONS: []})
    return gone
