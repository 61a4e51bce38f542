"""Find the tasks whose `kill_timeout` their clients cut without a warning."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.matching import host_of
from nomad_testkit.errors import AgentApiError, HostError, NeedsAccess, headline
from nomad_testkit.jobs.demands import Client, Needs, driver_fault, ready_clients
from nomad_testkit.jobs.durations import SECOND, as_duration
from nomad_testkit.results.result import DEFECT, FAILED, Result
from nomad_testkit.settings.durations import parse_duration
from nomad_testkit.words import short_list
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.jobs.job import Job
lazy from nomad_testkit.scenarios.jobs.rows import Row

Json = Mapping[str, Any]

MAX_KILL_TIMEOUT = "Client.MaxKillTimeout"
"""The limit's key in a record."""
OVER_LIMIT = "job-over-limit: max_kill_timeout"
"""The subject of the failure, which all jobs share."""
_DEFAULT_KILL_TIMEOUT = 5 * SECOND
_REMEDY = "Raise max_kill_timeout on the clients, or lower the job's kill_timeout."


def exceeded_limits(cluster: Cluster, rows: Sequence[Row]) -> list[Result]:
    """Return one failure for all jobs that ask for too much, or none. A job that cannot be checked gets a note."""
    found: set[str] = set()
    for row in rows:
        try:
            if row.watched:
                found.update(f"job {row.submission.name} {cut}" for cut in _of_job(cluster, row.watched))
        except (AgentApiError, HostError, NeedsAccess) as error:
            row.notes.append(f"the max_kill_timeout of its clients was not checked: {headline(error)}")
    return [failure_of(sorted(found))] if found else []


def failure_of(cuts: Sequence[str]) -> Result:
    """Return the failure for some jobs, each with how its timeout is cut."""
    cause = f"the clients' max_kill_timeout cuts the kill_timeout of {short_list(cuts, 2)}"
    return Result(DEFECT, OVER_LIMIT, FAILED, cause, _REMEDY, tuple(cuts), "\n".join(cuts[2:]))


def cuts_of(group: Json, config: Json) -> list[str]:
    """Describe how an agent with this configuration cuts each timeout of a task group."""
    allowed = round((parse_duration(config["Client"]["MaxKillTimeout"]) or 0) * SECOND)
    return [f"from {as_duration(asked)} to {as_duration(allowed)}" for asked in _timeouts(group) if asked > allowed > 0]


def _timeouts(group: Json) -> set[int]:
    return {task.get("KillTimeout") or 0 for task in group["Tasks"]} - {0, _DEFAULT_KILL_TIMEOUT}


def _of_job(cluster: Cluster, job: Job) -> Iterator[str]:
    for group in filter(_timeouts, job.spec["TaskGroups"]):
        for client in _clients_of(job, group):
            if host := host_of(cluster, client):
                yield from cuts_of(group, once_started(host.nomad.agent)["config"])


def _clients_of(job: Job, group: Json) -> list[Client]:
    """List the clients on which a group has run, or certainly may: the verdict must not depend on its placement."""
    clients = ready_clients(job.nomad.nodes())
    used = {one["NodeID"] for one in job.allocations() if one["TaskGroup"] == group["Name"]}
    needs = Needs.parse(job.spec, group)
    # The servers add constraints of this kind for each service.
    own = [one for one in needs.constraints if not one.startswith(("${attr.nomad.", "${attr.consul.version}"))]
    if used and not (own or needs.volumes or needs.networks):
        fitting = [one for one in needs.in_scope(clients) if not any(driver_fault(one, name) for name in needs.drivers)]
        used.update(one["ID"] for one in fitting)
    return [client for client in clients if client["ID"] in used]
