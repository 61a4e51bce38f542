"""What a cluster can lose when its hosts are replaced: stored objects, allocations without a drain, its audit."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from nomad_testkit.agents.clients.session import in_path
from nomad_testkit.audit import Finding
from nomad_testkit.checks import Answer, Check, ClusterView, Verdict, ask_every
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.matching import HostIndex
from nomad_testkit.downloads.agents.versions import is_newer
from nomad_testkit.errors import AgentApiError
from nomad_testkit.wait import Ok, Pending

Json = Mapping[str, Any]


def stored_objects(cluster: Cluster) -> set[str]:
    """Name the jobs, variables and ACL tokens that are meant to last. Raises AgentApiError.

    A variable counts only if it can be read: new servers need the keys that encrypt it.
    """
    names: set[str] = set()
    if cluster.has("nomad"):
        nomad = cluster.nomad
        names |= {f"the job {job['ID']} in {job['Namespace']}" for job in lasting_jobs(cluster)}
        for variable in _listed(nomad, "/v1/vars", namespace="*"):
            if not variable.get("Lock") and _is_readable(cluster, variable):
                names.add(f"the variable {variable['Path']} in {variable['Namespace']}")
    for agent in cluster.agents:
        for token in _listed(getattr(cluster, agent), "/v1/acl/tokens"):
            # Those of logins end with their allocations. An accessor id is no secret.
            if not token.get("AuthMethod") and not token.get("ExpirationTime"):
                names.add(f"{agent.title()}'s ACL token {token['AccessorID'][:8]}")
    return names


def lasting_jobs(cluster: Cluster) -> list[Json]:
    """List the jobs of all namespaces that do not end by themselves (GET /v1/jobs). Raises AgentApiError."""
    return [
        job
        for job in cluster.nomad.get("/v1/jobs", namespace="*")
        if not job["Stop"] and job["Status"] != "dead" and not job["ParentID"]
        if job["Type"] in ("service", "system") or job["Periodic"] or job["ParameterizedJob"]
    ]


def _listed(api: Any, path: str, **params: str) -> list[Json]:
    """List objects; none if ACLs are disabled, or if the agent is older than this kind."""
    try:
        return list(api.get(path, **params) or ())
    except AgentApiError as error:
        if error.status == 404 or "ACL support disabled" in error.message:
            return []
        raise


def _is_readable(cluster: Cluster, variable: Json) -> bool:
    try:
        return cluster.nomad.in_namespace(variable["Namespace"]).variable(variable["Path"]) is not None
    except AgentApiError as error:
        if "key" not in error.message:  # such as `key "..." not found in keyring`
            raise
        return False


@dataclass(frozen=True, slots=True)
class Client:
    """A Nomad client at one moment."""

    node: str
    last_drain: str
    """When its last drain began; empty if it had none."""
    services: tuple[str, ...]
    """The names of its running allocations of service jobs."""


def clients_of(cluster: Cluster) -> dict[str, Client]:
    """Describe each Nomad client, by its instance id. Raises AgentApiError."""
    if not cluster.has("nomad"):
        return {}
    nodes = HostIndex.of(cluster).current(cluster.nomad.nodes())
    return {
        host.instance_id: Client(node["ID"], _last_drain(node), _services(cluster, node["ID"], "running"))
        for host in cluster.nomad_clients
        if (node := nodes.get(host.instance_id))
    }


def _last_drain(node: Json) -> str:
    return str((node.get("LastDrain") or {}).get("StartedAt", ""))


def _services(cluster: Cluster, node: str, *states: str) -> tuple[str, ...]:
    """Name the allocations of service jobs that no drain has moved: a client may exit before it reports their end."""
    allocations = cluster.nomad.get(f"/v1/node/{node}/allocations")
    services = [one for one in allocations if one["ClientStatus"] in states and one["Job"]["Type"] == "service"]
    return tuple(sorted(one["Name"] for one in services if not (one.get("DesiredTransition") or {}).get("Migrate")))


def undrained(cluster: Cluster, before: Mapping[str, Client]) -> Iterator[str]:
    """Describe each client that was terminated before its services had moved. Raises AgentApiError.

    Nomad's records decide, since a lucky request misses the moment in which a service is gone.
    """
    running = {host.instance_id for host in cluster.hosts}
    nodes = {node["ID"]: node for node in cluster.nomad.nodes()} if before else {}
    for instance_id, client in before.items():
        if instance_id in running or client.node not in nodes:  # a hook may purge the node after its drain
            continue
        name = f"{cluster.names.get(instance_id, '')} ({instance_id})"
        left = _services(cluster, client.node, "running", "lost", "unknown")
        if _last_drain(nodes[client.node]) == client.last_drain and (ran := left or client.services):
            yield (
                f"{name} was terminated without a drain while it ran {', '.join(ran)}; drain clients first, by "
                "`drain_on_shutdown` or a lifecycle hook"
            )
        elif left:
            yield f"{name} was terminated before its drain had moved {', '.join(left)}{_cut_short(nodes[client.node])}"


def _cut_short(node: Json) -> str:
    """Name https://github.com/hashicorp/nomad/issues/25199 if a node has it."""
    version = re.match(r"\d+\.\d+\.\d+", node.get("Version", ""))
    if version and is_newer("1.10.1", version[0]):
        return f"; Nomad {version[0]} exits 5 s into drain_on_shutdown, which 1.10.1 fixes"
    return ""


@dataclass(frozen=True)
class NoStaleServices(Check[tuple[Answer[list[str]], ...]]):
    """Nomad's own service discovery lists nothing on some nodes."""

    nodes: tuple[str, ...]

    wanted = "no service of a terminated client in Nomad's service discovery"

    def observe(self, cluster: ClusterView) -> tuple[Answer[list[str]], ...]:
        """Ask a server for every service (GET /v1/services and /v1/service/:name), which it asks the leader."""
        return ask_every(cluster.nomad_servers[:1], lambda host: self._stale(host.nomad))

    def _stale(self, nomad: Any) -> list[str]:
        return [
            f"{one['ServiceName']} at {one['Address']}:{one['Port']}"
            for space in _listed(nomad, "/v1/services", namespace="*")
            for service in space["Services"]
            for one in nomad.get(f"/v1/service/{in_path(service['ServiceName'])}", namespace=space["Namespace"])
            if one["NodeID"] in self.nodes
        ]

    def judge(self, observed: tuple[Answer[list[str]], ...]) -> Verdict:
        stale = [service for answer in observed for service in answer.value]
        return Pending(f"Nomad still lists {', '.join(stale)}") if stale else Ok("none is listed")


def new_findings(before: Iterable[Finding], after: Iterable[Finding]) -> list[Finding]:
    """Return the findings whose rule did not report the same before; counts, versions and hosts may differ.

    >>> old, new = (Finding("ports", "error", (), text, "") for text in ("ssh on web-1", "ssh, http on web-4"))
    >>> [len(new_findings([old], [one])) for one in (old, new)]
    [0, 1]
    """
    known: dict[str, set[str]] = {}
    for finding in before:
        known.setdefault(finding.rule, {"and"}).update(_words(finding))
    return [one for one in after if one.rule not in known or not _words(one) <= known[one.rule]]


def _words(finding: Finding) -> set[str]:
    words = {word for word in re.findall(r"[\w-]+", finding.found) if not re.search(r"\d", word)}
    ports = re.findall(r"(?<![\w.-])\d+(?![\w.])", finding.found) if words & {"port", "ports", "tcp", "udp"} else ()
    return words.union(ports)
