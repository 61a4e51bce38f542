"""Tell a cluster from another one at the same address, from what its agents show without a token.

An identity has three kinds of marks:

- ``keys``: the ids of Nomad's public keys (since 1.7), or the trust domain of Consul's CA. They are in the Raft state,
  so they outlast the replacement of all servers.
- ``servers``: the node ids of the servers. They outlast a key rotation, but with ACLs only a token may list them.
- ``addresses``: those of the servers. Two networks may have the same, so they count only if there are no keys.

This guards against mistakes, such as a reused tunnel. Only TLS guards against an impostor.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import cache
from typing import Any

from nomad_testkit.agents.agent import AgentName

Identity = Mapping[str, Sequence[str]]
Get = Callable[[str], Any]
"""Reads a path of an agent's API; returns None if the agent refuses, or has no such path."""


def _nomad_keys(get: Get, region: str) -> list[str]:
    # Nomad 1.6 has no public keys; without ACLs it lists its root keys, which have the same ids.
    if public := get("/.well-known/jwks.json"):
        return [key["kid"] for key in public["keys"]]
    return [key["KeyID"] for key in get("/v1/operator/keyring/keys")]


def _nomad_servers(get: Get, region: str) -> list[str]:
    tags = [member["Tags"] for member in get("/v1/agent/members")["Members"]]
    return [server["id"] for server in tags if server["region"] == region]


def _nomad_gossip(get: Get, region: str) -> list[str]:
    return [member["Addr"] for member in get("/v1/agent/members")["Members"]]


def _consul_keys(get: Get, region: str) -> list[str]:
    return [get("/v1/connect/ca/roots")["TrustDomain"]]


def _consul_servers(get: Get, region: str) -> list[str]:
    return [member["Tags"]["id"] for member in get("/v1/agent/members") if member["Tags"]["role"] == "consul"]


def _addresses(get: Get, region: str) -> list[str]:
    return [peer.rpartition(":")[0].strip("[]") for peer in get("/v1/status/peers")]


_READERS: Mapping[AgentName, Mapping[str, Callable[[Get, str], list[str]]]] = {
    "nomad": {"keys": _nomad_keys, "servers": _nomad_servers, "addresses": _addresses, "gossip": _nomad_gossip},
    "consul": {"keys": _consul_keys, "servers": _consul_servers, "addresses": _addresses},
}


def marks(agent: AgentName, kind: str, get: Get, region: str) -> list[str]:
    """Read the marks of one kind; empty if the agent does not show them, or is no agent."""
    try:
        return sorted({mark for mark in _READERS[agent][kind](get, region) if mark and isinstance(mark, str)})
    except TypeError, LookupError, AttributeError:
        return []


def identify(
    recorded: Identity, agent: AgentName, region: str, *, anonymous: Get, authorized: Get
) -> dict[str, list[str]]:
    """Read the identity of the cluster at an address that is known to be right."""
    gets = {"keys": anonymous, "servers": authorized, "addresses": anonymous}
    if agent == "consul" and recorded.get("servers") and not recorded.get("keys"):
        del gets["keys"]  # without Connect, Consul logs an error for each such request
    return {kind: found for kind, get in gets.items() if (found := marks(agent, kind, get, region))}


def difference(recorded: Identity, agent: AgentName, region: str, *, anonymous: Get, authorized: Get) -> str:
    """Describe what is at an address if it is not the recorded cluster; empty if it is.

    `authorized` is used only if the address has a recorded server, and nothing else tells.
    """
    read = cache(lambda kind, get: marks(agent, kind, get, region))

    def found(kind: str, get: Get = anonymous) -> list[str]:
        return read(kind, get)

    def matches(kind: str, get: Get = anonymous) -> bool | None:
        """Return None if either side has no marks of this kind."""
        return not set(recorded[kind]).isdisjoint(found(kind, get)) if recorded.get(kind) and found(kind, get) else None

    if matches("keys") or matches("servers"):
        return ""
    # Release 0.3 recorded the gossip addresses of Nomad's servers, which may differ from those of Raft.
    addresses = set(recorded.get("addresses", ()))
    if addresses and not matches("addresses") and addresses.isdisjoint(found("gossip")):
        return f"a cluster with the servers {', '.join(found('addresses'))}" if found("addresses") else "no such agent"
    if matches("keys") is False or matches("servers") is False or matches("servers", authorized) is False:
        return "a cluster that shows none of its keys and server ids"
    return ""
