"""Causes and remedies that Nomad's API does not report: a client's log, a renamed job, and the kind of cluster."""

import json
import re
import shlex
from contextlib import suppress
from dataclasses import replace
from functools import cache
from typing import Any, NamedTuple

from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.checks.job_state import JobState, job_state
from nomad_testkit.checks.per_agent import own_hosts
from nomad_testkit.cluster.matching import HostIndex, Listed
from nomad_testkit.cluster.needs import unmet
from nomad_testkit.errors import HostError
from nomad_testkit.jobs.demands import Client, driver_fault
from nomad_testkit.jobs.refusals import DENIED, DEPENDENCY, Refusal, refusal_in
from nomad_testkit.redaction import redact
from nomad_testkit.wait import Deadline
lazy from nomad_testkit.agents.clients.nomad import NomadClient
lazy from nomad_testkit.cluster.check import ClusterView
lazy from nomad_testkit.cluster.host import Host
lazy from nomad_testkit.jobs.job import Job

DOCKER_EXAMPLE = "nomad-consul-docker-cluster"
_LIMITS = {
    r"privileged mode is disabled": "privileged containers, even with allow_privileged",
    r"unable to apply caps": "privileged containers, or capabilities such as sys_module and sys_time",
    r"adding custom device": "devices other than the basic ones and /dev/net/tun",
    r"error setting rlimit": "a ulimit above the host's own",
    r"(unable to setup user|lchown \S+): invalid argument": "a user or group id above 65535",
    r"--storage-opt is supported only": "storage options",
}
"""By the event of a task, what an embedded host cannot provide, since it is a container itself."""
_UNKNOWN_REGISTRY = re.compile(r"Failed to pull.*lookup .*(no such host|server misbehaving)")
_MODE_NOT_ALLOWED = re.compile(r'cannot apply \\?"(pid|ipc|uts|userns)_mode\\?" configuration')
_LOGS_READ = 3
_SLOW_START = 15.0
"""Seconds after which the log is read for a pending allocation whose events tell nothing."""
_LOG_SECONDS = 8.0
"""How long an excerpt is current: less than a job's proof waits before it gives up."""
_LOG_LINES, _ERROR_LENGTH = 2000, 300


class Logged(NamedTuple):
    """Why an allocation does not start, by its client's log."""

    errors: str
    refusals: tuple[Refusal, ...]


class RecentLogs:
    """What clients have logged about allocations. A caller that polls many jobs keeps one: reading a log is slow."""

    def __init__(self) -> None:
        self._read: dict[tuple[str, str], tuple[Deadline, Logged | None]] = {}

    def errors(self, host: Host, alloc: ParsedAllocation) -> Logged | None:
        """Return why an allocation does not start; None if the log cannot be read."""
        key = (alloc.id, alloc.event)
        if key not in self._read or self._read[key][0].passed:
            self._read[key] = Deadline.after(_LOG_SECONDS), _logged_errors(host, alloc)
        return self._read[key][1]


def explained_state(
    cluster: ClusterView, nomad: NomadClient, job: Job, *, stale: bool = False, logs: RecentLogs | None = None
) -> JobState:
    """Query one server as `job_state` does, and add what only the cluster knows. Raises AgentApiError."""
    logs = logs or RecentLogs()
    index = cache(lambda: HostIndex(cluster.hosts))

    def host_of(client: Client | None) -> Host | None:
        return index().host(Listed.of(client)) if client else None

    def group_of(client: Client) -> str:
        return host.instance.group if (host := host_of(client)) else ""

    state = job_state(nomad, job.id, asked=job.groups, stale=stale, host_group=group_of, on_listed=job.history.see)
    clients = {client["ID"]: client for client in state.clients}
    waiting = [alloc for alloc in state.allocations if _is_held_up(alloc, state.asked_at)]
    errors = {
        alloc.id: logs.errors(host, alloc)
        for alloc in waiting[:_LOGS_READ]
        if (host := host_of(clients.get(alloc.node_id))) and host.has_ssh and host in own_hosts(cluster)
    }
    allocations = tuple(_explained(cluster, job, alloc, errors.get(alloc.id)) for alloc in state.allocations)
    return replace(state, allocations=allocations, remedy=remedy_for(cluster, state))


def _is_held_up(alloc: ParsedAllocation, now: float) -> bool:
    return alloc.status == "pending" and ("Missing: " in alloc.event or now - alloc.created_at / 1e9 > _SLOW_START)


