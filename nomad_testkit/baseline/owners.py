"""How a record names a value that the cloud has chosen: by its kind, and by the resource that has it."""

import re
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import NamedTuple

NAME = "name"
"""The kind of a value that only the state reveals as chosen, such as the id of a hosted zone."""
ADDRESS, NETWORK = "address", "network"
PRIVATE, IPV6 = "private ", "IPv6 "
"""Begin the kind of an address or a network that is not in the public IPv4 space."""
OWNED = re.compile(r"<(?P<kind>[\w ]+?) of (?P<owner>[^<>]+)>")


class OwnedBlock(NamedTuple):
    """A block of addresses within a chosen address or network."""

    name: str
    part: IPv4Network | IPv6Network
    """Counted from the beginning of the network."""

    @classmethod
    def parse(cls, text: str) -> OwnedBlock | None:
        """Return None for any other text.

        >>> OwnedBlock.parse("<IPv6 network of aws_vpc.a>+0:0:0:1::/64")
        OwnedBlock(name='<IPv6 network of aws_vpc.a>', part=IPv6Network('0:0:0:1::/64'))
        """
        found = re.fullmatch(r"(<[^<>]+>)(?:\+([0-9a-f:.]+))?/(\d+)", text)
        if found is None:
            return None
        offset = found[2] or ("::" if IPV6 in found[1] else "0.0.0.0")  # noqa: S104 - nothing listens here
        return cls(found[1], ip_network(f"{offset}/{found[3]}", strict=False))


def owned(kind: str, owner: str) -> str:
    """Return the name of a value.

    >>> owned("id", 'aws_kms_key.data["a:*"]')
    '<id of aws_kms_key.data[a__]>'
    """
    return f"<{kind} of {owner_name(owner)}>"


def owner_name(address: str) -> str:
    """Return the address of a resource without the characters that mean something in JSON, a policy or a name."""
    return re.sub(r"[^\w.\[\]-]", "_", address.replace('"', ""), flags=re.ASCII)


def type_of_owner(owner: str) -> str:
    """Return the type of a resource. One of another root module has only its type for a name."""
    steps = re.sub(r"\[.*?\]", "", owner).split(".")
    return steps[-2] if len(steps) > 1 else owner


def without_owners(text: str) -> str:
    """Reduce each name to the word that release 0.7 had for such a value.

    >>> without_owners("key/<id of aws_kms_key.a> from <private address of aws_instance.b>/32")
    'key/<id> from <this run>'
    """
    text = OWNED.sub(lambda found: f"<{found['kind'].rpartition(' ')[2]}>", text)
    return text.replace(f"<{ADDRESS}>/32", "<this run>")
