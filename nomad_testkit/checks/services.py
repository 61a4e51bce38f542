"""A job's service, in Consul or in Nomad itself: healthy, resolvable, and gone once the job has stopped."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Literal, Self
from urllib.parse import urlsplit

from nomad_testkit.agents.clients.nomad import NomadClient
from nomad_testkit.checks.own_instances import Objection, OwnInstances, unless
from nomad_testkit.checks.per_agent import agents_of, own_hosts
from nomad_testkit.checks.registration import (
    Registered,
    ServiceView,
    observe_service,
    unresolved,
)
from nomad_testkit.checks.service_check import ServiceCheck
from nomad_testkit.checks.service_health import ServiceInstance, nomad_registrations, service_instances
from nomad_testkit.cluster.check import (
    Answer,
    Check,
    ClusterView,
    Unanswered,
    Verdict,
    ask_every,
    is_shared,
    merged,
)
from nomad_testkit.cluster.host import CONSUL_DNS_PORT, Host
from nomad_testkit.errors import AgentApiError, NeedsAccess
from nomad_testkit.wait import Broken, Ok, Pending, either, with_lines
from nomad_testkit.words import limited
lazy from nomad_testkit.agents.clients import dns
lazy from nomad_testkit.agents.clients.dns import DnsAnswer

_NEEDS = "Consul's DNS port"
_MOST_CHECKS = 3
_ANY = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104 - read from a configuration, not bound


def _observe_native(cluster: ClusterView, service: str) -> tuple[Answer[tuple[ServiceInstance, ...]], ...]:
    """Ask every Nomad server for a service, if the cluster has Nomad or no Consul either. Raises Unanswered."""
    if not cluster.nomad_servers and "consul" in agents_of(cluster):
        return ()
    return ask_every(cluster.nomad_servers, lambda host: _instances(host, service))


def _is_known(answers: tuple[Answer[tuple[ServiceInstance, ...]], ...]) -> bool:
    return any(answer.value for answer in answers)


def _instances(host: Host, service: str) -> tuple[ServiceInstance, ...]:
    """Return the instances that one server knows, each with the checks that its client reports as failing."""
    entries = list(nomad_registrations(host.nomad, service, stale="true"))
    if not entries:
        return ()
    nodes = {str(node["ID"]): str(node["Name"]) for node in host.nomad.nodes(stale=True)}
    return tuple(_instance(host.nomad, entry, nodes.get(entry["NodeID"]) or entry["NodeID"]) for entry in entries)


def _instance(nomad: NomadClient, entry: Mapping[str, Any], node: str) -> ServiceInstance:
    try:
        return ServiceInstance.of_nomad(nomad, entry, node)
    except AgentApiError as error:  # the client may be lost, or the allocation
        unknown = f"of {entry['AllocID'][:8]} is unknown: {error.message.strip()}"
        return ServiceInstance(node, str(entry["Address"]), int(entry["Port"]), (unknown,))


@dataclass(frozen=True)
class ServiceHealthy(Registered):
    """Every server knows `count` instances of a service, and all their checks pass.

    Consul's servers are asked, or Nomad's for a service that Nomad has registered itself (``provider = "nomad"``).

    >>> require(cluster, ServiceHealthy("web", 3))  # doctest: +SKIP
    """

    @property
    def wanted(self) -> str:
        count = "one or more" if self.count is None else self.count
        return f"{count} instances of service {self.service}, every check passing, asked on every server"

    required_agents = ()

    def observe(self, cluster: ClusterView) -> ServiceView:
        """Ask every Consul server (GET /v1/health/service/:service), and Nomad's if none knows the service."""
        own = OwnInstances.of(cluster, self.service)

        def of_nomad() -> ServiceView:
            return ServiceView(None, _observe_native(cluster, self.service)).narrowed(own, self.count)

        if "consul" not in agents_of(cluster):
            return of_nomad()
        view = observe_service(cluster, self.service, None).narrowed(own, self.count)
        if _is_known(view.answers):
            return view
        native = of_nomad()
        return native if _is_known(native.answers) else view


