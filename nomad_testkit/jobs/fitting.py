"""Whether a group of a job fits a declared client, and what that client would have to declare."""

import platform
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from typing import Any

from nomad_testkit.examples.declared import DRIVERS, DeclaredClient
from nomad_testkit.examples.declared_hosts import AGENT_PORTS
from nomad_testkit.jobs.demands import Needs, constraints_of
from nomad_testkit.jobs.node_constraints import EQUAL, Constraint
from nomad_testkit.jobs.permissions import Permission, permissions_of
from nomad_testkit.jobs.task_configs import tasks_of

Json = Mapping[str, Any]

_KEYS = {
    "${node.datacenter}": "datacenter",
    "${node.pool}": "node_pool",
    "${node.class}": "node_class",
    "${node.unique.name}": "name",
    "${attr.unique.hostname}": "hostname",
}
"""The key of a client's table that sets each attribute."""
_SWITCHES = {
    "${attr.driver.docker.privileged.enabled}": "docker_privileged",
    "${attr.driver.docker.volumes.enabled}": "docker_volumes",
}
"""The same for those that are either true or absent."""
_FIXED = {
    "${attr.kernel.name}": "linux",
    "${attr.os.name}": "debian",
    "${attr.cpu.arch}": "arm64" if platform.machine() in ("aarch64", "arm64") else "amd64",
    "${attr.kernel.arch}": "aarch64" if platform.machine() in ("aarch64", "arm64") else "x86_64",
    "${attr.driver.docker.os_type}": "linux",
}
"""What every host of the test has. Only Nomad knows the other attributes."""
_CPU, _MEMORY, _CORE = 100, 300, 2500
"""Nomad's defaults for a task, and the MHz of a core."""


@dataclass(frozen=True)
class Demand:
    """What one allocation of a group asks of its client."""

    needs: Needs
    constraints: tuple[Constraint, ...]
    volumes: tuple[str, ...]
    host_networks: tuple[str, ...]
    permissions: tuple[Permission, ...]
    cores: int
    cpu: int
    memory: int
    count: int
    has_own_clients: bool
    """Whether no two of its allocations can share a client."""
    impossible: tuple[str, ...]
    """Why no declared client can take it."""

    @classmethod
    def of(cls, job: Json, group: Json) -> Demand:
        """Read one group of a parsed job, with or without the servers' defaults."""
        needs, count = Needs.parse(job, group), group["Count"]
        drivers = {task["Driver"] for task in tasks_of(group) if task.get("Driver")}  # Nomad rejects a task without one
        needs = replace(needs, drivers=tuple(sorted(drivers)))
        constraints = tuple(map(Constraint.parse, constraints_of(job, group)))
        resources = [task.get("Resources") or {} for task in group["Tasks"]]
        networks = [network for owner in (group, *resources) for network in owner.get("Networks") or ()]
        static = [port for network in networks for port in network.get("ReservedPorts") or ()]
        ports = [*static, *(port for network in networks for port in network.get("DynamicPorts") or ())]
        names = {port.get("HostNetwork") or "default" for port in ports} - {"default"}
        is_distinct = any(one.operator == "distinct_hosts" and one.value != "false" for one in constraints)
        demand = cls(
            needs=needs,
            constraints=tuple(one for one in constraints if _is_declarable(one)),
            volumes=tuple(_host_volumes(group)),
            host_networks=tuple(sorted(name for name in names if "${" not in name)),
            permissions=permissions_of(group),
            cores=sum(one.get("Cores") or 0 for one in resources),
            cpu=sum((one.get("Cores") or 0) * _CORE or one.get("CPU") or _CPU for one in resources),
            memory=sum(one.get("MemoryMB") or _MEMORY for one in resources),
            count=1 if job["Type"] in ("system", "sysbatch") else count + _canaries(job, group),
            has_own_clients=is_distinct or bool(static),
            impossible=(*_missing_features(needs, group, resources, static), *_unmet_attributes(constraints)),
        )
        if not demand.impossible and demand.new_client() is None:
            listed = "; ".join(map(str, demand.constraints)) or "its datacenters and its node pool"
            return replace(demand, impossible=(f"no client was found that meets {listed}",))
        return demand

    def missing_on(self, client: DeclaredClient) -> list[str]:
        """Describe what a client does not offer; empty if an allocation fits it."""
        needs, missing = self.needs, []
        if not any(fnmatchcase(client.datacenter, glob) for glob in needs.datacenters):
            missing.append(f"the datacenter {' or '.join(needs.datacenters)}")
        if needs.pool not in ("all", client.node_pool):
            missing.append(f"the node pool {needs.pool}")
        missing += [str(one) for one in self.constraints if not one.holds_for(_value(client, one.attribute))]
        missing += [f"the driver {name}" for name in needs.drivers if name not in client.drivers]
        missing += [f"the host volume {name}" for name in self.volumes if name not in client.host_volumes]
        missing += [f"the host network {name}" for name in self.host_networks if name not in client.host_networks]
        if self.cpu > client.cpu:
            missing.append(f"{self.cpu} MHz")
        if self.memory > client.memory:
            missing.append(f"{self.memory} MiB of memory")
        return missing

    def added_to(self, client: DeclaredClient) -> DeclaredClient | None:
        """Return a client with what it is missing; None if it would have to give up a value for that."""
        client = replace(
            client,
            drivers=_joined(client.drivers, self.needs.drivers),
            host_volumes=_joined(client.host_volumes, self.volumes),
            host_networks=_joined(client.host_networks, self.host_networks),
            cpu=max(client.cpu, self.cpu),
            memory=max(client.memory, self.memory),
        )
        for attribute in dict.fromkeys(one.attribute for one in self.constraints if not one.holds_for(None)):
            if _value(client, attribute) is None and (value := self._example_of(attribute)):
                client = _having(client, attribute, value)
        return None if self.missing_on(client) or client.fault() else client

    def new_client(self) -> DeclaredClient | None:
        """Return the least client that it fits; None if none was found."""
        examples = [value for one in self.constraints for value in one.examples()]
        datacenters = ["dc1" if glob == "*" else glob.replace("*", "1") for glob in self.needs.datacenters]
        for pool in ("default", *examples) if self.needs.pool == "all" else (self.needs.pool,):
            for datacenter in (*datacenters, *examples):
                if client := self.added_to(DeclaredClient(datacenter, pool)):
                    return client
        return None

    def _example_of(self, attribute: str) -> str | None:
        """Return a value that meets all constraints on an attribute; None if none was found."""
        own = [one for one in self.constraints if one.attribute == attribute]
        values = [value for one in own for value in one.examples()]
        joined = ",".join(one.examples()[0] for one in own if one.operator.startswith("set_") and one.examples())
        return next((value for value in (*values, joined) if all(one.holds_for(value) for one in own)), None)


