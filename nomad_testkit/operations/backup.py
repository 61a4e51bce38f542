"""Disaster recovery: save the state of a whole cluster, and restore it on another one."""

import json
import logging
import shlex
from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from nomad_testkit.agents.agent import AGENTS
from nomad_testkit.agents.clients.snapshots import check_snapshot, contains_keys
from nomad_testkit.changes.log import changes_hosts
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import Listed
from nomad_testkit.errors import AgentApiError, UsageError
from nomad_testkit.operations.drain import node_ids_of
from nomad_testkit.operations.health import WITHIN, await_leader, require_healthy
from nomad_testkit.wait import Deadline, Ok, Pending, pending_on, wait_until

logger = logging.getLogger(__name__)

_SERF_CHECK = "serfHealth"
"""Consul's check of a node that runs an agent; nodes registered by an external program lack it."""


@dataclass(frozen=True)
class Backup:
    """What a fresh cluster needs to take another one's place."""

    run_id: str
    """The run of the saved cluster."""
    consul: bytes = field(repr=False)
    """Consul's snapshot; empty for a cluster without Consul."""
    nomad: bytes = field(repr=False)
    """Nomad's snapshot; empty for a cluster without Nomad."""
    keys: Mapping[str, bytes] = field(repr=False)
    """The root keys by file name that Nomad has on disk: secrets, which snapshots before 1.9 lack. Without them it can
    place no job and read no variable (https://developer.hashicorp.com/nomad/docs/operations/key-management)."""


def save(cluster: Cluster) -> Backup:
    """Save the state of Consul's and Nomad's servers, if the cluster has them, with Nomad's keys.

    Raises UsageError if no server runs, AgentApiError and HostError.
    """
    for agent in cluster.agents:
        if not servers_of(cluster, agent):
            raise UsageError(f"expected {agent.title()} servers to save in {cluster.run_id}, found none that run")
    nomad, keys = _save_nomad(cluster) if cluster.has("nomad") else (b"", {})
    consul = await_leader(cluster, "consul").consul.save_snapshot() if cluster.has("consul") else b""
    return Backup(cluster.run_id, consul, nomad, keys)


def _save_nomad(cluster: Cluster) -> tuple[bytes, dict[str, bytes]]:
    leader = await_leader(cluster, "nomad")
    folder = _keystore(leader)
    names = leader.run(f"ls -A {shlex.quote(folder)}", sudo=True).stdout.split()
    keys = {name: leader.read(f"{folder}/{name}", sudo=True).encode() for name in names}
    nomad = cluster.nomad.save_snapshot()
    if not keys and not contains_keys(nomad):
        raise UsageError(f"{leader} has no key in {folder} or in its snapshot, so a backup could not be restored")
    return nomad, keys


@changes_hosts
def restore(cluster: Cluster, backup: Backup) -> None:
    """Restore a backup on a cluster, and wait until the cluster is healthy.

    Nomad's servers get keys that were on disk first, and are restarted to read them. The old cluster's clients are
    purged from Nomad, which would otherwise wait five minutes for their heartbeats (`failover_heartbeat_ttl`) before it
    places their jobs again. The old agents' nodes leave Consul's catalog by themselves; nodes registered by an external
    program stay. The new agents register their services again within two minutes, at their next anti-entropy run.

    Raises UsageError, before it changes anything, for a damaged backup, for one of a cluster with other agents, and for
    one of another cluster with ACLs, whose tokens it would bring; CheckFailed and WaitTimeout if the cluster does not
    become healthy.

    >>> restore(fresh, save(cluster))  # doctest: +SKIP
    """
    _check_backup(cluster, backup)
    cluster.require_faults_allowed()
    # Only ids tell the clusters' nodes apart: the new hosts may have the old ones' addresses, and so their names.
    own = set(once_started(lambda: node_ids_of(cluster, cluster.nomad_clients))) if cluster.has("nomad") else set()
    _bring_keys(cluster, backup)
    for agent in cluster.agents:
        await_leader(cluster, agent).api(agent).restore_snapshot(getattr(backup, agent))
    cluster.changes.touch(cluster.own_hosts)  # the servers now know what the snapshots say
    wait = partial(wait_until, deadline=Deadline.after(WITHIN), where=cluster.run_id)
    if cluster.has("nomad"):
        wait("Nomad to know its own clients alone", lambda: _purge(cluster, own))
    if cluster.has("consul"):
        wait("Consul to know its own agents alone", lambda: _agents(cluster))
    require_healthy(cluster)


