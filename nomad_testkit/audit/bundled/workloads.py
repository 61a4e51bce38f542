"""Rules: the cluster runs the jobs that it seems ready for."""

import ipaddress
import re
from collections.abc import Iterator
from functools import cache, partial

from nomad_testkit.agents.agent import AgentName, healthy_drivers
from nomad_testkit.audit.connections import JOBS, Connection, connections
from nomad_testkit.audit.facts import AgentFacts, ClusterFacts, Found, HostFacts, at, each, known, per_client
from nomad_testkit.audit.firewall import blocking_rule
from nomad_testkit.audit.observe import AWS_NAME, CONSUL_NAME
from nomad_testkit.audit.rule import About, Keyed, NotChecked, Suspicion, about, unless
from nomad_testkit.audit.rule import rule as any_rule
from nomad_testkit.cluster.container_units import excuse
from nomad_testkit.downloads.agents.versions import upgrade_steps

rule = partial(any_rule, topic="Runs workloads")

_RUNTIME = re.compile(r"(docker|containerd|podman)\.(service|socket)")
_DEFAULT_CNI_PATHS = ("", "/opt/cni/bin", "/opt/cni/bin:/usr/libexec/cni")
_FORWARDERS = {"dnsmasq": "dnsmasq", "unbound": "unbound", "bind": "named", "named.conf": "named"}
"""The programs other than systemd-resolved, by the beginning of the path of their configuration below /etc."""
_STUB = "/run/systemd/resolve/stub-resolv.conf"
_FAILED_PROBES = 3
_MHZ = (1000, 6500)
"""The plausible speeds of one core."""


def _failed(host: HostFacts) -> list[str]:
    units = [line.split()[0] for line in host.section("failed").splitlines() if line.strip()]
    excused = excuse(units) if host.is_embedded else ()
    return [unit for unit in units if unit not in excused]


@rule(
    "runtime-failed",
    "error",
    remedy="Read its journal, and correct its configuration.",
    on_images=True,
    proof="systemd reports the runtime as failed, and Nomad has loaded its driver.",
)
def runtime_failed(host: HostFacts) -> Iterator[About]:
    """The client is ready, but runs no container."""
    if ("nomad_clients" in host.roles or host.is_image) and (units := list(filter(_RUNTIME.fullmatch, _failed(host)))):
        drivers = " ".join(at(host.observed_node, "Drivers", {}))
        is_used = any(unit.partition(".")[0] in drivers for unit in units)
        yield about(
            unless("" if is_used else "that a driver of Nomad needs it", f"failed: {', '.join(units)}"), unit=units
        )


@rule("unit-failed", "warning", remedy="Read its journal; correct the unit, or remove it.", on_images=True)
def unit_failed(host: HostFacts) -> Iterator[About]:
    """A service that the image or the user data has set up does not run."""
    agents = {agent.installed.unit for agent in host.agents.values()}
    for unit in _failed(host):
        if unit not in agents and not (_RUNTIME.fullmatch(unit) and ("nomad_clients" in host.roles or host.is_image)):
            yield about(f"{unit} has failed", unit=unit)


@rule(
    "driver-unhealthy",
    "error",
    remedy="Repair the driver's runtime and run the client as root, or disable the driver.",
    proof="Nomad's own fingerprint of the driver.",
)
@per_client
def driver_unhealthy(agent: AgentFacts) -> Iterator[About]:
    """Jobs that need the driver are not placed on this client."""
    drivers = at(agent.host.node, "Drivers", {})
    for name, state in drivers.items():
        if state.get("Detected") and not state.get("Healthy"):
            yield about(f"the driver {name} is unhealthy: {state.get('HealthDescription')}", name=name)
        elif "as root" in (reason := state.get("HealthDescription") or ""):
            yield about(
                Suspicion(f"nomad does not run as root, and has no driver {name}: {reason}", "that a job needs it"),
                name=name,
            )
    if not any(state.get("Detected") for state in drivers.values()):
        yield about("no task driver is detected")