@dataclass(frozen=True, slots=True)
class DnsView:
    """What one server gives to whoever looks a service up, and the instances that pass according to its HTTP API."""

    code: str
    addresses: tuple[str, ...]
    ports: tuple[int, ...]
    passing: tuple[ServiceInstance, ...]
    source: str = "DNS"
    """Who gives them: Consul's DNS or, for its own services, Nomad."""
    name: str = ""
    """The name that was looked up in DNS."""
    hidden: bool = False
    """Whether the agent does not resolve a service with passing instances, and its ACLs deny by default."""
    role: str = "servers"
    """The kind of hosts that were queried."""
    objection: Objection = None


def _resolve(dns: ConsulDns, service: str) -> DnsView:
    passing = service_instances(dns.host.consul.health(service, passing=True, stale=True))
    addresses = dns.ask(service, "AAAA" if passing and all(":" in one.address for one in passing) else "A")
    # Over UDP Consul omits instances (udp_answer_limit, 3); over TCP it lists them all.
    ports = dns.ask(service, "SRV", tcp=True)
    return DnsView(
        addresses.code,
        addresses.values,
        tuple(sorted(int(value.partition(" ")[0]) for value in ports.values)),
        passing,
        name=dns.name(service),
        hidden=dns.needs_token and bool(passing) and addresses.code == "NXDOMAIN",
    )


def _listed(instances: tuple[ServiceInstance, ...]) -> DnsView:
    """Return what a template with `nomadService` gets: all instances, whether their checks pass or not."""
    addresses = tuple(dict.fromkeys(instance.address for instance in instances))
    ports = tuple(sorted(instance.port for instance in instances))
    passing = tuple(instance for instance in instances if not instance.failing)
    return DnsView("NOERROR", addresses, ports, passing, "Nomad")


def _objection(own: OwnInstances, view: DnsView) -> Objection:
    """A name has the records of all jobs, so those of others must not be the only ones."""
    passing = own.among(view.passing)
    objection = own.objection(passing)
    if view.passing and not passing and not isinstance(objection, Broken):
        return Pending(f"service {own.service} resolves to no instance of the test's jobs")
    return objection


