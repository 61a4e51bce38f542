"""What a host has to have again after a reboot, and what its successor has to have too."""

import re
import shlex
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import Any

from nomad_testkit.agents.agent import AgentName, healthy_drivers
from nomad_testkit.agents.inventory import facts_of
from nomad_testkit.checks import agent_token
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.cluster.container_units import excuse, is_container, needs_a_machine
from nomad_testkit.cluster.host import Host, properties_of_units
from nomad_testkit.cluster.responses import agents_on
from nomad_testkit.errors import AgentApiError
lazy from nomad_testkit.cluster.cluster import Cluster

_IDENTITY = ("datacenter", "region", "server", "client", "node_id", "node_name", "address", "data_dir", "version")
_FINGERPRINTS = {"consul.version": "Consul", "vault.version": "Vault"}
_PLACEMENT = {"NodeClass": "class", "NodePool": "pool"}
_UNIT_PROPERTIES = ("Id", "ActiveState", "SubState", "Type", "Transient", "TriggeredBy")
_ON_DEMAND = re.compile(r"(user|user-runtime-dir|(serial-|container-)?getty|sshd?)@|systemd-")
_ACCEPTED = "an agent token that Consul accepts"


@dataclass(frozen=True, slots=True)
class Unit:
    """A service or a timer."""

    active: str
    stays: bool
    """Whether it is meant to stay active: a timer, or a daemon that nothing starts on demand."""
    is_daemon: bool = False
    """Whether it runs a process from its own file, also if a socket has started it, as Docker's does."""


def identity(host: Host, agent: AgentName) -> dict[str, Any]:
    """Return who an agent says that it is. Raises AgentApiError."""
    facts = facts_of(agent, host.api(agent))
    return {name.replace("_", " "): facts[name] for name in _IDENTITY if name in facts}


def units(host: Host) -> dict[str, Unit]:
    """Return a host's loaded services and timers, without those that a container cannot run. Raises HostError."""
    found = {}
    for unit in properties_of_units(host, ["*.service", "*.timer"], *_UNIT_PROPERTIES, sudo=True):
        lasting = unit["Id"].endswith(".timer") or (
            unit["SubState"] == "running" and unit.get("Type") not in ("oneshot", "dbus")
        )
        if unit.get("Transient") == "yes" or _ON_DEMAND.match(unit["Id"]):
            lasting = False
        is_daemon = lasting and unit["Id"].endswith(".service")
        found[unit["Id"]] = Unit(unit["ActiveState"], lasting and not unit.get("TriggeredBy"), is_daemon)
    # Such a unit may be active for a moment before it fails.
    if (of_machines := set(filter(needs_a_machine, found))) and is_container(host):
        excuse(name for name in of_machines if found[name].active == "failed")
        return {name: unit for name, unit in found.items() if name not in of_machines}
    return found


def has_booted(host: Host) -> bool:
    """Return whether systemd has tried to start all units of the boot. Raises HostError."""
    state = host.run("systemctl is-system-running", sudo=True, check=False).stdout.strip()
    return state not in ("initializing", "starting")


def abilities(cluster: Cluster, host: Host) -> set[str]:
    """Describe what a host's agents have or can do now. Raises AgentApiError and HostError."""
    found: set[str] = set()
    agents = agents_on(cluster, host)
    for agent in agents:
        if host in servers_of(cluster, agent):
            peers = host.api(agent).get("/v1/operator/raft/configuration")["Servers"]
            if any(peer["Address"] == host.rpc_address(agent) and peer["Voter"] for peer in peers):
                found.add(f"a vote in {agent}'s Raft")
    if "consul" in agents:
        found.update(_of_consul(cluster, host))
    if host in cluster.nomad_clients:
        found.update(_of_node(node_of(cluster, host)))
    return found


def abilities_before(cluster: Cluster, host: Host) -> set[str]:
    """Describe the abilities that a host has to have again after an action. Raises AgentApiError and HostError."""
    never_had = set() if had_agent_token(cluster, host) else {_ACCEPTED}
    return abilities(cluster, host) - never_had


