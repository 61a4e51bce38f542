"""Small jobs that run on any cluster: with its clients' drivers, in their datacenters and pools, without downloads."""

import base64
import json
import re
import secrets
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from ipaddress import ip_address
from itertools import cycle, islice
from typing import Any, Literal, Protocol, get_args

from nomad_testkit.agents.agent import healthy_drivers
from nomad_testkit.downloads.agents.versions import is_newer
from nomad_testkit.errors import AgentApiError, UsageError, near_miss
from nomad_testkit.files.scripts import script
from nomad_testkit.jobs import probe_image
from nomad_testkit.jobs.job import STOP_WITHIN, Job
from nomad_testkit.slips import with_block
from nomad_testkit.wait import Deadline, Ok, Pending, pending_if_transient, pending_on, wait_until
from nomad_testkit.words import limited
lazy from nomad_testkit.agents.clients.consul import ConsulClient
lazy from nomad_testkit.agents.clients.nomad import NomadClient

Json = dict[str, Any]
Kind = Literal["batch", "service", "http"]

DRIVERS = ("raw_exec", "exec", "docker")
"""The drivers that probes can use, the cheapest first: exec copies a whole system for each task."""
MESSAGE = "hello from nomad-testkit"
_SECOND = 10**9
_FINGERPRINT_SECONDS = 90.0
"""Nomad looks for Consul every 15 s."""
_NOT_LINUX = re.compile(r"windows|darwin|bsd|solaris", re.IGNORECASE)

_UNTIL_STOPPED = script(__file__, "probe_until_stopped.sh")
_RESPOND = script(__file__, "probe_respond.sh")
_SERVE = script(__file__, "probe_serve.sh")
_SCRIPTS = {
    "batch": """printf '%s\\n' "$MESSAGE" """,
    "service": "set -- sleep 2000000000\n" + _UNTIL_STOPPED,
    "http": _SERVE + "set -- serve\n" + _UNTIL_STOPPED,
}


class JobCluster(Protocol):
    """What probe jobs use of a `Cluster`."""

    @property
    def agents(self) -> Sequence[str]: ...
    @property
    def nomad(self) -> NomadClient: ...
    @property
    def consul(self) -> ConsulClient: ...
    def has(self, *needs: str) -> bool: ...
    def submitted(self, job: str, **overrides: Any) -> AbstractContextManager[Job]: ...


@with_block
def probe_job(
    cluster: JobCluster,
    kind: Kind,
    *,
    count: int | None = 1,
    driver: str | None = None,
    provider: str | None = None,
    message: str = MESSAGE,
    min_healthy_time: float = 1.0,
    shutdown_delay: float | None = None,
    within: float = 30.0,
    stop_within: float | Deadline = STOP_WITHIN,
) -> Iterator[Job]:
    """Run a small job for the duration of a `with` block, as `Cluster.submitted` does.

    Each task prints `message`. Then a ``batch`` job exits, a ``service`` keeps running, and ``http`` serves the message
    on a dynamic port, as the service `job.name` with an HTTP check. `provider` registers it: ``consul`` if the cluster
    has Consul, else ``nomad``. `count` allocations are spread over the clients; None is one for each of
    `probe_clients`. Each client uses a driver that it has, unless `driver` selects one. A task keeps serving for
    `shutdown_delay` after its service is deregistered. Times are in seconds.

    Raises WaitTimeout with each client's reason if none can run the job `within` that time, and UsageError.

    >>> with probe_job(cluster, "http", count=3) as job:  # doctest: +SKIP
    ...     cluster.require(AllocationsRunning(job), ServiceHealthy(job.name, 3))
    """
    provider = provider or ("consul" if "consul" in cluster.agents else "nomad")
    for name, value, known in (("kind", kind, get_args(Kind)), ("provider", provider, ("consul", "nomad"))):
        if value not in known:
            raise UsageError(f"{name}={value!r}: {near_miss(value, known)}")
    if count is not None and (type(count) is not int or count < 1):
        raise UsageError(f"count={count!r}: expected an integer of 1 or more, or None for one on each client")
    clients = probe_clients(cluster, driver=driver, within=within)
    if kind == "http" and provider == "consul" and count != 1 and cluster.has("dedicated", "consul"):
        _await_consul(cluster, clients)
    spec = _job(kind, clients, count or len(clients), driver)
    for group in spec["TaskGroups"]:
        group |= _group(kind, group["Name"], provider, message, min_healthy_time)
        if kind == "batch" and count is None:  # a spread is only a preference
            group["Constraints"].append({"Operand": "distinct_hosts", "RTarget": "true"})
        if shutdown_delay is not None:
            _prepare_for_traffic(group, shutdown_delay, min_healthy_time)
    with submit(cluster, spec, stop_within=stop_within) as job:
        yield job


