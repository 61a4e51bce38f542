"""Run the checks that a project has for single jobs."""

from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Literal

from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.scripts import environment_of, script_command, why_it_fails
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.scenarios.jobs.proof import THREADS
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.scenarios.jobs.rows import Row

Moment = Literal["before", "after"]
SECONDS = 300.0


class OwnChecks:
    """The scripts of some jobs, by id. `stack` removes the directories in which they keep what they saw before."""

    def __init__(self, cluster: Cluster, scripts: Mapping[str, Path], stack: ExitStack) -> None:
        self._cluster, self._scripts, self._stack = cluster, scripts, stack
        self._directories: dict[str, str] = {}

    def failures(self, rows: Sequence[Row], moment: Moment) -> Iterator[tuple[Row, str]]:
        """Run the checks of some working jobs, and yield those that fail with the reason."""
        if not (rows := [row for row in rows if row.id in self._scripts]):
            return
        if not self._cluster.has("dedicated"):
            for row in rows:
                row.notes.append("its own check does not run on a connected cluster")
            return
        for name in {row.submission.name for row in rows} - self._directories.keys():
            self._directories[name] = str(self._stack.enter_context(scratch_folder()))
        with environment_of(self._cluster) as environment, ThreadPoolExecutor(THREADS) as pool:
            reasons = list(pool.map(lambda row: self._run(row, moment, environment), rows))
        for row, why in zip(rows, reasons, strict=True):
            passes = f"its check {self._scripts[row.id].name} passes"
            row.notes = [note for note in row.notes if note != passes]
            if why:
                yield row, f"its check {self._scripts[row.id].name} {why}"
            else:
                row.notes.append(passes)

    def _run(self, row: Row, moment: Moment, environment: Mapping[str, str]) -> str:
        assert row.watched is not None
        command = [*script_command(self._scripts[row.id]), moment, self._directories[row.submission.name]]
        allocations = map(ParsedAllocation.parse, once_started(row.watched.allocations))
        proved = [alloc for alloc in allocations if alloc.running or alloc.complete]
        of_job = {
            "NOMAD_JOB_ID": row.watched.id,
            "NOMAD_NAMESPACE": row.watched.namespace,
            "NOMAD_ALLOC_ID": max(proved, key=lambda alloc: alloc.created).id if proved else "",
        }
        return why_it_fails(command, {**environment, **of_job}, seconds=SECONDS)
