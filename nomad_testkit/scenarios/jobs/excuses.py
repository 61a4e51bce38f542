"""Why a job's first failure may be the test's fault, and not the job's."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.lookups import commanded_jobs, looked_up_services
from nomad_testkit.jobs.services import services_of

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster

Json = Mapping[str, Any]


def missing_dependencies(cluster: Cluster, spec: Json, unjudged: Sequence[Json]) -> list[str]:
    """Describe what a job needs of other jobs, and does not get here. `unjudged` are those that did not come up."""
    excuses = []
    if services := _missing_services(cluster, spec, unjudged):
        excuses.append(f"without the service {', '.join(services)}, which it looks up")
    if jobs := commanded_jobs(spec, [one["ID"] for one in unjudged]):
        excuses.append(f"without the job {', '.join(jobs)}, which its commands name")
    return excuses


def _missing_services(cluster: Cluster, spec: Json, unjudged: Sequence[Json]) -> list[str]:
    if not (wanted := looked_up_services(spec)):
        return []
    try:
        registered = cluster.nomad.services()
        if cluster.has("consul"):
            registered |= cluster.consul.services().keys()
    except AgentApiError:  # then its failure stands
        return []
    unreliable = {name for one in unjudged for name, _ in services_of(one)}
    return sorted(wanted - (registered - unreliable))
