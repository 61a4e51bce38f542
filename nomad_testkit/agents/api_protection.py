"""How an agent protects its API, by its configuration: with ACLs, and with TLS."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from nomad_testkit.agents.agent import Agent
from nomad_testkit.agents.configuration import assignments


@dataclass(frozen=True, slots=True)
class Tls:
    """The files on a host with which an agent serves HTTPS; a relative path starts at its working directory."""

    ca: str = ""
    """A file or a directory."""
    cert: str = ""
    key: str = ""
    verifies_clients: bool = False


def settings_of(agent: Agent, files: Mapping[str, str]) -> dict[str, str]:
    """Return the values in an agent's files, in HCL 1 or JSON, by their dotted paths; they may be secrets.

    >>> settings_of(Agent("nomad", config_paths=("/c",)), {"/c/a.hcl": 'a = [] tls { http = true } region = "eu"'})
    {'tls.http': 'true', 'region': 'eu'}
    """
    return dict(assignments(agent, files))


def has_acls(agent: Agent, settings: Mapping[str, str]) -> bool:
    """Return whether an agent has ACLs enabled."""
    return settings.get("acl.enabled") == "true" or any(word.lstrip("-") == "acl-enabled" for word in agent.arguments)


def tls_of(agent: Agent, settings: Mapping[str, str]) -> Tls | None:
    """Return an agent's TLS settings; None if its API also answers plain HTTP."""
    if agent.name == "nomad":
        ca, cert, key = (settings.get(f"tls.{name}_file", "") for name in ("ca", "cert", "key"))
        verifies = settings.get("tls.verify_https_client") == "true"
        return Tls(ca, cert, key, verifies) if settings.get("tls.http") == "true" else None
    if agent.http_port or not agent.https_port:
        return None

    def value(name: str) -> str:
        # The names without a block are those before Consul 1.12.
        return next(filter(None, (settings.get(block + name) for block in ("tls.https.", "tls.defaults.", ""))), "")

    verifies = "true" in (value("verify_incoming"), settings.get("verify_incoming_https"))
    return Tls(value("ca_file") or value("ca_path"), value("cert_file"), value("key_file"), verifies)
