"""Rules: the cluster runs the jobs that it seems ready for."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator, Sequence
from functools import cache, partial

from nomad_testkit.agents.agent import AgentName, healthy_drivers
from nomad_testkit.audit.connections import JOBS, Connection, connections
from nomad_testkit.audit.facts import AgentFacts, ClusterFacts, HostFacts, at, each, known, per_client
from nomad_testkit.audit.observe import AWS_NAME, names_to_resolve
from nomad_testkit.audit.rule import NotChecked
from nomad_testkit.audit.rule import rule as any_rule
from nomad_testkit.modules.ports import Port

rule = partial(any_rule, topic="Runs workloads")
Found = Iterator[tuple[Sequence[HostFacts], str]]

_RUNTIME = re.compile(r"(docker|containerd|podman)\.(service|socket)")
_NEEDS_A_KERNEL = re.compile(
    r"(sys|proc|dev)-.*\.(auto)?mount|snap.*|systemd-(modules-load|udev.*|sysctl|remount-fs|binfmt|journald-audit|oomd"
    r"|networkd-wait-online|timesyncd|pstore|growfs.*)\.\w+|(audit.*|apparmor|chrony.*|ntp.*|multipathd|iscsi.*|kmod.*"
    r"|irqbalance|lvm2.*|rngd|acpid|grub.*|hibinit.*|kdump.*|(serial-|console-)?getty.*|ec2-instance-connect)\.\w+"
)
"""Units that fail on an embedded EC2, whose hosts have no kernel, clock or devices of their own."""
_DEFAULT_CNI_PATHS = ("", "/opt/cni/bin", "/opt/cni/bin:/usr/libexec/cni")
_MHZ = (1000, 6500)
"""The plausible speeds of one core."""


def _failed(host: HostFacts) -> list[str]:
    units = [line.split()[0] for line in host.section("failed").splitlines() if line.strip()]
    return [unit for unit in units if not (host.is_embedded and _NEEDS_A_KERNEL.fullmatch(unit))]


@rule("runtime-failed", "error", remedy="Read its journal, and correct its configuration.", on_images=True)
def runtime_failed(host: HostFacts) -> Iterator[str]:
    """The client is ready, but runs no container."""
    if ("nomad_clients" in host.roles or host.is_image) and (units := list(filter(_RUNTIME.fullmatch, _failed(host)))):
        yield f"failed: {', '.join(units)}"


@rule("unit-failed", "warning", remedy="Read its journal; correct the unit, or remove it.", on_images=True)
def unit_failed(host: HostFacts) -> Iterator[str]:
    """A service that the image or the user data has set up does not run."""
    agents = {agent.installed.unit for agent in host.agents.values()}
    for unit in _failed(host):
        if unit not in agents and not (_RUNTIME.fullmatch(unit) and ("nomad_clients" in host.roles or host.is_image)):
            yield f"{unit} has failed"


@rule("driver-unhealthy", "error", remedy="Repair the driver's runtime, or disable the driver.")
@per_client
def driver_unhealthy(agent: AgentFacts) -> Iterator[str]:
    """Jobs that need the driver are not placed on this client."""
    drivers = at(agent.host.node, "Drivers", {})
    for name, state in drivers.items():
        if state.get("Detected") and not state.get("Healthy"):
            yield f"the driver {name} is unhealthy: {state.get('HealthDescription')}"
    if not any(state.get("Detected") for state in drivers.values()):
        yield "no task driver is detected"


@rule("cni-missing", "warning", remedy="Install the CNI reference plugins in cni_path.")
@per_client
def cni_missing(agent: AgentFacts) -> Iterator[str]:
    """No job with a bridge network or a service mesh can run. It applies to clients with containers or a cni_path."""
    path, node = agent.setting("Client.CNIPath", ""), agent.host.node
    if path in _DEFAULT_CNI_PATHS and not {"docker", "podman"} & set(healthy_drivers(node)):
        return
    if agent.version < (1, 5):
        raise NotChecked("needs Nomad 1.5, which reports its CNI plugins")
    wanted = ("bridge", "firewall", "host-local", "loopback", "portmap")
    if missing := [name for name in wanted if f"plugins.cni.version.{name}" not in at(node, "Attributes", {})]:
        yield f"cni_path {path} has no {', '.join(missing)} (plugins.cni.version.{missing[0]})"


@rule("clients-differ", "warning", scope="cluster", remedy="Replace the odd clients, so that a group has one image.")
def clients_differ(cluster: ClusterFacts) -> Found:
    """Whether a job runs depends on the client that it gets."""
    groups: dict[str, list[HostFacts]] = {}
    traits: dict[HostFacts, dict[str, str]] = {}
    missed = None
    for host in cluster.with_role("nomad_clients"):
        try:
            traits[host] = _traits(host)
        except NotChecked as why:
            missed = why
            continue
        # The clients of a connected cluster are one group; their pools and classes tell them apart.
        kind = "" if cluster.cloud.exists else f"{traits[host]['node pool']} {traits[host]['node class']}"
        groups.setdefault(f"{host.group} {kind}", []).append(host)
    for hosts in groups.values():
        for name in traits[hosts[0]]:
            by_value: dict[str, list[HostFacts]] = {}
            for host in hosts:
                by_value.setdefault(traits[host][name] or "none", []).append(host)
            usual, *odd = sorted(by_value, key=lambda value: (-len(by_value[value]), -len(value)))
            for value in odd:
                yield by_value[value], f"{name}: {value}, where others of the group have {usual}"
    if missed:
        raise missed


def _traits(host: HostFacts) -> dict[str, str]:
    node, attributes = host.node, at(host.node, "Attributes", {})
    return {
        "drivers": ", ".join(healthy_drivers(node)),
        "Nomad version": attributes.get("nomad.version", ""),
        "Consul version": attributes.get("consul.version", ""),
        "CNI bridge plugin": attributes.get("plugins.cni.version.bridge", ""),
        "node class": at(node, "NodeClass", ""),
        "node pool": at(node, "NodePool", ""),
        "host volumes": ", ".join(
            sorted(name for name, one in at(node, "HostVolumes", {}).items() if not one.get("ID"))
        ),
    }


@rule("client-ineligible", "warning", remedy="Run `nomad node eligibility -enable`, or terminate the host.")
@per_client
def client_ineligible(agent: AgentFacts) -> Iterator[str]:
    """The client counts as capacity, but gets no allocation."""
    if agent.host.node.get("SchedulingEligibility") == "ineligible":
        yield "the node is draining" if agent.host.node.get("Drain") else "the node is ineligible"


@rule("resources-implausible", "warning", remedy="Correct cpu_total_compute, memory_total_mb or the block reserved.")
@per_client
def resources_implausible(agent: AgentFacts) -> Iterator[str]:
    """A client that offers too little stays idle, and one that offers too much is overloaded."""
    host, node = agent.host, agent.host.node
    cores = int(at(node, "Attributes", {}).get("cpu.numcores") or 0)
    offered = {"MHz": at(node, "NodeResources.Cpu.CpuShares", 0), "MiB": at(node, "NodeResources.Memory.MemoryMB", 0)}
    reserved = {
        "MHz": at(node, "ReservedResources.Cpu.CpuShares", 0),
        "MiB": at(node, "ReservedResources.Memory.MemoryMB", 0),
    }
    for unit in (unit for unit in offered if reserved[unit] > 0.8 * offered[unit]):
        yield f"{reserved[unit]} of {offered[unit]} {unit} are reserved"
    # On an embedded EC2 the speed that Nomad detects is the machine's.
    is_odd = cores and not _MHZ[0] <= offered["MHz"] / cores <= _MHZ[1]
    if is_odd and (agent.setting("Client.CpuCompute") or not host.is_embedded):
        yield f"cpu.totalcompute is {offered['MHz']} MHz for {cores} cores"
    memory = int(host.section("memory").split()[0]) // 1024 if agent.setting("Client.MemoryMB") else 0
    if memory and not 0.5 <= offered["MiB"] / memory <= 1.1:
        yield f"the node offers {offered['MiB']} MiB of memory, and the host has {memory} MiB"


@rule("job-address-local", "error", remedy="Set network_interface to the interface of the host's own address.")
@per_client
def job_address_local(agent: AgentFacts) -> Iterator[str]:
    """Services are registered with an address that no other host can reach."""
    networks = [one for one in at(agent.host.node, "NodeResources.Networks", ()) if one.get("Mode", "host") == "host"]
    for network in [one for one in networks if one.get("IP")][:1]:
        address, device = ipaddress.ip_address(network["IP"]), network.get("Device", "")
        if address.is_loopback or address.is_link_local or re.match(r"docker|nomad|br-|cni|podman", device):
            yield f"the ports of jobs are bound to {address} on {device}"


def _firewall(host: HostFacts, port: Port) -> str:
    """Describe the rule of a host's own firewall that drops or rejects what a probe cannot tell from an open port."""
    lines = [line.strip() for line in host.section("firewall").splitlines()]
    for line in lines:
        listed = re.search(rf"\b(?:{port.protocol}|th)\b.*dports? ([\d{{}} ,:-]+)", line)
        ranges = re.findall(r"(\d+)(?:[:-](\d+))?", listed[1]) if listed else ()
        if any(int(first) <= port.number <= int(last or first) for first, last in ranges):
            if "accept" in line.lower():
                return ""
            # A rule for some senders or interfaces may spare the cluster.
            if not re.search(r"saddr|-s |(?<!! )-i |iif(name)? (?!!=)", line):
                return f"its firewall has `{line}`"
    # A busy agent reports failed probes too, so they count only behind a firewall that denies by default.
    denies = any(re.search(r"hook input.*policy drop|^:INPUT DROP", line) for line in lines)
    is_gossip = port.protocol == "udp" and port.purpose != JOBS
    return "its agents log `UDP probes failed`" if is_gossip and denies and int(host.section("udp") or 0) >= 10 else ""


