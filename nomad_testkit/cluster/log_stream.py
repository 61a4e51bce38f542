"""What agents log from now on, as their own APIs send it: the only way to their logs on a host without SSH."""

from collections.abc import Iterator

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.cluster.state import found_on
from nomad_testkit.errors import TestkitError
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.host import Host

LEVEL = "debug"
"""At ``info`` an idle agent logs nothing for minutes."""


def new_lines(cluster: Cluster, host: Host, agent: AgentName, *, seconds: float | None = None) -> Iterator[str]:
    """Yield the lines that an agent on a host logs from now on; with `seconds`, only for about so long.

    A server forwards the question to any Nomad agent, but Consul's have to be asked themselves. Raises NeedsAccess for
    one that does not answer from here, and AgentApiError.
    """
    if agent == "consul":
        host.consul.agent()  # behind a load balancer another agent would answer
        yield from host.consul.monitor({"loglevel": LEVEL}, seconds=seconds)
        return
    nomad = cluster.nomad
    if node := found_on(host, nomad.nodes()):
        which = {"node_id": node["ID"]}
    elif server := found_on(host, nomad.members()):
        which = {"server_id": server["Name"]}
    else:
        raise TestkitError(f"Nomad's servers know no agent on {host}")
    yield from nomad.monitor({"log_level": LEVEL, "plain": "true", **which}, seconds=seconds)
