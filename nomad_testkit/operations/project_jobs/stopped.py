"""Find the jobs that have stopped a rollout, or that had failed on its new hosts when it stopped."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

from nomad_testkit.checks.allocations import Allocation
from nomad_testkit.checks.causes import explained_state
from nomad_testkit.checks.scheduling import why_no_place
from nomad_testkit.operations.project_jobs.crashes import CRASHES

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.jobs.job import Job

Key = tuple[str, str]
"""The namespace and id of a job."""
_BLAMED = "blamed_jobs"


def blame(error: BaseException, jobs: Mapping[Key, str]) -> None:
    """Attach the jobs that have caused an error to it, each with what was seen. A rollback removes that evidence."""
    vars(error)[_BLAMED] = jobs


def blamed(error: BaseException) -> Mapping[Key, str]:
    """Return the jobs that were blamed for an error, or for one that has led to it."""
    link: BaseException | None = error
    while link is not None and _BLAMED not in vars(link):
        link = link.__cause__ or link.__context__
    return vars(link)[_BLAMED] if link else {}


def failure_on_new_hosts(cluster: Cluster, job: Job, old_nodes: Collection[str]) -> str:
    """Describe a job's failure on a new host, which Nomad still knows after a rollback. Raises AgentApiError."""
    groups = {group["Name"]: group for group in job.spec["TaskGroups"]}
    for listed in job.allocations():
        alloc = Allocation.parse(listed, groups.get(listed["TaskGroup"]))
        if alloc.node_id in old_nodes:
            continue
        if (listed.get("DeploymentStatus") or {}).get("Healthy") is False:
            return f"on a new host, {alloc}; it did not become healthy"
        crashes = alloc.restarts - alloc.intended_exits.restarts - alloc.intended_exits.for_templates
        if alloc.status == "failed" or crashes >= CRASHES:
            return f"on a new host, {alloc}"
    if job.spec["Type"] == "service" and (why := why_no_place(explained_state(cluster, job.nomad, job))):
        return f"it cannot be placed: {why}"
    return ""
