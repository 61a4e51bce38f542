"""The one table of what a name says about the role of some hosts. It is needed only until the hosts run."""

import re
from collections.abc import Collection

from nomad_testkit.baseline.partners import could_be_called

SERVERS, CLIENTS, CONSUL, OTHER = "nomad_servers", "nomad_clients", "consul_servers", "other"

SERVER, CLIENT, BASTION, GATEWAY, VAULT, DATABASE = "server", "client", "bastion", "gateway", "vault", "database"
_WORDS = {
    SERVER: "server servers master masters leader leaders manager managers control",
    CLIENT: "client clients worker workers",
    BASTION: "bastion bastions jump jumphost jumphosts jumpbox jumpserver jumpservers",
    GATEWAY: "nat vpn",
    VAULT: "vault",
    DATABASE: "db database",
}
"""The words for each kind of host."""


def words_for(*kinds: str) -> frozenset[str]:
    """Return the words for some kinds of hosts."""
    return frozenset(word for kind in kinds for word in _WORDS[kind].split())


def words_in(text: str) -> set[str]:
    """Split a name or an address into words."""
    return set(re.findall(r"[a-z]+", re.sub(r"(?<=[a-z])(?=[A-Z])", " ", text).lower()))


def kinds_in(text: str) -> set[str]:
    """Return the kinds of hosts that a name or an address mentions.

    >>> sorted(kinds_in("module.vault.aws_instance.masterNodes"))
    ['server', 'vault']
    """
    words = words_in(text)
    return {kind for kind in _WORDS if words & words_for(kind)}


def role_in(text: str) -> str:
    """Return the role that a name or an address shows; empty if it shows none, or two."""
    words, kinds = words_in(text), kinds_in(text)
    if CLIENT in kinds:
        return "" if SERVER in kinds else CLIENTS
    if "consul" in words and "nomad" not in words:
        return CONSUL
    if kinds - {SERVER} and not {"nomad", "vault"} <= words:
        return OTHER
    return SERVERS if SERVER in kinds else ""


def is_bastion(text: str) -> bool:
    """Return whether a name says that some hosts only give access to others."""
    return BASTION in kinds_in(text)


def has_no_agent(text: str) -> bool:
    """Return whether a name says that some hosts need no image with agents. Names of images often run together."""
    return GATEWAY in kinds_in(text) or any(word in text.lower() for word in words_for(BASTION))


def named_by_setting(addresses: Collection[str], names: Collection[str]) -> set[str]:
    """Return the addresses that nomad_other_hosts names, which overrides the table. A name has to fit only one."""
    fitting = [{address for address in addresses if could_be_called(address, name)} for name in names]
    return {address for some in fitting if len(some) == 1 for address in some}
