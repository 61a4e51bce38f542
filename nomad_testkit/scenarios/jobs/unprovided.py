"""What jobs read, and nothing in the test provides: keys, variables, secrets and services.

Records hold these descriptions, so that the next night or review can tell which of them are new.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from nomad_testkit.baseline.views.job_services import REGISTERS, described, service_facts, stored, unregistered
from nomad_testkit.baseline.wording import safe_key, without_run_id
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.lookups import CONSUL, Datum, Service, data_named_by, in_nomad
from nomad_testkit.results.values import value_of
lazy from nomad_testkit.cluster.cluster import Cluster

Json = Mapping[str, Any]


def described_datum(datum: Datum, spec: Json) -> str:
    """Describe a key, variable or secret that a job reads, in the same words on every deployment."""
    text = str(datum) if datum.namespace in ("", "default") else f"{datum} in the namespace {datum.namespace}"
    if datum not in data_named_by(spec):  # a computed path may have the name of a host, or the id of an allocation
        text = value_of(text, with_numbers=True)
    return safe_key(without_run_id(text))


def unregistered_services(cluster: Cluster, specs: Mapping[str, Json]) -> dict[str, list[str]]:
    """Describe the services that each job looks up, and that neither a job nor anything else has registered."""
    jobs = {name: service_facts(spec, without_run_id) for name, spec in specs.items()}
    if any(unregistered(jobs).values()):
        jobs[""] = {REGISTERS: stored([*in_consul(cluster), *_in_nomad(cluster)], without_run_id)}
    return {name: sorted(map(described, services)) for name, services in unregistered(jobs).items()}


def in_consul(cluster: Cluster) -> list[Service]:
    """List what is registered in Consul now."""
    with suppress(AgentApiError):  # then nothing counts as registered
        listed = cluster.consul.services() if cluster.has("consul") else {}
        return [Service(name.lower(), CONSUL, tag) for name, tags in listed.items() for tag in ("", *(tags or ()))]
    return []


def _in_nomad(cluster: Cluster) -> list[Service]:
    found = []
    with suppress(AgentApiError):  # Nomad has had its own registry only since 1.3
        for namespace in cluster.nomad.get("/v1/services", namespace="*") or ():
            for service in namespace["Services"]:
                tags = ("", *(service["Tags"] or ()))
                found += [Service(service["ServiceName"], in_nomad(namespace), tag) for tag in tags]
    return found
