"""Reboot servers and clients, and replace clients."""

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

from nomad_testkit.agents.agent import Agent, AgentName
from nomad_testkit.checks.host_state import lasting_abilities, node_of
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.responses import nodes_of, response_of
from nomad_testkit.errors import AgentApiError, CheckFailed, DeployError, HostError
from nomad_testkit.faults import instances
from nomad_testkit.faults.changes import make_eligible
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.faults.scaling import group_with
from nomad_testkit.operations.health import server_checks
from nomad_testkit.operations.rollout.replacement import Replacer, in_order
from nomad_testkit.scenarios.reboot.coming_back import expected_of, failure_of, token_failure
from nomad_testkit.scenarios.reboot.expected import Expected
from nomad_testkit.wait import Broken, Ok, causes_in

CLIENTS_A_GROUP = 2
_LEAST_SPARING = 3
"""The fewest voters that keep their quorum without one."""


def all_servers(cluster: Cluster) -> list[Host]:
    """List the hosts with a server of either agent."""
    return list(dict.fromkeys([*cluster.consul_servers, *cluster.nomad_servers]))


def client_groups(cluster: Cluster) -> dict[str, list[Host]]:
    """Return the clients that are no servers by group, without those that an operator has made ineligible."""
    nodes, servers = once_started(partial(nodes_of, cluster)), all_servers(cluster)
    groups: dict[str, list[Host]] = {}
    for host in sorted(cluster.clients, key=lambda host: (len(host.name), host.name)):
        ineligible = nodes.get(host.instance_id, {}).get("SchedulingEligibility") == "ineligible"
        if host not in servers and not ineligible:
            groups.setdefault(host.instance.group, []).append(host)
    return groups


def spared(cluster: Cluster, server: Host) -> str:
    """Return why a server must not be rebooted; empty if it may.

    A lone server has no quorum to keep, and is rebooted unless others use its cluster.
    """
    if server not in cluster.own_hosts:
        return "other teams may use this Consul server"
    for agent in cluster.agents:
        if server in (servers := servers_of(cluster, agent)):
            peers = once_started(partial(server.api(agent).get, "/v1/operator/raft/configuration"))["Servers"]
            voters = sum(peer["Voter"] for peer in peers)
            if voters < _LEAST_SPARING and not (len(servers) == 1 and cluster.has("dedicated")):
                return f"{agent.title()} has {voters} of the {_LEAST_SPARING} voters that a quorum needs to spare one"
    return ""


def reboot_servers(cluster: Cluster, servers: Sequence[Host], *, within: float) -> None:
    """Reboot servers one at a time, the leaders last, each once all are healthy voters. Raises CheckFailed."""
    cluster.require(*server_checks(cluster), within=within)
    left = list(servers)
    while left:
        left.remove(server := in_order(cluster, left)[0])
        try:
            _reboot(cluster, [server], within)
            try:
                cluster.require(*server_checks(cluster), within=within)
            except CheckFailed as error:
                raise CheckFailed(f"the cluster did not recover from a reboot of {server}: {error}") from None
        except CheckFailed as error:
            if left:
                error.add_note(f"not rebooted, to keep the quorum: {', '.join(host.name for host in left)}")
            raise
    _require_tokens(cluster, servers, within)


def reboot_clients(cluster: Cluster, clients: Sequence[Host], *, within: float) -> None:
    """Reboot clients; one at a time if others use the cluster, and none after a failure. Raises CheckFailed."""
    cluster.require(*server_checks(cluster), within=within)
    for hosts in [clients] if cluster.has("dedicated") else [[host] for host in clients]:
        _reboot(cluster, hosts, within)
        _require_tokens(cluster, hosts, within)


def _require_tokens(cluster: Cluster, hosts: Sequence[Host], within: float) -> None:
    for host in hosts:
        _raise({f"{host} did not come back from a reboot": token_failure(cluster, host, within)})


