"""An HTTP probe on each client, in each kind of network that it has, called from another host.

A health check runs on the task's own host, so it passes behind any firewall. Packets for a port of the host, of a
container and of a bridge network take different ways through that firewall.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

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

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster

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


class _Calls:
    """The calls of one allocation."""

    def __init__(self, cluster: Cluster, rules: CloudRules, home: Host, allocation_id: str) -> None:
        self._cluster, self._rules, self._home, self._id = cluster, rules, home, allocation_id
        self._serves, self._rounds = False, 0

    def look(self) -> Outcome:
        """Call from one host of each group until a call succeeds. Raises AgentApiError and HostError."""
        cluster, home = self._cluster, self._home
        # `Allocation.port` has no address, and a wrong one is among the defects to find.
        (port,) = ports_of(cluster.nomad.get(f"/v1/allocation/{self._id}"))
        address, number = port.address, port.number
        if not (others := callers(home, cluster.nomad_clients, cluster.hosts)):
            return NotLookedAt("a second host")
        try:
            found = reach(home, number, others, self._rules, lambda caller: _get(caller, address, number))
        except NeedsAccess as error:
            return NotLookedAt(f"{error.needs} on the hosts")
        if found.caller:
            return Ok(f"{found.caller.name} got a response from {address}:{number}")
        seen = f"{address}:{number} does not respond to other hosts ({'; '.join(found.errors)})"
        if not found.rule:
            return self._judge(seen, address, number)
        if f"job_ports_{home.instance.group}" in cluster.outputs:
            return Broken(f"{seen}: {found.rule}")
        return NotLookedAt(f"a host that may reach the ports of jobs ({found.rule})")

    def _judge(self, seen: str, address: str, port: int) -> Pending | Broken:
        """Tell a probe that does not listen yet from one that is cut off."""
        self._rounds += self._serves
        if not self._serves and (error := _get(self._home, address, port)):
            return Pending(f"{seen}, nor to its own: {error}")
        self._serves = True
        if address not in self._home.addresses:
            why = f"the host's address is {self._home.private_ip}; see the client's network_interface"
        elif self._rules.known:
            why = "the security groups admit the call, so see the hosts' own firewalls"
        else:
            why = "see the security groups and the hosts' own firewalls"
        return (Broken if self._rounds >= ROUNDS else Pending)(f"{seen}, only to its own; {why}")


def _get(caller: Host, address: str, port: int) -> str:
    """Request the probe's page; return the error, or nothing. Raises HostError."""
    if error := connect(caller, address, port):
        return error
    response = request(caller, address, port, Page(), timeout=_RESPONSE_SECONDS)
    text = (response.body or b"").decode(errors="replace")
    if MESSAGE in text:
        return ""
    return response.error or f"unexpected response {text[:80]!r}"
