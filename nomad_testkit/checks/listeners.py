"""Why a port of an allocation refuses connections: mistakes in its job, and what its tasks listen on."""

import shlex
from collections.abc import Iterator, Mapping
from contextlib import suppress
from ipaddress import ip_address
from typing import Any

from nomad_testkit.agents.installation import kernel_address
from nomad_testkit.checks.per_agent import own_hosts
from nomad_testkit.cluster.matching import host_of
from nomad_testkit.errors import AgentApiError, HostError
from nomad_testkit.files.scripts import script
from nomad_testkit.jobs.ports import Port, ports_of
lazy from nomad_testkit.agents.clients.nomad import NomadClient
lazy from nomad_testkit.cluster.check import ClusterView
lazy from nomad_testkit.cluster.host import Host

Json = Mapping[str, Any]

_LOST_NETWORK = (
    "its bridge network is gone, as after a reboot: Nomad restores it only since 1.9.5 and with CNI plugins 1.3 or "
    "newer (nomad#24292); upgrade these, or remove the containers nomad_init_* at boot, before Nomad starts"
)


def why_refused(cluster: ClusterView, nomad: NomadClient, alloc_id: str) -> str:
    """Explain why connections do not reach an allocation's tasks; empty if the reason is not known."""
    with suppress(AgentApiError, HostError):
        alloc = nomad.get(f"/v1/allocation/{alloc_id}")
        group = next(one for one in alloc["Job"]["TaskGroups"] if one["Name"] == alloc["TaskGroup"])
        if mistakes := list(network_mistakes(group)):
            return "; ".join(mistakes)
        host = next((host_of(cluster, node) for node in nomad.nodes() if node["ID"] == alloc["NodeID"]), None)
        if host and host.has_ssh and host in own_hosts(cluster):
            if _lost_network(host, group, alloc_id):
                return _LOST_NETWORK
            return "; ".join(on_loopback_only(ports_of(alloc), _listening(host, alloc_id, "tcp")))
    return ""


def listens_for_udp(host: Host, alloc_id: str, port: int) -> bool:
    """Return whether an allocation has a UDP socket on a port, as its tasks number it. Raises HostError."""
    return any(int(line.partition(":")[2], 16) == port for line in _listening(host, alloc_id, "udp").split())


def _listening(host: Host, alloc_id: str, protocol: str) -> str:
    return host.run(shlex.join(["sh", "-c", script(__file__, "listening.sh"), alloc_id, protocol]), sudo=True).stdout


def _lost_network(host: Host, group: Json, alloc_id: str) -> bool:
    """Return whether the pause container that holds an allocation's bridge network has no route."""
    modes, drivers = {one.get("Mode") for one in group.get("Networks") or ()}, {one["Driver"] for one in group["Tasks"]}
    if "bridge" not in modes or "docker" not in drivers:
        return False
    pid = shlex.join(["docker", "inspect", "-f", "{{.State.Pid}}", f"nomad_init_{alloc_id}"])
    routes = host.run(f"cat /proc/$({pid})/net/route", sudo=True, check=False).stdout
    return len(routes.splitlines()) == 1  # the heading


def network_mistakes(group: Json) -> Iterator[str]:
    """Describe what keeps a group's ports from its Docker containers."""
    containers = {task["Name"]: task.get("Config") or {} for task in group["Tasks"] if task["Driver"] == "docker"}
    network: Json = next(iter(group.get("Networks") or ()), {})
    if (mode := network.get("Mode") or "host") != "host":
        yield from (
            f'the task {name} has network_mode = "{config["network_mode"]}", so it is outside of its group\'s {mode} '
            "network, to which the ports lead; remove network_mode"
            for name, config in containers.items()
            if config.get("network_mode")
        )
    elif len(containers) == len(group["Tasks"]) and not any(
        config.get("network_mode") or config.get("port_map") for config in containers.values()
    ):
        published = {label for config in containers.values() for label in config.get("ports") or ()}
        ports = (*(network.get("ReservedPorts") or ()), *(network.get("DynamicPorts") or ()))
        yield from (
            f'no container publishes the port {label}; add ports = ["{label}"] to the config of its task'
            for label in (port["Label"] for port in ports)
            if label not in published
        )


def on_loopback_only(ports: list[Port], table: str) -> Iterator[str]:
    """Describe the ports that only loopback addresses serve; `table` has local addresses as in /proc/net/tcp."""
    listening = [(kernel_address(line.partition(":")[0]), int(line.partition(":")[2], 16)) for line in table.split()]
    for port in ports:
        number = port.to or port.number
        addresses = [address for address, its in listening if its == number]
        meant = not port.to and ip_address(port.address).is_loopback
        if addresses and not meant and all(address.is_loopback for address in addresses):
            yield f"its task listens for the port {port.label} only on {addresses[0]}:{number}; bind it to 0.0.0.0"
