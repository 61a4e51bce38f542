"""The words in names that tell a role."""

from __future__ import annotations

import re
from collections.abc import Collection

ROLES = frozenset({"server", "client"})
AGENTS = frozenset({"nomad", "consul"})
_KNOWN = re.compile(r"(nomad|consul|server|client|worker)(?:s(?![a-z]))?")
_IMPLIED = frozenset({"nomad", "ami", "image", "node"})
"""A build may have these in its name although its place does not."""
_OTHERS = frozenset({"consul", "vault", "bastion", "jump", "nat", "vpn"})
"""A vault_server need not boot the AMI that is called server."""


def words_of(text: str) -> frozenset[str]:
    """Return the words of a name; a worker is a client.

    >>> sorted(words_of('module.nomadservers["gpuWorkers"]'))
    ['client', 'gpu', 'module', 'nomad', 'server']
    """
    apart = _KNOWN.sub(r" \1 ", re.sub(r"(?<=[a-z])(?=[A-Z])", " ", text).lower())
    return frozenset(re.findall(r"[a-z]+|[0-9]+", apart.replace(" worker ", " client ")))


def named_in(text: str, names: Collection[str]) -> list[str]:
    """List the names that a text mentions, except those that are only a part of another one in it.

    >>> named_in("var.consul_server_ami", ["consul-server", "nomad-server", "nomad-client"])
    ['consul-server']
    """
    present, shared = words_of(text), {}
    others = frozenset() if "nomad" in present else present & _OTHERS
    for name in names:
        own = words_of(name)
        if own and (own - _IMPLIED or own) <= present and (not others or others & own):
            shared[name] = own & present
    return [name for name, words in shared.items() if not any(words < other for other in shared.values())]
