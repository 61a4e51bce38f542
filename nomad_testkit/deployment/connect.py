"""Connect to a cluster that was there before: find its hosts, and record them as a run that is never destroyed."""

from __future__ import annotations

import logging
import os
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

from nomad_testkit.agents.agent import AGENTS, AgentName
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.errors import AgentApiError, FaultError, SettingsError, TestkitError, near_miss
from nomad_testkit.examples.roles import Roles
from nomad_testkit.faults.recovery import recover
from nomad_testkit.runs.run import Run
from nomad_testkit.targets import attach_target
from nomad_testkit.targets.connected.access import own_names
from nomad_testkit.targets.connected.credentials import fingerprint
from nomad_testkit.targets.connected.environment import ADDRESS, TOKEN, address_of, is_local, options_of, proxy_of
from nomad_testkit.targets.connected.members import ROLES, sizes
from nomad_testkit.targets.connected.source import ConnectedSource, Connection
from nomad_testkit.targets.source import is_connected

logger = logging.getLogger(__name__)


def connect(
    name: str,
    *,
    servers: int | None = None,
    clients: int | None = None,
    ssh_config: str | None = None,
    allow_faults: bool = False,
) -> Run:
    """Find the cluster at NOMAD_ADDR and CONSUL_HTTP_ADDR, and record it under a name, also in place of an earlier one.

    `servers` and `clients` are how many there should be, by default at least as many as there are. Raise TestkitError
    if Nomad does not answer, or the token may not list the hosts.
    """
    try:
        return _connect(name, servers, clients, ssh_config, allow_faults)
    except AgentApiError as error:
        agent: AgentName = "consul" if error.agent == "consul" else "nomad"
        rule = 'node_prefix ""' if agent == "consul" else "node"
        variables = (ADDRESS[agent],) if error.status is None else TOKEN[agent]
        asked = next(filter(os.environ.get, variables), variables[-1])
        found = "the one in" if os.environ.get(asked) else "none, without"
        hint = {
            None: f"expected an address where it answers, found {found} {asked}",
            403: f'expected a token whose policy has `{rule} {{ policy = "read" }}`, found {found} {asked}',
        }.get(error.status)
        raise TestkitError(f"{error}; {hint}" if hint else str(error)) from error


def _connect(name: str, servers: int | None, clients: int | None, ssh_config: str | None, allow_faults: bool) -> Run:
    if earlier := connected_run(name):
        _undo_faults(earlier)
    connection = Connection(
        name,
        address_of("nomad"),
        consul_url=None,
        region="",
        namespace=os.environ.get("NOMAD_NAMESPACE", "").strip(),
        ssh_config=ssh_config,
        allows_faults=allow_faults,
        fingerprints=(),
        unsized=["consul_servers", *["nomad_servers"] * (servers is None), *["nomad_clients"] * (clients is None)],
    )
    connection = _with_access(connection, "nomad")
    connection = _with_consul(replace(connection, region=_region(connection)))
    source = ConnectedSource(connection)
    try:
        members = source.look()
        own = own_names(source, members.values())
        others: dict[str, list[str]] = {
            agent: [source.own_url(member, agent) for member in members.values() if agent in member.rpc]
            for agent in AGENTS
            if f"{agent} server" in own
        }
        source.connection = replace(source.connection, own=own, others=others)
        consul = tuple(ROLES["consul_servers"]) if connection.consul_url else ()
        roles = Roles(consul, tuple(ROLES["nomad_servers"]), tuple(ROLES["nomad_clients"]))
        wanted = sizes(members.values(), servers=servers, clients=clients)
        run = earlier or Run.new(name)
        cluster = Cluster(run.run_id, source, [], roles, ssh_user="", key_path=Path(), sizes=wanted)
        cluster.refresh()
        run.note({**cluster.describe(), "kept": True})
        cluster.close()
        return run
    finally:
        source.close()


def _with_access(connection: Connection, agent: AgentName) -> Connection:
    """Add the proxy and the credentials with which an agent's address is used."""
    url, options = str(connection.url(agent)), options_of(agent)
    if options.login:
        connection = _with_credential(connection, ":".join(options.login))
    ways = [replace(connection, proxied=[*connection.proxied, agent])] * bool(proxy_of(url)) + [connection]
    failures = []
    # A proxy for the internet often does not lead to a private cluster.
    for way in ways:
        with closing(ConnectedSource(way)) as source:
            try:
                has_acls = source.endpoint(agent, url).gate.has_acls()
            except AgentApiError as error:
                failures.append(error)
            else:
                # A token beside the address of a cluster without ACLs is left over from another cluster.
                return _with_credential(way, options.token) if options.token and has_acls else way
    raise failures[0]


def _with_credential(connection: Connection, secret: str) -> Connection:
    return replace(connection, fingerprints=[*(connection.fingerprints or ()), fingerprint(secret)])


def _region(connection: Connection) -> str:
    """Return the region in NOMAD_REGION, or else that of the agent. Raise SettingsError if the agent knows no such."""
    with closing(ConnectedSource(connection)) as source:
        if not (named := os.environ.get("NOMAD_REGION")):
            return str(source.nomad.get("/v1/agent/members")["ServerRegion"])
        if named not in (known := source.nomad.get("/v1/regions")):
            raise SettingsError(f"NOMAD_REGION: found {named!r}, {near_miss(named, known)}")
        return named


def connected_run(name: str) -> Run | None:
    """Return the run to replace: that of an earlier `connect` with this name."""
    return next((run for run, facts in Run.described() if run.name == name and is_connected(facts)), None)


def _undo_faults(run: Run) -> None:
    """Undo what killed tests have left before the name may stand for another cluster. Raises FaultError."""
    record = run.description()
    with attach_target(record["target"]) as target, closing(Cluster.from_description(record, target=target)) as cluster:
        faults = recover(cluster)
    for fault in faults:
        logger.warning("%s: %s", run, fault)
    if any(fault.state == "left" for fault in faults):
        raise FaultError(
            f"{run} has faults that cannot be undone; `nomad-testkit down --force {run.name}` forgets them"
        )


def _with_consul(connection: Connection) -> Connection:
    """Add the Consul in CONSUL_HTTP_ADDR, or else this machine's agent beside Nomad's.

    Nothing is added if no such agent answers, or hides its members. Raise AgentApiError if the user has named it.
    """
    url, named = address_of("consul"), bool(os.environ.get(ADDRESS["consul"], "").strip())
    if not named and not is_local(connection.nomad_url):
        return connection
    with suppress(*([] if named else [AgentApiError])):
        with_consul = _with_access(replace(connection, consul_url=url), "consul")
        with closing(ConnectedSource(with_consul)) as source:
            source.consul_members()
        return with_consul
    return connection
