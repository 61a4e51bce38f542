"""Jobs that tests run on a cluster that others use: they carry the name of their process, so that none is forgotten.

A test purges its jobs at its end. If its process was killed, the next command names them.
"""

import shlex
from collections.abc import Mapping
from typing import Any

from nomad_testkit.cluster.needs import unmet
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.owner import OWNER, Owner
lazy from nomad_testkit.agents.clients.nomad import NomadClient
lazy from nomad_testkit.cluster.cluster import Cluster


def left_jobs(cluster: Cluster) -> list[str]:
    """Name the jobs of killed tests on a connected cluster, and how to remove each; never raises AgentApiError.

    Those of processes on other machines are named too, since nobody here knows whether they still run.
    """
    if not unmet(cluster, "dedicated") or unmet(cluster, "nomad"):
        return []
    try:
        listed = cluster.nomad.get("/v1/jobs", meta="true", namespace="*")
        # A job that kept its id has no prefix.
        own = [
            job for job in listed if job["ID"].startswith(cluster.nomad.job_prefix) or OWNER in (job.get("Meta") or {})
        ]
        jobs = [job for job in own if not job.get("ParentID")]  # these end with their parent
        return [line for job in jobs if (line := _described(cluster, job))]
    except AgentApiError:  # whoever shows the cluster says that it does not answer
        return []


def _described(cluster: Cluster, job: Mapping[str, Any]) -> str:
    nomad: NomadClient = cluster.nomad.in_namespace(str(job["Namespace"]))
    meta = nomad.job(str(job["ID"])).get("Meta") or {}
    if OWNER not in meta or (owner := Owner.parse(meta[OWNER])).alive:
        return ""
    whose = "of a killed process" if owner.alive is False else f"of process {owner.process} on {owner.host}"
    scope = ["-region", cluster.target.region, "-namespace", job["Namespace"]]
    remedy = shlex.join(["nomad", "job", "stop", "-purge", *scope, job["ID"]])
    return f"job {job['ID']} {whose} is left; `{remedy}` removes it"
