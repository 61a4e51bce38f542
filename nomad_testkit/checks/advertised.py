"""The addresses that the agents advertise, compared with their instances: other agents use no other address."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar

from nomad_testkit.agents.agent import node_name, serf_status
from nomad_testkit.checks.per_agent import agents_of
from nomad_testkit.cluster.check import Answer, Check, ClusterView, HostRef, Verdict, ask_every, host_refs, merged
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex, Listed
from nomad_testkit.jobs.probes import job_network
from nomad_testkit.wait import Ok, Pending

_OWN_ZONE = "its own availability zone"
_SERVICES = ("consul", "nomad", "nomad-client")


@dataclass(frozen=True, slots=True)
class AdvertisedAgent:
    """What one source says about one agent."""

    agent: str
    """``consul`` or ``nomad``."""
    source: str
    name: str
    addresses: tuple[tuple[str, str], ...]
    """Pairs of an address's purpose and the address."""
    datacenter: str = ""
    region: str = ""
    version: str = ""


@dataclass(frozen=True, slots=True)
class AdvertisedView:
    """Every server's claims, the hosts, and their availability zones."""

    hosts: tuple[HostRef, ...]
    zones: Mapping[str, str]
    """By instance id."""
    answers: tuple[Answer[tuple[AdvertisedAgent, ...]], ...]
    groups: Mapping[str, str] = field(default_factory=dict)
    """By instance id."""


def advertised_by_consul(
    members: Sequence[Mapping[str, Any]], services: Sequence[Mapping[str, Any]]
) -> Iterator[AdvertisedAgent]:
    """Read Consul's alive members (GET /v1/agent/members), and entries of GET /v1/health/service/:service."""
    for member in members:
        if serf_status(member) == "alive":
            tags = member["Tags"]
            version = tags.get("build", "").partition(":")[0]
            gossip = (("gossip", str(member["Addr"])),)
            yield AdvertisedAgent(
                "consul", "its members", str(member["Name"]), gossip, tags.get("dc", ""), version=version
            )
    for entry in services:
        node, service = entry["Node"], entry["Service"]
        address = str(service["Address"] or node["Address"])
        addresses = (("its node", str(node["Address"])), (f"service {service['Service']}", address))
        yield AdvertisedAgent("consul", "its catalog", str(node["Node"]), addresses, str(node["Datacenter"]))


def advertised_by_nomad(
    members: Sequence[Mapping[str, Any]], nodes: Sequence[Mapping[str, Any]]
) -> Iterator[AdvertisedAgent]:
    """Read Nomad's alive servers (GET /v1/agent/members) and ready clients (GET /v1/nodes?resources)."""
    for member in members:
        if serf_status(member) == "alive":
            tags = member["Tags"]
            addresses = (("Serf", str(member["Addr"])), ("RPC", str(tags.get("rpc_addr") or member["Addr"])))
            facts = {
                "datacenter": tags.get("dc", ""),
                "region": tags.get("region", ""),
                "version": tags.get("build", ""),
            }
            yield AdvertisedAgent("nomad", "its members", node_name(member), addresses, **facts)
    for node in nodes:
        if node["Status"] == "ready":
            _, address = job_network(node)
            own = (("HTTP", str(node["Address"])), *([("allocations", address)] if address else []))
            facts = {"datacenter": str(node["Datacenter"]), "version": str(node["Version"])}
            yield AdvertisedAgent("nomad", "its nodes", str(node["Name"]), own, **facts)


def _ask_consul(host: Host) -> tuple[AdvertisedAgent, ...]:
    entries = [entry for service in _SERVICES for entry in host.consul.health(service, stale=True)]
    return tuple(advertised_by_consul(host.consul.members(), entries))


def _ask_nomad(host: Host) -> tuple[AdvertisedAgent, ...]:
    return tuple(advertised_by_nomad(host.nomad.members(), host.nomad.nodes(stale=True, resources=True)))


@dataclass(frozen=True)
class AdvertisedAddresses(Check[AdvertisedView]):
    """Each agent advertises its own instance's private address, and all agents have the same region and version.

    An agent that advertises 127.0.0.1 or a former address is alive for all other checks, although nobody can reach it.
    A client may bind the ports of jobs to loopback by default, if it has a `host_network` with its private address.
    Nomad's datacenter is the availability zone, or the same within each group of hosts; Consul's is always the same.

    >>> require(cluster, AdvertisedAddresses())  # doctest: +SKIP
    """

    only_deployed: ClassVar[bool] = True
    wanted = (
        "every agent advertised with the private address of its own instance, all agents of a kind with one region, "
        "datacenter and version, asked on every server"
    )

    def observe(self, cluster: ClusterView) -> AdvertisedView:
        consul = ask_every(cluster.consul_servers, _ask_consul) if "consul" in agents_of(cluster) else ()
        zones = {host.instance_id: host.instance.availability_zone for host in cluster.hosts}
        nomad = ask_every(cluster.nomad_servers, _ask_nomad) if "nomad" in agents_of(cluster) else ()
        groups = {host.instance_id: host.instance.group for host in cluster.hosts}
        return AdvertisedView(host_refs(cluster.hosts), zones, consul + nomad, groups)

    def judge(self, observed: AdvertisedView) -> Verdict:
        hosts = HostIndex(observed.hosts)

        def place_of(claim: AdvertisedAgent) -> HostRef | None:
            # One right address is enough to tell which host has the wrong ones.
            return next(filter(None, (hosts.find(Listed(claim.name, address)) for _, address in claim.addresses)), None)

        def faults(claims: tuple[AdvertisedAgent, ...]) -> list[str]:
            if not claims:
                return ["no agent is advertised"]
            return [text for claim in claims for text in _wrong_addresses(claim, place_of(claim))]

        claims = [(claim, place_of(claim)) for answer in observed.answers for claim in answer.value]
        texts = [*merged(observed.answers, faults), *_differing(claims, observed)]
        if texts:
            return Pending("; ".join(texts))
        return Ok(f"{len(observed.hosts)} hosts are advertised with their own addresses")


def _wrong_addresses(claim: AdvertisedAgent, place: HostRef | None) -> Iterator[str]:
    for what, address in claim.addresses:
        if place is None:
            yield f"{claim.agent}, in {claim.source}: {claim.name} has {address} for {what}, which no host has"
        elif address != place.private_ip:
            yield (
                f"{claim.agent}, in {claim.source}: {place} has {address} for {what} instead of "
                f"{place.private_ip}, its private address"
            )


def _differing(claims: Sequence[tuple[AdvertisedAgent, HostRef | None]], view: AdvertisedView) -> Iterator[str]:
    """Describe where agents of one kind differ in region, version or datacenter."""
    found: dict[tuple[str, str, str], dict[str, set[str]]] = {}
    for claim, place in claims:
        for fact in ("region", "version", "datacenter"):
            value, group = str(getattr(claim, fact)), ""
            if (claim.agent, fact) == ("nomad", "datacenter") and place is not None:
                group = view.groups.get(place.instance_id, "")
                value = _OWN_ZONE if value == view.zones.get(place.instance_id) else value
            if value:
                found.setdefault((claim.agent, fact, group), {}).setdefault(value, set()).add(claim.name)
    for (agent, fact, _), values in found.items():
        if len(values) > 1:
            listed = "; ".join(f"{value} on {', '.join(sorted(names))}" for value, names in sorted(values.items()))
            yield f"{agent} has several {fact}s: {listed}"
