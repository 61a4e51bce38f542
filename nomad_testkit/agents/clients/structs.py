"""The agents' API structs, as far as nomad_testkit reads them.

Go omits a field that is tagged ``omitempty``, writes null for an empty slice or map, and older agents lack newer
fields. A Go client gets the zero value in each case, and so do ours. Fields that are not listed stay as they are.

A shape is a type for a scalar or for a collection whose items are not decoded, a list for a slice, a dict for a
struct, or a `Map` or `Nullable`.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class Map:
    """A map whose values have one shape."""

    shape: Any


@dataclass(frozen=True, slots=True)
class Nullable:
    """A pointer, or another value whose absence has a meaning; it stays None."""

    shape: Any


def _struct(strings: str = "", integers: str = "", booleans: str = "", **others: Any) -> dict[str, Any]:
    scalars = ((strings, str), (integers, int), (booleans, bool))
    return {name: kind for names, kind in scalars for name in names.split()} | others


# -- Nomad: nomad/structs

_MEMBER = _struct("Name Addr", "Port", Tags=dict)
_RESOURCES = _struct(Cpu={}, Memory={}, Networks=[_struct("Mode IP")])
_NODE = _struct(
    "ID Name Datacenter NodeClass NodePool Status SchedulingEligibility",
    "CreateIndex",
    "Drain",
    Drivers=Map(_struct("HealthDescription", booleans="Detected Healthy")),
)
_ALLOCATION = _struct(
    "ID Name Namespace JobID TaskGroup NodeID NodeName DesiredStatus ClientStatus ClientDescription",
    "CreateIndex CreateTime ModifyTime",
    TaskStates=Map(_struct("State", "Restarts", "Failed", Events=[_struct("Type DisplayMessage", Details=dict)])),
    DeploymentStatus=Nullable({}),
    RescheduleTracker=Nullable(_struct(Events=[_struct(integers="RescheduleTime")])),
)
_ALLOCATION_STUB = _ALLOCATION | {"JobVersion": int}
_METRIC = _struct(
    integers="NodesEvaluated NodesFiltered NodesExhausted CoalescedFailures",
    NodesAvailable=dict,
    ConstraintFiltered=dict,
    DimensionExhausted=dict,
    ResourcesExhausted=Map({}),
)
_EVALUATION = _struct(
    "ID JobID Status StatusDescription TriggeredBy BlockedEval",
    "CreateIndex ModifyIndex",
    FailedTGAllocs=Nullable(Map(_METRIC)),
)
_DEPLOYMENT = _struct(
    "ID Status StatusDescription",
    "JobVersion",
    TaskGroups=Map(_struct("", "DesiredCanaries", "AutoPromote Promoted", PlacedCanaries=list)),
)
_JOB = _struct(
    "ID Name Type Status",
    "Version CreateIndex JobModifyIndex",
    "Stop",
    TaskGroups=[_struct("Name", "Count", Tasks=[_struct("Name Driver")])],
)
_AUTOPILOT = _struct(
    "", "FailureTolerance", "Healthy", Servers=[_struct("ID Name Address SerfStatus", "", "Healthy Leader Voter")]
)
_RAFT = _struct(Servers=[_struct("ID Node Address", "", "Leader Voter")])

_NOMAD = {
    "agent/members": _struct(Members=[_MEMBER]),
    "allocation/*": _ALLOCATION,
    "allocations": [_ALLOCATION_STUB],
    "client/allocation/*/checks": Map(_struct("Check Service Status Output")),
    "deployments": [_DEPLOYMENT],
    "evaluations": [_EVALUATION],
    "job/*": _JOB,
    "job/*/allocations": [_ALLOCATION_STUB],
    "job/*/deployments": [_DEPLOYMENT],
    "job/*/evaluations": [_EVALUATION],
    "job/*/scale": _struct(TaskGroups=Map(_struct(Events=[_struct("Message", "Time", "Error")]))),
    "jobs": [_struct("ID ParentID Namespace Type Status", booleans="Stop")],
    "node/*": _NODE | {"Attributes": dict, "Meta": dict, "NodeResources": _RESOURCES},
    "node/*/allocations": [_ALLOCATION],
    "nodes": [_NODE | _struct("Address Version", NodeResources=Nullable(_RESOURCES))],
    "operator/autopilot/health": _AUTOPILOT,
    "operator/raft/configuration": _RAFT,
    "service/*": [_struct("ServiceName AllocID NodeID Address", "Port", Tags=list)],
    "services": [_struct("Namespace", Services=[_struct("ServiceName", Tags=list)])],
    "status/peers": list,
    "volumes": [_struct("Name State", "ModifyIndex")],
}

# -- Consul: agent/structs

_CATALOG_NODE = _struct("ID Node Address Datacenter")
_SERVICE = _struct("ID Service Address", "Port", Tags=list, Meta=dict)
_CHECK = _struct("Node CheckID Name Status Output ServiceID ServiceName")

_CONSUL = {
    "agent/checks": Map(_CHECK),
    "agent/members": [_MEMBER | {"Status": int}],
    "catalog/node/*": Nullable(_struct(Node=_CATALOG_NODE, Services=Map(_SERVICE))),
    "catalog/nodes": [_CATALOG_NODE],
    "catalog/services": Map(list),
    "health/checks/*": [_CHECK],
    "health/node/*": [_CHECK],
    "health/service/*": [_struct(Node=_CATALOG_NODE, Service=_SERVICE, Checks=[_CHECK])],
    "health/state/*": [_CHECK],
    "operator/autopilot/health": _AUTOPILOT,
    "operator/raft/configuration": _RAFT,
    "status/peers": list,
}

_SHAPES = {
    agent: [(re.compile(path.replace("*", "[^/]+")), shape) for path, shape in shapes.items()]
    for agent, shapes in (("nomad", _NOMAD), ("consul", _CONSUL))
}


def with_zero_values(agent: str, path: str, body: Any) -> Any:
    """Fill in the omitted and null fields of the response to a GET request, in place.

    >>> with_zero_values("consul", "/v1/catalog/services", {"web": None})
    {'web': []}
    """
    endpoint = path.partition("/v1/")[2]
    shape = next((shape for pattern, shape in _SHAPES.get(agent, ()) if pattern.fullmatch(endpoint)), None)
    # A response without any of a struct's fields is that of another program, which the clients report.
    foreign = isinstance(shape, dict) and not (isinstance(body, Mapping) and shape.keys() & body.keys())
    return body if shape is None or foreign else _decoded(shape, body)


def _decoded(shape: Any, value: Any) -> Any:
    if isinstance(shape, type):
        return shape() if value is None else value
    if isinstance(shape, Nullable):
        return None if value is None else _decoded(shape.shape, value)
    if value is None:
        value = [] if isinstance(shape, list) else {}
    if isinstance(shape, list):
        return [_decoded(shape[0], item) for item in value] if isinstance(value, list) else value
    if isinstance(value, dict):
        fields = dict.fromkeys(value, shape.shape) if isinstance(shape, Map) else shape
        for name, inner in fields.items():
            value[name] = _decoded(inner, value.get(name))
    return value
