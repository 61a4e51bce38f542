"""Find the CA, the client certificate and the server names with which agents answer over HTTPS."""

from __future__ import annotations

import json
import re
import shlex
from base64 import b64decode
from collections.abc import Mapping
from contextlib import suppress

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.agents.api_protection import Tls
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.secrets import SERVER_NAMES, RunSecrets, tls_files
from nomad_testkit.errors import DeployError
from nomad_testkit.provision.terraform.hosts.credential_sources import OPTION, Sources
from nomad_testkit.redaction.formats import KEY_LABEL

_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.DOTALL)
_KEY = re.compile(f"-----BEGIN {KEY_LABEL}-----.+?-----END {KEY_LABEL}-----", re.DOTALL)
_OF_ROLE = re.compile(r"(server|client)\..+\.(nomad|consul)")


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
    from cryptography import x509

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
