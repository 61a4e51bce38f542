"""Connect to the ports and services of a job's allocations from other hosts.

A port need not accept TCP connections: it may be for UDP, for the host itself, or behind a closed security group.
So a silent port is a defect only if nothing serves a registered service, if a host's firewall cuts one off, or if the
port responded before a change.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from nomad_testkit.checks.listeners import listens_for_udp, why_refused
from nomad_testkit.checks.reachability import CloudRules, reach
from nomad_testkit.cluster.calls import callers, connect, is_loopback
from nomad_testkit.cluster.matching import host_of
from nomad_testkit.jobs.ports import ports_of
from nomad_testkit.jobs.services import may_be_named, services_of
lazy from nomad_testkit.checks.allocations import ParsedAllocation
lazy from nomad_testkit.checks.job_state import JobState
lazy from nomad_testkit.checks.service_health import ServiceInstance
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.host import Host
lazy from nomad_testkit.jobs.job import Job


@dataclass
class Listener:
    """An address and port of one allocation."""

    alloc: ParsedAllocation
    home: Host | None
    address: str
    port: int
    services: list[str] = field(default_factory=list)
    labels: list[str] = field(default_factory=list)
    """Its names in the network block."""
    caller: Host | None = None
    """A host that has connected to it: another one, or else its own."""
    own_error: str = ""
    """Why its own host could not connect, if that has tried."""
    mapped_to: int = 0
    """The port that its tasks listen on, if that is another one."""
    must_serve: bool = False
    """Whether it is registered for clients to connect to."""

    @property
    def names(self) -> list[str]:
        """All that it is called, such as ``the port http of web``."""
        services = [f"the service {name}" for name in self.services]
        return services + [f"the port {label} of {self.alloc.group}" for label in self.labels]


@dataclass
class Calls:
    """The calls of one job."""

    listeners: list[Listener] = field(default_factory=list)
    responding: set[str] = field(default_factory=set)
    """The names of what other hosts reached in every allocation."""
    defects: list[str] = field(default_factory=list)
    silent: dict[str, str] = field(default_factory=dict)
    """Why they did not reach the others."""
    has_cause: bool = False
    """Whether the cause of a defect is known, so that the task does not just start slowly."""


@dataclass(frozen=True, slots=True)
class Call:
    """What became of the attempts to connect to one listener."""

    listener: Listener
    obstacle: str = ""
    """Why no other host could be expected to connect, such as a security group rule."""
    errors: Sequence[str] = ()
    """What the other hosts got."""
    are_rules_known: bool = True
    refusal: str = ""
    """Why its host refuses connections, if that is known."""
    is_dead: bool = False
    """Whether it has to serve, refuses even its own host, and has no UDP socket."""

    @property
    def is_cut_off(self) -> bool:
        """Whether only a host's firewall can explain the errors. An unknown security group may be closed on purpose."""
        return bool(self.errors) and self.listener.caller is not None and self.are_rules_known


def judge_calls(observed: Sequence[Call], required: Collection[str]) -> Calls:
    """Judge the calls of a job; `required` are the names of what responded before a change."""
    calls = Calls([call.listener for call in observed])
    unreached: set[str] = set()
    for call in observed:
        listener, names = call.listener, call.listener.names
        calls.responding.update(names)
        why = _why_silent(call)
        if not why:
            continue
        if call.refusal:
            why += f" ({call.refusal})"
        calls.silent[names[0]] = why
        unreached.update(names)
        if any(name in required for name in names) or (call.is_cut_off and listener.services):
            calls.defects.append(f"{names[0]} on {listener.alloc.node} does not respond to other hosts: {why}")
            calls.has_cause |= call.is_cut_off or bool(call.refusal)
        elif call.is_dead:
            cause = call.refusal or f"nothing listens on its registered port {listener.mapped_to or listener.port}"
            calls.defects.append(f"{names[0]} on {listener.alloc.node} refuses connections; {cause}")
            calls.has_cause |= bool(call.refusal)
    calls.responding -= unreached
    return calls


