"""What an agent's configuration says of its role, and of how it protects its API with ACLs and TLS."""

from collections.abc import Mapping
from dataclasses import dataclass

from nomad_testkit.agents.agent import Agent
from nomad_testkit.agents.configuration import assignments

_TRUE = ("true", "1", "t")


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


def configured_roles(agent: Agent, files: Mapping[str, str]) -> set[str]:
    """Return which of ``consul_servers``, ``nomad_servers`` and ``nomad_clients`` an agent is configured as.

    >>> files = {"/c/a.hcl": "server { enabled = true }", "/c/b.json": '{"client": {"enabled": false}}'}
    >>> configured_roles(Agent("nomad", config_paths=("/c",)), files)
    {'nomad_servers'}
    """
    values = [(path, value == "true") for path, value in assignments(agent, files) if value in ("true", "false")]
    flags = dict(word.lstrip("-").partition("=")[::2] for word in agent.arguments if word.startswith("-"))
    given = {name for name, value in flags.items() if value.lower() in ("", *_TRUE)}
    is_dev = any(name == "dev" or name.startswith("dev-") for name in given)
    if agent.name == "consul":  # the last value wins
        is_server = "server" in given or ("server" not in flags and dict(values).get("server", is_dev))
        return {"consul_servers"} if is_server else set()
    # Nomad merges its files so that true wins.
    return {
        f"nomad_{kind}s"
        for kind in ("server", "client")
        if is_dev or kind in given or (f"{kind}.enabled", True) in values
    }
