"""Print the environment variables by which other programs reach a cluster."""

import shlex
from urllib.parse import urlsplit

from nomad_testkit.cli.group import answer, json_option, main, say
from nomad_testkit.cli.lookup import chosen_run, named_run, opened_cluster
lazy from nomad_testkit.agents.agent import AgentName
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.shell_environment import behind_ssh, cluster_environment


@main.command(short_help="Print environment variables for nomad, consul and aws.")
@named_run
@json_option
def env(name: str | None, as_json: bool) -> None:
    """Print the environment variables that point nomad, consul, aws and other tools at the cluster.

    \b
    eval "$(nomad-testkit env)"      in sh, bash or zsh

    If the cluster's versions of nomad and consul are cached, they are put first in PATH. Variables that point to
    another cluster or account are unset. Secrets are read from owner-only files; --json prints the paths of these
    files.

    For a deployed cluster, PATH also gets a wrapper with which `nomad alloc logs` and the like go through the server.
    Nomad would first try a client's private address, which from this machine is not in the test network.
    """
    run = chosen_run(name)
    with opened_cluster(run) as cluster:
        environment = cluster_environment(cluster, leading_servers(cluster))
    answer({"run_id": run.run_id, **environment.describe()}, str(environment), as_json=as_json)


def leading_servers(cluster: Cluster) -> dict[str, str]:
    """Return the URL of each agent's leader, or of its first running server if there is no leader."""
    cluster.refresh()
    agents: list[AgentName] = [agent for agent in ("nomad", "consul") if getattr(cluster, f"{agent}_servers")]
    urls: dict[str, str] = {agent: getattr(cluster, agent).address for agent in agents}
    for agent in agents:
        if host := behind_ssh(cluster, agent, urls[agent]):
            forward = f"nomad-testkit port-forward {shlex.quote(host.name)} {urlsplit(urls[agent]).port}"
            say(f"{urls[agent]} answers only through SSH; `{forward}` brings it to 127.0.0.1")
    return urls
