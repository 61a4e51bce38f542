"""Whether the services of a job's allocations are registered and pass their checks, in Consul or in Nomad."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from nomad_testkit.agents.clients.session import in_path
from nomad_testkit.checks.failing_checks import check_output, check_text
from nomad_testkit.checks.listeners import host_of
from nomad_testkit.jobs.services import group_services, provider_of

if TYPE_CHECKING:
    from nomad_testkit.agents.clients.consul import ConsulClient
    from nomad_testkit.checks.allocations import Allocation
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.jobs.job import Job

Json = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Instance:
    """A service of one allocation, as it is registered."""

    alloc_id: str
    service: str
    address: str
    port: int
    checks: tuple[tuple[str, str, str], ...] = ()
    """The name, state and output of each check."""


def instances_of(cluster: Cluster, job: Job, allocations: Sequence[Allocation]) -> list[Instance]:
    """List what is registered for some allocations of a job. Raises AgentApiError."""
    providers = {provider_of(one) for group in job.spec["TaskGroups"] for _, one in group_services(job.spec, group)}
    ids, instances = {alloc.id for alloc in allocations}, list[Instance]()
    for name in dict.fromkeys(job.services):
        if "consul" in providers and cluster.has("consul"):
            instances += _in_consul(cluster, name, ids)
        if "nomad" in providers:
            instances += _in_nomad(job, name, ids)
    return instances


def _in_consul(cluster: Cluster, name: str, ids: set[str]) -> Iterator[Instance]:
    def described(check: Json) -> tuple[str, str, str]:
        passes = check["Status"] == "passing"
        return check["Name"], check["Status"], "" if passes else check_output(check, agent_of)

    def agent_of(node: str) -> ConsulClient | None:
        host = host_of(cluster, entry["Node"])
        return host.consul if host else None

    for entry in cluster.consul.health(name):
        service = entry["Service"]
        # Nomad registers a service under an id that contains its allocation's.
        if alloc_id := next((one for one in ids if one in service["ID"]), None):
            checks = tuple(described(one) for one in entry["Checks"] if one["ServiceID"])
            yield Instance(
                alloc_id, name, service["Address"] or entry["Node"]["Address"], service.get("Port", 0), checks
            )


def _in_nomad(job: Job, name: str, ids: set[str]) -> Iterator[Instance]:
    for entry in job.nomad.get(f"/v1/service/{in_path(name)}") or ():
        if entry["AllocID"] in ids:
            own = [one for one in job.nomad.allocation_checks(entry["AllocID"]) if one["Service"] == name]
            checks = tuple((one["Check"], one["Status"], one.get("Output") or "") for one in own)
            yield Instance(entry["AllocID"], name, entry["Address"], entry["Port"], checks)


def unhealthy(spec: Json, group_name: str, instances: Sequence[Instance]) -> str:
    """Describe what is wrong with the services of one allocation; empty if nothing is.

    A check may fail if the job says so with `on_update`, as that of a standby does.
    """
    group = next(one for one in spec["TaskGroups"] if one["Name"] == group_name)
    lasting = [task for task in group["Tasks"] if (task.get("Lifecycle") or {"Sidecar": True}).get("Sidecar")]
    services = list(group_services(spec, {**group, "Tasks": lasting}))
    checks = [(check, service) for _, service in services for check in service.get("Checks") or ()]
    rules = {check.get("Name"): check.get("OnUpdate") or service.get("OnUpdate") for check, service in checks}
    if failing := [
        f"check {check_text(name, state, output)}"
        for instance in instances
        for name, state, output in instance.checks
        if state not in ("passing", "success")
        and rules.get(name) != "ignore"
        and (rules.get(name), state) != ("ignore_warnings", "warning")
    ]:
        return "; ".join(failing)
    # Nomad's own discovery does not list a check before its first result, and Consul gets it after its service.
    registered = {instance.service for instance in instances}
    if missing := sorted({name for name, _ in services if "${" not in name} - registered):
        return f"the service {', '.join(missing)} is not registered"
    named = [check for name, service in services if name in registered for check in service.get("Checks") or ()]
    return "its checks have not run yet" if named and not any(instance.checks for instance in instances) else ""
