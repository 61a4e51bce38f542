"""Declare a cluster for some jobs, and find what a declared cluster is missing for one. Nothing here does I/O."""

import math
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import count

from nomad_testkit.errors import did_you_mean
from nomad_testkit.examples.declared import NAMESPACE, DeclaredClient, DeclaredCluster, toml_line
from nomad_testkit.jobs.fitting import Demand, Json, demands_of

_MOST_ALIKE = 3
"""The most clients of one table. A job that needs more runs with a lower count."""


@dataclass(frozen=True)
class Misfit:
    """What a declared cluster is missing for a job."""

    missing: Sequence[str]
    lines: Sequence[str]
    """Those that would declare it, each below the table that it belongs to."""
    hint: str = ""

    def __str__(self) -> str:
        return f"it fits no declared client; the nearest is missing {' and '.join(self.missing)}{self.hint}"


def why_impossible(job: Json) -> list[str]:
    """List what a job needs, and no declared cluster can have."""
    return list(dict.fromkeys(why for demand in demands_of(job) for why in demand.impossible))


def declare(jobs: Sequence[Json]) -> DeclaredCluster:
    """Return few clients on which all jobs fit, except for the impossible ones."""
    possible = [job for job in jobs if not why_impossible(job)]
    demands = [demand for job in possible for demand in demands_of(job)]
    clients: list[tuple[DeclaredClient, list[Demand]]] = []
    for demand in sorted(demands, key=_rank):
        for number, (client, taken) in enumerate(clients):
            extended = demand.added_to(client)
            if extended and all(_serves(extended, one) for one in (*taken, demand)):
                clients[number] = extended, [*taken, demand]
                break
        else:
            clients.append((_new_client(demand), [demand]))
    named: dict[str, DeclaredClient] = {}
    for client, taken in clients or [(DeclaredClient(drivers=("exec", "raw_exec")), [])]:
        named[_free_name(client, named)] = _with_room(client, taken, demands)
    namespaces = {job.get("Namespace") or "default" for job in jobs} - {"default"}
    return DeclaredCluster(
        named, any(map(_needs_docker, demands)), tuple(sorted(filter(NAMESPACE.fullmatch, namespaces)))
    )


def misfit_of(job: Json, declared: DeclaredCluster) -> Misfit | None:
    """Return None if each group of a job fits a client. The job must not be impossible."""
    missing: list[str] = []
    top, clients, demands = [], dict(declared.clients), demands_of(job)
    if not declared.docker and any(map(_needs_docker, demands)):
        missing.append("Docker and the CNI plugins")
        top.append(toml_line("docker", True))
    if (namespace := job.get("Namespace") or "default") not in ("default", *declared.namespaces):
        missing.append(f"the namespace {namespace}")
        top.append(toml_line("namespaces", [*declared.namespaces, namespace]))
    for demand in demands:
        by_nearness = sorted(clients, key=lambda name: len(demand.missing_on(clients[name])))
        if not (of_nearest := demand.missing_on(clients[by_nearness[0]])):
            continue
        missing += of_nearest
        extended = {name: client for name in by_nearness if (client := demand.added_to(clients[name]))}
        name = next(iter(extended), None) or _free_name(_new_client(demand), clients)
        clients[name] = extended.get(name) or _new_client(demand)
    if not missing:
        return None
    hint = next(filter(None, _near_misses(job, demands, declared)), "")
    return Misfit(list(dict.fromkeys(missing)), [*top, *_changed_tables(declared.clients, clients)], hint)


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