@dataclass(frozen=True)
class ServiceResolves(ServiceCheck[tuple[Answer[DnsView], ...]]):
    """SERVICE.service.consul resolves on every Consul server to the passing instances and nothing else.

    Addresses are asked over UDP, as programs do, and may be some of the instances'; ports (SRV) over TCP, and
    are all of them. A service that Nomad has registered itself has no such name: Nomad's servers are asked for it.
    The port and the domain are those that each server is configured with. If ACLs hide the service from the DNS of
    all servers, it must resolve on the hosts of Nomad's clients, where tasks look it up.

    >>> require(cluster, ServiceResolves("web"))  # doctest: +SKIP
    """

    service: str

    @property
    def wanted(self) -> str:
        return f"{self.service}.service.consul resolves to the passing instances on every Consul server"

    def observe(self, cluster: ClusterView) -> tuple[Answer[DnsView], ...]:
        """Ask every Consul server's DNS port for A and SRV records, and its HTTP API for the instances."""
        own = OwnInstances.of(cluster, self.service)
        answers = self._look_up(cluster, own)
        return tuple(Answer(one.host, replace(one.value, objection=_objection(own, one.value))) for one in answers)

    def _look_up(self, cluster: ClusterView, own: OwnInstances) -> tuple[Answer[DnsView], ...]:
        answers: tuple[Answer[DnsView], ...] = ()
        if "consul" in agents_of(cluster):
            try:
                servers = cluster.consul_servers
                answers = self._resolve_on(cluster, servers)
                if answers and all(answer.value.hidden for answer in answers):
                    clients = self._resolve_on(cluster, cluster.nomad_clients)
                    answers = tuple(Answer(one.host, replace(one.value, role="clients")) for one in clients) or answers
            except NeedsAccess:
                if not _is_known(_observe_native(cluster, self.service)):
                    raise
        if any(answer.value.addresses and own.among(answer.value.passing) for answer in answers):
            return answers
        native = _observe_native(cluster, self.service)
        if answers and not any(own.among(answer.value) for answer in native):
            return answers
        return tuple(Answer(answer.host, _listed(own.among(answer.value))) for answer in native)

    def _resolve_on(self, cluster: ClusterView, hosts: Sequence[Host]) -> tuple[Answer[DnsView], ...]:
        return ask_every(hosts, lambda host: _resolve(ConsulDns.of(cluster, host), self.service))

    def judge(self, observed: tuple[Answer[DnsView], ...]) -> Verdict:
        return unless(self._judge_records(observed), (answer.value.objection for answer in observed))

    def _hints(self, cluster: ClusterView) -> Iterator[str]:
        """DNS leaves out an instance whose check fails, and does not say so."""
        yield from super()._hints(cluster)
        with suppress(AgentApiError, Unanswered, NeedsAccess):
            for answer in ServiceHealthy(self.service).observe(cluster).answers[:1]:
                failing = [f"{one.node}: check {check}" for one in answer.value for check in one.failing]
                yield from limited(failing, _MOST_CHECKS)

    def _judge_records(self, observed: tuple[Answer[DnsView], ...]) -> Verdict:
        wrong = merged(observed, self._faults)
        if wrong:
            return either(unresolved(self.service), Pending("; ".join(wrong)))
        name = next((answer.value.name for answer in observed if answer.value.name), f"service {self.service}")
        return Ok(f"{name} resolves on {len(observed)} {observed[0].value.role if observed else 'servers'}")

    def _faults(self, view: DnsView) -> list[str]:
        if view.hidden:
            return ["DNS answers NXDOMAIN; ACLs deny by default, so the agent needs a DNS or default token to read it"]
        if view.code != "NOERROR" or not view.addresses:
            return [f"{view.source} answers {view.code} with {len(view.addresses)} addresses"]
        known = {instance.address for instance in view.passing}
        if stray := sorted(set(view.addresses) - known):
            return [f"{view.source} gives {', '.join(stray)}, where no instance passes"]
        ports = tuple(sorted(instance.port for instance in view.passing))
        if view.ports != ports:
            return [f"{view.source} gives ports {list(view.ports)}, the instances have {list(ports)}"]
        return []


@dataclass(frozen=True, slots=True)
class GoneView:
    """What one Consul server still knows of a service."""

    instances: tuple[ServiceInstance, ...]
    in_catalog: bool
    dns_code: str
    """Empty if DNS was not queried."""
    domain: str = "consul"
    objection: Objection = None


def _leftovers(cluster: ClusterView, host: Host, own: OwnInstances) -> GoneView:
    service = own.service
    instances = service_instances(host.consul.health(service, stale=True))
    if (left := own.among(instances)) != instances:  # the name stays, for the instances of others
        return GoneView(left, False, "")
    known = instances, service in host.consul.services(stale=True)
    with suppress(NeedsAccess):
        dns = ConsulDns.of(cluster, host)
        return GoneView(*known, dns.ask(service).code, dns.domain)
    return GoneView(*known, "")


