"""Whether the services of a job's allocations are registered and pass their checks, in Consul or in Nomad."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from nomad_testkit.agents.clients.session import in_path
from nomad_testkit.checks.listeners import why_refused
from nomad_testkit.checks.service_health import REFUSED, LatestOutputs, ServiceInstance
from nomad_testkit.jobs.services import group_services, provider_of, services_of
from nomad_testkit.scenarios.jobs.shortfalls import Unhealthy
lazy from nomad_testkit.checks.allocations import ParsedAllocation
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.jobs.job import Job

Json = Mapping[str, Any]


def instances_of(cluster: Cluster, job: Job, allocations: Sequence[ParsedAllocation]) -> list[ServiceInstance]:
    """List what is registered for some allocations of a job. Raises AgentApiError."""
    providers = {provider_of(service) for _, service in services_of(job.spec)}
    ids, instances = {alloc.id for alloc in allocations}, list[ServiceInstance]()
    for name in dict.fromkeys(job.services):
        if "consul" in providers and cluster.has("consul"):
            instances += (one for one in _in_consul(cluster, name) if one.allocation in ids)
        if "nomad" in providers:
            entries = job.nomad.get(f"/v1/service/{in_path(name)}") or ()
            instances += (ServiceInstance.of_nomad(job.nomad, entry) for entry in entries if entry["AllocID"] in ids)
    return instances


def _in_consul(cluster: Cluster, name: str) -> Iterator[ServiceInstance]:
    for instance in LatestOutputs(cluster).instances(cluster.consul.health(name)):
        # Consul ignores the case of names, and the job's spelling counts.
        yield replace(instance, service=name)


def first_unhealthy(
    cluster: Cluster, job: Job, allocations: Sequence[ParsedAllocation], instances: Sequence[ServiceInstance]
) -> Unhealthy | None:
    """Look closer at the first allocation whose services are not healthy, if any. Raises AgentApiError."""
    for alloc in allocations:
        if why := why_unhealthy(cluster, job, alloc, instances):
            status = job.nomad.get(f"/v1/allocation/{alloc.id}").get("DeploymentStatus") or {}
            count = _count_unhealthy(job, allocations, instances)
            return Unhealthy(alloc, why, count, is_past_deadline=status.get("Healthy") is False)
    return None


def why_unhealthy(cluster: Cluster, job: Job, alloc: ParsedAllocation, instances: Sequence[ServiceInstance]) -> str:
    """Describe what is wrong with the services of one allocation, given the job's `instances`; empty if nothing is."""
    why = unhealthy(job.spec, alloc.group, [one for one in instances if one.allocation == alloc.id])
    if REFUSED.search(why) and (cause := why_refused(cluster, job.nomad, alloc.id)):
        return f"{why}; {cause}"
    return why


def _count_unhealthy(job: Job, allocations: Sequence[ParsedAllocation], instances: Sequence[ServiceInstance]) -> int:
    """Count the allocations whose services are not healthy."""
    own = {alloc.id: [one for one in instances if one.allocation == alloc.id] for alloc in allocations}
    return sum(bool(unhealthy(job.spec, alloc.group, own[alloc.id])) for alloc in allocations)


def unhealthy(spec: Json, group_name: str, instances: Sequence[ServiceInstance]) -> str:
    """Judge the instances of one allocation.

    A check may fail if the job says so with `on_update`, as that of a standby does.
    """
    group = next(one for one in spec["TaskGroups"] if one["Name"] == group_name)
    lasting = [task for task in group["Tasks"] if (task.get("Lifecycle") or {"Sidecar": True}).get("Sidecar")]
    services = list(group_services(spec, {**group, "Tasks": lasting}))
    failing = _failing_checks(services, instances)
    if failing:
        return "; ".join(failing)
    # Nomad's own discovery does not list a check before its first result, and Consul gets it after its service.
    registered = {instance.service for instance in instances}
    missing = sorted({name for name, _ in services if "${" not in name} - registered)
    if missing:
        return f"the service {', '.join(missing)} is not registered"
    has_checks = any(service.get("Checks") for name, service in services if name in registered)
    if has_checks and not any(instance.checks for instance in instances):
        return "its checks have not run yet"
    return ""


def _failing_checks(services: Sequence[tuple[str, Json]], instances: Sequence[ServiceInstance]) -> list[str]:
    rules = {}
    for _, service in services:
        for check in service.get("Checks") or ():
            rules[check.get("Name")] = check.get("OnUpdate") or service.get("OnUpdate")
    failing = []
    for instance in instances:
        for result in instance.checks:
            rule = rules.get(result.name)
            if result.passes or rule == "ignore" or (rule == "ignore_warnings" and result.state == "warning"):
                continue
            failing.append(f"check {result}")
    return failing
