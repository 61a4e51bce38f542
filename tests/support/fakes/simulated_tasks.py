"""A client whose probe tasks behave, unless a test gives it a defect. Real ones are in tests/hosts/faults."""

import itertools
import json
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.jobs.deployments import Deployment
from nomad_testkit.jobs.probes import MESSAGE


def node_with(*drivers: str, **attributes: str) -> dict[str, Any]:
    """Return a client's node, as GET /v1/node/:id does."""
    return {
        "ID": "0a1b2c3d-node",
        "Datacenter": "dc1",
        "Status": "ready",
        "SchedulingEligibility": "eligible",
        "Drivers": {name: {"Detected": True, "Healthy": True} for name in drivers},
        "Attributes": {"nomad.version": "1.11.3", "consul.version": "1.16.3"} | attributes,
        "NodeResources": {"Networks": [{"Mode": "host", "IP": "172.31.0.5"}]},
    }


@dataclass
class Defects:
    """How the tasks differ from sound ones."""

    of_jobs: str = ""
    """A part of the specification of each job that has the defects."""
    status: str = ""
    """That of each allocation; ``unplaced`` for none."""
    event: str = ""
    log: str | None = None
    file: str | None = None
    deployment: str = "successful"
    sound_deployments: int = 0
    """How many succeed before that."""
    processes: int = 1
    after_restart: Sequence[int] | None = None
    """The main processes of a task that was restarted, as offsets from its old one."""
    outlives_stop: bool = False


class Allocation(dict[str, Any]):
    def __init__(self, job: Job, group: str) -> None:
        self._job, self.group, self._pid = job, group, 10 * next(job.numbers)
        self.id = f"{self._pid:08x}-alloc"
        self.pids = [self._pid + offset for offset in range(job.defects.processes)]
        is_finite = "batch" in job.spec["ID"] or "periodic" in job.spec["ID"]
        status = job.defects.status or ("complete" if is_finite else "running")
        self._log = MESSAGE
        event = {"Type": "Driver Failure", "DisplayMessage": job.defects.event}
        tasks = {"probe": {"State": "dead", "Failed": True, "Events": [event]}} if job.defects.event else {}
        super().__init__(ID=self.id, Name=f"probe.{group}[0]", TaskGroup=group, NodeID="n", CreateIndex=self._pid)
        self.update(DesiredStatus="run", ClientStatus=status, TaskStates=tasks)

    @property
    def status(self) -> str:
        return str(self["ClientStatus"])

    def logs(self) -> str:
        return self._log if self._job.defects.log is None else self._job.defects.log

    def read(self, path: str) -> str:
        return self._job.name if self._job.defects.file is None else self._job.defects.file

    def signal(self, name: str) -> None:
        if "USR1" in json.dumps(self._job.spec):
            self._log += f"\ngot {name}"

    def restart(self, task: str) -> None:
        offsets = self._job.defects.after_restart
        self.pids = [self._pid + offset for offset in ([1] if offsets is None else offsets)]

    def stop(self) -> None:
        self._job.replace_all()


class Job:
    def __init__(self, spec: dict[str, Any], name: str, defects: Defects, tasks: Tasks) -> None:
        self.spec, self.name, self.defects = spec, name, defects
        self.nomad, self.numbers = tasks.nomad, tasks.numbers
        self.id = f"{spec['ID']}-{next(self.numbers):06x}"
        self._deployments = itertools.count()
        self.replace_all()

    def replace_all(self, *_: object) -> None:
        groups = [] if self.defects.status == "unplaced" else self.spec["TaskGroups"]
        self.current = [Allocation(self, group["Name"]) for group in groups]

    update = revert = scale = replace_all

    def allocations(self) -> list[Allocation]:
        return self.current

    def evaluations(self) -> list[object]:
        return []

    def deployment(self) -> Deployment:
        status = self.defects.deployment if next(self._deployments) >= self.defects.sound_deployments else "successful"
        return Deployment("d", status, "Failed due to progress deadline")

    def dispatch(self, **_: object) -> Job:
        return self

    def stop(self) -> None:
        if not self.defects.outlives_stop:
            self.current = []


@dataclass
class Tasks:
    """The jobs of one client."""

    nomad: Any
    defects: Defects = field(default_factory=Defects)
    jobs: list[Job] = field(default_factory=list)
    numbers: Iterator[int] = field(default_factory=itertools.count)

    @contextmanager
    def submitted(self, text: str, name: str = MESSAGE, **_: object) -> Iterator[Job]:
        """Stand in for `Cluster.submitted`. A job's files contain its name."""
        job = Job(json.loads(text), name, self.defects if self.defects.of_jobs in text else Defects(), self)
        self.jobs.append(job)
        yield job

    def processes(self, command: str) -> str:
        """Answer the script that lists the processes of a job."""
        (wanted,) = re.findall(r"NOMAD_JOB_ID=([\w-]+)", command)
        allocations = [one for job in self.jobs if job.id == wanted for one in job.current]
        return "".join(f"{pid} 1 {one.id}\n" for one in allocations for pid in one.pids)