def _check_backup(cluster: Cluster, backup: Backup) -> None:
    for agent in AGENTS:
        snapshot = getattr(backup, agent)
        if bool(snapshot) != (agent in cluster.agents):
            has, runs = ("a", "does not run") if snapshot else ("no", "runs")
            raise UsageError(
                f"the backup of {backup.run_id} has {has} snapshot of {agent.title()}, and {cluster.run_id} {runs} "
                "it; expected a cluster with the same agents as the saved one"
            )
        if snapshot:
            check_snapshot(snapshot, agent)
    for name, key in backup.keys.items():
        try:
            json.loads(key)
        except ValueError as error:
            raise UsageError(f"the key {name} of the backup of {backup.run_id} is damaged: it is not JSON") from error
    if backup.nomad and not backup.keys and not contains_keys(backup.nomad):
        raise UsageError(f"the backup of {backup.run_id} has no key of Nomad's keyring; expected a backup by save()")
    if cluster.secrets and cluster.secrets.access.nomad_token and backup.run_id != cluster.run_id:
        raise UsageError(
            f"{cluster.run_id} has ACLs, and the backup is of {backup.run_id}: its own tokens "
            "would no longer work; expected a cluster without ACLs, or a backup of the same cluster"
        )


def _keystore(server: Host) -> str:
    config = once_started(server.nomad.agent)["config"]
    return f"{config['Server'].get('DataDir') or config['DataDir'] + '/server'}/keystore"


def _bring_keys(cluster: Cluster, backup: Backup) -> None:
    for server in cluster.nomad_servers:
        folder = _keystore(server)
        present = server.run(f"ls -A {shlex.quote(folder)}", sudo=True).stdout.split()
        missing = [name for name in backup.keys if name not in present]
        if not missing:
            continue
        for name in missing:
            path = f"{folder}/{name}"
            server.put(backup.keys[name], path, mode=0o600, sudo=True)
            server.run(f"chown --reference={shlex.quote(folder)} {shlex.quote(path)}", sudo=True)
        logger.info("%s: restarting nomad, which reads its keys when it starts", server)
        server.run(f"systemctl restart {shlex.quote(server.unit_of('nomad'))}", sudo=True, timeout=WITHIN)
        cluster.changes.touch([server])
        require_healthy(cluster)


@pending_on(AgentApiError)  # an election may be under way
def _purge(cluster: Cluster, own: Set[str]) -> Ok[None] | Pending:
    nodes = {str(node["ID"]): Listed.of(node) for node in cluster.nomad.nodes()}
    for node in nodes.keys() - own:
        cluster.nomad.put(f"/v1/node/{node}/purge", None)
    if nodes.keys() == own:
        return Ok(None)
    return Pending(f"it knows {', '.join(map(str, nodes.values())) or 'none'}")


@pending_on(AgentApiError)
def _agents(cluster: Cluster) -> Ok[None] | Pending:
    """Compare the agents in Consul's catalog with its members, and remove old nodes that have a member's name.

    Consul takes such a node for the member's, and refuses to register the member under its name.
    """
    consul = cluster.consul
    members = {member.name: member for member in map(Listed.of, consul.members())}
    checks: list[dict[str, Any]] = consul.get("/v1/health/state/any")
    names = {str(check["Node"]) for check in checks if check["CheckID"] == _SERF_CHECK}
    nodes = [node for node in map(Listed.of, consul.nodes()) if node.name in names]
    namesakes = [node for node in nodes if node.name in members and node.id != members[node.name].id]
    for node in namesakes:
        consul.put("/v1/catalog/deregister", {"Node": node.name})
    if not namesakes and {name for name, member in members.items() if member.live} <= names <= members.keys():
        return Ok(None)
    return Pending(f"its catalog has {', '.join(map(str, nodes)) or 'none'}")