def _closed(cluster: ClusterFacts, *, of_jobs: bool) -> Found:
    def judge(connection: Connection) -> Found:
        sender, receiver, port = connection.sender, connection.receiver, connection.port
        why = cluster.cloud.obstacle(sender, receiver, port) if cluster.cloud.exists else ""
        if not why and port.protocol == "tcp":
            output = sender.section(f"probe {receiver.host.private_ip}:{port.number}")
            if "started" not in output:
                raise NotChecked(f"needs bash and timeout on {sender.name}")
            if not re.search(r"^open$|refused", output, re.MULTILINE):
                why = output.rpartition(": ")[2] if ": " in output else "connections time out"
                why += "; a firewall on a host drops them" if cluster.cloud.exists else ""
            elif "refused" in output:
                why = _firewall(receiver, port)
        elif not why:
            why = _firewall(receiver, port)
            if not why and not cluster.cloud.exists:
                raise NotChecked("needs an EC2 API for UDP")
        if why:
            said = f"{sender.group} cannot reach {receiver.group} on {port.protocol} {port.number} ({port.purpose})"
            yield [receiver], f"{said}: {why}"

    yield from each([one for one in connections(cluster) if (one.port.purpose == JOBS) == of_jobs], judge)
    for agent in (agent for host in cluster.hosts for agent in host.agents.values()):
        agent.setting("DataDir")  # without its configuration, its ports were unknown


