"""Declare a cluster for some jobs, and find what a declared cluster is missing for one. Nothing here does I/O."""

import math
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import count

from nomad_testkit.errors import did_you_mean
from nomad_testkit.examples.declared import NAMESPACE, PRIORITIES, DeclaredClient, DeclaredCluster
from nomad_testkit.jobs.fitting import Demand, Json, demands_of
from nomad_testkit.jobs.host_limits import missing_software

_MOST_ALIKE = 3
"""The most clients of one table. A job that needs more runs with a lower count."""
_CORE, _ALL_CORES = 10_000, 20_000
"""The MHz that a reserved core takes at most: the speed of a whole host is spread over this machine's processors."""


@dataclass(frozen=True)
class Misfit:
    """What a declared cluster is missing for a job."""

    missing: Sequence[str]
    """What keeps the scheduler from placing it."""
    refused: Sequence[str]
    """What the servers, or a client on which it may be placed, do not allow."""
    lines: Sequence[str]
    """Those that would declare it, each below the table that it belongs to."""
    hint: str = ""

    def __str__(self) -> str:
        parts = []
        if self.missing:
            parts.append(f"it fits no declared client; the nearest is missing {' and '.join(self.missing)}{self.hint}")
        if self.refused:
            parts.append(f"it needs what is not declared: {', '.join(self.refused)}")
        return "; ".join(parts)


def why_impossible(job: Json) -> list[str]:
    """List what a job needs, and no declared cluster can have."""
    unplaceable = [why for demand in demands_of(job) for why in demand.impossible]
    return list(dict.fromkeys(unplaceable or missing_software(job)))


def declare(jobs: Sequence[Json], declared: DeclaredCluster | None = None, nomad_version: str = "") -> DeclaredCluster:
    """Return few clients on which all jobs run, except for the impossible ones.

    A `declared` cluster keeps all that it has, and gets only what its version of Nomad is missing for the jobs.
    """
    declared = declared or DeclaredCluster()
    possible = [job for job in jobs if not why_impossible(job)]
    demands = [demand for job in possible for demand in demands_of(job)]
    clients = _with_places(declared.clients, demands) or {"dc1": DeclaredClient(drivers=("exec", "raw_exec"))}
    for name, client in clients.items():
        clients[name] = _with_permissions(client, demands, nomad_version, is_new=name not in declared.clients)
    namespaces = {job.get("Namespace") or "default" for job in jobs} - {"default", *declared.namespaces}
    priorities = [job["Priority"] for job in possible if job.get("Priority") in PRIORITIES]
    return replace(
        declared,
        clients=clients,
        docker=declared.docker or any(map(_needs_docker, demands)),
        namespaces=(*declared.namespaces, *sorted(filter(NAMESPACE.fullmatch, namespaces))),
        memory_oversubscription=declared.memory_oversubscription or any(map(_oversubscribes, possible)),
        job_max_priority=max([declared.job_max_priority, *priorities]),
    )


def misfit_of(job: Json, declared: DeclaredCluster, nomad_version: str = "") -> Misfit | None:
    """Return None if each group of a job fits a client, and may run wherever it fits. It must not be impossible."""
    demands, mended = demands_of(job), declare([job], declared, nomad_version)
    missing: list[str] = []
    refused: list[str] = []
    if mended.docker != declared.docker:
        missing.append("Docker and the CNI plugins")
    if (namespace := job.get("Namespace") or "default") not in ("default", *declared.namespaces):
        missing.append(f"the namespace {namespace}")
    for demand in demands:
        of_nearest = min(map(demand.missing_on, declared.clients.values()), key=len)
        missing += of_nearest
        for name, client in declared.clients.items():
            if not demand.missing_on(mended.clients[name]):
                refused += [one.what for one in demand.permissions if one.is_refused_by(client, nomad_version)]
    if mended.memory_oversubscription != declared.memory_oversubscription:
        refused.append("memory oversubscription, without which Nomad ignores memory_max")
    if mended.job_max_priority != declared.job_max_priority:
        refused.append(f"the priority {mended.job_max_priority}")
    if not (missing or refused):
        return None
    lines = [*mended.top_lines(declared), *_changed_tables(declared.clients, mended.clients)]
    hint = next(filter(None, _near_misses(job, demands, declared)), "")
    return Misfit(list(dict.fromkeys(missing)), list(dict.fromkeys(refused)), lines, hint)


@dataclass
class _Table:
    """A client that is being declared, and the demands that have to go on fitting it. A new one has no name yet."""

    client: DeclaredClient
    taken: list[Demand]
    name: str = ""

    def take(self, demand: Demand) -> bool:
        """Extend the client for a demand, if that keeps the others on it."""
        extended = demand.added_to(self.client)
        if not (extended and all(_serves(extended, one) for one in (*self.taken, demand))):
            return False
        if self.name and _identity(extended) != _identity(self.client):  # that is another machine than the team's
            return False
        self.client, self.taken = extended, [*self.taken, demand]
        return True


