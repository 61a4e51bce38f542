"""What the verdicts on a project's jobs tell about the services behind its load balancers."""

import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from http import HTTPStatus
from typing import Any

from nomad_testkit.baseline.record import JOBS
from nomad_testkit.events import JobEvent
from nomad_testkit.results.result import FACT, JOB, id_of
from nomad_testkit.scenarios.jobs.outcome import NOT_JUDGED, WORKS
from nomad_testkit.scenarios.jobs.sources import JobFile


class Services:
    """The jobs that may serve a port; one whose file cannot be parsed has an empty spec."""

    def __init__(self, files: Sequence[JobFile] = (), events: Sequence[JobEvent] = ()) -> None:
        specs = {file.path: file.spec or {} for file in files}
        jobs = [(event, specs.get(event.file, {})) for event in events]
        self._jobs = [(event, spec) for event, spec in jobs if spec.get("Type") not in ("batch", "sysbatch")]

    @property
    def ports(self) -> set[int]:
        """The static ports of the working jobs."""
        return {port for event, spec in self._jobs if event.after == WORKS for port in _static_ports(spec)}

    @property
    def are_all_judged(self) -> bool:
        """Whether this cluster has what each of them needs."""
        return all(event.after != NOT_JUDGED for event, _ in self._jobs)

    @property
    def down(self) -> list[str]:
        """The jobs that do not work."""
        return [event.job for event, _ in self._jobs if event.after != WORKS]

    def down_at(self, ports: Collection[int], *, or_unknown: bool) -> list[str]:
        """List the jobs that do not work and reserve one of some ports; `or_unknown` adds those that may bind one."""
        found = []
        unserved = set(ports) - self.ports
        for event, spec in self._jobs:
            mentioned = {int(number) for number in re.findall(r"\b\d{2,5}\b", json.dumps(spec))} if spec else unserved
            if event.after != WORKS and unserved.intersection(mentioned if or_unknown else _static_ports(spec)):
                found.append(event.job)
        return found

    def failures_behind(self, port: int) -> list[str]:
        """List the ids under which the server errors of a port's job are reported, if they are new."""
        ids = []
        for event, spec in self._jobs:
            pages = [page for page, status in event.statuses.items() if status >= HTTPStatus.INTERNAL_SERVER_ERROR]
            if pages and port in _static_ports(spec):
                ids += [id_of(JOB, event.job), *(id_of(FACT, f"{JOBS}: {event.job}: {page}") for page in pages)]
        return ids


def _static_ports(spec: Mapping[str, Any]) -> Iterator[int]:
    for group in spec.get("TaskGroups") or ():
        for owner in (group, *(task.get("Resources") or {} for task in group.get("Tasks") or ())):
            for network in owner.get("Networks") or ():
                yield from (port["Value"] for port in network.get("ReservedPorts") or ())
