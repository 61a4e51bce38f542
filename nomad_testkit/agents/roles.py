"""The roles of a host's agents, from their configuration: the APIs may need a token, or not answer yet."""

from __future__ import annotations

from collections.abc import Mapping

from nomad_testkit.agents.agent import Agent
from nomad_testkit.agents.configuration import assignments

_TRUE = ("true", "1", "t")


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