def _logged_errors(host: Host, alloc: ParsedAllocation) -> Logged | None:
    """Return why an allocation does not start; None if the log cannot be read.

    While the client retries and logs each error, a template's event says only "Missing", and Vault's hook has none.
    """
    with suppress(HostError):
        unit = shlex.quote(host.unit_of("nomad"))
        command = f"journalctl -u {unit} --no-pager -o cat -n {_LOG_LINES} --since @{alloc.created_at // 10**9}"
        log = host.run(command, sudo=True).stdout  # only its excerpts are redacted, which is much faster
        errors, refusals = [], []
        for dependency in DEPENDENCY.findall(alloc.event):
            attempt = rf"\(view\) (?:{re.escape(dependency)}: )+(.*?)\((?:retry attempt|exceeded max)"
            for error in re.findall(attempt, log, re.DOTALL)[-1:]:
                errors.append(" ".join(redact(error).replace("|", " ").split())[:_ERROR_LENGTH])
                if DENIED.search(errors[-1]):
                    refusals.append(Refusal(dependency, errors[-1]))
        own = re.findall(rf"\[ERROR\] \S+ ([^\n]*?): alloc_id={alloc.id}\b[^\n]*? error=([^\n]*)", log)
        errors += [] if errors else [redact(": ".join(parts))[:_ERROR_LENGTH] for parts in own[-1:]]
        return Logged("; ".join(errors), tuple(refusals)) if log.strip() else None
    return None


def _explained(cluster: ClusterView, job: Job, alloc: ParsedAllocation, logged: Logged | None) -> ParsedAllocation:
    errors, refusals = logged or Logged("", ())
    event = f"{alloc.event}, and its client logs: {errors}" if errors else alloc.event
    if last := refusal_in(alloc.event):
        refusals = (last,)
    if job.original_id != job.id and _lacks_rights(event, job.original_id, is_complete=logged is not None):
        event += (
            f" (the job was renamed to {job.id}, so it is missing the rights of the id {job.original_id!r}; "
            "submitted(..., keep_id=True) keeps that id)"
        )
    if "vault." in event and DENIED.search(event) and (policies := _vault_policies(job, alloc.group)):
        event += (
            f" (its vault block has policies = {json.dumps(policies)}, which Nomad ignores since 1.10, and before that "
            "with workload identity; set `role` to a Vault role that has these policies)"
        )
    limit = next((what for pattern, what in _LIMITS.items() if re.search(pattern, event)), None)
    hits_limit = bool(limit) and not unmet(cluster, "embedded")
    if hits_limit:
        event += f" (a limit of the embedded target: its hosts do not support {limit})"
    if mode := _MODE_NOT_ALLOWED.search(event):
        event += f" (since Nomad 2.0.4, the client's docker plugin must list this mode in allowed_modes.{mode[1]})"
    if _UNKNOWN_REGISTRY.search(event) and not unmet(cluster, "embedded"):
        event += " (`nomad-testkit image load` makes an image available to embedded hosts)"
    return replace(alloc, event=event, hits_embedded_limit=hits_limit, refusals=refusals)


def _vault_policies(job: Job, group: str) -> list[str]:
    tasks = (task for one in job.spec["TaskGroups"] if one["Name"] == group for task in one.get("Tasks") or ())
    return sorted({policy for task in tasks for policy in (task.get("Vault") or {}).get("Policies") or ()})


def _lacks_rights(event: str, job_id: str, *, is_complete: bool) -> bool:
    """Return whether an event looks like a denial that the job would not get under another id."""
    own_path = re.search(rf"(?:nomad\.var|vault)\.\w+\([^()]*/{re.escape(job_id)}[/@)]", event)
    if DENIED.search(event):
        return bool(own_path) or "nomad.var" in event  # a policy may be attached to a job
    return "nomad_job_id" in event or bool(own_path and "Missing: " in event and not is_complete)


def remedy_for(cluster: Any, state: JobState) -> str:
    """Say how to deploy a cluster that has the job's datacenter and driver; empty unless it is from an example."""
    if unmet(cluster, "example") or not getattr(cluster.example, "uses_modules", True) or not state.clients:
        return ""
    remedies = []
    elsewhere = next((needs for needs in state.needs if not needs.in_datacenters(state.clients)), None)
    if elsewhere and "datacenter" in cluster.example.variables:
        name = next((name for name in elsewhere.datacenters if "*" not in name), "NAME")
        remedies.append(f"deploy the example with its variable datacenter, as in `up --var datacenter={name}`")
    wants_docker = any("docker" in needs.drivers for needs in state.needs)
    lacks_docker = all(driver_fault(client, "docker") and not _detects(client, "docker") for client in state.clients)
    if wants_docker and lacks_docker and not cluster.example.docker:
        remedies.append(f"the example {DOCKER_EXAMPLE} has Docker, in the datacenter dc1")
    return "; ".join(remedies)


def _detects(client: Client, driver: str) -> bool:
    return bool(client["Drivers"].get(driver, {}).get("Detected"))