@rule(
    "cni-missing",
    "warning",
    remedy="Install the CNI reference plugins in cni_path; for Connect, set Consul's ports.grpc.",
)
@per_client
def cni_missing(agent: AgentFacts) -> Iterator[About]:
    """No job with a bridge network or a service mesh can run. It applies to clients with containers or a cni_path.

    Where Consul's files enable Connect, its sidecars also need Consul's gRPC port.
    """
    consul = agent.host.agents.get("consul")
    # Consul reports Connect as enabled by default, so only its files show that somebody wants it.
    wants_mesh = consul and dict(consul.on_disk.values).get("connect.enabled") == "true"
    if consul and wants_mesh and not (consul.setting("GRPCAddrs", ()) or consul.setting("GRPCTLSAddrs", ())):
        yield about(
            Suspicion("consul enables connect, but has no gRPC port (ports.grpc)", "that a job has a sidecar"),
            agent="consul",
            setting="GRPCPort",
        )
    path, node = agent.setting("Client.CNIPath", ""), agent.host.node
    if path in _DEFAULT_CNI_PATHS and not {"docker", "podman"} & set(healthy_drivers(node)):
        return
    if agent.version < (1, 5):
        raise NotChecked("needs Nomad 1.5, which reports its CNI plugins")
    wanted = ("bridge", "firewall", "host-local", "loopback", "portmap")
    if missing := [name for name in wanted if f"plugins.cni.version.{name}" not in at(node, "Attributes", {})]:
        yield about(f"cni_path {path} has no {', '.join(missing)} (plugins.cni.version.{missing[0]})", name=missing)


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
                yield by_value[value], about(f"{name}: {value}, where others of the group have {usual}", name=name)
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
def client_ineligible(agent: AgentFacts) -> Iterator[About]:
    """The client counts as capacity, but gets no allocation."""
    if agent.host.node.get("SchedulingEligibility") == "ineligible":
        yield about("the node is draining" if agent.host.node.get("Drain") else "the node is ineligible")


@rule(
    "resources-implausible",
    "warning",
    remedy="Correct cpu_total_compute, memory_total_mb or the block reserved; reserve the dynamic ports in the kernel.",
)
@per_client
def resources_implausible(agent: AgentFacts) -> Iterator[About]:
    """A client that offers too little stays idle, one that offers too much is overloaded.

    A task cannot listen on a port that the kernel has given to an outgoing connection.
    """
    host, node = agent.host, agent.host.node
    cores = int(at(node, "Attributes", {}).get("cpu.numcores") or 0)
    offered = {"MHz": at(node, "NodeResources.Cpu.CpuShares", 0), "MiB": at(node, "NodeResources.Memory.MemoryMB", 0)}
    reserved = {
        "MHz": at(node, "ReservedResources.Cpu.CpuShares", 0),
        "MiB": at(node, "ReservedResources.Memory.MemoryMB", 0),
    }
    for unit in (unit for unit in offered if reserved[unit] > 0.8 * offered[unit]):
        yield about(f"{reserved[unit]} of {offered[unit]} {unit} are reserved", name=f"reserved {unit}")
    # On an embedded EC2 the speed that Nomad detects is the machine's.
    is_odd = cores and not _MHZ[0] <= offered["MHz"] / cores <= _MHZ[1]
    if is_odd and (agent.required_setting("Client.CpuCompute") or not host.is_embedded):
        yield about(f"cpu.totalcompute is {offered['MHz']} MHz for {cores} cores", setting="Client.CpuCompute")
    memory = int(host.section("memory").split()[0]) // 1024 if agent.required_setting("Client.MemoryMB") else 0
    if memory and not 0.5 <= offered["MiB"] / memory <= 1.1:
        yield about(
            f"the node offers {offered['MiB']} MiB of memory, and the host has {memory} MiB", setting="Client.MemoryMB"
        )
    first, last = agent.setting("Client.MinDynamicPort", 0), agent.setting("Client.MaxDynamicPort", 0)
    if ephemeral := re.match(r"(\d+)\s+(\d+)\s*(.*)", host.section("ephemeral")):
        shared = set(range(max(first, int(ephemeral[1])), min(last, int(ephemeral[2])) + 1))
        for low, high in re.findall(r"(\d+)(?:-(\d+))?", ephemeral[3]):
            shared -= set(range(int(low), int(high or low) + 1))
        if shared:
            yield about(
                f"ip_local_port_range {ephemeral[1]}-{ephemeral[2]} overlaps the dynamic ports {first}-{last}",
                setting="ip_local_port_range",
            )


@rule(
    "job-address-local",
    "error",
    remedy="Set network_interface to the interface of the host's own address.",
    proof="Every host network in Nomad's fingerprint has a loopback or link-local address.",
)
@per_client
def job_address_local(agent: AgentFacts) -> Iterator[About]:
    """Services are registered with an address that no other host can reach."""
    node = agent.host.node
    offered = [one for network in at(node, "NodeResources.NodeNetworks", ()) for one in at(network, "Addresses", ())]
    if any(one["Alias"] != "default" and not _is_local(one["Address"]) for one in offered):
        return  # jobs choose a host network for what they publish
    networks = [one for one in at(node, "NodeResources.Networks", ()) if one.get("Mode", "host") == "host"]
    for network in [one for one in networks if one.get("IP")][:1]:
        address, device = network["IP"], network.get("Device", "")
        found = f"the ports of jobs are bound to {address} on {device}"
        if _is_local(address):
            yield about(found, name="local")
        elif re.match(r"docker|nomad|br-|cni|podman", device) and address not in agent.host.host.addresses:
            yield about(Suspicion(found, "that other hosts have no route to it"), name="bridge")


