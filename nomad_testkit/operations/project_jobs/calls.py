"""Connect to the ports and services of a job's allocations from other hosts.

A port need not accept TCP connections: it may be for UDP, for the host itself, or behind a closed security group.
So a silent port is a defect only if a host's firewall cuts off a service, or if the port responded before a change.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address
from typing import TYPE_CHECKING

from nomad_testkit.checks.listeners import host_of, ports_of, why_refused
from nomad_testkit.checks.reachability import CloudRules, reach
from nomad_testkit.cluster.calls import callers, connect

if TYPE_CHECKING:
    from nomad_testkit.checks.job_state import JobState
    from nomad_testkit.checks.service_health import ServiceInstance
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.cluster.host import Host
    from nomad_testkit.jobs.job import Job


@dataclass
class Calls:
    """The calls of one job. Ports and services are named as in ``the port http of web``."""

    responding: set[str] = field(default_factory=set)
    """What responded in every allocation."""
    defects: list[str] = field(default_factory=list)
    silent: dict[str, str] = field(default_factory=dict)
    """Why the others did not respond."""
    has_cause: bool = False
    """Whether the cause of a defect is known, so that the task does not just start slowly."""


def call_job(
    cluster: Cluster,
    job: Job,
    state: JobState,
    instances: Sequence[ServiceInstance],
    required: Collection[str],
    rules: Callable[[], CloudRules],
) -> Calls:
    """Call each port and service once on each host. Raises AgentApiError and HostError."""
    calls, homes = Calls(), {client["ID"]: host_of(cluster, client) for client in state.clients}
    for alloc in {(alloc.group, alloc.node_id): alloc for alloc in state.running}.values():
        targets: dict[tuple[str, int], list[str]] = {}
        for one in (one for one in instances if one.allocation == alloc.id and one.port):
            targets.setdefault((one.address, one.port), []).append(f"the service {one.service}")
        services = set(targets)
        for port in ports_of(job.nomad.get(f"/v1/allocation/{alloc.id}")):
            targets.setdefault((port.address, port.number), []).append(f"the port {port.label} of {alloc.group}")
        for (address, number), names in targets.items():
            why, cut_off = _call(cluster, homes.get(alloc.node_id), address, number, rules)
            calls.responding.update(names)
            if not why:
                continue
            cause = why_refused(cluster, job.nomad, alloc.id) if "refused" in why else ""
            why += f" ({cause})" * bool(cause)
            calls.silent |= dict.fromkeys(names[:1], why) | dict.fromkeys(names[1:], "")
            if any(name in required for name in names) or (cut_off and (address, number) in services):
                calls.defects.append(f"{names[0]} on {alloc.node} does not respond to other hosts: {why}")
                calls.has_cause |= cut_off or bool(cause)
    calls.responding -= calls.silent.keys()
    return calls


def _call(
    cluster: Cluster, home: Host | None, address: str, port: int, rules: Callable[[], CloudRules]
) -> tuple[str, bool]:
    """Return why no other host can connect, empty if one can, and whether a host's firewall is the reason."""
    if home is None or not cluster.has("shell"):
        return "a call needs SSH to the hosts", False
    if address not in home.addresses:  # a job may register any address, and only the cluster's own are called
        return f"{address} is {'a loopback address' if _is_loopback(address) else 'no address of its host'}", False
    if not (others := [host for host in callers(home, [home], cluster.hosts) if host in cluster.own_hosts]):
        return "a call needs a second host", False
    found = reach(home, port, others, rules(), lambda caller: connect(caller, address, port))
    if found.caller or found.rule:
        return found.rule, False
    seen = f"TCP to {address}:{port} {'; '.join(found.errors)}"
    if connect(home, address, port):
        return seen, False
    # Without the cloud's rules, a security group may be closed on purpose.
    known = rules().known
    return f"{seen}; its own host connects, so see the hosts' firewalls{' and security groups' * (not known)}", known


def _is_loopback(address: str) -> bool:
    try:
        return ip_address(address).is_loopback
    except ValueError:
        return address == "localhost"