def had_agent_token(cluster: Cluster, host: Host) -> bool:
    """Return whether a Consul agent had an accepted token at the first call. Raises AgentApiError and HostError."""
    known = cluster.changes.had_agent_token
    if host.instance_id not in known:
        known[host.instance_id] = cluster.has("consul") and _has_acls(host) and agent_token.is_accepted(host)
    return known[host.instance_id]


def lost_agent_token(cluster: Cluster, host: Host) -> list[str]:
    """Wait for proof, and describe the token if the agent has lost it. Raises AgentApiError and HostError."""
    return [_ACCEPTED] if had_agent_token(cluster, host) and not agent_token.is_accepted(host) else []


def lasting_abilities(cluster: Cluster, host: Host) -> set[str]:
    """Describe the abilities that a host has to have after a boot. Raises AgentApiError and HostError.

    They include a token from before an earlier reload or restart, whose loss shows only after that test has passed.
    """
    if had_agent_token(cluster, host):
        return abilities(cluster, host) | {_ACCEPTED}
    return abilities_before(cluster, host)


def remedy_for_loss(lost: str) -> str:
    """Return the remedy for the loss of an ability; empty if the loss alone does not suggest one."""
    return agent_token.REMEDY if lost == _ACCEPTED else ""


def node_of(cluster: Cluster, client: Host) -> Mapping[str, Any]:
    """Return the node whose id a client's own agent reports. Raises AgentApiError."""
    return cluster.nomad.node(client.nomad.agent()["stats"]["client"]["node_id"])


def belongings(cluster: Cluster, host: Host) -> set[str]:
    """Describe a host's services in Consul, and the mounts that hold its data. Raises AgentApiError and HostError."""
    paths = [agent.data_dir for agent in host.agents.values() if agent.data_dir]
    if host in cluster.nomad_clients:
        paths += [volume["Path"] for volume in (node_of(cluster, host).get("HostVolumes") or {}).values()]
    listed = host.run(f'for at in {shlex.join(paths)}; do findmnt -no TARGET -T "$at"; done', sudo=True, check=False)
    found = {f"the mount {target}" for target in listed.stdout.splitlines()}
    if cluster.has("consul") and (entry := cluster.consul.node(host.consul.agent()["Config"]["NodeName"])):
        # A task's services move with the task.
        own = (one for key, one in (entry["Services"] or {}).items() if not key.startswith("_nomad-task-"))
        found |= {f"the service {service['Service']} in Consul's catalog" for service in own}
    return found


def _of_node(node: Mapping[str, Any]) -> Iterator[str]:
    if node["Status"] == "ready":
        yield "a ready node in Nomad"
    if node["SchedulingEligibility"] == "eligible":
        yield "eligibility for jobs"
    yield from (f"the driver {name}" for name in healthy_drivers(node))
    # A dynamic volume has an id, and belongs to one node.
    yield from (f"the host volume {name}" for name, its in (node.get("HostVolumes") or {}).items() if not its.get("ID"))
    yield from (f"Nomad's connection to {to}" for key, to in _FINGERPRINTS.items() if key in node["Attributes"])
    yield from (f"the node {word} {node[key]}" for key, word in _PLACEMENT.items() if node.get(key))


def _of_consul(cluster: Cluster, host: Host) -> Iterator[str]:
    if cluster.consul.node(host.consul.agent()["Config"]["NodeName"]):
        yield "a node in Consul's catalog"
    if _has_acls(host):
        if agent_token.seems_accepted(host):
            yield _ACCEPTED
        with suppress(AgentApiError), closing(host.api_with("consul", None)) as anonymous:
            if "consul" in anonymous.get("/v1/catalog/services"):
                yield "a default token that reads Consul's catalog, as DNS needs"


def _has_acls(host: Host) -> bool:
    return bool((host.consul.agent().get("DebugConfig") or {}).get("ACLsEnabled"))
