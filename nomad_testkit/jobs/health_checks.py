"""The results of health checks, and the failing ones that hold up a job's deployment."""

import re
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from http.client import responses
from typing import Any, Self

from nomad_testkit.errors import AgentApiError, HostError, NeedsAccess
from nomad_testkit.jobs.base import BaseJob
from nomad_testkit.jobs.durations import SECOND
from nomad_testkit.jobs.services import group_services, provider_of
from nomad_testkit.jobs.task_runs import main_tasks
from nomad_testkit.redaction import redact

Json = Mapping[str, Any]

_OUTPUT = 300
"""Characters of a check's output to show; an HTTP check's contains the whole body."""
_RUN_BY_CONSUL = ("http", "tcp", "udp", "grpc", "h2ping")
"""The types of checks for which Consul writes an output at each run."""
_MOST_ALLOCATIONS = 3
_YOUNG_SECONDS = 3.0
"""Each check of a new allocation fails for a moment, so it is not worth a request."""


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The last result of a service's check.

    >>> str(CheckResult("alive", "critical", "HTTP GET /:  404 gone "))
    "'alive' is critical: HTTP GET /: 404 gone"
    """

    name: str
    state: str
    output: str

    @classmethod
    def of_nomad(cls, check: Json) -> Self:
        """Read one result of GET /v1/client/allocation/:id/checks. Its output is only the body, or an error."""
        output, code = " ".join(str(check.get("Output") or "").split()), check.get("StatusCode")
        if code and not re.search(rf"\b{code}\b", output[:_OUTPUT]):
            status = f"HTTP {code} {responses.get(code, '')}".strip()
            output = f"{status}: {output}" if output else status
        return cls(check["Check"], check["Status"], output)

    @classmethod
    def of_consul(cls, check: Json, *, is_latest: bool) -> Self:
        """Read a check of Consul; it `is_latest` if it comes from the agent that runs it, and not from the catalog."""
        output = str(check.get("Output") or "")
        if not output and check.get("Type") in _RUN_BY_CONSUL:
            output = "it has not run yet" if is_latest else "only its own agent has its output"
        return cls(check["Name"], check["Status"], output)

    @property
    def passes(self) -> bool:
        """Whether it passes, in Consul's word or in Nomad's."""
        return self.state in ("passing", "success")

    def __str__(self) -> str:
        return f"{self.name!r} is {self.state}: {' '.join(self.output.split())[:_OUTPUT] or 'no output'}"


def failing_checks(job: BaseJob, allocations: Iterable[Json], version: int) -> str:
    """Describe the checks of the first running allocation of a version that keep it from being healthy; never raise."""
    groups = {group["Name"]: group for group in job.spec["TaskGroups"]}
    own = [one for one in allocations if one.get("JobVersion") == version and one["TaskGroup"] in groups]
    unhealthy = [one for one in own if _awaits_health(one, groups[one["TaskGroup"]])]
    for allocation in sorted(unhealthy, key=lambda one: one["Name"])[:_MOST_ALLOCATIONS]:
        services = [service for _, service in group_services(job.spec, groups[allocation["TaskGroup"]])]
        ignored = _ignored_checks(services)
        with suppress(AgentApiError, HostError, NeedsAccess):  # they only explain a wait
            results = [result for result in _results(job, allocation, services) if result.name not in ignored]
            if failing := [f"check {result}" for result in results if not result.passes]:
                return redact(f"{allocation['Name']} on {job.host_name(allocation)}: {', '.join(failing)}")
    return ""


def _awaits_health(allocation: Json, group: Json) -> bool:
    """Return whether only its checks can keep an allocation from being healthy: those of a crashed task just follow."""
    if allocation["DesiredStatus"] != "run" or (allocation.get("DeploymentStatus") or {}).get("Healthy"):
        return False
    if 0 <= time.time() - (allocation.get("CreateTime") or 0) / SECOND < _YOUNG_SECONDS:
        return False
    states = [(allocation.get("TaskStates") or {}).get(name) or {} for name in main_tasks(group["Tasks"])]
    return all(state.get("State") == "running" and not state.get("Restarts") for state in states)


def _ignored_checks(services: Sequence[Json]) -> set[str]:
    """Name the checks for which no deployment waits."""
    checks = ((service, check) for service in services for check in service.get("Checks") or ())
    return {
        check.get("Name", "")
        for service, check in checks
        if (check.get("OnUpdate") or service.get("OnUpdate")) == "ignore"
    }


def _results(job: BaseJob, allocation: Json, services: Sequence[Json]) -> Iterator[CheckResult]:
    """Query an allocation's own client: Consul's servers learn the output of a check only when its status changes."""
    providers = {provider_of(service) for service in services if service.get("Checks")}
    if "nomad" in providers:
        yield from map(CheckResult.of_nomad, job.nomad.allocation_checks(allocation["ID"]))
    if "consul" in providers and (host := job._host_of(job.nomad.node(allocation["NodeID"]))):
        for check in host.consul.get("/v1/agent/checks").values():
            if allocation["ID"] in check.get("ServiceID", ""):
                yield CheckResult.of_consul(check, is_latest=True)
