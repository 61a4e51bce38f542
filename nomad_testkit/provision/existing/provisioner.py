"""The machines of an existing cluster, found through the variables that `nomad` and `consul` read."""

import os
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import replace

from nomad_testkit.agents.agent import AGENTS, AgentName
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.errors import AgentApiError, FaultError, SettingsError, TestkitError, near_miss
from nomad_testkit.events import Progress
from nomad_testkit.examples.example import Example
from nomad_testkit.examples.roles import Roles
from nomad_testkit.faults.recovery import has_faults, recover
from nomad_testkit.provision.base import Machines, Provisioner, Request
from nomad_testkit.provision.existing.left_jobs import left_jobs
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.connected.connection import Connection
from nomad_testkit.targets.connected.credentials import fingerprint
from nomad_testkit.targets.connected.environment import ADDRESS, address_of, is_local, options_of, proxy_of
from nomad_testkit.targets.connected.listing import own_names
from nomad_testkit.targets.connected.members import ROLES, sizes
from nomad_testkit.targets.connected.source import ConnectedSource
from nomad_testkit.targets.source import is_connected


class Existing(Provisioner):
    """Its agents list the machines, and none is ever destroyed."""

    @classmethod
    def accepts(cls, example: Example) -> bool:
        """Return False: it deploys nothing."""
        return False

    @classmethod
    def owns(cls, run: Run) -> bool:
        """Return whether `connect` has recorded the run."""
        with suppress(TestkitError):
            return is_connected(run.description())
        return False

    def create(self, request: Request) -> Machines:
        """Find the machines; there should be as many as the settings say, by default as many as there are."""
        source, settings = self.source, request.settings
        assert isinstance(source, ConnectedSource)
        consul = tuple(ROLES["consul_servers"]) if source.connection.consul_url else ()
        roles = Roles(consul, tuple(ROLES["nomad_servers"]), tuple(ROLES["nomad_clients"]))
        return Machines(roles, sizes(source.look_once().values(), servers=settings.servers, clients=settings.clients))

    def destroy(self, progress: Progress) -> list[str]:
        """Undo the faults that killed tests have left, and report their jobs. Raise FaultError if a fault remains."""
        record = self.run.description()
        # The cluster may be gone, or the token.
        with suppress(TestkitError), closing(Cluster.from_description(record, target=self.source)) as cluster:
            for line in (*map(str, recover(cluster)), *left_jobs(cluster)):
                progress(line)
        if has_faults(self.run.run_id):  # their journal would be forgotten with the run
            raise FaultError(
                f"{self.run} has faults that could not be undone; try again, or add --force to forget them"
            )
        return []


@contextmanager
def open_connection(
    name: str, unsized: Sequence[str], *, ssh_config: str | None, allow_faults: bool
) -> Iterator[ConnectedSource]:
    """Yield the cluster at NOMAD_ADDR; `unsized` are the roles whose number of hosts the user has not given.

    Raise AgentApiError if an agent does not answer or refuses the token, and SettingsError for an unknown region.
    """
    connection = Connection(
        name,
        address_of("nomad"),
        consul_url=None,
        region="",
        namespace=os.environ.get("NOMAD_NAMESPACE", "").strip(),
        ssh_config=ssh_config,
        allows_faults=allow_faults,
        fingerprints=(),
        unsized=["consul_servers", *unsized],
    )
    connection = _with_access(connection, "nomad")
    connection = _with_consul(replace(connection, region=_region(connection)))
    with closing(ConnectedSource(connection)) as source:
        members = source.look()
        own = own_names(source, members.values())
        others: dict[str, list[str]] = {
            agent: [source.own_url(member, agent) for member in members.values() if agent in member.rpc]
            for agent in AGENTS
            if f"{agent} server" in own
        }
        source.connection = replace(source.connection, own=own, others=others)
        yield source


def _with_access(connection: Connection, agent: AgentName) -> Connection:
    """Add the proxy and the credentials with which an agent's address is used."""
    url, options = str(connection.url(agent)), options_of(agent)
    if options.login:
        connection = _with_credential(connection, ":".join(options.login))
    ways = [connection]
    if proxy_of(url):
        ways.insert(0, replace(connection, proxied=[*connection.proxied, agent]))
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
