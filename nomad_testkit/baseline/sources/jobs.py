"""The facts that the rows of a project's jobs add to a record."""

from collections.abc import Sequence

from nomad_testkit.baseline.record import JOBS, REACH, UNPROVIDED, Value
from nomad_testkit.baseline.wording import safe_key
from nomad_testkit.events import JobEvent


def job_sections(events: Sequence[JobEvent]) -> dict[str, dict[str, Value]]:
    """Return the statuses of their pages, whether other hosts reach their ports, and what nothing provides."""
    pages: dict[str, Value] = {}
    for event in (event for event in events if not event.change):
        pages |= {safe_key(f"{event.job}: {page}"): status for page, status in event.statuses.items() if status}
    return {
        JOBS: pages,
        REACH: {port: is_reached for event in events for port, is_reached in event.reached.items()},
        UNPROVIDED: {what: True for event in events for what in event.unprovided},
    }
