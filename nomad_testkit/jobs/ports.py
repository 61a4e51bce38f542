"""The ports that Nomad has given to an allocation."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

Json = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Port:
    """A port of an allocation."""

    label: str
    address: str
    number: int
    """Its number on the host."""
    to: int = 0
    """The number that it is mapped to; 0 if it is not."""


def ports_of(alloc: Json) -> list[Port]:
    """List the ports in GET /v1/allocation/:id, also those that older jobs have in a task's resources."""
    resources = alloc.get("AllocatedResources") or {}
    ports = [
        Port(port["Label"], port["HostIP"], port["Value"], max(port.get("To") or 0, 0))
        for port in (resources.get("Shared") or {}).get("Ports") or ()
    ]
    return ports + [
        Port(port["Label"], network["IP"], port["Value"])
        for task in (resources.get("Tasks") or {}).values()
        for network in task.get("Networks") or ()
        for port in (*(network.get("ReservedPorts") or ()), *(network.get("DynamicPorts") or ()))
    ]
