"""The environment in which `nomad`, `consul` and `aws` reach a run's cluster and cloud."""

from __future__ import annotations

import os
import shlex
import shutil
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from nomad_testkit.agents.agent import AGENTS
from nomad_testkit.agents.credentials import Credentials
from nomad_testkit.cluster.secrets import RunSecrets
from nomad_testkit.ec2.access_key import SECRET_KEY
from nomad_testkit.ec2.aws_variables import ENFORCING, bypassing
from nomad_testkit.errors import TestkitError
from nomad_testkit.targets.source import CONNECTED

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster

THROUGH_SERVER = Path(__file__).with_name("through_server")
"""The folder of a `nomad` that does not call clients at their private addresses."""
_REDIRECTING = (
    *("NOMAD_ADDR", "NOMAD_TOKEN", "NOMAD_REGION", "NOMAD_NAMESPACE", "NOMAD_CACERT", "NOMAD_CAPATH"),
    *("NOMAD_CLIENT_CERT", "NOMAD_CLIENT_KEY", "NOMAD_TLS_SERVER_NAME", "NOMAD_SKIP_VERIFY"),
    *("CONSUL_HTTP_ADDR", "CONSUL_HTTP_TOKEN", "CONSUL_HTTP_TOKEN_FILE", "CONSUL_HTTP_SSL", "CONSUL_HTTP_SSL_VERIFY"),
    *("CONSUL_CACERT", "CONSUL_CAPATH", "CONSUL_CLIENT_CERT", "CONSUL_CLIENT_KEY", "CONSUL_TLS_SERVER_NAME"),
    *("CONSUL_NAMESPACE", "CONSUL_PARTITION", "CONSUL_HTTP_AUTH"),
)
_REDIRECTING_AWS = ("AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN")
"""Variables that a user's shell may have for another cluster or account, and that would redirect these commands.

https://developer.hashicorp.com/nomad/docs/commands#environment-variables
https://developer.hashicorp.com/consul/commands#environment-variables
https://docs.aws.amazon.com/cli/latest/userguide/cli-configure-envvars.html
"""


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
    from nomad_testkit.targets.connected.connection import Connection
    from nomad_testkit.targets.connected.credentials import foreign_variables
    from nomad_testkit.targets.connected.environment import ADDRESS, LOGIN, TOKEN, address_of, options_of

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


def cached_programs(cluster: Cluster) -> tuple[Path, ...]:
    """List the cache's folders of the agents in the versions that `cluster` runs."""
    from nomad_testkit.downloads.agents.sources import cached_agent
    from nomad_testkit.downloads.cache import Cache

    folders = []
    for name in cluster.agents:
        with suppress(TestkitError):  # the agent does not answer, or the cache cannot be read
            if agent := cached_agent(name, getattr(cluster, name).version(), cache=Cache()):
                folders.append(agent.path.parent)
    return tuple(folders)
