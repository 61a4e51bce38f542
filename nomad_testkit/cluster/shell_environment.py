"""The environment in which `nomad`, `consul` and `aws` reach a run's cluster and cloud."""

import os
import shlex
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Protocol, cast
from urllib.parse import urlsplit

from nomad_testkit.agents.access import SHELL
from nomad_testkit.agents.agent import AGENTS, AgentName
from nomad_testkit.agents.credentials import Credentials
from nomad_testkit.cluster.secrets import RunSecrets, Secret
from nomad_testkit.ec2.access_key import SECRET_KEY
from nomad_testkit.ec2.aws_variables import ENFORCING, bypassing
from nomad_testkit.errors import TestkitError, os_errors_as
from nomad_testkit.ssh.forwarding import LOOPBACK
from nomad_testkit.targets.source import CONNECTED, Source
lazy from nomad_testkit.cluster.host import Host
lazy from nomad_testkit.downloads.agents.sources import cached_agent
lazy from nomad_testkit.downloads.cache import Cache
lazy from nomad_testkit.targets.connected.connection import Connection
lazy from nomad_testkit.targets.connected.credentials import foreign_variables
lazy from nomad_testkit.targets.connected.environment import ADDRESS, LOGIN, TOKEN, address_of, options_of
lazy from nomad_testkit.targets.connected.source import ConnectedSource

THROUGH_SERVER = Path(__file__).with_name("through_server")
"""The folder of a `nomad` that does not call clients at their private addresses."""
_REDIRECTING = (
    *("NOMAD_ADDR", "NOMAD_TOKEN", "NOMAD_REGION", "NOMAD_NAMESPACE", "NOMAD_CACERT", "NOMAD_CAPATH"),
    *("NOMAD_CLIENT_CERT", "NOMAD_CLIENT_KEY", "NOMAD_TLS_SERVER_NAME", "NOMAD_SKIP_VERIFY"),
    *("CONSUL_HTTP_ADDR", "CONSUL_HTTP_TOKEN", "CONSUL_HTTP_TOKEN_FILE", "CONSUL_HTTP_SSL", "CONSUL_HTTP_SSL_VERIFY"),
    *("CONSUL_CACERT", "CONSUL_CAPATH", "CONSUL_CLIENT_CERT", "CONSUL_CLIENT_KEY", "CONSUL_TLS_SERVER_NAME"),
    *("CONSUL_NAMESPACE", "CONSUL_PARTITION", "CONSUL_HTTP_AUTH", "NOMAD_HTTP_AUTH"),
    *("CONSUL_GRPC_ADDR", "CONSUL_GRPC_CACERT", "CONSUL_GRPC_CAPATH"),
    *("CONSUL_ADDRESS", "CONSUL_TOKEN"),  # Terraform's provider prefers these
)
_REDIRECTING_AWS = ("AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN")
"""Variables that a user's shell may have for another cluster or account, and that would redirect these commands.

https://developer.hashicorp.com/nomad/docs/commands#environment-variables
https://developer.hashicorp.com/consul/commands#environment-variables
https://docs.aws.amazon.com/cli/latest/userguide/cli-configure-envvars.html
"""


class OpenCluster(Protocol):
    """What an environment uses of a `Cluster`, besides the API of each of its `agents`."""

    @property
    def agents(self) -> Sequence[AgentName]: ...
    @property
    def hosts(self) -> Sequence[Host]: ...
    @property
    def target(self) -> Source: ...
    @property
    def is_connected(self) -> bool: ...
    def describe(self) -> dict[str, Any]: ...


@dataclass(frozen=True)
class ShellEnvironment:
    """Variables with their values, and those whose value is read from a file, so that it is never shown.

    >>> print(ShellEnvironment({"NOMAD_ADDR": "http://127.31.0.4:4646"}, {"NOMAD_TOKEN": Path("/r/a token")}))
    export NOMAD_ADDR=http://127.31.0.4:4646
    export NOMAD_TOKEN="$(cat '/r/a token')"
    """

    values: Mapping[str, str]
    files: Mapping[str, Path]
    unset: tuple[str, ...] = ()
    """Variables that would redirect the commands."""
    programs: tuple[Path, ...] = ()
    """Folders with programs, which come first in PATH."""

    def lines(self) -> list[str]:
        """Return the lines for sh, bash and zsh to evaluate."""
        return [
            *([f"unset {' '.join(self.unset)}"] if self.unset else []),
            *(f"export {name}={shlex.quote(value)}" for name, value in self.values.items()),
            *(f'export {name}="$(cat {shlex.quote(str(path))})"' for name, path in self.files.items()),
            *([f'export PATH={shlex.quote(":".join(map(str, self.programs)))}:"$PATH"'] if self.programs else []),
        ]

    def __str__(self) -> str:
        return "\n".join(self.lines())

    def applied(self) -> dict[str, str]:
        """Return this process's environment with these changes. Its repr shows only `values` and PATH."""
        inherited = {name: Secret(value) for name, value in os.environ.items() if name not in self.unset}
        # The agents take an empty variable for a missing one, and it survives a merge with os.environ. boto3 does not.
        emptied = {name: "" for name in self.unset if name.startswith(("NOMAD_", "CONSUL_"))}
        with os_errors_as(TestkitError, "the run's secrets cannot be read"):
            secrets = {name: Secret(path.read_text().strip()) for name, path in self.files.items()}
        path = os.pathsep.join([*map(str, self.programs), *os.get_exec_path()])
        return {**inherited, **emptied, **self.values, **secrets, "PATH": path}

    def describe(self) -> dict[str, Any]:
        """Convert it to JSON types."""
        return {
            "variables": dict(self.values),
            "files": {name: str(path) for name, path in self.files.items()},
            "unset": list(self.unset),
            "programs": [str(folder) for folder in self.programs],
        }


