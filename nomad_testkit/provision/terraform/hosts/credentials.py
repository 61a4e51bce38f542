"""Get the certificates and tokens that the agents of a configuration require, and store them with the run."""

import json
import re
import shlex
from base64 import b64decode
from collections.abc import Mapping
from contextlib import suppress
from functools import partial

lazy from cryptography import x509

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.agents.api_protection import Tls, has_acls, settings_of, tls_of
from nomad_testkit.agents.configuration import read_files
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.secrets import CONSUL_MANAGEMENT, NOMAD_MANAGEMENT, SERVER_NAMES, RunSecrets, tls_files
from nomad_testkit.cluster.state import ask_within
from nomad_testkit.errors import DeployError, HostError
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.base import Waiting
from nomad_testkit.provision.terraform.hosts.credential_sources import OPTION, NotThere, Sources, tokens_in
from nomad_testkit.provision.terraform.hosts.tokens import BOOTSTRAP_OPTION, NAMED_SECONDS, TokenSearch
from nomad_testkit.provision.terraform.state import Applied
from nomad_testkit.redaction.formats import KEY_LABEL
from nomad_testkit.wait import Broken, Deadline, Ok, Pending

_LOOK_SECONDS = 60.0
_Configured = Mapping[Host, Mapping[str, str]]
"""The settings of one agent on each host."""
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.DOTALL)
_KEY = re.compile(f"-----BEGIN {KEY_LABEL}-----.+?-----END {KEY_LABEL}-----", re.DOTALL)
_OF_ROLE = re.compile(r"(server|client)\..+\.(nomad|consul)")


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
                if token.source == BOOTSTRAP_OPTION:
                    secrets.note_bootstrap(agent)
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


def store_certificates(agent: AgentName, hosts: Mapping[Host, Tls], sources: Sources, secrets: RunSecrets) -> str:
    """Store what this machine needs for the agents of some hosts, the servers first, and say where it came from.

    A private key leaves its host only if the agents ask for a client certificate. Raise NotThere for a named source
    that has no value yet, HostError, SettingsError, and DeployError if something cannot be found.
    """
    given = sources.settings.credential
    chains = {host: _pem(_CERTIFICATE, _read(host, agent, tls.cert)) for host, tls in hosts.items()}
    server, own = next(iter(hosts.items()))
    ca_file, cert_file, key_file = tls_files(agent)
    if f"{agent}_ca" in given:
        ca, origins = _named(f"{agent}_ca", _CERTIFICATE, sources), [f"CA from {given[f'{agent}_ca']}"]
    else:
        # One host of each group; an agent without a CA has a certificate that is self-signed, or of a public CA.
        groups = {host.instance.group: host for host in hosts}.values()
        found = [_pem(_CERTIFICATE, _read(host, agent, hosts[host].ca)) for host in groups]
        ca = "".join(dict.fromkeys([*found, *(chain for host, chain in chains.items() if not hosts[host].ca)]))
        origins = [f"CA from host:{own.ca or own.cert}"]
    if not ca:
        raise _missing(agent, server, "ca", own.ca)
    files = {ca_file: ca}
    if f"{agent}_cert" in given or f"{agent}_key" in given:
        # One source may have both.
        cert, key = (f"{agent}_{one if f'{agent}_{one}' in given else other}" for one, other in _EITHER)
        files |= {cert_file: _named(cert, _CERTIFICATE, sources), key_file: _named(key, _KEY, sources)}
        origins.append(f"client certificate from {given[cert]}")
    elif any(tls.verifies_clients for tls in hosts.values()):
        files |= {cert_file: chains[server], key_file: _pem(_KEY, _read(server, agent, own.key))}
        if not all(files.values()):
            raise _missing(agent, server, *(("key", own.key) if chains[server] else ("cert", own.cert)))
        origins.append(f"client certificate from host:{own.cert}")
    for name, text in files.items():
        secrets.add(name, text)
    _note_names(agent, {host: server_name(chain) for host, chain in chains.items()}, secrets)
    return ", ".join(origins)


_EITHER = (("cert", "key"), ("key", "cert"))


def server_name(chain: str) -> str:
    """Return a name for which a certificate is valid; its role's is also that of the hosts that are launched later."""
    names: list[str] = []
    with suppress(ValueError, x509.ExtensionNotFound):
        extensions = x509.load_pem_x509_certificate(chain.encode()).extensions
        valid = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        names = [*valid.get_values_for_type(x509.DNSName), *map(str, valid.get_values_for_type(x509.IPAddress))]
    names.sort(key=lambda name: (not _OF_ROLE.fullmatch(name), name not in ("localhost", "127.0.0.1")))
    return next(iter(names), "localhost").replace("*", "agent")


def _note_names(agent: AgentName, names: Mapping[Host, str], secrets: RunSecrets) -> None:
    stored = json.loads(secrets.values.get(SERVER_NAMES, "{}"))
    stored[agent] = {key: name for host, name in names.items() for key in (host.instance.group, host.instance_id)}
    secrets.add(SERVER_NAMES, json.dumps(stored))


def _read(host: Host, agent: AgentName, path: str) -> str:
    """Read a file, or the files of a directory, as an agent sees it; empty if there is none."""
    if not path:
        return ""
    pid = host.known_agents[agent].pid
    quoted = shlex.quote(path)
    return host.run(f"cd /proc/{pid}/cwd; cat -- {quoted} {quoted}/*", sudo=True, check=False).stdout


def _pem(kind: re.Pattern[str], text: str) -> str:
    """Return the blocks of one kind in a text, which may be in base64, as secrets often are."""
    if "-----BEGIN" not in text:
        with suppress(ValueError):
            text = b64decode(text).decode()
    return "".join(f"{block}\n" for block in kind.findall(text))


def _named(name: str, kind: re.Pattern[str], sources: Sources) -> str:
    if found := _pem(kind, sources.named(name)[0]):
        return found
    raise sources.wrong(name, f"it has no {'private key' if kind is _KEY else 'certificate'} in PEM format")


def _missing(agent: AgentName, host: Host, part: str, path: str) -> DeployError:
    what = {"ca": "the CA's certificate", "cert": "a client certificate", "key": "a client certificate's key"}[part]
    found = f"{path} has none, or cannot be read" if path else "its configuration names none"
    return DeployError(
        f"{agent.capitalize()} on {host} requires TLS; expected {what}, but {found}: name its source with "
        f"{OPTION} {agent}_{part}=SOURCE, such as output:NAME or secret:ID"
    )
