"""Show the addresses of the web interfaces of Nomad and Consul."""

import getpass
import socket
from typing import Any
from urllib.parse import urlsplit

from nomad_testkit.cli.env import leading_servers
from nomad_testkit.cli.group import answer, json_option, main
from nomad_testkit.cli.lookup import chosen_run, named_run, opened_cluster
from nomad_testkit.errors import AgentApiError
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.runs.run import Run


@main.command(short_help="Show the web UI addresses.")
@named_run
@json_option
def ui(name: str | None, as_json: bool) -> None:
    """Show the addresses of the Nomad and Consul web UIs, and how to reach them from another machine."""
    run = chosen_run(name)
    with opened_cluster(run) as cluster:
        facts = _ui(run, cluster)
    lines = [f"{agent.capitalize():7}{url}" for agent, url in facts["urls"].items()]
    if facts["without_pages"]:
        lines += ["This Nomad was built from its Go module, which lacks the pages of the web interface."]
        lines += ["`nomad-testkit up INFRASTRUCTURE --nomad-binary FILE` deploys a released one, which has them."]
    lines += ["", "From another machine:", f"  {facts['ssh']}"]
    lines += [f"  {agent.capitalize():7}{url}" for agent, url in facts["desk_urls"].items()]
    if facts["ca"]:
        lines += ["", f"Certificate authority:  {facts['ca']}"]
        lines += [f"Client certificate:     {facts['client_certificate']}"]
    lines += [f"{agent.capitalize()} token: {path}" for agent, path in facts["tokens"].items()]
    answer(facts, "\n".join(lines), as_json=as_json)


def _ui(run: Run, cluster: Cluster) -> dict[str, Any]:
    servers = leading_servers(cluster)
    parts = {agent: urlsplit(url) for agent, url in servers.items()}
    forwards = " ".join(f"-L {url.port}:{url.hostname}:{url.port}" for url in parts.values())
    files: dict[str, Any] = {}
    if cluster.secrets is not None:
        files = {**cluster.secrets.environment(), **cluster.secrets.environment_files()}
    tokens = {"nomad": "NOMAD_TOKEN", "consul": "CONSUL_HTTP_TOKEN_FILE"}
    return {
        "run_id": run.run_id,
        "urls": {agent: f"{url}/ui" for agent, url in servers.items()},
        "ssh": f"ssh -N {forwards} {_this_login()}",
        "without_pages": _without_pages(cluster),
        "desk_urls": {agent: f"{url.scheme}://localhost:{url.port}/ui" for agent, url in parts.items()},
        "ca": files.get("NOMAD_CACERT"),
        "client_certificate": files.get("NOMAD_CLIENT_CERT"),
        "tokens": {agent: str(files[name]) for agent, name in tokens.items() if name in files},
    }


def _this_login() -> str:
    try:
        return f"{getpass.getuser()}@{socket.gethostname()}"
    except KeyError, OSError:  # a user without an account, as in a container
        return socket.gethostname()


def _without_pages(cluster: Cluster) -> list[str]:
    """List the agents whose binary lacks the web interface, as far as they answer."""
    try:
        return ["nomad"] if cluster.nomad_servers and not cluster.nomad.has_pages() else []
    except AgentApiError:
        return []