def _with_places(declared: Mapping[str, DeclaredClient], demands: Sequence[Demand]) -> dict[str, DeclaredClient]:
    """Extend the nearest declared client for each demand that fits none, or else share a new one."""
    old = [
        _Table(client, [demand for demand in demands if not demand.missing_on(client)], name)
        for name, client in declared.items()
    ]
    new: list[_Table] = []
    for demand in sorted(demands, key=_rank):
        if all(map(demand.missing_on, declared.values())):
            nearest = sorted(old, key=lambda table: len(demand.missing_on(table.client)))
            if not any(table.take(demand) for table in (*nearest, *new)):
                new.append(_Table(_new_client(demand), [demand]))
    clients = {table.name: table.client for table in old}
    for table in new:
        clients[_free_name(table.client, clients)] = _with_room(table.client, table.taken, demands)
    return clients


def _with_permissions(
    client: DeclaredClient, demands: Sequence[Demand], nomad_version: str, *, is_new: bool
) -> DeclaredClient:
    """The scheduler does not know what a client allows, so each one has to allow all that may be placed on it."""
    granted = client
    for demand in (demand for demand in demands if not demand.missing_on(client)):
        if is_new or any(one.is_refused_by(client, nomad_version) for one in demand.permissions):
            for permission in demand.permissions:
                granted = permission.added_to(granted)
    # A constraint may select it by what it allows now.
    return client if granted == client else _with_permissions(granted, demands, nomad_version, is_new=is_new)


def _identity(client: DeclaredClient) -> tuple[str, str, str]:
    return client.node_class, client.name, client.hostname


def _oversubscribes(job: Json) -> bool:
    resources = [
        task.get("Resources") or {} for group in job["TaskGroups"] if group["Count"] for task in group["Tasks"]
    ]
    return any(one.get("MemoryMaxMB") not in (None, 0, one.get("MemoryMB")) for one in resources)


def _changed_tables(old: Mapping[str, DeclaredClient], new: Mapping[str, DeclaredClient]) -> Iterator[str]:
    for name, client in new.items():
        if client != old.get(name):
            yield from (f"[clients.{name}]", *client.lines(old.get(name)))


def _near_misses(job: Json, demands: Sequence[Demand], declared: DeclaredCluster) -> Iterator[str]:
    """Yield a hint for each name that is not declared, but nearly."""
    clients = declared.clients.values()
    asked: list[tuple[Sequence[str], Collection[str]]] = [
        ([job.get("Namespace") or "default"], ["default", *declared.namespaces])
    ]
    for demand in demands:
        keys = [one.attribute.removeprefix("${meta.").removesuffix("}") for one in demand.constraints]
        asked += [
            (demand.needs.datacenters, [client.datacenter for client in clients]),
            ([demand.needs.pool], [client.node_pool for client in clients]),
            (demand.volumes, [name for client in clients for name in client.host_volumes]),
            (demand.host_networks, [name for client in clients for name in client.host_networks]),
            (keys, [key for client in clients for key in client.meta]),
        ]
    for names, known in asked:
        yield from (did_you_mean(name, set(known)) for name in names if name not in known)


def _needs_docker(demand: Demand) -> bool:
    return "docker" in demand.needs.drivers or "bridge" in demand.needs.networks


def _rank(demand: Demand) -> tuple[bool, int, int]:
    """Those with the least choice come first, so that the others find a client."""
    is_open = demand.needs.pool == "all" or any("*" in glob for glob in demand.needs.datacenters)
    return is_open, len(demand.needs.datacenters), -len(demand.constraints)


def _new_client(demand: Demand) -> DeclaredClient:
    client = demand.new_client()
    assert client is not None  # or else the demand is impossible
    return client


def _serves(client: DeclaredClient, demand: Demand) -> bool:
    """A table with a name is one machine, which is too few for allocations that cannot share a client."""
    needs_several = demand.has_own_clients and demand.count > 1 and not _is_one_machine(_new_client(demand))
    return not demand.missing_on(client) and not (needs_several and _is_one_machine(client))


def _is_one_machine(client: DeclaredClient) -> bool:
    return bool(client.name or client.hostname)


def _with_room(client: DeclaredClient, taken: Sequence[Demand], every: Sequence[Demand]) -> DeclaredClient:
    """Give a client room for all that may be placed on it, and as much as the default for the next jobs."""
    spare, fitting = DeclaredClient(), [demand for demand in every if not demand.missing_on(client)]
    cpu = spare.cpu + sum(demand.cpu * demand.count for demand in fitting)
    cpu += min(_ALL_CORES, _CORE * sum(demand.cores * demand.count for demand in fitting))
    memory = spare.memory + sum(demand.memory * demand.count for demand in fitting)
    alike = max((demand.count for demand in taken if demand.has_own_clients), default=1)
    return replace(
        client,
        count=1 if _is_one_machine(client) else min(alike, _MOST_ALIKE),
        cpu=1000 * math.ceil(cpu / 1000),
        memory=1024 * math.ceil(memory / 1024),
    )


def _free_name(client: DeclaredClient, taken: Collection[str]) -> str:
    pool = "" if client.node_pool == "default" else client.node_pool
    label = client.name or client.hostname or client.node_class or pool or client.datacenter
    plain = re.sub(r"[^a-z0-9]+", "-", label.lower()).lstrip("-0123456789")[:16].rstrip("-") or "clients"
    names = (plain if number == 1 else f"{plain}-{number}" for number in count(1))
    return next(name for name in names if name not in (*taken, "servers"))
