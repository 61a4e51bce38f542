"""Parts of nftables rules."""

from collections.abc import Iterable


def identifier(name: str) -> str:
    """Return the id of a resource as nftables allows it.

    >>> identifier("sg-0a1b")
    'sg_0a1b'
    """
    return name.replace("-", "_")


def address_set(name: str, addresses: Iterable[str]) -> str:
    """Return a named set of addresses.

    >>> address_set("sg-1", ["172.31.0.5", "172.31.0.4"])
    'set sg_1 { type ipv4_addr; elements = { 172.31.0.4, 172.31.0.5 }; }'
    """
    return f"set {identifier(name)} {{ type ipv4_addr; elements = {{ {', '.join(sorted(addresses))} }}; }}"


def chain(name: str, lines: Iterable[str]) -> str:
    """Return a chain with these lines."""
    return "\n".join([f"chain {name} {{", *(f"    {line}" for line in lines), "}"])
