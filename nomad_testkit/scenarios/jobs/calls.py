"""Connect to the ports and services of a job's allocations from other hosts.

A port need not accept TCP connections: it may be for UDP, for the host itself, or behind a closed security group.
So a silent port is a defect only if a host's firewall cuts off a service, or if the port responded before a change.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace

from nomad_testkit.checks.listeners import why_refused
from nomad_testkit.checks.reachability import CloudRules, reach
from nomad_testkit.cluster.calls import callers, connect, is_loopback
from nomad_testkit.cluster.matching import host_of
from nomad_testkit.jobs.ports import ports_of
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
        if any("refused" in error for error in call.errors):
            call = replace(call, refusal=why_refused(cluster, job.nomad, listener.alloc.id))
        calls.append(call)
    return calls


def _listeners(cluster: Cluster, job: Job, state: JobState, instances: Sequence[ServiceInstance]) -> list[Listener]:
    """List those of one allocation of each group on each host."""
    homes = {client["ID"]: host_of(cluster, client) for client in state.clients}
    found: dict[tuple[str, str, int], Listener] = {}

    def listener(alloc: ParsedAllocation, address: str, port: int) -> Listener:
        return found.setdefault((alloc.id, address, port), Listener(alloc, homes.get(alloc.node_id), address, port))

    for alloc in {(alloc.group, alloc.node_id): alloc for alloc in state.running}.values():
        for one in instances:
            if one.allocation == alloc.id and one.port:
                listener(alloc, one.address, one.port).services.append(one.service)
        for port in ports_of(job.nomad.get(f"/v1/allocation/{alloc.id}")):
            listener(alloc, port.address, port.number).labels.append(port.label)
    return list(found.values())


def _call(cluster: Cluster, listener: Listener, rules: Callable[[], CloudRules]) -> Call:
    home, address, port = listener.home, listener.address, listener.port
    if home is None or not cluster.has("shell"):
        return Call(listener, "a call needs SSH to the hosts")

    def called_at_home() -> Listener:
        return listener if connect(home, address, port) else replace(listener, caller=home)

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
