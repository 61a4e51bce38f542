"""How an agent protects its API, by its configuration: with ACLs, and with TLS."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from nomad_testkit.agents.agent import Agent
from nomad_testkit.agents.configuration import option_values, own_texts

_TOKEN = re.compile(
    r'/\*.*?\*/|(?:#|//)[^\n]*|(<<-?(?P<end>\w+)\n.*?\n\s*(?P=end)\b)|"(?P<quoted>(?:[^"\\\n]|\\.)*)"'
    r"|(?P<word>[\w.-]+)|(?P<sign>[]{}=:])",
    re.DOTALL,
)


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


def assignments(agent: Agent, files: Mapping[str, str]) -> list[tuple[str, str]]:
    """List the paths and values of `settings_of` in the agent's order, also those that a later file replaces."""
    texts = (*own_texts(agent, files), *option_values(agent.arguments, "hcl"))
    return [pair for text in texts for pair in _values(text)]


def _values(text: str) -> Iterator[tuple[str, str]]:
    path: list[str] = []
    name, assigns = "", False
    for found in _TOKEN.finditer(text):
        word, sign = found["word"] or found["quoted"], found["sign"]
        if sign in ("=", ":"):
            assigns = True
        elif sign == "]":  # of an empty list, if a value is still due
            name, assigns = "", False
        elif sign:
            path, name, assigns = [*path, name] if sign == "{" else path[:-1], "", False
        elif word is not None or found["end"]:
            if assigns:
                yield ".".join(filter(None, (*path, name))), word or ""
            name, assigns = "" if assigns else word or "", False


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
