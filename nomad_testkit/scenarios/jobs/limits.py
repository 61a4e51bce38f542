"""Find the settings of a job that its clients silently cap. Nomad itself refuses or warns of all other excesses."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.matching import host_of
from nomad_testkit.errors import AgentApiError, HostError, NeedsAccess, headline
from nomad_testkit.jobs.demands import Client, Needs, driver_fault, ready_clients
from nomad_testkit.jobs.durations import SECOND, as_duration
from nomad_testkit.results.result import DEFECT, FAILED, Result, id_of
from nomad_testkit.settings.durations import parse_duration
from nomad_testkit.words import short_list

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.jobs.job import Job
    from nomad_testkit.scenarios.jobs.rows import Row

Json = Mapping[str, Any]

_DEFAULT_KILL_TIMEOUT = 5 * SECOND
_REMEDY = "Change the clients' limit or the job: Nomad applies the limit without a warning."


class Limit(NamedTuple):
    """A client's limit for a duration in a job."""

    name: str
    key: str
    """Its path in GET /v1/agent/self, and so in a record."""
    setting: str
    is_minimum: bool = False

    @property
    def subject(self) -> str:
        """That of its failure, which all jobs share."""
        return f"job-over-limit: {self.name}"

    @property
    def id(self) -> str:
        """That of its failure."""
        return id_of(DEFECT, self.subject)

    def in_config(self, config: Json) -> int:
        """Return it in nanoseconds; 0 if an agent has none."""
        value: Any = config
        for step in self.key.split("."):
            value = (value or {}).get(step)
        return round((parse_duration(value) or 0) * SECOND) if isinstance(value, str) else int(value or 0)


_KILL = Limit("max_kill_timeout", "Client.MaxKillTimeout", "kill_timeout")
_MIN_WAIT = Limit("wait_bounds.min", "Client.TemplateConfig.WaitBounds.Min", "template wait.min", is_minimum=True)
_MAX_WAIT = Limit("wait_bounds.max", "Client.TemplateConfig.WaitBounds.Max", "template wait.max")
LIMITS = (_KILL, _MIN_WAIT, _MAX_WAIT)


def exceeded_limits(cluster: Cluster, rows: Sequence[Row]) -> list[Result]:
    """Return one failure for each limit that a submitted job exceeds. A job that cannot be checked gets a note."""
    found: dict[Limit, set[tuple[str, str, str]]] = {}
    for row in rows:
        try:
            for limit, asked, allowed in _of_job(cluster, row.watched) if row.watched else ():
                found.setdefault(limit, set()).add((row.submission.name, asked, allowed))
        except (AgentApiError, HostError, NeedsAccess) as error:
            row.notes.append(f"the limits of its clients were not checked: {headline(error)}")
    return [_failure(limit, sorted(jobs)) for limit, jobs in found.items()]


def excesses(group: Json, config: Json) -> Iterator[tuple[Limit, str, str]]:
    """Yield each limit of an agent that a task group exceeds, with what is asked and what is allowed."""
    for limit, asked in _demands(group):
        allowed = limit.in_config(config)
        if allowed and (asked < allowed if limit.is_minimum else asked > allowed):
            yield limit, as_duration(asked), as_duration(allowed)


def _demands(group: Json) -> Iterator[tuple[Limit, int]]:
    for task in group["Tasks"]:
        if task.get("KillTimeout") not in (None, _DEFAULT_KILL_TIMEOUT):
            yield _KILL, task["KillTimeout"]
        for template in task.get("Templates") or ():
            wait = template.get("Wait") or {}
            yield from ((limit, wait[key]) for limit, key in ((_MIN_WAIT, "Min"), (_MAX_WAIT, "Max")) if wait.get(key))


def _of_job(cluster: Cluster, job: Job) -> Iterator[tuple[Limit, str, str]]:
    for group in job.spec["TaskGroups"]:
        if any(_demands(group)):
            for client in _clients_of(job, group):
                if host := host_of(cluster, client):
                    yield from excesses(group, once_started(host.nomad.agent)["config"])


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


def _failure(limit: Limit, jobs: Sequence[tuple[str, str, str]]) -> Result:
    cuts = [f"job {job} from {asked} to {allowed}" for job, asked, allowed in jobs]
    verb = "raises" if limit.is_minimum else "cuts"
    cause = f"the clients' {limit.name} {verb} the {limit.setting} of {short_list(cuts, 2)}"
    return Result(DEFECT, limit.subject, FAILED, cause, _REMEDY, tuple(cuts), "\n".join(cuts[2:]))
