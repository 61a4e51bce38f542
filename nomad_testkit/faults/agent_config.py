"""Give agents one more configuration file for a while."""

import posixpath
import shlex
from collections.abc import Mapping, Sequence

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import HostError
from nomad_testkit.faults.agents import at_once
from nomad_testkit.faults.repairs import Repairs, UndoOrder, is_terminated, undoes

RESTART_SECONDS = 330.0
"""A little more than the time-out of the units that run_consul and run_nomad write."""


def config_files(hosts: Sequence[Host], agent: AgentName, name: str) -> dict[str, tuple[str, str]]:
    """Return, by instance id, the unit of an agent and the path at which it would read a file. Raises HostError."""
    files = {}
    for host in hosts:
        paths = host.agent(agent).config_paths
        listed = host.run(f'for at in {shlex.join(paths)}; do test ! -d "$at" || echo "$at"; done', sudo=True).stdout
        if not listed:
            raise HostError(f"{host}: expected {agent} to read a directory, found only {', '.join(paths) or 'options'}")
        files[host.instance_id] = (host.unit_of(agent), posixpath.join(listed.splitlines()[-1], name))
    return files


def add_config(
    cluster: Cluster, hosts: Sequence[Host], files: Mapping[str, tuple[str, str]], text: str, repairs: Repairs
) -> None:
    """Write the files of `config_files` and restart their agents; `repairs` removes them again. Raises HostError."""

    def add(host: Host) -> None:
        unit, path = files[host.instance_id]
        host.put(text, path, sudo=True)
        host.run(_restart(unit), sudo=True, timeout=RESTART_SECONDS)

    own = {host.instance_id: files[host.instance_id] for host in hosts}
    paths = ", ".join(sorted({path for _, path in own.values()}))
    repairs.plan(f"remove {paths} from {', '.join(own)}", remove_config, cluster, hosts, files=own)
    at_once(hosts, add)
    cluster.changes.touch(hosts)


@undoes("remove agent configuration", UndoOrder.HOST)
def remove_config(cluster: Cluster, hosts: Sequence[Host], *, files: Mapping[str, Sequence[str]]) -> None:
    """Remove the files of `config_files`, and restart their agents."""

    def remove(host: Host) -> None:
        unit, path = files[host.instance_id]
        if not is_terminated(cluster, host):
            host.run(f"rm -f {shlex.quote(path)} && {_restart(unit)}", sudo=True, timeout=RESTART_SECONDS)

    at_once(hosts, remove)


def _restart(unit: str) -> str:
    # Several tests in a row would otherwise hit the unit's limit of starts.
    return f"systemctl reset-failed {shlex.quote(unit)} && systemctl restart {shlex.quote(unit)}"
