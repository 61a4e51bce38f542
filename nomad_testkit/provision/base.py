"""The contract of a provisioner, and the choice of one. `extensions.py` lists them."""

# ruff: noqa: B027 (the optional methods do nothing)

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from nomad_testkit.extensions import PROVISIONERS, load
from nomad_testkit.wait import Broken, Deadline, Ok, Pending
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.host import Host
lazy from nomad_testkit.cluster.secrets import RunSecrets
lazy from nomad_testkit.events import Progress
lazy from nomad_testkit.examples.example import Example
lazy from nomad_testkit.examples.roles import Roles
lazy from nomad_testkit.runs.run import Run
lazy from nomad_testkit.settings import Settings
lazy from nomad_testkit.targets.network import Instance
lazy from nomad_testkit.targets.source import Source


@dataclass(frozen=True)
class Request:
    """What the user asks a provisioner for."""

    settings: Settings
    deadline: Deadline
    progress: Progress
    step: Progress
    """Gets each step of the creation, which only the live display shows."""
    example: Example | None = None


@dataclass(frozen=True)
class Machines:
    """What a provisioner has created or found, and so what is expected of the cluster."""

    roles: Roles
    sizes: Mapping[str, int]
    """The number of hosts in each group."""
    example: Example | None = None
    """The example as deployed."""
    outputs: Mapping[str, Any] = field(default_factory=dict)
    others: tuple[str, ...] = ()
    """The groups that are not part of the cluster, such as a bastion; `sizes` lacks them."""
    capacity_seconds: Mapping[str, float | None] = field(default_factory=dict)
    """Seconds until all hosts of a group must be up; None for the deployment's time-out alone."""
    expires: str | None = None
    ssh_user: str = ""
    """This and the following are the run's own login; a source that gives the access to its hosts needs none."""
    key_path: Path = field(default_factory=Path)
    ssh_ports: Mapping[str, int] = field(default_factory=dict)
    secrets: RunSecrets | None = None


class Waiting(Protocol):
    """The lifecycle's wait for a boot; see `Readiness`."""

    deadline: Deadline

    def assign(self, roles: Roles, others: Collection[str], sizes: Mapping[str, int] | None = None) -> None: ...
    def await_hosts(
        self, expected: Mapping[str, int], limits: Mapping[str, float | None] | None = None
    ) -> list[Host]: ...
    def phase[T](self, name: str, probe: Callable[[], Ok[T] | Pending | Broken]) -> T: ...


@dataclass
class Provisioner(ABC):
    """Creates, lists and destroys the machines of one run."""

    runs_users_scripts = False
    """Whether the user's own scripts start the agents. The bundled ones let a client wait for the leader's key."""

    run: Run
    source: Source

    @classmethod
    @abstractmethod
    def accepts(cls, example: Example) -> bool:
        """Return whether it deploys this example."""

    @classmethod
    @abstractmethod
    def owns(cls, run: Run) -> bool:
        """Return whether it has created a run, in any process and any release; never raise."""

    @abstractmethod
    def create(self, request: Request) -> Machines:
        """Check the request, then create the machines; `destroy` removes what a failure leaves. Raise TestkitError."""

    def created_so_far(self) -> Machines | None:
        """Return the machines that a failed `create` has left, if their logs may explain it; never raise."""
        return None

    def machines(self) -> list[Instance]:
        """List them, with those that are stopped or terminated. Raise the errors of the source's API."""
        return self.source.instances(self.run.run_id)

    @abstractmethod
    def destroy(self, progress: Progress) -> list[str]:
        """Destroy what the run has created, prove it, and list it. Raise TestkitError if something is left."""

    @classmethod
    def seconds(cls, settings: Settings) -> float:
        """Return the time limit of a deployment."""
        return settings.timeout

    def await_hosts(self, machines: Machines, wait: Waiting) -> tuple[Machines, list[Host]]:
        """Wait until the cluster's hosts are up; return them, and the machines with what only the hosts could tell."""
        return machines, wait.await_hosts(machines.sizes, machines.capacity_seconds)

    def await_credentials(self, cluster: Cluster, wait: Waiting) -> None:
        """Add the tokens and certificates that the hosts have created to the cluster's secrets."""

    @classmethod
    def save_evidence(cls, run: Run, folder: Path) -> None:
        """Add its own log to the evidence of a failure; never raise."""

    @classmethod
    def add_to_grant(cls, run: Run, folder: Path) -> None:
        """Add its own files to the copy of a run that the user behind sudo gets. Raise OSError."""

    @classmethod
    def announce_teardown(cls, run: Run, progress: Progress) -> None:
        """Say that `destroy` will take long."""

    @classmethod
    def require_nothing_outside(cls, run: Run) -> None:
        """Raise TeardownError if the run has resources that have not ended with its embedded EC2."""


def provisioner_for(example: Example) -> type[Provisioner]:
    """Return the provisioner that deploys an example."""
    kind: type[Provisioner] = next(kind for kind in load(PROVISIONERS) if kind.accepts(example))
    return kind


def provisioner_of(run: Run) -> type[Provisioner]:
    """Return the provisioner of a run."""
    kind: type[Provisioner] = next(kind for kind in load(PROVISIONERS) if kind.owns(run))
    return kind