@dataclass(frozen=True, slots=True)
class Probe:
    """A probe task for one node, as GET /v1/node/:id describes it."""

    node: Mapping[str, Any]
    driver: str
    as_nobody: bool = False
    bridge: bool = False
    host_network: str = "default"

    @property
    def name(self) -> str:
        """The name of its task group."""
        kind = f"{self.driver}-bridge" if self.bridge else self.driver
        return f"{kind}-{self.node['ID'][:13]}"


def submit(cluster: JobCluster, spec: Json, **how: Any) -> AbstractContextManager[Job]:
    """Run any probe job for the duration of a `with` block; `how` is for `Cluster.submitted`."""
    containers = [task for group in spec["TaskGroups"] for task in group["Tasks"] if task["Driver"] == "docker"]
    # Such a Nomad moves a running container into its cgroup. With cgroups v1, an embedded host may move only root's.
    if containers and cluster.has("dedicated") and has_client_before(cluster, "1.7.0"):
        for task in containers:
            task.setdefault("User", "0")
    return cluster.submitted(json.dumps(spec), **{"may_crash": False, **how})


def has_client_before(cluster: JobCluster, version: str) -> bool:
    """Return whether a client runs an older Nomad. Raises AgentApiError."""
    versions = {str(node.get("Version") or version) for node in cluster.nomad.get("/v1/nodes", stale="")}
    return any(is_newer(version, re.split("[-+]", one)[0]) for one in versions)


def pinned_job(cluster: JobCluster, kind: Kind, probes: Sequence[Probe]) -> AbstractContextManager[Job]:
    """Submit a job with a group for each probe. A task runs on its own node only, once, and registers no service."""
    return submit(cluster, pinned_spec(kind, probes))


def pinned_spec(kind: Kind, probes: Sequence[Probe]) -> Json:
    """Return the job that `pinned_job` submits, for callers that change it first."""
    groups = []
    for probe in probes:
        task = _task(kind, probe.driver, MESSAGE)
        here = {"LTarget": "${node.unique.id}", "Operand": "=", "RTarget": probe.node["ID"]}
        group = {"Name": probe.name, "Count": 1, "Constraints": [here], "Tasks": [task], **_once()}
        if probe.as_nobody:
            task["User"] = "65534:65534" if probe.driver == "docker" else "nobody"  # the image has no /etc/passwd
        if kind == "http":
            mapped = probe.bridge or probe.driver == "docker"
            port = {"Label": "http", "To": probe_image.PORT if mapped else 0, "HostNetwork": probe.host_network}
            group["Networks"] = [{"Mode": "bridge" if probe.bridge else "host", "DynamicPorts": [port]}]
        if probe.bridge and probe.driver == "docker":
            task["Config"]["ports"] = []  # CNI maps them
        elif probe.bridge:
            task["Env"]["PROBE_ADDRESS"] = f"0.0.0.0:{probe_image.PORT}"  # in the allocation's own network namespace
        groups.append(group)
    # A batch job of any kind of task: Nomad neither deploys nor replaces it.
    spec = _job("batch", [dict(probe.node) for probe in probes], 0, None) | {"ID": f"probe-{kind}"}
    return spec | {"TaskGroups": groups}


def job_network(node: Mapping[str, Any]) -> tuple[str, str]:
    """Return the name and the address of the host network in which a node's jobs serve other hosts.

    It is the default one, unless that is on loopback and a named one is not. The address is empty if none is known.
    """
    resources = node.get("NodeResources") or {}
    default = next((str(net["IP"]) for net in resources.get("Networks") or () if net["Mode"] == "host"), "")
    if not default or not ip_address(default).is_loopback:
        return "default", default
    named = [
        (str(one["Alias"]), str(one["Address"]))
        for network in resources.get("NodeNetworks") or ()
        for one in network.get("Addresses") or ()
        if not ip_address(one["Address"]).is_loopback
    ]
    own = node.get("Address") or str(node.get("HTTPAddr")).rpartition(":")[0].strip("[]")
    return min(named, key=lambda network: network[1] != own, default=("default", default))