def _why_silent(call: Call) -> str:
    if not call.errors:
        return call.obstacle
    seen = f"TCP to {call.listener.address}:{call.listener.port} {'; '.join(call.errors)}"
    if call.listener.caller is None:
        return seen
    if call.are_rules_known:
        return f"{seen}; its own host connects, so see the hosts' firewalls"
    return f"{seen}; its own host connects, so see the hosts' firewalls and security groups"


def call_job(
    cluster: Cluster, job: Job, state: JobState, instances: Sequence[ServiceInstance], rules: Callable[[], CloudRules]
) -> list[Call]:
    """Call each port and service once on each host. Raises AgentApiError and HostError."""
    calls = []
    for listener in _listeners(cluster, job, state, instances):
        call = _call(cluster, listener, rules)
        call = replace(call, is_dead=_is_dead(call.listener))
        if call.is_dead or any("refused" in error for error in call.errors):
            call = replace(call, refusal=why_refused(cluster, job.nomad, listener.alloc.id))
        calls.append(call)
    return calls


def _is_dead(listener: Listener) -> bool:
    if not (listener.must_serve and listener.home and "refused" in listener.own_error):
        return False
    return not listens_for_udp(listener.home, listener.alloc.id, listener.mapped_to or listener.port)


def _may_be_closed(service: Mapping[str, Any]) -> bool:
    """Clients reach a service of the mesh through its proxy, and `on_update` marks a standby that may be down."""
    rules = [check.get("OnUpdate") or service.get("OnUpdate") for check in service.get("Checks") or ()]
    return service.get("Connect") is not None or "ignore" in rules


def _listeners(cluster: Cluster, job: Job, state: JobState, instances: Sequence[ServiceInstance]) -> list[Listener]:
    """List those of one allocation of each group on each host."""
    homes = {client["ID"]: host_of(cluster, client) for client in state.clients}
    found: dict[tuple[str, str, int], Listener] = {}
    optional = {name for name, service in services_of(job.spec) if _may_be_closed(service)}

    def listener(alloc: ParsedAllocation, address: str, port: int) -> Listener:
        return found.setdefault((alloc.id, address, port), Listener(alloc, homes.get(alloc.node_id), address, port))

    for alloc in {(alloc.group, alloc.node_id): alloc for alloc in state.running}.values():
        for one in instances:
            if one.allocation == alloc.id and one.port:
                registered = listener(alloc, one.address, one.port)
                registered.services.append(one.service)
                registered.must_serve |= not any(may_be_named(name, one.service) for name in optional)
        for port in ports_of(job.nomad.get(f"/v1/allocation/{alloc.id}")):
            reserved = listener(alloc, port.address, port.number)
            reserved.labels.append(port.label)
            reserved.mapped_to = port.to
    return list(found.values())


def _call(cluster: Cluster, listener: Listener, rules: Callable[[], CloudRules]) -> Call:
    home, address, port = listener.home, listener.address, listener.port
    if home is None or not cluster.has("shell"):
        return Call(listener, "a call needs SSH to the hosts")

    def called_at_home() -> Listener:
        error = connect(home, address, port)
        return replace(listener, own_error=error, caller=None if error else home)

    if is_loopback(address):
        return Call(called_at_home(), f"{address} is a loopback address")
    if address not in home.addresses:  # a job may register any address, and only the cluster's own are called
        return Call(listener, f"{address} is no address of its host")
    if not (others := [host for host in callers(home, [], cluster.hosts) if host in cluster.own_hosts]):
        return Call(called_at_home(), "a call needs a second host")
    found = reach(home, port, others, rules(), lambda caller: connect(caller, address, port))
    if found.caller:
        return Call(replace(listener, caller=found.caller))
    if found.rule:
        return Call(called_at_home(), found.rule)
    return Call(called_at_home(), errors=found.errors, are_rules_known=rules().known)
