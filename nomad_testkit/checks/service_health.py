"""The instances of a service with the results of their checks, whether Consul or Nomad has registered them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from nomad_testkit.agents.clients.session import in_path
from nomad_testkit.cluster.matching import Listed
from nomad_testkit.errors import AgentApiError

if TYPE_CHECKING:
    from nomad_testkit.agents.clients.consul import ConsulClient
    from nomad_testkit.agents.clients.nomad import NomadClient

Json = Mapping[str, Any]

_OUTPUT = 300
"""Characters of a check's output to show; an HTTP check's contains the whole body."""
_ALLOCATION = re.compile(r"_nomad-task-([0-9a-f-]{36})")
"""The beginning of the ids of the services that Nomad registers in Consul."""
REFUSED = re.compile(r"connection re(fused|set)|no route to host|: EOF", re.IGNORECASE)
"""The output of a check whose port nothing serves; Docker's proxy accepts the connection, and then closes it."""


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The last result of a service's check.

    >>> str(CheckResult("alive", "critical", "HTTP GET /:  404 gone "))
    "'alive' is critical: HTTP GET /: 404 gone"
    """

    name: str
    state: str
    output: str

    @property
    def passes(self) -> bool:
        """Whether it passes, in Consul's word or in Nomad's."""
        return self.state in ("passing", "success")

    def __str__(self) -> str:
        return f"{self.name!r} is {self.state}: {' '.join(self.output.split())[:_OUTPUT] or 'no output'}"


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

    @property
    def listed(self) -> Listed:
        """Its node."""
        return Listed(self.node, self.node_address, self.node_id)

    @classmethod
    def parse(cls, entry: Json, agent: Callable[[], ConsulClient | None] = lambda: None) -> ServiceInstance:
        """Read one entry of GET /v1/health/service/:service.

        `agent` returns the Consul agent of its node: the servers learn what a check said only every five minutes.
        """
        service, node = entry["Service"], entry["Node"]
        results = [CheckResult(one["Name"], one["Status"], _output(one, agent)) for one in entry["Checks"]]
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
        )

    @classmethod
    def of_nomad(cls, nomad: NomadClient, entry: Json, node: str = "") -> ServiceInstance:
        """Read one entry of Nomad's GET /v1/service/:name, and query its checks. Raises AgentApiError."""
        results = [
            CheckResult(check["Check"], check["Status"], check.get("Output") or "")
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


def _output(check: Json, agent: Callable[[], ConsulClient | None]) -> str:
    """Return the output of a check in Consul's catalog, or else the one that its own agent knows."""
    with suppress(AgentApiError, LookupError):
        if check["Status"] != "passing" and not check.get("Output") and (own := agent()):
            return str(own.get("/v1/agent/checks")[check["CheckID"]]["Output"])
    return str(check.get("Output") or "")


def service_instances(answer: Sequence[Json]) -> tuple[ServiceInstance, ...]:
    """Read the answer of GET /v1/health/service/:service."""
    return tuple(ServiceInstance.parse(entry) for entry in answer)


def nomad_registrations(nomad: NomadClient, service: str, **params: str) -> Iterator[Json]:
    """Yield what Nomad itself has registered under a name, in any namespace. Raises AgentApiError."""
    for space in nomad.get("/v1/services", namespace="*", **params):
        if any(entry["ServiceName"] == service for entry in space["Services"]):
            yield from nomad.in_namespace(space["Namespace"]).get(f"/v1/service/{in_path(service)}", **params)