def _is_local(text: str) -> bool:
    return (address := ipaddress.ip_address(text)).is_loopback or address.is_link_local


def _by_cloud(cluster: ClusterFacts, connection: Connection) -> tuple[str, str]:
    """Return the security group or network ACL that blocks a connection, and what remains unconfirmed."""
    receiver, port = connection.receiver, connection.port
    why = cluster.cloud.obstacle(connection.sender, receiver, port) if cluster.cloud.exists else ""
    # Upstream's modules open no port for jobs: a team may use only static ports, a load balancer or batch jobs.
    return why, "that jobs call each other on these ports" if why and port.purpose == JOBS else ""


def _by_probe(connection: Connection, read: str) -> tuple[str, str]:
    """Return how a TCP connection failed, and what remains unconfirmed; `read` is the rule that seems to stop it."""
    sender, receiver, port = connection.sender, connection.receiver, connection.port
    output = sender.section(f"probe {receiver.host.private_ip}:{port.number}")
    if "started" not in output:
        raise NotChecked(f"needs bash and timeout on {sender.name}")
    if re.search(r"^open$", output, re.MULTILINE):
        return "", ""
    if "refused" not in output:
        why = output.rpartition(": ")[2] if ": " in output else "connections time out"
        quoted = f" (`{read}`)" if read else ""
        return why + (f"; a firewall on a host drops them{quoted}" if read or receiver.cloud.exists else ""), ""
    # Nothing listens on most ports of jobs, so that a refusal usually shows that the packet has arrived.
    why = f"connections are refused; its firewall has `{read}`"
    if "reject" in read.lower() and (output.startswith("icmp") or port.purpose != JOBS):
        return why, ""
    return (why, "that the firewall sent the reset") if re.search(r"tcp.reset", read) else ("", "")


def _by_gossip(connection: Connection, read: str) -> tuple[str, str]:
    """Return the rule that stops UDP, and what remains unconfirmed. The agents probe each other all the time."""
    agent = connection.receiver.agents.get("consul" if "Consul" in connection.port.purpose else "nomad")
    if not read or agent is None:
        return "", ""
    # A busy agent reports failed probes too, so they count only behind such a rule.
    if connection.port.purpose != JOBS and int(agent.section("udp") or 0) >= _FAILED_PROBES:
        return f"its agent logs `UDP probes failed`, and its firewall has `{read}`", ""
    return f"its firewall has `{read}`", "that a packet was lost"


def _closed(cluster: ClusterFacts, *, of_jobs: bool) -> Found:
    def judge(connection: Connection) -> Found:
        sender, receiver, port = connection.sender, connection.receiver, connection.port
        stands_in = of_jobs and "nomad_clients" not in sender.roles
        why, doubt = _by_cloud(cluster, connection)
        if why and stands_in:
            return
        if not why:
            rules = "" if isinstance(receiver.sections, NotChecked) else receiver.section("firewall")
            read = blocking_rule(rules, sender.host.private_ip, port) if sender is not receiver else ""
            why, doubt = (_by_probe if port.protocol == "tcp" else _by_gossip)(connection, read)
            if not why and port.protocol == "udp":
                known(receiver.sections)
                if not cluster.cloud.exists:
                    raise NotChecked("needs an EC2 API for UDP")
            if why and stands_in and not blocking_rule(rules, receiver.host.private_ip, port):
                doubt = "that a second client could not reach it either"
        if {one.installed.address for one in receiver.agents.values()} - {receiver.host.private_ip, ""}:
            doubt = doubt or "that the cluster uses this address; an agent advertises another"
        if why:
            said = f"{sender.group} cannot reach {receiver.group} on {port.protocol} {port.number} ({port.purpose})"
            yield [receiver], About(unless(doubt, f"{said}: {why}"), (connection.subject,))

    yield from each([one for one in connections(cluster) if (one.port.purpose == JOBS) == of_jobs], judge)
    for agent in (agent for host in cluster.hosts for agent in host.agents.values()):
        agent.required_setting("DataDir")  # without its configuration, its ports were unknown


@rule(
    "agent-port-closed",
    "error",
    scope="cluster",
    remedy="Open the port between these hosts.",
    proof="A TCP connection from another host fails, EC2's rules block it, or the agent's own UDP probes fail "
    "behind a firewall rule for the port.",
)
def agent_port_closed(cluster: ClusterFacts) -> Found:
    """The agents work around a closed port until a server changes: over TCP instead of UDP, or by another server."""
    return _closed(cluster, of_jobs=False)


