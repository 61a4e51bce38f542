"""What traffic knows of a service: the instances that discovery lists, and the allocations that nobody drained."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.agents.clients.session import in_path
from nomad_testkit.agents.inventory import with_port
from nomad_testkit.checks.service_health import ServiceInstance, nomad_registrations, service_instances
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.matching import HostIndex, Listed
from nomad_testkit.errors import AgentApiError, did_you_mean
from nomad_testkit.jobs.own_jobs import OwnJobs
from nomad_testkit.jobs.services import services_of
from nomad_testkit.operations.http_traffic.ownership import Ownership


@dataclass(frozen=True)
class Endpoint:
    """One instance of a service."""

    address: str
    port: int
    node: Listed = field(default=Listed(""), compare=False)
    allocation: str = ""

    def __str__(self) -> str:
        return with_port(self.address, self.port)


class Discovery:
    """Looks a service up in Consul or in Nomad, whichever lists it first, through any server that responds."""

    def __init__(self, cluster: Cluster, service: str, jobs: OwnJobs | None = None) -> None:
        """Of a name that the test's `jobs` register, it lists only their instances."""
        self._cluster, self._service = cluster, service
        self._ownership = Ownership(cluster, service, jobs or OwnJobs())
        self._providers: tuple[AgentName, ...] = cluster.agents
        self._apis: dict[AgentName, Any] = {}
        self._passed: set[str] = set()
        self._nodes: dict[str, Listed] = {}

    def passing(self) -> tuple[Endpoint, ...]:
        """List the instances that pass their checks. Raises AgentApiError, and DeployError while no server runs.

        The leader responds: a server that has just started or left would list nothing, or what is long gone.
        """
        refusal = None
        for provider in self._providers:
            if provider not in self._apis:
                leader = self._cluster.leader(provider)  # the first server to respond may be cut off from it
                self._apis[provider] = leader.api(provider) if leader else getattr(self._cluster, provider)
            try:
                found = (self._in_consul if provider == "consul" else self._in_nomad)(self._apis[provider])
            except AgentApiError as error:
                del self._apis[provider]
                refusal = error
                continue
            if found := [endpoint for endpoint in found if self._ownership.admits(endpoint.allocation)]:
                self._providers = (provider,)
                return tuple(sorted(found, key=str))
        if refusal:
            raise refusal
        return ()

    def explain_absence(self) -> str:
        """Say why no instance is listed. Raises AgentApiError."""
        known = {name for provider in self._providers for name in getattr(self._cluster, provider).services()}
        if self._service in known and self._ownership.has_refused:
            return "no instance of the test's jobs passes its checks"
        if self._service in known:
            return "no instance passes its checks"
        where = " or ".join(map(str.title, self._providers))
        return f"it is not registered in {where}{did_you_mean(self._service, known)}"

    def _in_consul(self, consul: Any) -> list[Endpoint]:
        instances = service_instances(consul.health(self._service, passing=True))
        return [Endpoint(one.address, one.port, one.listed, one.allocation) for one in instances]

    def _in_nomad(self, nomad: Any) -> list[Endpoint]:
        rows = list(nomad_registrations(nomad, self._service))
        if any(row["NodeID"] not in self._nodes for row in rows):
            self._nodes |= {node["ID"]: Listed.of(node) for node in nomad.nodes()}
        endpoints, unknown = [], None
        for row in rows:
            try:
                if self._has_passed(nomad, row):
                    node = self._nodes.get(row["NodeID"], Listed(""))
                    endpoints.append(Endpoint(row["Address"], row["Port"], node, row["AllocID"]))
            except AgentApiError as error:  # one silent client must not hide the changes of the others
                unknown = error
        if unknown and not endpoints:
            raise unknown
        return endpoints

    def _has_passed(self, nomad: Any, row: Mapping[str, Any]) -> bool:
        """Return whether an instance has passed its checks once: Nomad lists it before its task has started."""
        if row["ID"] in self._passed:
            return True
        allocation = nomad.get(f"/v1/allocation/{in_path(row['AllocID'])}", namespace=row["Namespace"])
        job = allocation["Job"]
        groups = [group for group in job["TaskGroups"] if group["Name"] == allocation["TaskGroup"]]
        passed = allocation["ClientStatus"] == "running"
        services = services_of({**job, "TaskGroups": groups})
        if passed and any(service.get("Checks") for name, service in services if name == self._service):
            instance = ServiceInstance.of_nomad(nomad, row)
            passed = bool(instance.checks) and not instance.failing
        if passed:
            self._passed.add(row["ID"])
        return bool(passed)


@dataclass(frozen=True)
class Undrained:
    """An allocation whose host was taken away before Nomad had been told to move it."""

    allocation: str
    """Such as ``web.page[0]``."""
    instance_id: str
    host: str


class AllocationWatch:
    """Finds the allocations of services that went down with their hosts.

    Requests alone do not show that. At a shutdown systemd stops Nomad, whose tasks keep running (KillMode=process),
    then Consul, which deregisters them, and only then kills them: callers may have turned away in time, by luck.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._nodes: dict[str, Listed] = {}
        self._last: dict[str, Mapping[str, Any]] = {}
        self._gone_before: set[str] = set()
        self._ended_before: set[str] | None = None

    def look(self) -> None:
        """Read the allocations, and remember those that Nomad may forget. Raises AgentApiError and DeployError."""
        nomad = self._cluster.nomad
        self._nodes |= {node["ID"]: Listed.of(node) for node in nomad.nodes()}
        rows = nomad.get("/v1/allocations", namespace="*", task_states="false")
        if self._ended_before is None:
            self._gone_before = set(self._cluster.former_hosts)
            self._ended_before = {row["ID"] for row in rows if row["ClientStatus"] not in ("pending", "running")}
        self._last |= {row["ID"]: row for row in rows if row["ID"] not in self._ended_before}

    def undrained(self, only: Collection[str] | None, name: Callable[[str], str]) -> list[Undrained]:
        """List the undrained among some allocations, or among all, on hosts that the cluster no longer has."""
        index, running = HostIndex.of(self._cluster), {host.instance_id for host in self._cluster.hosts}
        found = []
        for row in self._last.values():
            if row["JobType"] != "service" or (only is not None and row["ID"] not in only):
                continue
            moved = (row.get("DesiredTransition") or {}).get("Migrate")
            if moved or row["ClientStatus"] in ("complete", "failed"):
                continue
            node = self._nodes.get(row["NodeID"]) or Listed(row["NodeName"], id=row["NodeID"])
            host = index.find(node._replace(live=False))
            if host is not None and host.instance_id not in running | self._gone_before:
                found.append(Undrained(row["Name"], host.instance_id, name(host.instance_id)))
        return found