@dataclass(frozen=True)
class ServiceGone(Check[tuple[Answer[GoneView], ...]]):
    """No server knows a service any more: it is not in Consul's catalog nor in Nomad, and DNS answers NXDOMAIN.

    If the test's jobs have registered the name, only their instances have to be gone.

    >>> require(cluster, ServiceGone("web"))  # doctest: +SKIP
    """

    service: str

    @property
    def wanted(self) -> str:
        return f"service {self.service} gone from the catalog and from DNS, on every Consul server"

    def observe(self, cluster: ClusterView) -> tuple[Answer[GoneView], ...]:
        """Ask every Consul server's catalog, health endpoint and DNS, and every Nomad server."""
        own = OwnInstances.of(cluster, self.service, also_former=True)
        native = tuple(Answer(one.host, own.among(one.value)) for one in _observe_native(cluster, self.service))
        if _is_known(native) or "consul" not in agents_of(cluster):
            answers = tuple(Answer(answer.host, GoneView(answer.value, False, "")) for answer in native)
        else:
            answers = ask_every(cluster.consul_servers, lambda host: _leftovers(cluster, host, own))
        objection = own.objection((), 0)
        return tuple(Answer(answer.host, replace(answer.value, objection=objection)) for answer in answers)

    def judge(self, observed: tuple[Answer[GoneView], ...]) -> Verdict:
        wrong = merged(observed, self._faults)
        if wrong:
            owners = {one.allocation[:8] for answer in observed for one in answer.value.instances if one.allocation}
            lines = [f"these allocations have registered it: {', '.join(sorted(owners))}"] if owners else []
            return with_lines(Pending("; ".join(wrong)), lines)
        verdict = either(unresolved(self.service), Ok(f"service {self.service} is gone"))
        return unless(verdict, (answer.value.objection for answer in observed))

    def _faults(self, view: GoneView) -> list[str]:
        if view.instances:
            nodes = ", ".join(sorted(instance.node for instance in view.instances))
            return [f"service {self.service} is still on {nodes}"]
        if view.in_catalog:
            return [f"service {self.service} is still in the catalog"]
        if view.dns_code not in ("NXDOMAIN", ""):
            return [f"DNS still answers {view.dns_code} for {self.service}.service.{view.domain}"]
        return []


@dataclass
class ConsulDns:
    """One agent's DNS server. It is queried directly or, if that fails, from its host."""

    host: Host
    may_log_in: bool
    address: str = "127.0.0.1"
    """Where it listens, as its host sees it."""
    port: int = CONSUL_DNS_PORT
    domain: str = "consul"
    direct: bool = True
    shared: bool = False
    """Whether others operate the cluster."""
    needs_token: bool = False
    """Whether ACLs hide services from DNS unless a token of the agent may read them."""

    @classmethod
    def of(cls, cluster: ClusterView, host: Host) -> Self:
        """Read the agent's configuration; one that does not show it has the defaults. Raises NeedsAccess."""
        may_log_in = host.has_ssh and host in own_hosts(cluster)
        config = {}
        with suppress(AgentApiError):
            config = host.consul.agent()["DebugConfig"]
        if "DNSAddrs" not in config:
            return cls(host, may_log_in, shared=is_shared(cluster))
        if not (urls := [urlsplit(url) for url in config["DNSAddrs"] or ()]):
            raise NeedsAccess(str(host), f"{_NEEDS}, which is disabled")
        addresses = [str(url.hostname) for url in urls]
        direct = any(address in (*_ANY, host.private_ip, host.address) for address in addresses)
        domain = str(config["DNSDomain"]).strip(".")
        policy = (config.get("ACLResolverSettings") or config).get("ACLDefaultPolicy")
        denies = bool(config.get("ACLsEnabled")) and policy == "deny"
        address, port = _ANY.get(addresses[0], addresses[0]), int(urls[0].port or 0)
        return cls(host, may_log_in, address, port, domain, direct, shared=is_shared(cluster), needs_token=denies)

    def name(self, service: str) -> str:
        """Return the name of a service."""
        return f"{service}.service.{self.domain}"

    def ask(self, service: str, kind: Literal["A", "AAAA", "SRV"] = "A", *, tcp: bool = False) -> DnsAnswer:
        """Look a service up. Raises AgentApiError, and NeedsAccess if only a shell on the host would tell."""
        if self.direct:
            with suppress(AgentApiError):  # a security group may close the port to this machine
                return dns.ask(self.host.address, self.port, self.name(service), kind, tcp=tcp)
            self.direct = False
        if not self.may_log_in:
            raise NeedsAccess(str(self.host), _NEEDS)
        try:
            return dns.ask(self.address, self.port, self.name(service), kind, dial=self.host.ssh.dial)
        except AgentApiError as error:
            if self.shared:  # its sshd may forward nothing, or the token may hide the port
                raise NeedsAccess(str(self.host), _NEEDS) from error
            raise
