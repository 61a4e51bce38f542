"""The words in names that tell a role."""

import re
from collections.abc import Collection

from nomad_testkit.provision.terraform.config.roles import BASTION, CLIENT, GATEWAY, SERVER, VAULT, kinds_in, words_for

ROLES = frozenset({SERVER, CLIENT})
AGENTS = frozenset({"nomad", "consul"})
_KNOWN = re.compile(r"(nomad|consul|server|client|worker)(?:s(?![a-z]))?")
_IMPLIED = frozenset({"nomad", "ami", "image", "node"})
"""A build may have these in its name although its place does not."""
_OTHERS = words_for(BASTION, GATEWAY, VAULT) | {"consul"}
"""A vault_server need not boot the AMI that is called server."""


def words_of(text: str) -> frozenset[str]:
    """Return the words of a name, and those for the roles that they mean.

    >>> sorted(words_of('module.nomadservers["gpuWorkers"]'))
    ['client', 'gpu', 'module', 'nomad', 'server']
    """
    apart = _KNOWN.sub(r" \1 ", re.sub(r"(?<=[a-z])(?=[A-Z])", " ", text).lower())
    words = frozenset(re.findall(r"[a-z]+|[0-9]+", apart))
    return words - {"worker"} | (kinds_in(apart) & ROLES)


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
