"""An HTTP probe on each client, in each kind of network that it has, called from another host.

A health check runs on the task's own host, so it passes behind any firewall. Packets for a port of the host, of a
container and of a bridge network take different ways through that firewall.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from nomad_testkit.checks.actions.results import Outcome, Result, Trial, at_once, settled
from nomad_testkit.checks.actions.tasks import STARTS, Started, drivers_of, started, usable_clients
from nomad_testkit.checks.reachability import CONNECT_SECONDS, CloudRules
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.cluster.host import Host
from nomad_testkit.jobs.probes import MESSAGE, Probe, job_network
from nomad_testkit.wait import Broken, Ok, Pending

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster

ROUNDS = 2
"""How often all callers have to fail while the probe responds on its own host."""
_BRIDGE_PLUGINS = ("bridge", "firewall", "host-local", "loopback", "portmap")
_REQUEST = 'exec 3<>"/dev/tcp/$0/$1" && printf "GET / HTTP/1.0\\r\\n\\r\\n" >&3 && cat <&3'
_TIMED_OUT, _NOT_FOUND = 124, 127  # exit statuses of timeout(1)


def try_calls(cluster: Cluster, *, within: float = STARTS) -> None:
    """Require that another host gets a response from a probe on each client: on the host, in Docker, behind a bridge.

    The callers are hosts that the security groups admit. If they admit none, the call counts as not tried, unless the
    example has opened the ports of jobs.
    """
    __tracebackhide__ = True
    trial = Trial(cluster, "a job on every client responds to another host")
    clients, results = usable_clients(cluster, "call of a job")
    probes = [(host, probe) for host, node in clients.items() for probe in http_probes(node)]
    rules = CloudRules(cluster, cluster.hosts)

    def call(task: Started) -> list[Result]:
        outcome = task.outcome
        if isinstance(outcome, Ok):
            outcome = settled(_Calls(cluster, rules, task.host, outcome.value).look, within)
        return [Result(task.host, f"call of the {_described(task.probe)}", outcome)]

    with started(cluster, "http", probes, within) as tasks:
        trial.conclude(results + at_once(tasks, call), needs="a client")


def http_probes(node: Mapping[str, Any]) -> Iterator[Probe]:
    """Yield a probe for each kind of network that a node (GET /v1/node/:id) has."""
    drivers, (network, _) = drivers_of(node), job_network(node)
    for driver in dict.fromkeys([drivers[0], *(name for name in drivers if name == "docker")]):
        yield Probe(node, driver, host_network=network)
    if all(f"plugins.cni.version.{name}" in node["Attributes"] for name in _BRIDGE_PLUGINS):
        # Docker comes last among the drivers: for a bridge network it needs an image that it may be unable to pull.
        yield Probe(node, drivers[0], bridge=True, host_network=network)


def _described(probe: Probe) -> str:
    port = "a mapped port" if probe.driver == "docker" else "a port of the host"
    return f"{probe.driver} task {'in a bridge network' if probe.bridge else f'on {port}'}"


def callers(home: Host, clients: Sequence[Host], hosts: Sequence[Host]) -> list[Host]:
    """List the hosts but `home`: first the clients after it, so that each makes a share of the calls."""
    start = clients.index(home)
    return [host for host in dict.fromkeys([*clients[start:], *clients[:start], *hosts]) if host != home]


class _Calls:
    """The calls of one allocation."""

    def __init__(self, cluster: Cluster, rules: CloudRules, home: Host, allocation_id: str) -> None:
        self._cluster, self._rules, self._home, self._id = cluster, rules, home, allocation_id
        self._serves, self._rounds = False, 0

    def look(self) -> Outcome:
        """Call from one host of each group until a call succeeds. Raises AgentApiError and HostError."""
        cluster, home = self._cluster, self._home
        (port,) = cluster.nomad.get(f"/v1/allocation/{self._id}")["AllocatedResources"]["Shared"]["Ports"]
        address, number = port["HostIP"], port["Value"]
        if not (others := callers(home, cluster.nomad_clients, cluster.hosts)):
            return NotLookedAt("a second host")
        admitted = [host for host in others if not self._rules.obstacle(host, home, number)]
        # A call that gets through beats a reading of the rules, so there is one even if they admit nobody.
        by_group = {host.instance.group: host for host in reversed(admitted or others[:1])}
        errors = []
        for caller in sorted(by_group.values(), key=others.index):
            if isinstance(error := _get(caller, address, number), NotLookedAt):
                return error
            if not error:
                return Ok(f"{caller.name} got a response from {address}:{number}")
            errors.append(f"from {caller.name}: {error}")
        seen = f"{address}:{number} does not respond to other hosts ({'; '.join(errors)})"
        if not admitted:
            rule = self._rules.obstacle(others[0], home, number)
            if f"job_ports_{home.instance.group}" in cluster.outputs:
                return Broken(f"{seen}: {rule}")
            return NotLookedAt(f"a host that may reach the ports of jobs ({rule})")
        return self._judge(seen, address, number)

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


def _get(caller: Host, address: str, port: int) -> str | NotLookedAt:
    """Request the probe's page; return the error, or nothing."""
    line = shlex.join(["timeout", str(CONNECT_SECONDS), "bash", "-c", _REQUEST, address, str(port)])
    done = caller.run(f"LC_ALL=C {line}", check=False)
    if MESSAGE in done.stdout:
        return ""
    if done.status == _NOT_FOUND:
        return NotLookedAt("bash and timeout on the hosts")
    if done.status == _TIMED_OUT:
        return f"no response within {CONNECT_SECONDS} s"
    return done.stderr.strip().rpartition(": ")[2] or f"unexpected response {done.stdout[:80]!r}"
