"""The instances of a service with the results of their checks, whether Consul or Nomad has registered them."""

import re
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from nomad_testkit.agents.clients.session import in_path
from nomad_testkit.agents.time_spans import seconds
from nomad_testkit.checks.per_agent import own_hosts
from nomad_testkit.cluster.matching import HostIndex, Listed
from nomad_testkit.errors import AgentApiError, HostError, NeedsAccess
from nomad_testkit.jobs.health_checks import CheckResult as CheckResult
lazy from nomad_testkit.agents.clients.nomad import NomadClient
lazy from nomad_testkit.cluster.check import ClusterView

Json = Mapping[str, Any]
AgentChecks = Callable[[], Mapping[str, Json]]
"""Returns the checks that a node's own Consul agent runs, by their ids."""

_MOST_AGENTS = 5
"""How many one look asks for the output of their checks."""
_ALLOCATION = re.compile(r"_nomad-task-([0-9a-f-]{36})")
"""The beginning of the ids of the services that Nomad registers in Consul."""
REFUSED = re.compile(r"connection re(fused|set)|no route to host|: EOF", re.IGNORECASE)
"""The output of a check whose port nothing serves; Docker's proxy accepts the connection, and then closes it."""


@dataclass(frozen=True, slots=True)
class ServiceInstance:
    """One instance of a service, with its failing checks."""

    node: str
    address: str
    port: int
    failing: tuple[str, ...]
    """The checks that do not pass, with their output; in Consul also those of its node."""
    node_address: str = ""
    node_id: str = ""
    service: str = field(default="", compare=False)
    allocation: str = field(default="", compare=False)
    """The id of the allocation that it belongs to, if any."""
    checks: tuple[CheckResult, ...] = field(default=(), compare=False)
    """The service's own checks."""
    period: float = field(default=0.0, compare=False)
    """The seconds in which Consul runs each of these once, with its time-out."""

    @property
    def is_in_consul(self) -> bool:
        """Whether Consul lists it; Nomad's own registrations have no address of their node."""
        return bool(self.node_address)

    @property
    def listed(self) -> Listed:
        """Its node."""
        return Listed(self.node, self.node_address, self.node_id)

    @classmethod
    def parse(cls, entry: Json, agent: AgentChecks = dict) -> ServiceInstance:
        """Read one entry of GET /v1/health/service/:service.

        While a check keeps its status, the servers learn its output only every five minutes. So `agent` is asked.
        """
        if any(one["Status"] != "passing" and not one.get("ServiceID") for one in entry["Checks"]):
            agent = dict  # its node has failed, so it would not respond
        service, node = entry["Service"], entry["Node"]
        results = [_result(one, agent) for one in entry["Checks"]]
        own = [result for result, one in zip(results, entry["Checks"], strict=True) if one.get("ServiceID")]
        allocation = _ALLOCATION.match(service.get("ID", ""))
        return cls(
            node=str(node["Node"]),
            # An empty service address means the node's address (API documentation of the health endpoint).
            address=str(service["Address"] or node["Address"]),
            port=int(service.get("Port", 0)),
            failing=_failing(results),
            node_address=str(node["Address"]),
            node_id=str(node.get("ID", "")),
            service=service.get("Service", ""),
            allocation=allocation[1] if allocation else "",
            checks=tuple(own),
            period=max((_period(one) for one in entry["Checks"] if one.get("ServiceID")), default=0.0),
        )

    @classmethod
    def of_nomad(cls, nomad: NomadClient, entry: Json, node: str = "") -> ServiceInstance:
        """Read one entry of Nomad's GET /v1/service/:name, and query its checks. Raises AgentApiError."""
        results = [
            CheckResult.of_nomad(check)
            for check in nomad.in_namespace(entry["Namespace"]).allocation_checks(entry["AllocID"])
            if check["Service"] == entry["ServiceName"]
        ]
        return cls(
            node=node or str(entry["NodeID"]),
            address=str(entry["Address"]),
            port=int(entry["Port"]),
            failing=_failing(results),
            service=entry["ServiceName"],
            allocation=entry["AllocID"],
            checks=tuple(results),
        )


def _failing(results: Sequence[CheckResult]) -> tuple[str, ...]:
    return tuple(str(result) for result in results if not result.passes)


def _period(check: Json) -> float:
    return sum(seconds(check[key]) for key in ("Interval", "Timeout") if check.get(key))


def _result(check: Json, agent: AgentChecks) -> CheckResult:
    """Return the latest result of a failing check, which its own agent knows; else the one in Consul's catalog."""
    if check["Status"] != "passing" and check.get("ServiceID"):
        latest = agent().get(check.get("CheckID", ""))
        if latest and latest["Status"] != "passing":
            return CheckResult.of_consul({**check, "Output": latest["Output"] or check.get("Output")}, is_latest=True)
    return CheckResult.of_consul(check, is_latest=False)


class LatestOutputs:
    """Asks the Consul agents of failing instances for their checks, each agent once. Thread-safe."""

    def __init__(self, cluster: ClusterView) -> None:
        self._cluster, self._lock = cluster, threading.Lock()
        self._checks: dict[str, Mapping[str, Json]] = {}

    def instances(self, answer: Sequence[Json]) -> tuple[ServiceInstance, ...]:
        """Do as `service_instances`, with the latest output of each failing check."""
        return tuple(ServiceInstance.parse(entry, partial(self._checks_on, entry["Node"])) for entry in answer)

    def _checks_on(self, node: Json) -> Mapping[str, Json]:
        with self._lock:
            if node["Node"] not in self._checks and len(self._checks) < _MOST_AGENTS:
                self._checks[node["Node"]] = self._ask(Listed.of(node))
            return self._checks.get(node["Node"], {})

    def _ask(self, node: Listed) -> Mapping[str, Json]:
        host = HostIndex(self._cluster.hosts).host(node)
        with suppress(AgentApiError, HostError, NeedsAccess):
            if host is not None and host in own_hosts(self._cluster):
                return dict(host.consul.get("/v1/agent/checks"))
        return {}


def service_instances(answer: Sequence[Json]) -> tuple[ServiceInstance, ...]:
    """Read the answer of GET /v1/health/service/:service, where the output of failing checks does not matter."""
    return tuple(ServiceInstance.parse(entry) for entry in answer)


def nomad_registrations(nomad: NomadClient, service: str, **params: str) -> Iterator[Json]:
    """Yield what Nomad itself has registered under a name, in any namespace. Raises AgentApiError."""
    for space in nomad.get("/v1/services", namespace="*", **params):
        if any(entry["ServiceName"] == service for entry in space["Services"]):
            yield from nomad.in_namespace(space["Namespace"]).get(f"/v1/service/{in_path(service)}", **params)
