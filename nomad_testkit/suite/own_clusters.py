"""What the modules that break or change a cluster have in common. Each deploys one, unless it attaches."""

import logging
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace

import pytest

from nomad_testkit import Cluster, Example, Host, Settings, deployed
from nomad_testkit.checks import AgentName, NodeGone
from nomad_testkit.faults.network import cannot_filter
from nomad_testkit.plugin.attaching import attached_cluster
from nomad_testkit.scenarios.rollout.change import why_too_small
lazy from nomad_testkit.targets import Target

log = logging.getLogger(__name__)

PEER_RETURNS = "1s"
"""Time until a returned server gets its vote back, instead of the default 10 s."""
_ROLES = {"servers": "nomad_servers", "clients": "nomad_clients"}


@contextmanager
def own_cluster(
    settings: Settings,
    example: Example,
    target: Target,
    on_unready: Callable[[Cluster], object] | None = None,
    **sizes: int,
) -> Iterator[Cluster]:
    """Deploy an example with so many `servers` and `clients`, unless the user or the example has fixed their number.

    With the setting `attach`, use that cluster as it is.
    """
    if settings.attach:
        with attached_cluster(settings, target) as cluster:
            yield cluster
        return
    for name, size in sizes.items():
        variables = example.size_variables(_ROLES[name])
        if getattr(settings, name) is None and len(variables) == 1 and variables[0] not in (None, *settings.var):
            settings = replace(settings, **{name: size})  # type: ignore[arg-type]
    example = example.with_settings(settings)
    with deployed(settings, example, target=target, progress=log.info, on_unready=on_unready) as cluster:
        hasten_votes(cluster)
        yield cluster


def hasten_votes(cluster: Cluster) -> None:
    """Let autopilot give a healthy server its vote after PEER_RETURNS. Raises AgentApiError."""
    for agent in cluster.agents:
        client, path = getattr(cluster, agent), "/v1/operator/autopilot/configuration"
        client.put(path, {**client.get(path), "ServerStabilizationTime": PEER_RETURNS})


def need_agent(example: Example, agent: AgentName) -> None:
    """Skip a module whose tests all need an agent that the example lacks, before it deploys anything."""
    if agent not in example.roles.agents:
        pytest.skip(f"needs a cluster with {agent.title()}")


def need_spare_server(cluster: Cluster) -> None:
    """Skip a test unless each agent keeps its quorum without one of its servers."""
    if why := why_too_small(cluster, only_servers=True):
        pytest.skip(why)


def need_clients(cluster: Cluster, least: int) -> None:
    """Skip a test unless the cluster has so many clients."""
    if (count := len(cluster.clients)) < least:
        pytest.skip(f"needs {least} or more clients, found {count}; see --nomad-clients")


def need_nftables(hosts: Iterable[Host]) -> None:
    """Skip a test unless some hosts can have network faults."""
    if why := next(filter(None, map(cannot_filter, hosts)), ""):
        pytest.skip(f"needs nftables: {why}")


def require_forgotten(cluster: Cluster, host: Host, within: float) -> None:
    """Wait until Consul's catalog no longer has a host, if the cluster has Consul."""
    if cluster.has("consul"):
        cluster.require(NodeGone(host.instance_id), within=within)


def leaves_consul(host: Host) -> bool:
    """Return whether a host leaves Consul when it is shut down, as clients do by default (`leave_on_terminate`)."""
    return bool(host.consul.agent()["DebugConfig"]["LeaveOnTerm"])


def write_value(cluster: Cluster, name: str, value: str) -> None:
    """Write a value to a Consul key and to a Nomad variable, as far as the cluster has these agents."""
    if cluster.has("consul"):
        assert cluster.consul.put_key(name, value)
    if cluster.has("nomad"):
        assert cluster.nomad.put_variable(name, {"value": value})


def read_values(cluster: Cluster, name: str) -> dict[str, str]:
    """Return what `write_value` has written, by agent; one that lacks the value is left out."""
    values = {}
    if cluster.has("consul") and (value := cluster.consul.get_key(name)) is not None:
        values["consul"] = value.decode()
    if cluster.has("nomad") and (variable := cluster.nomad.variable(name)):
        values["nomad"] = variable["Items"]["value"]
    return values
