"""What Consul allows a request without a token. The agent's own authorizer decides; nothing is written."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import batched
from typing import Any

from nomad_testkit.agents.configuration import values_in
from nomad_testkit.errors import AgentApiError
lazy from nomad_testkit.agents.clients.consul import ConsulClient

ANONYMOUS_ID = "00000000-0000-0000-0000-000000000002"
_ANONYMOUS_SECRET = "anonymous"  # noqa: S105 (the same in every cluster)
_GLOBAL = ("acl", "operator", "keyring", "mesh", "peering")
_NAMED = ("key", "service", "node", "agent", "event", "query", "session")
_BATCH = 64
"""Consul's limit for one request."""


@dataclass(frozen=True, slots=True)
class Tokenless:
    """The rights of such a request to one agent."""

    by_default: Sequence[tuple[str, str]]
    """The resources that the agent's default token may write, each with a name or a prefix; empty for all."""
    by_anonymous: Sequence[tuple[str, str]]
    """Those of the anonymous token. A default token takes its place, but anybody may send its secret."""
    services: Sequence[str]
    """The services that it sees, as DNS does."""


def ask_tokenless(local: ConsulClient, privileged: ConsulClient) -> Tokenless:
    """Ask an agent by a client without a token; `privileged` may read policies. Raises AgentApiError."""
    accessor = ANONYMOUS_ID
    with suppress(AgentApiError):  # some versions do not show the anonymous token to itself
        accessor = local.get("/v1/acl/token/self")["AccessorID"]
    by_default = _writes(local, privileged, accessor, None) if accessor != ANONYMOUS_ID else []
    by_anonymous = _writes(local, privileged, ANONYMOUS_ID, _ANONYMOUS_SECRET)
    return Tokenless(by_default, by_anonymous, list(local.get("/v1/catalog/services", stale="")))


def _writes(local: ConsulClient, privileged: ConsulClient, accessor: str, token: str | None) -> list[tuple[str, str]]:
    asked = [(resource, "") for resource in (*_GLOBAL, *_NAMED)]
    with suppress(AgentApiError):  # the policies only suggest which names to ask about
        asked += written(privileged.get(f"/v1/acl/token/{accessor}", expanded="true"))
    asked = list(dict.fromkeys(asked))
    return [one for batch in batched(asked, _BATCH, strict=False) for one in local.writable(batch, token=token)]


def written(token: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the resources and names for which the policies and identities of an expanded token have a write rule.

    >>> list(written({"ExpandedPolicies": [{"Rules": 'acl = "write" key_prefix "a.b/" { policy = "write" }'}]}))
    [('acl', ''), ('key', 'a.b/')]
    """
    for policy in token.get("ExpandedPolicies") or ():
        for path, value in values_in(policy.get("Rules") or ""):
            kind, _, name = path.removesuffix(".policy").partition(".")
            if value == "write" and (resource := kind.removesuffix("_prefix")) in (*_GLOBAL, *_NAMED):
                yield resource, name
    for holder in (token, *(token.get("ExpandedRoles") or ())):
        yield from (("service", one["ServiceName"]) for one in holder.get("ServiceIdentities") or ())
        yield from (("node", one["NodeName"]) for one in holder.get("NodeIdentities") or ())