def demands_of(job: Json) -> list[Demand]:
    """List the demand of each group that has allocations."""
    return [Demand.of(job, group) for group in job["TaskGroups"] if group["Count"] and group["Tasks"]]


def constraints_left_to_nomad(job: Json) -> list[Constraint]:
    """List the constraints on attributes that are neither declared nor known before a host has booted."""
    every = [Constraint.parse(block) for group in job["TaskGroups"] for block in constraints_of(job, group)]
    known = {*_FIXED, *_KEYS, *_SWITCHES, *(f"${{attr.driver.{name}}}" for name in DRIVERS)}
    return [one for one in dict.fromkeys(every) if one.attribute.startswith("${attr.") and one.attribute not in known]


def _canaries(job: Json, group: Json) -> int:
    """Return how many further allocations an update runs for a while."""
    counts = [(owner.get("Update") or {}).get("Canary") for owner in (group, job)]
    return next((count for count in counts if count is not None), 0) if job["Type"] == "service" else 0


def _host_volumes(group: Json) -> Iterator[str]:
    for volume in (group.get("Volumes") or {}).values():
        if volume.get("Type") in ("host", "", None) and volume.get("Source"):
            indices = [f"[{index}]" for index in range(group["Count"])] if volume.get("PerAlloc") else [""]
            yield from (volume["Source"] + index for index in indices)


def _missing_features(needs: Needs, group: Json, resources: list[Json], static: list[Json]) -> Iterator[str]:
    for driver in sorted(set(needs.drivers) - set(DRIVERS)):
        yield f"the test's hosts do not have the driver {driver}"
    for mode in sorted(set(needs.networks) - {"bridge", "none"}):
        yield f"the test's hosts do not have the network {mode}"
    for volume in (group.get("Volumes") or {}).values():
        if volume.get("Type") == "csi":
            yield f"the test has no CSI volume, such as {volume['Source']}"
    for device in (device for one in resources for device in one.get("Devices") or ()):
        yield f"the test's hosts have no device {device['Name']}"
    if taken := sorted({one["Value"] for one in static} & set(AGENT_PORTS)):
        yield f"the test's hosts listen on {' and '.join(map(str, taken))} themselves"


def _unmet_attributes(constraints: tuple[Constraint, ...]) -> Iterator[str]:
    for one in constraints:
        if one.attribute in _FIXED and not one.holds_for(_FIXED[one.attribute]):
            yield f"the test's hosts do not meet {one}: they have {_FIXED[one.attribute]}"
        elif ".unique." in one.attribute and one.operator in EQUAL and one.attribute not in _KEYS:
            yield f"{one} names one machine by a value that cannot be declared"


def _is_declarable(constraint: Constraint) -> bool:
    attribute = constraint.attribute
    is_own_meta = attribute.startswith("${meta.") and not attribute.startswith("${meta.connect.")
    return (is_own_meta or attribute in _KEYS or attribute in _SWITCHES) and "${" not in constraint.value


def _meta_key(attribute: str) -> str:
    return attribute.removeprefix("${meta.").removesuffix("}")


def _value(client: DeclaredClient, attribute: str) -> str | None:
    if attribute in _SWITCHES:
        return "true" if getattr(client, _SWITCHES[attribute]) else None
    if attribute in _KEYS:
        return getattr(client, _KEYS[attribute]) or None
    return client.meta.get(_meta_key(attribute))


def _having(client: DeclaredClient, attribute: str, value: str) -> DeclaredClient:
    changes: dict[str, Any]
    if attribute in _SWITCHES:
        changes = {_SWITCHES[attribute]: True}
    elif attribute in _KEYS:
        changes = {_KEYS[attribute]: value}
    else:
        changes = {"meta": {**client.meta, _meta_key(attribute): value}}
    return replace(client, **changes)


def _joined(own: tuple[str, ...], more: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(dict.fromkeys((*own, *more)))
