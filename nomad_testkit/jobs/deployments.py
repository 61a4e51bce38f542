"""Nomad's deployments: whether one failed, was reverted, is paused or waits for a promotion."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

_REVERTED = re.compile(r"\brolling back to job version (\d+)")
_NOT_REVERTED = "not rolling back"


@dataclass(frozen=True, slots=True)
class Deployment:
    """One deployment of a job, at the time when it was read."""

    id: str
    status: str
    """Such as running, paused, successful, failed or cancelled."""
    description: str
    """Nomad's explanation of the status."""
    version: int = 0
    """The job's version that it deploys."""
    canaries: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    """The state of each group whose canaries have not been promoted yet."""
    is_promoted: bool = False
    """Whether it has canaries, and all were promoted."""

    @classmethod
    def parse(cls, deployment: Mapping[str, Any]) -> Deployment:
        """Read one entry of GET /v1/job/:id/deployments."""
        groups = sorted((deployment.get("TaskGroups") or {}).items())
        with_canaries = {group: state for group, state in groups if state.get("DesiredCanaries")}
        waiting = {group: state for group, state in with_canaries.items() if not state.get("Promoted")}
        return cls(
            id=str(deployment["ID"]),
            version=int(deployment["JobVersion"]),
            status=str(deployment["Status"]),
            description=str(deployment.get("StatusDescription") or ""),
            canaries=waiting,
            is_promoted=bool(with_canaries) and not waiting,
        )

    def __str__(self) -> str:
        return f"deployment {self.id[:8]} of version {self.version}"

    @property
    def goes_on(self) -> bool:
        """Whether Nomad still works on it."""
        return self.status in ("running", "initializing", "pending", "blocked", "unblocking")

    @property
    def reverted_to(self) -> int | None:
        """The version that Nomad reverted to when it failed."""
        match = None if _NOT_REVERTED in self.description else _REVERTED.search(self.description)
        return int(match[1]) if self.status == "failed" and match else None

    def unhealthy_canaries(self) -> str:
        """Describe the groups whose canaries are not all healthy yet; empty if there are none."""
        return "; ".join(
            f"{state.get('HealthyAllocs', 0)} of {state['DesiredCanaries']} canaries of group {group!r} are healthy"
            for group, state in self.canaries.items()
            if state.get("HealthyAllocs", 0) < state["DesiredCanaries"]
        )

    def awaits_promotion(self, running: Sequence[str]) -> str | None:
        """Describe the canaries that a person has to promote, once all canaries are running."""
        manual = [
            f"{state['DesiredCanaries']} of group {group!r}"
            for group, state in self.canaries.items()
            if not state.get("AutoPromote")  # else Nomad itself promotes them once they are healthy
        ]
        if self.status != "running" or not manual:
            return None
        for state in self.canaries.values():
            if len(set(running).intersection(state.get("PlacedCanaries") or ())) < state["DesiredCanaries"]:
                return None
        return (
            f"{self} awaits promotion of its canaries ({', '.join(manual)}), which `nomad deployment promote "
            f"{self.id[:8]}` does once they are healthy, or auto_promote in the job's update block"
        )


def deployment_of(deployments: Sequence[Deployment], version: int, asked: int | None = None) -> Deployment | None:
    """Return the deployment of a job's current version, or the one that Nomad has reverted; see `why_failed`."""
    reverted = [one for one in deployments if _has_reverted(one, version, asked)]
    return next(iter([*reverted, *(one for one in deployments if one.version == version)]), None)


def _has_reverted(deployment: Deployment, version: int, asked: int | None) -> bool:
    # A job that was read just before its revert still has the version that failed.
    submitted = deployment.version == version or (deployment.version == version - 1 and asked != version)
    return submitted and deployment.reverted_to is not None


def why_failed(deployments: Sequence[Deployment], version: int, asked: int | None = None) -> str | None:
    """Explain why the submitted version of a job is not deployed; None if no deployment failed.

    `version` is the job's current one. After a revert that is a copy of an older version, and no failure for a caller
    who `asked` for the copy.
    """
    for deployment in deployments:
        if _has_reverted(deployment, version, asked):
            return (
                f"deployment failed, reverted to version {deployment.reverted_to}: "
                f"{deployment} says {deployment.description!r}"
            )
        if deployment.version == version and deployment.status in ("failed", "cancelled"):
            return f"deployment {deployment.status}: {deployment} says {deployment.description!r}"
    return None


def why_it_waits(deployments: Sequence[Deployment], version: int, running: Sequence[str]) -> str | None:
    """Describe what only a person can end: a pause, or canaries to promote. `running` lists allocation ids."""
    for deployment in deployments:
        if deployment.version == version and deployment.status == "paused":
            return f"{deployment} is paused, which `nomad deployment resume {deployment.id[:8]}` ends"
        if deployment.version == version and (waits := deployment.awaits_promotion(running)):
            return waits
    return None