def probe_clients(cluster: JobCluster, *, driver: str | None = None, within: float = 30.0) -> list[Json]:
    """List the clients that can run a probe (GET /v1/nodes): ready, eligible, Linux, and with one of `DRIVERS`.

    Raises WaitTimeout with each client's reason if there is none `within` so many seconds, and UsageError.
    """
    if driver is not None and driver not in DRIVERS:
        raise UsageError(f"driver={driver!r}: {near_miss(driver, DRIVERS)}")
    wanted = (driver,) if driver else DRIVERS

    @pending_if_transient
    def look() -> Ok[list[Json]] | Pending:
        nodes = sorted(cluster.nomad.get("/v1/nodes", os="true"), key=lambda node: (node["Name"], node["ID"]))
        if usable := [node for node in nodes if not _obstacle(node, wanted)]:
            return Ok(usable)
        reasons = [f"{node['Name']} {_obstacle(node, wanted)}" for node in nodes]
        return Pending("; ".join(limited(reasons, 10)) or "Nomad has no clients")

    return wait_until(f"a client that can run a job with {' or '.join(wanted)}", look, deadline=Deadline.after(within))


def _await_consul(cluster: JobCluster, clients: Sequence[Json]) -> None:
    """Wait until clients that have started before their Consul agents find them; the others would get all tasks."""

    @pending_on(AgentApiError)
    def look() -> Ok[None] | Pending:
        nodes = [cluster.nomad.node(client["ID"]) for client in clients]
        blind = [node["Name"] for node in nodes if "consul.version" not in node["Attributes"]]
        return Pending(f"no attribute consul.version on {', '.join(blind)}") if blind else Ok(None)

    wait_until("Nomad's clients to find their Consul agents", look, deadline=Deadline.after(_FINGERPRINT_SECONDS))


def driver_states(node: Mapping[str, Any], wanted: Sequence[str] = DRIVERS) -> str:
    """Describe a node that lacks the `wanted` drivers, with Nomad's reason for each."""
    states, healthy = node.get("Drivers") or {}, healthy_drivers(node)
    why = ", ".join(f"{name}: {states.get(name, {}).get('HealthDescription') or 'not detected'}" for name in wanted)
    return f"has {'only ' + ', '.join(healthy) if healthy else 'no healthy driver'} ({why})"


def _obstacle(node: Mapping[str, Any], wanted: Sequence[str]) -> str:
    """Return why a client cannot run a probe; empty if it can."""
    if node["Status"] != "ready":
        return f"is {node['Status']}"
    if node.get("SchedulingEligibility") == "ineligible":
        return "is draining" if node.get("Drain") else "is ineligible"
    if _NOT_LINUX.search(system := (node.get("Attributes") or {}).get("os.name", "")):
        return f"runs {system}"
    return "" if set(wanted) & set(healthy_drivers(node)) else driver_states(node, wanted)


def _job(kind: Kind, clients: Sequence[Json], count: int, driver: str | None) -> Json:
    """Return a job with a group, so far without tasks, for each driver that is needed."""
    healthy = {client["ID"]: healthy_drivers(client) for client in clients}
    # One driver for all, if there is one: then each allocation can move to any client.
    common = [name for name in DRIVERS if all(name in names for names in healthy.values())]
    preferred = [driver] if driver else [*common, *DRIVERS]
    chosen = {node_id: next(name for name in preferred if name in names) for node_id, names in healthy.items()}
    counts = Counter(islice(cycle(chosen.values()), count))

    def constraints(name: str) -> list[Json]:
        # Other groups' clients are excluded, not its own listed, so that a client that joins later is allowed.
        others = [node_id for node_id, its in chosen.items() if its != name and name in healthy[node_id]]
        return [
            {"LTarget": "${attr.kernel.name}", "Operand": "=", "RTarget": "linux"},
            *({"LTarget": "${node.unique.id}", "Operand": "!=", "RTarget": node_id} for node_id in others),
        ]

    pools = {client.get("NodePool") for client in clients}
    return {
        "ID": f"probe-{kind}",
        "Type": "batch" if kind == "batch" else "service",
        # The wildcard is for clients that join later; Nomad before 1.5 needs the names.
        "Datacenters": [*sorted({client["Datacenter"] for client in clients}), "*"],
        "NodePool": pools.pop() if len(pools) == 1 else "all",
        "TaskGroups": [{"Name": name, "Count": n, "Constraints": constraints(name)} for name, n in counts.items()],
    }


