"""Judge jobs on a declared cluster, in batches and rounds: one that another has crowded out gets the next round."""

import logging
from collections.abc import Sequence
from dataclasses import dataclass, replace

from nomad_testkit.events import JobEvent
from nomad_testkit.scenarios.jobs.batches import batches
from nomad_testkit.scenarios.jobs.machine_room import NO_ROOM, judge_disk, remove_images
from nomad_testkit.scenarios.jobs.options import JobOptions
from nomad_testkit.scenarios.jobs.outcome import FAILS, WORKS
from nomad_testkit.scenarios.jobs.proof import STARTS
from nomad_testkit.scenarios.jobs.rows import Row, none_judged, require_none_failed, require_share_judged
from nomad_testkit.scenarios.jobs.selection import needs, with_needed
from nomad_testkit.scenarios.jobs.sources import JobFile
from nomad_testkit.scenarios.jobs.updates import UpdatedJobs
lazy from nomad_testkit.cluster.cluster import Cluster

logger = logging.getLogger(__name__)

_IN_BATCHES = (
    "Not all jobs fit this machine at once. If this one needs another, look up that one's service, "
    "or use a larger machine."
)


@dataclass(frozen=True)
class Rounds:
    """The rounds of some jobs on one cluster. `settle` is in seconds."""

    cluster: Cluster
    jobs: Sequence[JobFile]
    settle: float
    options: JobOptions

    def run(self) -> list[Row]:
        """Return the last row of each job."""
        __tracebackhide__ = True
        rows: list[Row] = []
        for batch in batches(self.cluster, self.jobs):
            of_batch = self._batch(batch)
            if len(batch) < len(self.jobs):
                _note_absent_jobs(of_batch)
            rows += of_batch
        return rows

    def _batch(self, batch: Sequence[JobFile]) -> list[Row]:
        """The sizes of images are estimates. If they have filled the disk, all that did not work runs in halves."""
        __tracebackhide__ = True
        rows = self._rounds(batch)
        if len(batch) == 1 or not any(row.before and NO_ROOM in row.before.failures for row in rows):
            return rows
        down = [row.submission.source for row in rows if not (row.before and row.before.state == WORKS)]
        again = [job for job in batch if job in down]
        logger.info("jobs: the disk was full, so %d run again in smaller batches", len(again))
        rows = [row for row in rows if row.submission.source not in again]
        middle = len(again) // 2
        for half in filter(None, (again[:middle], again[middle:])):
            remove_images(self.cluster)
            rows += self._batch(half)
        return rows

    def _rounds(self, batch: Sequence[JobFile]) -> list[Row]:
        __tracebackhide__ = True
        rows: list[Row] = []
        pending = list(batch)
        while pending:
            of_round = self._round(pending)
            later = _crowded_out(of_round)
            if len(later) == len(pending):  # another round would be the same
                later = []
            rows += [row for row in of_round if row.submission.source not in later]
            if pending := later:
                logger.info("jobs: another round for %d that could not run beside the others", len(later))
        return rows

    def _round(self, pending: Sequence[JobFile]) -> list[Row]:
        files = with_needed(pending, self.jobs)
        options = self.options.only_for({file.written_id() for file in files})
        with UpdatedJobs(self.cluster, "", self.settle, STARTS, options).running(files) as proved:
            proved.prove_first()
        rows = [row for row in proved.rows if row.submission.source in pending]
        for row in rows:
            if row.before and (full := judge_disk(row.before)) and self.cluster.has("embedded"):
                row.before = full
        return rows


def _note_absent_jobs(rows: Sequence[Row]) -> None:
    """A job may reach another in a way that its file does not show."""
    for row in rows:
        if row.before and row.before.state == FAILS and row.has_run:
            row.before = replace(row.before, remedy=f"{row.before.remedy} {_IN_BATCHES}".strip())


def _crowded_out(rows: Sequence[Row]) -> list[JobFile]:
    """List the jobs whose port, room or id another one has taken, and those that do not work without them."""
    down = [(row.submission.source, row.before) for row in rows if row.before and row.before.state != WORKS]
    later = [job for job, outcome in down if job and outcome.is_crowded_out]
    for missing in later:  # which grows
        later += [job for job, _ in down if job and job not in later and needs(job, missing)]
    return later


def require_judged(events: Sequence[JobEvent], min_judged: float | None) -> None:
    """Raise CheckFailed for each job that fails, and if too few are judged.

    `min_judged` is in percent, and None if jobs were left out. Otherwise at least one has to be judged.
    """
    __tracebackhide__ = True
    require_none_failed(events, "on this cluster", [] if min_judged is None else none_judged(events))
    require_share_judged(events, min_judged or 0.0)
