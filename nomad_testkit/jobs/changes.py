"""The changes to a running job that Nomad accepts only at the right moment of its deployment, or that start a child."""

import math
from collections.abc import Callable, Mapping
from typing import Any

from nomad_testkit.errors import AgentApiError, BrokenError, UsageError, WaitTimeout
from nomad_testkit.jobs.base import BaseJob, has_due_evaluation
from nomad_testkit.jobs.crashes import CrashWatch
from nomad_testkit.jobs.deployments import Deployment, deployment_of, why_it_waits
from nomad_testkit.jobs.failures import explaining, job_error
from nomad_testkit.jobs.health_checks import failing_checks
from nomad_testkit.jobs.versions import expected_version, why_behind
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, deadline_of, led_by, pending_on, wait_until

WITHIN = 120.0
_BLOCKED = "blocked due to active deployment"


def current_deployment(job: BaseJob, within: float | Deadline) -> Deployment:
    """Return the deployment of a job's current version, once the scheduler has created it."""
    return _when_ready(job, f"find a deployment of {job.id}", lambda: _deployment(job), within)


def promote(job: BaseJob, within: float | Deadline) -> None:
    """Promote a job's canaries once they are healthy."""

    def attempt() -> Ok[None] | Pending | Broken:
        found = _deployment(job)
        if not isinstance(found, Ok):
            return found
        deployment = found.value
        if deployment.status in ("failed", "cancelled", "paused"):
            stopped = Broken(f"{deployment} is {deployment.status}: {deployment.description}")
            return led_by(_failing_checks(job, deployment), stopped)
        if deployment.is_promoted:
            return Ok(None)
        if not deployment.canaries:
            return Broken(f"{deployment} has no canaries; Nomad places them only for an update that replaces tasks")
        if unhealthy := deployment.unhealthy_canaries():
            return led_by(_failing_checks(job, deployment), Pending(unhealthy))
        promote_canaries(job, deployment)
        return Ok(None)

    _when_ready(job, f"promote {job.id}", attempt, within)


def promote_canaries(job: BaseJob, deployment: Deployment) -> None:
    """Promote those of all groups now. Raises AgentApiError."""
    job.nomad.put(f"/v1/deployment/promote/{deployment.id}", {"DeploymentID": deployment.id, "All": True})


def scale(job: BaseJob, group: str, count: int, within: float | Deadline, crashes: CrashWatch) -> dict[str, Any]:
    """Set the count of a group and return Nomad's answer. Nomad refuses this until no deployment is in progress."""

    def attempt() -> Ok[dict[str, Any]] | Pending | Broken:
        crashes.save_crash()
        try:
            return Ok(job.nomad.scale_job(job.id, group, count))
        except AgentApiError as error:
            if _BLOCKED not in error.message:
                raise
            return _why_blocked(job)

    return _when_ready(job, f"scale group {group} of {job.id} to {count}", attempt, within)


def _why_blocked(job: BaseJob) -> Pending | Broken:
    found = _deployment(job)
    if not isinstance(found, Ok):
        return Pending(f"it is {_BLOCKED}")
    deployment = found.value
    running = [one["ID"] for one in job.nomad.job_allocations(job.id) if one["ClientStatus"] == "running"]
    if waits := why_it_waits([deployment], deployment.version, running):
        return Broken(waits)
    return led_by(_failing_checks(job, deployment), Pending(f"{deployment} is still {deployment.status}"))


def _failing_checks(job: BaseJob, deployment: Deployment) -> str:
    return failing_checks(job, job.nomad.job_allocations(job.id), deployment.version)


def start_child(job: BaseJob, meta: Mapping[str, str], payload: str | bytes) -> dict[str, Any]:
    """Dispatch a parameterized job, or force a launch of a periodic one; return the child as Nomad has it."""
    if not job.launches:
        raise UsageError(f"cannot dispatch {job.id}: expected a parameterized or periodic job, found neither")
    is_parameterized = bool(job.spec.get("ParameterizedJob")) and not job.spec.get("Dispatched")
    if (meta or payload) and not is_parameterized:
        raise UsageError(f"cannot dispatch {job.id} with meta or a payload: it is periodic, not parameterized")
    if wrong := [f"{name}={value!r}" for name, value in meta.items() if not isinstance(value, str)]:
        raise UsageError(f"cannot dispatch {job.id}: expected strings in meta, found {', '.join(wrong)}")
    with explaining(job, f"dispatch {job.id}"):  # sent once: a request that timed out may have started a child
        if is_parameterized:
            answer = job.nomad.dispatch_job(job.id, meta, payload.encode() if isinstance(payload, str) else payload)
        else:
            # Nomad names a child after the second of its launch, and would replace the last one.
            wait_until("the next second", lambda: job._next_launch.passed, within=math.inf, interval=0.05)
            answer = job.nomad.launch_job(job.id)
            job._next_launch = Deadline.after(1.0)

    def read() -> Ok[dict[str, Any]]:
        child_id = answer.get("DispatchedJobID") or job.nomad.get(f"/v1/evaluation/{answer['EvalID']}")["JobID"]
        return Ok(job.nomad.job(child_id))

    return _when_ready(job, f"read the new child of {job.id}", read, WITHIN)


def await_effect(job: BaseJob, what: str, has_effect: Callable[[], bool]) -> None:
    """Wait until the servers have recorded the effect of a request."""
    __tracebackhide__ = True
    _when_ready(job, what, lambda: Ok(None) if has_effect() else Pending("the servers do not show it"), WITHIN)


def _deployment(job: BaseJob) -> Ok[Deployment] | Pending | Broken:
    # Before the deployments: the scheduler may create one, and finish, between the two requests.
    is_scheduled = not has_due_evaluation(job.evaluations())
    stored = job.nomad.job(job.id)
    if behind := why_behind(stored["Version"], expected_version(job.nomad, job, stored["Version"])):
        return Broken(f"it {behind}")
    deployments = [Deployment.parse(row) for row in job.nomad.job_deployments(job.id)]
    if found := deployment_of(deployments, stored["Version"], job.version):
        return Ok(found)
    if not is_scheduled:
        return Pending("the scheduler has not looked at it yet")
    return Broken(f"Nomad has created no deployment for version {stored['Version']} of this {stored['Type']} job")


def _when_ready[T](
    job: BaseJob, what: str, attempt: Callable[[], Ok[T] | Pending | Broken], within: float | Deadline
) -> T:
    """Repeat an idempotent attempt while the job or Nomad is not ready for it. Raises JobError."""
    __tracebackhide__ = True
    deadline = deadline_of(within)
    probe = pending_on(AgentApiError, when=lambda error: error.is_transient and not deadline.passed)(attempt)
    with explaining(job, what):
        try:
            return wait_until(f"a moment to {what}", probe, deadline=deadline)
        except (BrokenError, WaitTimeout) as error:
            raise job_error(job, what, error.seen) from None