def shell_environment(
    description: Mapping[str, Any],
    *,
    region: str,
    servers: Mapping[str, str] | None = None,
    programs: tuple[Path, ...] = (),
) -> ShellEnvironment:
    """Create it from a cluster's `Run.description`.

    `servers` maps agents to the URLs of the servers to use, by default the first of each. `programs` are folders
    for PATH.
    """
    target = description.get("target", {})
    if target.get("name") == CONNECTED:
        return replace(_connected(target), programs=programs)
    folder = description.get("secrets_path")
    secrets = RunSecrets.load(Path(folder)) if folder else None
    access = secrets.access if secrets else Credentials()
    values: dict[str, str] = {}
    for agent, variable, url in (
        ("nomad", "NOMAD_ADDR", access.nomad_url),
        ("consul", "CONSUL_HTTP_ADDR", access.consul_url),
    ):
        groups = description.get("roles", {}).get(f"{agent}_servers", ())
        addresses = [host["address"] for host in description.get("hosts", ()) if host["group"] in groups]
        if chosen := (servers or {}).get(agent) or next(map(url, addresses), None):
            values[variable] = chosen
    values |= secrets.environment() if secrets else {}
    files = secrets.environment_files() if secrets else {}
    moot = [*_REDIRECTING] if description.get("hosts") else []
    if endpoint := target.get("endpoint_url"):
        values["AWS_ENDPOINT_URL"] = endpoint
    values |= {"AWS_REGION": region, "AWS_DEFAULT_REGION": region}
    if access_key_id := target.get("access_key_id"):
        values["AWS_ACCESS_KEY_ID"] = access_key_id
        files = {**files, "AWS_SECRET_ACCESS_KEY": Path(target["state_dir"], SECRET_KEY)}
        values |= ENFORCING
        moot += [*_REDIRECTING_AWS, *bypassing(os.environ)]
    unset = tuple(name for name in moot if name in os.environ and name not in values and name not in files)
    path = os.pathsep.join([*map(str, programs), *os.get_exec_path()])
    if "NOMAD_ADDR" not in values or not shutil.which("nomad", path=path):
        return ShellEnvironment(values, files, unset, programs)
    if "://127." not in values["NOMAD_ADDR"]:  # the wrapper knows an embedded cluster by its address
        values["TESTKIT_NOMAD_ADDR"] = values["NOMAD_ADDR"]
    return ShellEnvironment(values, files, unset, (THROUGH_SERVER, *programs))


def _connected(target: Mapping[str, Any]) -> ShellEnvironment:
    """Return the addresses of a cluster that `connect` found; its own credentials stay where the user has them."""
    connection = Connection.from_description(target)
    values = {"NOMAD_REGION": connection.region, "NOMAD_NAMESPACE": connection.namespace}
    unset: list[str] = []
    for agent in AGENTS:
        if (url := connection.url(agent)) is None:
            unset += filter(os.environ.get, (ADDRESS[agent], *TOKEN[agent], LOGIN[agent]))
            continue
        unset += (name for name, _ in foreign_variables(connection, agent, options_of(agent)))
        # An address with a login is not printed, and stays as it is.
        if "@" not in os.environ.get(ADDRESS[agent], "") or address_of(agent) != url:
            values[ADDRESS[agent]] = url
    return ShellEnvironment(values, {}, tuple(unset))


def cluster_environment(cluster: OpenCluster, servers: Mapping[str, str]) -> ShellEnvironment:
    """Create it for an open cluster; `servers` as for `shell_environment`."""
    return shell_environment(
        cluster.describe(), region=cluster.target.region, servers=servers, programs=cached_programs(cluster)
    )


def process_environment(cluster: OpenCluster) -> dict[str, str]:
    """Return the whole environment for a program that this process starts; see `Cluster.environment`."""
    __tracebackhide__ = True
    if cluster.is_connected:
        source = cast("ConnectedSource", cluster.target)
        source.writes.require_faults_allowed("a program in environment() could change anything that its token may")
        source.look()  # raises if the address now leads to another cluster, which must not get the token
        return cluster_environment(cluster, {}).applied()
    urls: dict[str, str] = {}
    server_names = {}
    for agent in cluster.agents:
        urls[agent] = getattr(cluster, agent).address
        if host := behind_ssh(cluster, agent, urls[agent]):
            port = host.forwarders.open(agent, "the API", host.tunnel_to(agent)).port
            urls[agent] = f"{urlsplit(urls[agent]).scheme}://{LOOPBACK}:{port}"
            server_names[f"{agent.upper()}_TLS_SERVER_NAME"] = host.address
    shell = cluster_environment(cluster, urls)
    return replace(shell, values={**server_names, **shell.values}).applied()


def behind_ssh(cluster: OpenCluster, agent: AgentName, url: str) -> Host | None:
    """Return the host of an agent's URL, if this machine reaches that only through SSH."""
    for host in cluster.hosts:
        if host.address == urlsplit(url).hostname:
            known = host.known_agents.get(agent)
            return host if host.ssh.only_way or (known and known.route == SHELL) else None
    return None


def cached_programs(cluster: OpenCluster) -> tuple[Path, ...]:
    """List the cache's folders of the agents in the versions that `cluster` runs."""
    folders = []
    for name in cluster.agents:
        with suppress(TestkitError):  # the agent does not answer, or the cache cannot be read
            if agent := cached_agent(name, getattr(cluster, name).version(), cache=Cache()):
                folders.append(agent.path.parent)
    return tuple(folders)
