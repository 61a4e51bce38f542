"""Get the certificates and tokens that the agents of a configuration require, and store them with the run."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.agents.api_protection import Tls, has_acls, settings_of, tls_of
from nomad_testkit.agents.configuration import read_files
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.secrets import CONSUL_MANAGEMENT, NOMAD_MANAGEMENT, RunSecrets
from nomad_testkit.cluster.state import ask_within
from nomad_testkit.errors import HostError
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.base import Waiting
from nomad_testkit.provision.terraform.applied import Applied
from nomad_testkit.provision.terraform.hosts.certificates import store_certificates
from nomad_testkit.provision.terraform.hosts.credential_sources import OPTION, NotThere, Sources, tokens_in
from nomad_testkit.provision.terraform.hosts.tokens import NAMED_SECONDS, TokenSearch
from nomad_testkit.wait import Broken, Deadline, Ok, Pending

_LOOK_SECONDS = 60.0
_Configured = Mapping[Host, Mapping[str, str]]
"""The settings of one agent on each host."""


def await_credentials(cluster: Cluster, applied: Applied, readiness: Waiting, context: Context) -> None:
    """Give a cluster of Terraform the credentials for its agents, whose hosts have been surveyed.

    Raise BrokenError, WaitTimeout or DeployError, with the setting to use, if one cannot be found, and SettingsError if
    the settings name a wrong source.
    """
    secrets, settings = cluster.secrets, context.settings
    assert secrets is not None
    sources = Sources(cluster, applied.state, settings)
    files, _ = ask_within(_LOOK_SECONDS, {host.instance_id: partial(_files, host) for host in cluster.hosts})
    # Consul first: Nomad may need it for its election, and Nomad's token may be in its key/value store.
    for agent in sorted(cluster.agents):
        servers = cluster.consul_servers if agent == "consul" else cluster.nomad_servers
        configured = {
            host: settings_of(host.known_agents[agent], files.get(host.instance_id, {}))
            for host in dict.fromkeys((*servers, *cluster.hosts))
            if agent in host.known_agents
        }
        product = agent.capitalize()
        if https := _with_tls(agent, configured, is_named=f"{agent}_ca" in settings.credential):
            patience = readiness.deadline.child(NAMED_SECONDS)
            probe = partial(_certificates, agent, https, sources, secrets, patience)
            context.progress(f"{product} requires TLS: {readiness.phase(f'{product} certificates', probe)}")
            _adopt(cluster)
        of_servers = {host: values for host, values in configured.items() if host in servers}
        # Without any settings, the files could not be read.
        if any(has_acls(host.known_agents[agent], values) or not values for host, values in of_servers.items()):
            search = TokenSearch(agent, sources, _configured_tokens(of_servers), readiness.deadline)
            token = readiness.phase(f"{product} token", search)
            if token.value:
                secrets.add(CONSUL_MANAGEMENT if agent == "consul" else NOMAD_MANAGEMENT, token.value)
                less = f"; it is no management token, so checks may fail: name one with {OPTION} {agent}_token=..."
                context.progress(f"{product} has ACLs: token from {token.source}{'' if token.manages else less}")
                _adopt(cluster)
        elif f"{agent}_token" in settings.credential:
            context.progress(f"no effect: {agent}_token, since {product}'s servers have no ACLs")


def _files(host: Host) -> dict[str, str]:
    return read_files(host.ssh, [path for agent in host.known_agents.values() for path in agent.config_paths])


def _with_tls(agent: AgentName, configured: _Configured, *, is_named: bool) -> dict[Host, Tls]:
    """Return the hosts whose agent answers only over HTTPS; if its files cannot be read, a named CA says so."""
    found = {
        host: tls_of(host.known_agents[agent], values) if values else Tls() if is_named else None
        for host, values in configured.items()
    }
    return {host: tls for host, tls in found.items() if tls}


def _certificates(
    agent: AgentName, hosts: Mapping[Host, Tls], sources: Sources, secrets: RunSecrets, patience: Deadline
) -> Ok[str] | Pending | Broken:
    try:
        return Ok(store_certificates(agent, hosts, sources, secrets))
    except HostError as error:
        return Pending(str(error))
    except NotThere as error:
        return Broken(str(error)) if patience.passed else Pending(str(error))


def _configured_tokens(servers: _Configured) -> list[tuple[str, str]]:
    """List the tokens in the servers' own configuration, such as Consul's ``initial_management``."""
    return [
        (f"the setting {name} of the servers", token)
        for values in servers.values()
        for name, value in values.items()
        if name.startswith("acl.tokens.") or name == "acl_master_token"
        for token in tokens_in(value)
    ]


def _adopt(cluster: Cluster) -> None:
    for host in cluster.hosts:
        host.adopt_secrets()
