"""Fail jobs whose driver does not exist and, on a declared cluster, those that need what is not declared."""

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from nomad_testkit.errors import AgentApiError, did_you_mean
from nomad_testkit.examples.declared import DeclaredCluster
from nomad_testkit.examples.example import Example
from nomad_testkit.jobs.declaring import Misfit, misfit_of, why_impossible
from nomad_testkit.jobs.host_limits import missing_software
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
    """Return the outcome of a job that a declared cluster cannot run; None for any other job or cluster.

    Raises AgentApiError.
    """
    example = declared_example(cluster)
    if example is None or example.declared is None:
        return None
    if impossible := why_impossible(job):
        return _judge_impossible(cluster, job, impossible)
    misfit = _misfit_on(cluster, job, example.declared)
    if misfit is None:
        return None
    failures = [
        *(f"no declared client has {one}" for one in misfit.missing),
        *(f"it is not declared: {one}" for one in misfit.refused),
    ]
    place = os.path.relpath(example.file)
    if misfit.lines and not misfit.lines[0].startswith("["):
        place += ", starting above its first table"
    remedy = "\n".join([f"Correct the job. Or, if your cluster has that, set in {place}:", *misfit.lines])
    values = tuple(value_of(failure, with_numbers=True) for failure in failures)
    return Outcome(FAILS, str(misfit), failures=values, remedy=remedy)


def _judge_impossible(cluster: Cluster, job: Json, impossible: list[str]) -> Outcome | None:
    try:
        is_placed = _is_placed(cluster, job)
    except AgentApiError:  # its submission shows whether it is invalid too
        return None
    why = missing_software(job) if is_placed else impossible
    return Outcome(NOT_JUDGED, "; ".join(why)) if why else None


def _misfit_on(cluster: Cluster, job: Json, declared: DeclaredCluster) -> Misfit | None:
    """The pre-script or a specification may have provided what the file does not declare."""
    misfit = misfit_of(job, declared)
    if misfit and misfit.refused:
        scheduler = cluster.nomad.get("/v1/operator/scheduler/configuration")["SchedulerConfig"]
        if scheduler["MemoryOversubscriptionEnabled"]:
            declared = replace(declared, memory_oversubscription=True)
        misfit = misfit_of(job, declared, cluster.nomad.version())
    if misfit and misfit.missing:
        with suppress(AgentApiError):  # as for an unknown namespace or node pool
            if _is_placed(cluster, job):
                return replace(misfit, missing=()) if misfit.refused else None
    return misfit


def _is_placed(cluster: Cluster, job: Json) -> bool:
    """Ask Nomad's scheduler for a plan, which changes nothing. Raises AgentApiError."""
    plan = cluster.nomad.in_namespace(job.get("Namespace") or "default").plan({**job, "Region": None}, diff=True)
    updates = (plan.get("Annotations") or {}).get("DesiredTGUpdates") or {}
    if job["Type"] in ("system", "sysbatch"):  # without any client to try, it reports no failure
        return all(updates.get(group["Name"], {}).get("Place") for group in job["TaskGroups"])
    return not plan.get("FailedTGAllocs")
