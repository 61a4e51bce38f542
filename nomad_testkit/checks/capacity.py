"""How much a job asks for of a resource that no client has enough of, and how much the clients have left."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from nomad_testkit.checks.evaluations import Evaluation
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.demands import Client, ready_clients, unavailable
from nomad_testkit.words import limited
lazy from nomad_testkit.agents.clients.nomad import NomadClient

_REMEDY = "a larger instance type has more; on the embedded target, --nomad-unlimited lifts the limits"
_NAMED = 3
LEFT = "Left"
"""The key that `with_left` adds to a client."""


class _Dimension(NamedTuple):
    """One resource: its keys in a node's or an allocation's resources and in those of a task, and its unit."""

    kind: str
    amount: str
    of_task: str
    unit: str


_DIMENSIONS = {
    "memory": _Dimension("Memory", "MemoryMB", "MemoryMB", "MB"),
    "cpu": _Dimension("Cpu", "CpuShares", "CPU", "MHz"),
}


def explaining_clients(
    nomad: NomadClient, evaluations: Iterable[Evaluation], *, stale: bool = False
) -> tuple[Client, ...]:
    """List the ready clients; if an evaluation found one exhausted, with what they have left. Raises AgentApiError."""
    if not any(failure.exhausted for evaluation in evaluations for failure in evaluation.failures):
        return ready_clients(nomad.nodes(stale=stale))
    try:
        nodes = nomad.nodes(stale=stale, resources=True)
        allocations = nomad.get("/v1/allocations", resources="true", namespace="*")
    except AgentApiError:  # what they have left is only an addition
        return ready_clients(nomad.nodes(stale=stale))
    return with_left(ready_clients(nodes), allocations)


def with_left(clients: Iterable[Client], allocations: Sequence[Mapping[str, Any]]) -> tuple[Client, ...]:
    """Add to each client what its allocations leave, by dimension.

    Both are as Nomad lists them with ``resources=true``; a client without its resources stays as it is.
    """
    live = [alloc for alloc in allocations if alloc["ClientStatus"] in ("pending", "running")]
    return tuple(
        {**node, LEFT: {name: _left(node, live, key) for name, key in _DIMENSIONS.items()}}
        if "Memory" in (node.get("NodeResources") or {})
        else node
        for node in clients
    )


def _left(client: Client, allocations: Iterable[Mapping[str, Any]], key: _Dimension) -> int:
    def amount(resources: Mapping[str, Any] | None) -> int:
        return int(((resources or {}).get(key.kind) or {}).get(key.amount) or 0)

    tasks = (
        task
        for alloc in allocations
        if alloc["NodeID"] == client["ID"]
        for task in ((alloc.get("AllocatedResources") or {}).get("Tasks") or {}).values()
    )
    return amount(client["NodeResources"]) - amount(client.get("ReservedResources")) - sum(map(amount, tasks))


def _asked(metric: Mapping[str, Any], key: _Dimension) -> int:
    asked = sum(int(task.get(key.of_task) or 0) for task in (metric.get("ResourcesExhausted") or {}).values())
    return asked // (1 + int(metric.get("CoalescedFailures") or 0))  # Nomad adds up what all these allocations ask for


def fits_an_empty_client(metric: Mapping[str, Any], clients: Sequence[Client]) -> bool:
    """Return whether a client in use is large enough for what the scheduler found no room for; true if unknown."""
    sized = [client for client in clients if LEFT in client and not unavailable(client)]
    return not sized or any(
        all(_asked(metric, key) <= _left(client, (), key) for key in _DIMENSIONS.values()) for client in sized
    )


def shortage(dimension: str, metric: Mapping[str, Any], clients: Sequence[Client], *, has_fitted: bool = False) -> str:
    """Say how much of a dimension is asked for, which clients have too little, and what helps; empty if unknown.

    A larger instance is no remedy for a group that `has_fitted` until something took its place.

    >>> client = {"Name": "tiny", "Left": {"memory": 1800}}
    >>> shortage("memory", {"ResourcesExhausted": {"web": {"MemoryMB": 4096}}}, [client])[:78]
    ': 4096 MB asked for, at most 1800 MB available on a client: tiny has 1800 MB ('
    """
    if (key := _DIMENSIONS.get(dimension)) is None:  # such as disk or a port: the clients are known if it is all
        everywhere = metric["DimensionExhausted"][dimension] == len(clients)
        return f": {first_few([client['Name'] for client in clients])}" if everywhere else ""
    asked = _asked(metric, key)
    every = sorted(((one[LEFT][dimension], one["Name"]) for one in clients if LEFT in one), key=lambda row: -row[0])
    # A client with enough left was rejected for another reason.
    short = [(max(0, left), name) for left, name in every if left < asked]
    left = [amount for amount, _ in short or every]
    known = [f"{asked} {key.unit} asked for"] if asked else []
    known += [f"at most {max(0, *left)} {key.unit} available on a client"] if left else []
    names = first_few([f"{name} has {amount} {key.unit}" for amount, name in short])
    remedy = "" if has_fitted else f" ({_REMEDY})"
    return f": {', '.join(known)}{f': {names}{remedy}' if short else ''}" if known else ""


def first_few(texts: Sequence[str], separator: str = ", ") -> str:
    """Join the first texts, and count the others.

    >>> first_few("abcde")
    'a, b, c, and 2 more'
    """
    return separator.join(limited(texts, _NAMED))
