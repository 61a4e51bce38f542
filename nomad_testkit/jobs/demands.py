"""What a job's groups need from a node, what the ready clients offer, and which needs none of them meets."""

import copy
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any

from nomad_testkit.errors import AgentApiError
lazy from nomad_testkit.agents.clients.nomad import NomadClient

Json = dict[str, Any]


Client = Mapping[str, Any]
"""A node that is ready, as GET /v1/nodes lists it."""


def ready_clients(nodes: Sequence[Client]) -> tuple[Client, ...]:
    """List the ready nodes in an answer of GET /v1/nodes."""
    return tuple(node for node in nodes if node["Status"] == "ready")


def unavailable(client: Client) -> str:
    """Return ``draining`` or ``ineligible`` for a client that the scheduler does not use; else empty."""
    if client.get("Drain"):
        return "draining"
    if client.get("SchedulingEligibility") == "ineligible":
        return "ineligible"
    return ""


def driver_fault(client: Client, driver: str) -> str:
    """Return why a client has no healthy driver of this name, as its health check says; empty if it has one."""
    facts = (client.get("Drivers") or {}).get(driver)
    if facts is None:
        return "no such driver"
    return "" if facts.get("Healthy") else str(facts.get("HealthDescription") or "not detected")


@dataclass(frozen=True, slots=True)
class Needs:
    """What one group of a job needs from a node."""

    group: str
    datacenters: tuple[str, ...] = ("*",)
    """Names or globs."""
    pool: str = "default"
    drivers: tuple[str, ...] = ()
    networks: tuple[str, ...] = ()
    """Its network modes, except ``host``."""
    volumes: tuple[str, ...] = ()
    """The host volumes."""
    constraints: tuple[str, ...] = ()
    """The constraints of the job, the group and its tasks."""
    unmet: tuple[str, ...] = ()
    """The constraints that no ready client meets, if Nomad was asked about each of them."""

    @classmethod
    def parse(cls, job: Mapping[str, Any], group: Mapping[str, Any], unmet: Sequence[str] = ()) -> Needs:
        """Read one group of GET /v1/job/:id."""
        volumes = (group.get("Volumes") or {}).values()
        return cls(
            str(group["Name"]),
            tuple(job.get("Datacenters") or ("*",)),
            str(job.get("NodePool") or "default"),
            tuple(sorted({str(task["Driver"]) for task in group.get("Tasks") or ()})),
            tuple(str(net["Mode"]) for net in group.get("Networks") or () if net.get("Mode") not in (None, "", "host")),
            tuple(sorted(str(volume["Source"]) for volume in volumes if volume.get("Type") == "host")),
            tuple(dict.fromkeys(map(constraint_text, constraints_of(job, group)))),
            tuple(unmet),
        )

    def in_datacenters(self, clients: Sequence[Client]) -> list[Client]:
        """List the clients in its datacenters."""
        return [one for one in clients if any(fnmatchcase(one["Datacenter"], glob) for glob in self.datacenters)]

    def in_scope(self, clients: Sequence[Client]) -> list[Client]:
        """List the clients in its datacenters and its node pool."""
        return [one for one in self.in_datacenters(clients) if self.pool in ("all", one.get("NodePool") or "default")]

    def missing_drivers(self, clients: Sequence[Client]) -> Iterator[str]:
        """Describe each driver that no ready client has, with the clients' health messages."""
        for driver in self.drivers:
            said = sorted({driver_fault(client, driver) for client in clients})
            if "" not in said:
                yield f"no ready client has a healthy driver {driver!r} ({', '.join(said) or 'no client is ready'})"


def constraint_text(constraint: Mapping[str, Any]) -> str:
    """Format a constraint as Nomad does.

    >>> constraint_text({"LTarget": "${attr.kernel.name}", "Operand": "=", "RTarget": "windows"})
    '${attr.kernel.name} = windows'
    """
    return " ".join(str(constraint.get(key) or "") for key in ("LTarget", "Operand", "RTarget")).strip()


def constraints_of(job: Mapping[str, Any], group: Mapping[str, Any]) -> list[Json]:
    """List the constraints of a job, one of its groups and that group's tasks."""
    owners = (job, group, *(group.get("Tasks") or ()))
    return [constraint for owner in owners for constraint in owner.get("Constraints") or ()]


def unmet(nomad: NomadClient, job: Json, group: Json, clients: Sequence[Client]) -> tuple[str, ...]:
    """List the constraints of a job and its group that no ready client meets, and the drivers that none has.

    For a class of nodes that it has already rejected, Nomad does not repeat the reason. So its scheduler is asked about
    each constraint alone (POST /v1/job/:id/plan, which changes nothing). If it does not answer, only drivers are
    listed.
    """
    names = sorted({str(task["Driver"]) for task in group.get("Tasks") or ()})
    drivers = [f"driver {name!r}" for name in names if all(driver_fault(node, name) for node in clients)]
    healthy = (name for node in clients for name in sorted(node.get("Drivers") or {}) if not driver_fault(node, name))
    if (driver := next(healthy, None)) is None:
        return tuple(drivers)
    every = constraints_of(job, group)
    try:
        texts = {
            constraint_text(constraint): None
            for constraint in every
            if planned_failure(nomad, job_to_plan(job, group, [constraint], driver)).get("ConstraintFiltered")
        }
    except AgentApiError:
        return tuple(drivers)
    return (*texts, *drivers)


def job_to_plan(job: Json, group: Json, constraints: list[Json], driver: str) -> Json:
    """Create a job that needs only some constraints, in the datacenters and the node pool of another."""
    bare = {key: copy.deepcopy(job.get(key)) for key in ("Region", "Namespace", "Type", "Datacenters", "NodePool")}
    task = {"Name": "probe", "Driver": driver, "Config": {"command": "/bin/true"}, "Resources": {"CPU": 1}}
    name = f"{job['ID']}-probe"
    only = {"Name": group["Name"], "Count": 1, "Constraints": constraints, "Tasks": [task]}
    return {**bare, "ID": name, "Name": name, "TaskGroups": [only]}


def planned_failure(nomad: NomadClient, probe: Json) -> Mapping[str, Any]:
    """Return why the one group of a job would not be placed; empty if it would."""
    return next(iter((nomad.plan(probe).get("FailedTGAllocs") or {}).values()), {})
