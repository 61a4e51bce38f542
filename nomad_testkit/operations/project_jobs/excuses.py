"""Why a job's first failure may be the test's fault, and not the job's."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.lookups import looked_up_services

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster


def missing_services(cluster: Cluster, spec: Mapping[str, Any], of_unjudged_jobs: Collection[str]) -> list[str]:
    """Name the services that a job looks up, and that no job provides here."""
    wanted = looked_up_services(spec)
    with suppress(AgentApiError):  # then its failure stands
        registered = cluster.nomad.services() if wanted else set()
        if wanted and cluster.has("consul"):
            registered |= cluster.consul.services().keys()
        return sorted(name for name in wanted if name not in registered or name in of_unjudged_jobs)
    return []
