"""Fail jobs whose driver does not exist and, on a declared cluster, those that fit no client."""

import os
from collections.abc import Mapping
from typing import Any

from nomad_testkit.errors import AgentApiError, did_you_mean
from nomad_testkit.examples.example import Example
from nomad_testkit.jobs.declaring import misfit_of, why_impossible
from nomad_testkit.results.values import value_of
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, Outcome
lazy from nomad_testkit.cluster.cluster import Cluster

Json = Mapping[str, Any]

_PUBLISHED_DRIVERS = (
    *("docker", "exec", "java", "qemu", "raw_exec"),
    *("exec2", "podman", "virt", "nomad-driver-virt", "ecs"),
    *("containerd-driver", "firecracker-task-driver", "iis", "win_iis", "jail-task-driver", "lxc", "nspawn", "pot"),
)
"""Those in Nomad, HashiCorp's plugins, and the community's. Production may have one that the test's clients lack."""


def judge_drivers(cluster: Cluster, job: Json) -> Outcome | None:
    """Return the failure of a job with a driver that is neither published nor on any client. Raises AgentApiError."""
    names = {task.get("Driver") for group in job["TaskGroups"] for task in group["Tasks"]}
    unknown = {name for name in names if name and name not in _PUBLISHED_DRIVERS}
    if unknown:
        unknown -= {name for node in cluster.nomad.nodes() for name in node.get("Drivers") or ()}
    if not unknown:
        return None
    seen = f"its driver {min(unknown)} is unknown"
    remedy = "Correct the driver, or accept this if your clients have such a plugin."
    return Outcome(FAILS, seen + did_you_mean(min(unknown), _PUBLISHED_DRIVERS), failures=(seen,), remedy=remedy)


def declared_example(cluster: Cluster) -> Example | None:
    """Return a cluster's example if that declares the team's clients."""
    example = cluster.example if cluster.has("example") else None
    return example if isinstance(example, Example) and example.declared else None


def judge_fit(cluster: Cluster, job: Json) -> Outcome | None:
    """Return the outcome of a job that fits no client of a declared cluster; None for any other job or cluster."""
    example = declared_example(cluster)
    if example is None or example.declared is None:
        return None
    impossible = why_impossible(job)
    misfit = None if impossible else misfit_of(job, example.declared)
    try:
        # The pre-script or a specification may have provided what the file does not declare.
        if not (impossible or misfit) or _is_placed(cluster, job):
            return None
    except AgentApiError:  # as for an unknown namespace or node pool
        if impossible:  # its submission shows whether it is invalid too
            return None
    if misfit is None:
        return Outcome(NOT_JUDGED, "; ".join(impossible))
    action = f"Correct the job. Or, if your cluster has that, set in {os.path.relpath(example.file)}:"
    failures = tuple(value_of(f"no declared client has {one}", with_numbers=True) for one in misfit.missing)
    return Outcome(FAILS, str(misfit), failures=failures, remedy="\n".join([action, *misfit.lines]))


def _is_placed(cluster: Cluster, job: Json) -> bool:
    """Ask Nomad's scheduler for a plan, which changes nothing. Raises AgentApiError."""
    plan = cluster.nomad.in_namespace(job.get("Namespace") or "default").plan({**job, "Region": None}, diff=True)
    updates = (plan.get("Annotations") or {}).get("DesiredTGUpdates") or {}
    if job["Type"] in ("system", "sysbatch"):  # without any client to try, it reports no failure
        return all(updates.get(group["Name"], {}).get("Place") for group in job["TaskGroups"])
    return not plan.get("FailedTGAllocs")
