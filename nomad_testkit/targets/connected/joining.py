"""Whether a job would join a service of others, and so get a share of its requests."""

import re
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from typing import Any

from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.services import (
    allocation_variables,
    group_services,
    interpolated,
    provider_of,
    services_of,
)
lazy from nomad_testkit.agents.clients.nomad import NomadClient

Spec = Mapping[str, Any]

_REFERENCE = re.compile(r"\$\{[^}]*\}")
_UNIQUE = re.compile(r"\$\{NOMAD_(SHORT_)?ALLOC_ID\}")
_KEYS = {key.lower(): key for key in ("TaskGroups", "Tasks", "Services", "Name", "Provider")}


def joined_service(
    nomad: NomadClient,
    job: Spec,
    earlier: Spec | None,
    *,
    registered: Callable[[str], set[str]],
    is_foreign: Callable[[Spec], bool],
) -> str:
    """Describe the service that a job would or may join; empty only if it is known to join none.

    `nomad` is a client for the job's namespace, and `earlier` the version that the job replaces. `registered` returns
    all services of a provider, or raises LookupError or AgentApiError.
    """
    if misspelled := next(_misspelled(job), None):
        return f"may join an existing service: expected the key {misspelled[0]}, found {misspelled[1]}"
    scopes = _consul_scopes(job)
    declared = cache(lambda: list(_declared(nomad, job["ID"], is_foreign)))
    own, registered = cache(lambda: set(_own(nomad, earlier))), cache(registered)
    for name, service in services_of(job):
        provider = provider_of(service)
        try:
            is_own = scopes == _consul_scopes(earlier or {}) and (provider, name.lower()) in own()
            if is_own or _UNIQUE.search(name):
                continue
            if provider == "consul" and scopes:
                raise LookupError(f"the job uses Consul's {min(scopes)}")
            present = {other for other in registered(provider) if (provider, other.lower()) not in own()}
            if joined := sorted(other for other in present if _may_equal(name, other)):
                return _joins(name, joined[0], f"the existing service {joined[0]}")
            # A job that is stopped or scaled to 0 has no registrations, but its consumers still look for them.
            for its_provider, other, owner in declared():
                is_resolved = "${" in other and any(_may_equal(other, one) for one in present)
                if its_provider == provider and not is_resolved and _may_equal(name, other):
                    return _joins(name, other, f"the service {other} of the job {owner}")
        except (LookupError, AgentApiError) as error:
            return f"may join an existing service: its service {name} cannot be checked, since {error}"
    return ""


def _misspelled(block: Spec) -> Iterator[tuple[str, str]]:
    """Yield the keys, as expected and as found, that hide a service from this check: Nomad ignores their case."""
    for key, value in block.items():
        if (expected := _KEYS.get(key.lower(), key)) != key:
            yield expected, key
        elif key in ("TaskGroups", "Tasks", "Services"):
            yield from (found for inner in value or () for found in _misspelled(inner))


def _joins(name: str, other: str, service: str) -> str:
    if "${" in name + other:
        return f"may join {service}: only a client can tell whether {name} is the same"
    return f"would join {service}, and get a share of its requests"


def _may_equal(one: str, other: str) -> bool:
    """Return whether two names can be the same once their references are filled in; Consul's DNS ignores the case.

    >>> _may_equal("cart-${node.datacenter}", "Cart-dc1"), _may_equal("cart-${node.datacenter}", "shop-${meta.tier}")
    (True, False)
    """
    few, many = sorted((_REFERENCE.split(name.lower()) for name in (one, other)), key=len)
    if len(few) == 1:
        return bool(re.fullmatch(".*".join(map(re.escape, many)), few[0]))
    starts = few[0].startswith(many[0]) or many[0].startswith(few[0])
    return starts and (few[-1].endswith(many[-1]) or many[-1].endswith(few[-1]))


def _own(nomad: NomadClient, earlier: Spec | None) -> Iterator[tuple[str, str]]:
    """Yield the provider and name of each service that the job is part of already."""
    if earlier is None or earlier.get("Stop"):
        return
    for group in earlier.get("TaskGroups") or ():
        for name, service in group_services(earlier, group):
            names = _placed_names(nomad, earlier, group["Name"], name) if "${" in name else [name]
            yield from ((provider_of(service), one.lower()) for one in names if "${" not in one)


def _placed_names(nomad: NomadClient, job: Spec, group: str, name: str) -> Iterator[str]:
    for alloc in nomad.job_allocations(job["ID"]):
        if alloc["TaskGroup"] == group and alloc["ClientStatus"] == "running":
            yield interpolated(name, allocation_variables(alloc, nomad.node(alloc["NodeID"]), job["Region"]))


def _declared(nomad: NomadClient, job_id: str, is_foreign: Callable[[Spec], bool]) -> Iterator[tuple[str, str, str]]:
    """Yield the provider, name and job of the services in others' jobs; Nomad's own belong to one namespace."""
    for listed in nomad.get("/v1/jobs", namespace="*"):
        namespace = listed["Namespace"]
        if listed.get("ParentID") or (namespace, listed["ID"]) == (nomad.namespace, job_id):
            continue
        if (job := nomad.in_namespace(namespace).find_job(listed["ID"])) and is_foreign(job):
            for name, service in services_of(job):
                if provider_of(service) == "consul" or namespace == nomad.namespace:
                    yield provider_of(service), name, f"{namespace}/{listed['ID']}"


def _consul_scopes(job: Spec) -> set[str]:
    """Name the namespaces, partitions and clusters of Consul Enterprise that a job selects; each has a catalog."""
    groups = job.get("TaskGroups") or ()
    owners = [*groups, *(task for group in groups for task in group.get("Tasks") or ())]
    blocks = [{"Namespace": job.get("ConsulNamespace")}, *(owner.get("Consul") or {} for owner in owners)]
    blocks += [{"Cluster": service.get("Cluster")} for _, service in services_of(job)]
    return {
        f"{key.lower()} {block[key]}"
        for block in blocks
        for key in ("Cluster", "Namespace", "Partition")
        if block.get(key) not in (None, "", "default")
    }