def _reboot(cluster: Cluster, hosts: Sequence[Host], within: float) -> None:
    """Reboot those of some hosts that work, and raise CheckFailed for them and for the others."""
    broken = _failures(cluster, dict.fromkeys(hosts, Expected(frozenset())), within)
    failures = {f"{host} is broken before its reboot": why for host, why in broken.items()}
    before = {host: expected_of(cluster, host) for host in hosts if broken[host] is None}
    try:
        with Repairs() as repairs:
            for host in (host for host in before if host in cluster.nomad_clients):
                node = once_started(partial(node_of, cluster, host))
                if node["SchedulingEligibility"] == "eligible":  # `drain_on_shutdown` would leave it ineligible
                    repairs.plan(f"keep {host} eligible", make_eligible, cluster, [host], node=node["ID"])
            if before:
                with instances.reboot(cluster, list(before), by_shell=not cluster.has("ec2")):
                    pass
            after = _failures(cluster, before, within)
            _raise(failures | {f"{host} did not come back from a reboot": why for host, why in after.items()})
    finally:
        cluster.changes.forget(hosts)


def _failures(cluster: Cluster, expected: Mapping[Host, Expected], within: float) -> dict[Host, Broken | None]:
    cluster.changes.forget(expected)  # each is judged here, and must not delay another's job
    with ThreadPoolExecutor(len(expected) or 1, thread_name_prefix="nomad-testkit-reboot") as pool:
        found = pool.map(lambda host: failure_of(cluster, host, expected[host], within), expected)
        failures = dict(zip(expected, found, strict=True))
    cluster.changes.reported.update(host.instance_id for host, why in failures.items() if why is not None)
    return failures


def _raise(failures: Mapping[str, Broken | None]) -> None:
    if failed := {what: why for what, why in failures.items() if why is not None}:
        lines = [f"{what}: {why.reason}" for what, why in failed.items()]
        raise CheckFailed("\n".join(lines)).with_causes(causes_in(failed.values()))


def irreplaceable(cluster: Cluster, client: Host) -> str:
    """Return why no successor of a client can be launched; empty if one can. Raises AWS_ERRORS."""
    if why := why_no_launch(group_with(cluster, client)):
        return why
    if cluster.secrets is not None and not cluster.secrets.can_equip_hosts:
        return "only the process that deployed the cluster can issue certificates for a new host"
    if down := [
        host.name for host in all_servers(cluster) if not isinstance(response_of(cluster, nodes_of(cluster), host), Ok)
    ]:
        return f"the server {', '.join(down)} is down"
    return ""


def why_no_launch(group: Mapping[str, Any] | None) -> str:
    """Return why an auto scaling group cannot replace one host by another; empty if it can."""
    if not group:
        return "it has no auto scaling group"
    suspended = {one["ProcessName"] for one in group.get("SuspendedProcesses", ())} & {"Launch", "Terminate"}
    if suspended:
        return f"its auto scaling group has suspended {' and '.join(sorted(suspended))}"
    if any(member.get("WeightedCapacity", "1") != "1" for member in group["Instances"]):
        return "its auto scaling group counts weights, not hosts"
    return ""


def replace_client(cluster: Cluster, client: Host, *, within: float) -> None:
    """Launch a successor of a client, terminate the client, and require the same abilities. Raises CheckFailed.

    If the successor does not join, it is terminated and the client stays.
    """
    known, expected = set(cluster.hosts), Expected(frozenset())
    with suppress(AgentApiError, HostError):  # it may not have come back from its reboot
        expected = Expected(frozenset(lasting_abilities(cluster, client)))
    group, agents = group_with(cluster, client)["AutoScalingGroupName"], client.agents
    try:
        Replacer(cluster, drain=False, within=within, between=lambda _: None).replace(group, [client], 1)
    except DeployError as error:
        raise CheckFailed(f"a new host of {client.instance.group} did not join: {error}") from None
    finally:
        if cluster.save is not None:
            cluster.save(cluster)
    remove_nodes(cluster, agents)
    for host in set(cluster.hosts) - known:
        _raise({f"{host} differs from {client.name}, which it replaced": failure_of(cluster, host, expected, within)})


def remove_nodes(cluster: Cluster, agents: Mapping[AgentName, Agent]) -> None:
    """Remove a terminated client's nodes, which the next check of an attached cluster would take for lost ones."""
    with suppress(AgentApiError):  # it has left by itself
        if (consul := agents.get("consul")) and consul.node_name:
            cluster.consul.force_leave(consul.node_name)
    with suppress(AgentApiError):
        if (nomad := agents.get("nomad")) and nomad.node_id:
            cluster.nomad.put(f"/v1/node/{nomad.node_id}/purge", None)