@rule("agent-port-closed", "error", scope="cluster", remedy="Open the port between these hosts.")
def agent_port_closed(cluster: ClusterFacts) -> Found:
    """The agents work around a closed port until a server changes: over TCP instead of UDP, or by another server."""
    return _closed(cluster, of_jobs=False)


@rule("job-ports-closed", "warning", scope="cluster", remedy="Open Nomad's dynamic port range between the clients.")
def job_ports_closed(cluster: ClusterFacts) -> Found:
    """Services pass their health checks, which are local, but no other host can call them."""
    return _closed(cluster, of_jobs=True)


@rule("dns-broken", "error", remedy="Forward the names outside of Consul's domain to the VPC's resolver.")
def dns_broken(host: HostFacts) -> Iterator[str]:
    """The host can neither pull images nor find its servers by tag."""
    if not host.cloud.exists:
        raise NotChecked("needs an EC2 API")
    if host.section(f"resolve {(name := AWS_NAME.format(region=host.cloud.region))}") in ("2", "124"):
        yield f"{name} does not resolve"


@rule(
    "consul-dns-not-forwarded",
    "warning",
    remedy="Forward Consul's domain to its agent, as setup-systemd-resolved does.",
)
def consul_dns_not_forwarded(host: HostFacts) -> Iterator[str]:
    """Tasks cannot find services by their names in Consul."""
    if "nomad_clients" in host.roles and "consul" in host.agents:
        known(host.agents["consul"].observed)
        for name in (name for name in names_to_resolve(host) if name.startswith("consul.")):
            if host.section(f"resolve {name}") in ("2", "124"):
                yield f"{name} does not resolve"


@rule("version-skew", "warning", scope="cluster", remedy="Finish the upgrade: first all servers, then the clients.")
def version_skew(cluster: ClusterFacts) -> Found:
    """Servers must not be older than their clients, nor more than two minor releases newer."""

    @cache
    def oldest_server(name: AgentName) -> tuple[int, ...]:
        return min(host.agents[name].version for host in cluster.with_role(f"{name}_servers"))

    def judge(agent: AgentFacts) -> Found:
        own, oldest = agent.version, oldest_server(agent.name)
        if own[:2] > oldest[:2] or (agent.is_server and own != oldest) or (own[0], own[1] + 2) < oldest[:2]:
            versions = [".".join(map(str, version)) for version in (own, oldest)]
            yield [agent.host], f"{agent.name} is v{versions[0]}, and the oldest server v{versions[1]}"

    return each(
        [agent for host in cluster.hosts for agent in host.agents.values() if agent.name in cluster.agents], judge
    )
