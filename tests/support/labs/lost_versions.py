"""Make real servers lose a job's new version."""

from typing import Any

import pytest

from nomad_testkit.agents.clients.nomad import NomadClient
from support.eventually import eventually


def lose_after(monkeypatch: pytest.MonkeyPatch, request_name: str, job_id: str, *, back_to: int) -> None:
    """After a method of the client, change the stability of a deployed version, as the end of a deployment does."""
    send = getattr(NomadClient, request_name)

    def send_and_lose(nomad: NomadClient, *arguments: Any) -> Any:
        answer = send(nomad, *arguments)
        # If this deployment ended later, it would bring the lost version back.
        eventually(
            "the new version to be deployed",
            lambda: {one["JobVersion"]: one["Status"] for one in nomad.job_deployments(job_id)},
            lambda states: states.get(back_to + 1) == "successful",
        )
        nomad.put(f"/v1/job/{job_id}/stable", {"JobID": job_id, "JobVersion": back_to, "Stable": False})
        return answer

    monkeypatch.setattr(NomadClient, request_name, send_and_lose)
