"""The ids that agents give themselves when they first start, read on their hosts, and hosts that have the same one."""

import shlex
from collections.abc import Mapping

from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import Cause
from nomad_testkit.wait import Broken

CONSUL, NOMAD_SERVER, NOMAD_CLIENT = "Consul", "Nomad server", "Nomad client"
FILES = {
    CONSUL: ("consul", "node-id"),
    NOMAD_SERVER: ("nomad", "server/node-id"),
    NOMAD_CLIENT: ("nomad", "client/client-id"),
}
"""Each kind of id, with the agent that has it and its file in the data directory."""


def read(host: Host) -> dict[str, str]:
    """Map the kinds of agents on a host to their ids: those they report, or else those in their files.

    Raises HostError.
    """
    agents = {str(name): agent for name, agent in host.discover().items()}
    paths = {
        f"{agents[name].data_dir}/{file}": kind
        for kind, (name, file) in FILES.items()
        if name in agents and agents[name].data_dir
    }
    lines = host.run(f"grep -sH . {shlex.join(paths)}", sudo=True, check=False).stdout if paths else ""
    ids = {
        paths[path]: text for path, _, text in (line.rpartition(":") for line in lines.splitlines()) if path in paths
    }
    for agent in agents.values():
        if agent.node_id and agent.pid:  # Consul's configuration may set it, and no file is written then
            ids[CONSUL if agent.name == "consul" else NOMAD_CLIENT if agent.client else NOMAD_SERVER] = agent.node_id
    return ids


def shared(ids: Mapping[str, Mapping[str, str]]) -> Broken | None:
    """Name the hosts that have an id in common; `ids` maps each host to the result of `read`.

    >>> shared({"i-1": {"Consul": "5b2c"}, "i-2": {"Consul": "77aa"}})
    """
    owners: dict[tuple[str, str], list[str]] = {}
    for host, own in ids.items():
        for kind, node_id in own.items():
            if node_id:
                owners.setdefault((kind, node_id), []).append(host)
    same = {(kind, node_id): hosts for (kind, node_id), hosts in owners.items() if len(hosts) > 1}
    if not same:
        return None
    said = "; ".join(f"{', '.join(hosts)} have the same {kind} node id" for (kind, _), hosts in same.items())
    remedy = "stop the agents and remove their data before you create an AMI of a host"
    return Broken(f"{said}: {remedy}", tuple(Cause("same-node-id", kind, remedy=remedy) for kind, _ in same))
