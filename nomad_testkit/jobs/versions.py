"""Which version of a job was submitted, and whether Nomad has lost it.

At the end of a deployment Nomad marks its version as stable. That makes it the current version again, even if another
has just been submitted. The lost version stays in the job's history.
"""

from collections.abc import Mapping
from typing import Any

from nomad_testkit.jobs.base import BaseJob
lazy from nomad_testkit.agents.clients.nomad import NomadClient


def submitted_version(job: BaseJob, answer: Mapping[str, Any]) -> dict[str, Any]:
    """Return the job as Nomad has stored it for a change, given its answer to that change. Raises AgentApiError.

    For an unchanged job Nomad stores no version, and may answer with an index that none has. Return the current one.
    """
    by_index = {one["JobModifyIndex"]: one for one in job.nomad.job_versions(job.id)}
    return by_index.get(answer["JobModifyIndex"]) or job.nomad.job(job.id)


def expected_version(nomad: NomadClient, job: BaseJob, found: int) -> int | None:
    """Return the version to expect of a job that a server has at version `found`. Raises AgentApiError.

    There is none after a purge or a restored snapshot has removed the submitted version from the history.
    """
    if job.version is None or found >= job.version:
        return job.version
    history = nomad.in_namespace(job.namespace).job_versions(job.id)
    return job.version if any(one["Version"] >= job.version for one in history) else None


def why_behind(version: int, asked: int | None) -> str | None:
    """Explain that a server has an earlier version of a job than the submitted one, which says nothing about that."""
    if asked is None or version >= asked:
        return None
    return (
        f"is at version {version}, although version {asked} was submitted; Nomad can lose an update that arrives just "
        "as a deployment ends, so wait for the deployment before an update"
    )