def _task(kind: Kind, driver: str, message: str) -> Json:
    # With cgroups v2, the process that sets up an exec task counts against its limit, and takes over 30 MB.
    task = {"Name": "probe", "Driver": driver, "KillTimeout": 2 * _SECOND, "Resources": {"CPU": 50, "MemoryMB": 64}}
    return task | (_container(kind, message) if driver == "docker" else _script(kind, message))


def _once() -> Json:
    """Return the policies with which a failure is final, so that it is known at once."""
    return {"RestartPolicy": {"Attempts": 0, "Mode": "fail"}, "ReschedulePolicy": {"Attempts": 0, "Unlimited": False}}


def _group(kind: Kind, driver: str, provider: str, message: str, min_healthy_time: float) -> Json:
    """Return the task and the policies of a group."""
    group: Json = {
        "Tasks": [_task(kind, driver, message)],
        # The scheduler packs nodes full; this spreads the allocations evenly instead.
        "Spreads": [{"Attribute": "${node.unique.id}", "Weight": 100}],
    }
    if kind == "batch":
        return group | _once()
    group["RestartPolicy"] = {"Attempts": 1, "Interval": 60 * _SECOND, "Delay": _SECOND, "Mode": "fail"}
    times = {"MinHealthyTime": 0, "HealthyDeadline": 180, "ProgressDeadline": 240}
    group["Update"] = {name: int((seconds + min_healthy_time) * _SECOND) for name, seconds in times.items()}
    if kind == "http":
        check = {"Type": "http", "Path": "/", "Interval": _SECOND, "Timeout": 5 * _SECOND}
        port = {"Label": "http", "To": probe_image.PORT if driver == "docker" else 0}
        group["Networks"] = [{"DynamicPorts": [port]}]
        group["Services"] = [{"Name": "${JOB}", "PortLabel": "http", "Provider": provider, "Checks": [check]}]
    return group


def _prepare_for_traffic(group: Json, shutdown_delay: float, min_healthy_time: float) -> None:
    """Let a group serve steady requests and migrate without losing one, on a slow machine too."""
    group["ShutdownDelay"] = int(shutdown_delay * _SECOND)
    group["Tasks"][0]["Resources"] = {"CPU": 200, "MemoryMB": 64}  # CPU is its share of a busy host
    times = {"MinHealthyTime": int(min_healthy_time * _SECOND), "HealthyDeadline": 300 * _SECOND}
    group["Migrate"] = {"MaxParallel": 1, "HealthCheck": "checks", **times}
    for service in group.get("Services", ()):
        service["Checks"][0]["Timeout"] = 60 * _SECOND


def _script(kind: Kind, message: str) -> Json:
    return {
        "Config": {"command": "/bin/sh", "args": ["-c", _SCRIPTS[kind]]},
        "Env": {"MESSAGE": message, "RESPOND": _RESPOND, "SYSTEMD_LOG_LEVEL": "warning"},
    }


def _container(kind: Kind, message: str) -> Json:
    """Return a task that loads its image from the job; Nomad removes the image some minutes after the task."""
    name = f"nomad-testkit-probe:{secrets.token_hex(6)}"
    images = {arch: probe_image.image(name, kind, message, arch) for arch in probe_image.ARCHITECTURES}
    return {
        "Config": {"image": name, "load": "${attr.cpu.arch}.tar.gz", "ports": ["http"] if kind == "http" else []},
        "Templates": [
            {
                "DestPath": f"local/{arch}.tar.gz",
                "EmbeddedTmpl": f'{{{{ base64Decode "{base64.b64encode(image).decode()}" }}}}',
                "ChangeMode": "noop",
            }
            for arch, image in images.items()
        ],
        "KillSignal": "SIGKILL",  # the program is process 1, and has no handlers
    }
