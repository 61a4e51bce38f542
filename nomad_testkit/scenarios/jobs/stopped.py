"""Find the jobs that had failed on the new hosts of a rollout when it stopped."""

from collections.abc import Collection

from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.checks.causes import explained_state
from nomad_testkit.checks.scheduling import why_no_place
from nomad_testkit.scenarios.jobs.crashes import CRASHES
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.jobs.job import Job


def failure_on_new_hosts(cluster: Cluster, job: Job, old_nodes: Collection[str]) -> str:
    """Describe a job's failure on a new host, which Nomad still knows after a rollback. Raises AgentApiError."""
    groups = {group["Name"]: group for group in job.spec["TaskGroups"]}
    for listed in job.allocations():
        alloc = ParsedAllocation.parse(listed, groups.get(listed["TaskGroup"]))
        if alloc.node_id in old_nodes:
            continue
        is_unhealthy = (listed.get("DeploymentStatus") or {}).get("Healthy") is False
        if why := judge_on_new_host(alloc, is_unhealthy=is_unhealthy):
            return why
    if job.spec["Type"] == "service" and (why := why_no_place(explained_state(cluster, job.nomad, job))):
        return f"it cannot be placed: {why}"
    return ""


def judge_on_new_host(alloc: ParsedAllocation, *, is_unhealthy: bool) -> str:
    """Describe how an allocation has failed; empty if it has only restarted as its job asks for."""
    if is_unhealthy:
        return f"on a new host, {alloc}; it did not become healthy"
    crashes = alloc.restarts - alloc.intended_exits.restarts - alloc.intended_exits.for_templates
    if alloc.status == "failed" or crashes >= CRASHES:
        return f"on a new host, {alloc}"
    return ""
