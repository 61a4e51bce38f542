"""An HTTP probe on each client, in each kind of network that it has, called from another host.

A health check runs on the task's own host, so it passes behind any firewall. Packets for a port of the host, of a
container and of a bridge network take different ways through that firewall.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from nomad_testkit.checks.probe_tasks import STARTS, Started, drivers_of, started
from nomad_testkit.checks.reachability import CloudRules, reach
from nomad_testkit.checks.retries import settled
from nomad_testkit.cluster.calls import Page, callers, connect, request
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import NeedsAccess
from nomad_testkit.jobs.ports import ports_of
from nomad_testkit.jobs.probes import MESSAGE, Probe, job_network
from nomad_testkit.scenarios.actions.results import Action, Outcome, Trial, at_once
from nomad_testkit.scenarios.actions.tasks import clients_for
from nomad_testkit.wait import Broken, Ok, Pending
lazy from nomad_testkit.cluster.cluster import Cluster

ROUNDS = 2
"""How often all callers have to fail while the probe responds on its own host."""
_BRIDGE_PLUGINS = ("bridge", "firewall", "host-local", "loopback", "portmap")
_RESPONSE_SECONDS = 10.0


def try_calls(cluster: Cluster, *, within: float = STARTS, only: Host | None = None) -> None:
    """Require that another host gets a response from a probe on each client: on the host, in Docker, behind a bridge.

    The callers are hosts that the security groups admit. If they admit none, the call counts as not tried, unless the
    example has opened the ports of jobs. With `only`, no other client gets a probe.
    """
    __tracebackhide__ = True
    trial = Trial(cluster, "a job on every client responds to another host")
    clients, results = clients_for(cluster, "call of a job")
    if only is not None:
        clients = {host: node for host, node in clients.items() if host is only}
        results = [result for result in results if result.host is only]
    probes = [(host, probe) for host, node in clients.items() for probe in http_probes(node)]
    rules = CloudRules(cluster, cluster.hosts)

    def call(task: Started) -> list[Action]:
        outcome = task.outcome
        if isinstance(outcome, Ok):
            outcome = settled(_Calls(cluster, rules, task.host, outcome.value).look, within)
        return [Action(task.host, f"call of the {_described(task.probe)}", outcome)]

    with started(cluster, "http", probes, within) as tasks:
        trial.conclude(results + at_once(tasks, call), needs="a client")


def http_probes(node: Mapping[str, Any]) -> Iterator[Probe]:
    """Yield a probe for each kind of network that a node (GET /v1/node/:id) has."""
    drivers, (network, _) = drivers_of(node), job_network(node)
    for driver in dict.fromkeys([drivers[0], *(name for name in drivers if name == "docker")]):
        yield Probe(node, driver, host_network=network)
    if has_bridge(node):
        # Docker comes last among the drivers: for a bridge network it needs an image that it may be unable to pull.
        yield Probe(node, drivers[0], bridge=True, host_network=network)


def has_bridge(node: Mapping[str, Any]) -> bool:
    """Return whether a node has the CNI plugins for bridge networks."""
    return all(f"plugins.cni.version.{name}" in node["Attributes"] for name in _BRIDGE_PLUGINS)


def _described(probe: Probe) -> str:
    port = "a mapped port" if probe.driver == "docker" else "a port of the host"
    return f"{probe.driver} task {'in a bridge network' if probe.bridge else f'on {port}'}"


@dataclass(frozen=True, slots=True)
class Call:
    """One round of calls to a probe."""

    address: str
    port: int
    caller: str = ""
    """The host that got a response."""
    errors: Sequence[str] = ()
    rule: str = ""
    """The security group rule that stops all callers."""
    are_rules_known: bool = True
    are_ports_opened: bool = False
    """Whether the example has opened the ports of jobs."""
    error_at_home: str = ""
    """Why the probe's own host got no response."""
    other_address: str = ""
    """The address of its host, if the probe has one that is not the host's."""
    rounds: int = 0
    """How often all callers have failed since it responded to its own host."""


def judge_call(call: Call) -> Outcome:
    """Tell a probe that does not listen yet from one that is cut off."""
    if call.caller:
        return Ok(f"{call.caller} got a response from {call.address}:{call.port}")
    seen = f"{call.address}:{call.port} does not respond to other hosts ({'; '.join(call.errors)})"
    if call.rule and call.are_ports_opened:
        return Broken(f"{seen}: {call.rule}")
    if call.rule:
        return NotLookedAt(f"a host that may reach the ports of jobs ({call.rule})")
    if call.error_at_home:
        return Pending(f"{seen}, nor to its own: {call.error_at_home}")
    if call.other_address:
        why = f"the host's address is {call.other_address}; see the client's network_interface"
    elif call.are_rules_known:
        why = "the security groups admit the call, so see the hosts' own firewalls"
    else:
        why = "see the security groups and the hosts' own firewalls"
    seen = f"{seen}, only to its own; {why}"
    if call.rounds >= ROUNDS:
        return Broken(seen)
    return Pending(seen)


class _Calls:
    """The calls of one allocation."""

    def __init__(self, cluster: Cluster, rules: CloudRules, home: Host, allocation_id: str) -> None:
        self._cluster, self._rules, self._home, self._id = cluster, rules, home, allocation_id
        self._serves, self._rounds = False, 0

    def look(self) -> Outcome:
        """Call from one host of each group until a call succeeds. Raises AgentApiError and HostError."""
        # `Allocation.port` has no address, and a wrong one is among the defects to find.
        (port,) = ports_of(self._cluster.nomad.get(f"/v1/allocation/{self._id}"))
        others = callers(self._home, self._cluster.nomad_clients, self._cluster.hosts)
        if not others:
            return NotLookedAt("a second host")
        try:
            call = self._observe(others, port.address, port.number)
        except NeedsAccess as error:
            return NotLookedAt(f"{error.needs} on the hosts")
        return judge_call(call)

    def _observe(self, others: Sequence[Host], address: str, port: int) -> Call:
        home = self._home
        found = reach(home, port, others, self._rules, lambda caller: _get(caller, address, port))
        if found.caller:
            return Call(address, port, caller=found.caller.name)
        call = Call(address, port, errors=found.errors, rule=found.rule, are_rules_known=self._rules.known)
        if found.rule:
            return replace(call, are_ports_opened=f"job_ports_{home.instance.group}" in self._cluster.outputs)
        if self._serves:
            self._rounds += 1
        elif error := _get(home, address, port):
            return replace(call, error_at_home=error)
        self._serves = True
        if address not in home.addresses:
            call = replace(call, other_address=home.private_ip)
        return replace(call, rounds=self._rounds)


def _get(caller: Host, address: str, port: int) -> str:
    """Request the probe's page; return the error, or nothing. Raises HostError."""
    if error := connect(caller, address, port):
        return error
    response = request(caller, address, port, Page(), timeout=_RESPONSE_SECONDS)
    text = (response.body or b"").decode(errors="replace")
    if MESSAGE in text:
        return ""
    return response.error or f"unexpected response {text[:80]!r}"
