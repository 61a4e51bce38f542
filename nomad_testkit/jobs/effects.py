"""When an action has had its effect on a job: whether Nomad has carried out a verb, and how late tasks react."""

import re
from collections.abc import Iterable, Mapping
from typing import Any

from nomad_testkit.changes.log import Progress
from nomad_testkit.jobs.base import ENDED, BaseJob, has_due_evaluation
from nomad_testkit.jobs.deployments import Deployment
from nomad_testkit.jobs.task_runs import SECOND, is_batch

Json = Mapping[str, Any]

_QUIET_TIME = 5 * SECOND
"""By default, a client renders a template again once its data has not changed for so long."""
_READS_DATA = re.compile(
    r"\{\{[^}]*(?<![\w.$])(key\w*|ls|tree|safe(Ls|Tree)|services?|connect|nodes?|nomad(Service|Var)\w*|secrets?|file)\b"
)


def progress_of(job: BaseJob) -> Progress:
    """Ask Nomad how far it has carried out a job's last verb. Raises AgentApiError."""
    nomad = job.nomad
    # Before the allocations: the scheduler may finish between the two requests.
    if has_due_evaluation(nomad.job_evaluations(job.id)):
        return Progress.UNDER_WAY
    live = [one for one in nomad.job_allocations(job.id) if one["ClientStatus"] not in ENDED]
    if any(one["DesiredStatus"] != "run" or _is_starting(one) for one in live):
        return Progress.UNDER_WAY
    if len({job.version, *(one["JobVersion"] for one in live)}) > 1 and _is_rolling(job, live):
        return Progress.UNDER_WAY
    return Progress.WORKING if live and is_batch(job.spec) else Progress.DONE


def _is_starting(allocation: Json) -> bool:
    """One whose task has crashed, or waits for the data of a template, has got as far as it will."""
    if allocation["ClientStatus"] != "pending":
        return False
    states = (allocation.get("TaskStates") or {}).values()
    last_events = [state["Events"][-1]["Type"] for state in states if state.get("Events")]
    return not any(state.get("Restarts") for state in states) and "Template" not in last_events


def _is_rolling(job: BaseJob, live: Iterable[Json]) -> bool:
    """Return whether a deployment will replace more allocations without a person's help."""
    running = [one["ID"] for one in live if one["ClientStatus"] == "running"]
    deployments = map(Deployment.parse, job.nomad.job_deployments(job.id))
    return any(one.goes_on and not one.awaits_promotion(running) for one in deployments)


def seconds_to_render(group: Json) -> float:
    """Return how long it can take until a group's templates have passed a change of their data on to its tasks."""
    seconds = [0.0]
    for task in group.get("Tasks") or ():
        for template in task.get("Templates") or ():
            if template.get("SourcePath") or _reads_data(template):
                quiet = (template.get("Wait") or {}).get("Min")
                splay = 0 if template.get("ChangeMode") == "noop" else template.get("Splay") or 0
                seconds.append(((_QUIET_TIME if quiet is None else quiet) + splay) / SECOND)
    return max(seconds)


def _reads_data(template: Json) -> bool:
    text = template.get("EmbeddedTmpl") or ""
    for key, usual in (("LeftDelim", "{{"), ("RightDelim", "}}")):
        text = text.replace(template.get(key) or usual, usual)
    return bool(_READS_DATA.search(text))


def seconds_to_fail(checks: Iterable[Json]) -> float:
    """Return how long some health checks can still be listed as passing after their task has broken."""
    seconds = [0.0]
    for check in checks:
        runs = check.get("FailuresBeforeWarning") or check.get("FailuresBeforeCritical") or 1
        seconds.append(runs * ((check.get("Interval") or 0) + (check.get("Timeout") or 0)) / SECOND)
    return max(seconds)