@rule(
    "job-ports-closed",
    "error",
    scope="cluster",
    remedy="Open Nomad's dynamic port range between the clients.",
    proof="A TCP connection that the security groups admit is dropped or rejected by a firewall on a host.",
)
def job_ports_closed(cluster: ClusterFacts) -> Found:
    """Services pass their health checks, which are local, but no other host can call them."""
    return _closed(cluster, of_jobs=True)


@rule(
    "dns-broken",
    "error",
    remedy="Forward the names outside of Consul's domain to the VPC's resolver.",
    proof="A lookup by the host's resolver fails.",
)
def dns_broken(host: HostFacts) -> Iterator[About]:
    """The host can neither pull images nor find its servers by tag."""
    if not host.cloud.exists:
        raise NotChecked("needs an EC2 API")
    if host.section(f"resolve {(name := AWS_NAME.format(region=host.cloud.region))}") in ("2", "124"):
        yield about(f"{name} does not resolve")


@rule(
    "consul-dns-not-forwarded",
    "error",
    remedy="Forward Consul's domain to its agent, enable the forwarder, and point /etc/resolv.conf to it, as "
    "setup-systemd-resolved does; with ACLs, give DNS a token.",
    proof="A lookup by the host's resolver fails although a forwarder for the domain is configured.",
)
def consul_dns_not_forwarded(host: HostFacts) -> Iterator[About]:
    """Tasks cannot find services by their names in Consul."""
    if (consul := host.agents.get("consul")) is None:
        return
    domain = consul.setting("DNSDomain", "consul").strip(".")
    if host.section(f"resolve {(name := CONSUL_NAME.format(domain=domain))}") not in ("2", "124"):
        return
    forwarder = re.search(rf'(?m)^([^:]+):[^#\n]*[~/"]{re.escape(domain)}\.?([/"\s]|$)', host.section("forwarders"))
    visible = () if isinstance(consul.tokenless, NotChecked) else consul.tokenless.services
    if forwarder:
        doubt = "that other names fail; the ACLs hide this one" if visible and "consul" not in visible else ""
        found = f"{name} does not resolve, although {forwarder[1]} forwards .{domain}"
        if not (visible or isinstance(consul.tokenless, NotChecked)):
            found += ": the ACLs hide all services from a request without a token"
        if why := _why_not_forwarded(host, forwarder[1], name, domain):
            # Acceptances hold the text without the reason.
            yield about(Keyed(str(unless(doubt, found)), unless(doubt, f"{found}; {why}")), agent="consul")
        else:
            yield about(unless(doubt, found), agent="consul")
    elif "nomad_clients" in host.roles:
        yield about(
            Suspicion(f"{name} does not resolve", "that tasks use such names; no forwarder is configured"),
            agent="consul",
            name="no forwarder",
        )


def _why_not_forwarded(host: HostFacts, source: str, name: str, domain: str) -> str:
    """Return what keeps the forwarder that `source` configures from being used, and what to do; empty if unknown."""
    other = next((program for path, program in _FORWARDERS.items() if source.startswith(f"/etc/{path}")), "")
    if (program := other or "systemd-resolved") in host.section("forwarders.stopped").split():
        return f"{program} is not running: enable and start it"
    if other:
        return ""
    if host.section(f"resolve {name} by systemd-resolved") == "0":
        return f"systemd-resolved resolves it, but programs do not ask it: link /etc/resolv.conf to {_STUB}"
    loaded = [line.lower() for line in host.section("forwarders").splitlines() if line.startswith("systemd-resolved:")]
    if loaded and domain.lower() not in {word.strip("~.") for line in loaded for word in line.split()}:
        return "systemd-resolved has not loaded that setting: restart it; a drop-in's name must end with .conf"
    return ""


@rule("version-skew", "warning", scope="cluster", remedy="Finish the upgrade: first all servers, then the clients.")
def version_skew(cluster: ClusterFacts) -> Found:
    """Servers must not be older than their clients, nor more than two minor releases newer."""

    @cache
    def oldest_server(name: AgentName) -> tuple[int, ...]:
        return min(host.agents[name].version for host in cluster.with_role(f"{name}_servers"))

    def judge(agent: AgentFacts) -> Found:
        own, oldest = agent.version, oldest_server(agent.name)
        if not (own and oldest):
            raise NotChecked(f"needs the versions of {agent.name}")
        versions = [".".join(map(str, version)) for version in (own, oldest)]
        is_behind = len(upgrade_steps(agent.name, versions[0], versions[1])) > 1
        if own[:2] > oldest[:2] or (agent.is_server and own != oldest) or is_behind:
            yield (
                [agent.host],
                about(f"{agent.name} is v{versions[0]}, and the oldest server v{versions[1]}", agent=agent.name),
            )

    return each(
        [agent for host in cluster.hosts for agent in host.agents.values() if agent.name in cluster.agents], judge
    )
