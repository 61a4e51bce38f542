"""The ids, names and addresses that the cloud has chosen in one deployment, and the resource that has each."""

import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from typing import Any

from nomad_testkit.baseline.owners import ADDRESS, IPV6, NAME, NETWORK, PRIVATE, owned
from nomad_testkit.baseline.wording import EC2_ID, OTHER_AWS_ID, UUID
from nomad_testkit.provision.terraform.planned import strings_in

_SUFFIX = r"\d{18}[0-9a-f]{8}(?![A-Za-z0-9])"
"""What the provider appends to a prefix."""
PART = re.compile(
    rf"""(?x)
      (?P<time> {_SUFFIX} | \d{{4}}-\d\d-\d\dT\d\d:\d\d[\d:.]*Z? )
    | (?P<id> {UUID} | {OTHER_AWS_ID} | {EC2_ID} )
    | (?P<address> \b\d{{1,3}}(\.\d{{1,3}}){{3}}\b | \b[0-9a-f]{{4}}(:[0-9a-f]{{0,4}}){{2,7}} )
    | (?P<name> ns-\d+\.awsdns-\d+\.[a-z.]*[a-z] | ((?!{_SUFFIX})[A-Za-z0-9])+ )
    """
)
"""Splits a value into the parts that a policy, a rule or a script may use alone. The groups are their kinds."""
_OWN = ("id", "arn", "name", "bucket")
"""The attributes that describe the resource itself. The others may repeat what another resource has."""
_ADDRESSES = re.compile(r"(\w+_)?(ip|ips|ip_address|ipv6_addresses)")
_NETWORKS = ("cidr_block", "ipv6_cidr_block", "cidr")
_ACCOUNT = re.compile(r"\d{12}")
_SHORTEST_ID, _SHORTEST_NAME, _SHORTEST_WITHOUT_DIGITS = 6, 8, 16


class Chosen:
    """Names what the cloud has chosen. The first resource that is added with a value is its owner."""

    def __init__(self) -> None:
        self._names: dict[str, str] = {}
        self._networks: dict[IPv4Network | IPv6Network, str] = {}

    def add_own(self, owner: str, computed: Mapping[str, Any], given: Collection[str], prefix: str) -> None:
        """Add a resource's id and name; `given` are the parts that its inputs have, and `prefix` begins its name."""
        kept = re.split(r"[^A-Za-z0-9]", prefix)[-1]
        for text in strings_in([computed.get(name) for name in _OWN]):
            for kind, part in _parts(text, given):
                if kind != NAME:
                    self._names.setdefault(part, owned(kind, owner))
                elif _ends_id(part, computed) or _looks_chosen(part):
                    start = kept if part.startswith(kept) else ""
                    self._names.setdefault(part, start + owned(kind, owner))

    def add_rest(self, owner: str, computed: Mapping[str, Any], given: Collection[str]) -> None:
        """Add a resource's other values. An id among them is that of something else, such as a default VPC."""
        for attribute, value in computed.items():
            for text in strings_in(value):
                if attribute in _NETWORKS:
                    self._add_network(owner, text)
                elif _ADDRESSES.fullmatch(attribute) and text not in given:
                    self._names.setdefault(text, owned(_space(text, "public" in attribute) + ADDRESS, owner))
                elif not text.lstrip().startswith("{"):  # a document only repeats what others have
                    names = [part for kind, part in _parts(text, given) if kind == NAME and _looks_chosen(part)]
                    for part in names:
                        self._names.setdefault(part, owned(NAME, owner))

    def has(self, part: str) -> bool:
        """Return whether the cloud has chosen a part."""
        return part in self._names

    def name_of(self, part: re.Match[str]) -> str | None:
        """Return the name of a match of PART; None if the cloud has not chosen it."""
        if part[0] in self._names or part.lastgroup != ADDRESS:
            return self._names.get(part[0])
        with suppress(ValueError):
            address = ip_address(part[0])
            for network, name in self._networks.items():
                if address in network:
                    offset = int(address) - int(network[0])
                    return f"{name}+{type(address)(offset)}" if offset else name
        return None

    def _add_network(self, owner: str, text: str) -> None:
        with suppress(ValueError):
            self._networks.setdefault(ip_network(text), owned(_space(text, is_public=False) + NETWORK, owner))


def parts_in(text: str) -> set[str]:
    """Return all parts of a text."""
    return {found[0] for found in PART.finditer(text)}


def _parts(text: str, given: Collection[str]) -> Iterator[tuple[str, str]]:
    for found in PART.finditer(text):
        if found[0] not in given and found.lastgroup != ADDRESS and not _ACCOUNT.fullmatch(found[0]):
            yield str(found.lastgroup), found[0]


def _ends_id(word: str, computed: Mapping[str, Any]) -> bool:
    """Some services choose ids that are short, or have only letters."""
    id_ = str(computed.get("id"))
    is_in_arn = id_ != computed.get("arn") and id_ in str(computed.get("arn"))
    return is_in_arn and id_.endswith(word) and len(word) >= _SHORTEST_ID


def _looks_chosen(word: str) -> bool:
    """Tell a chosen word from a provider's default, such as STANDARD."""
    if re.search(r"\d", word):
        return len(word) >= _SHORTEST_NAME
    return len(word) >= _SHORTEST_WITHOUT_DIGITS and word.isupper()


def _space(address: str, is_public: bool) -> str:
    if ":" in address:
        return IPV6
    return "" if is_public else PRIVATE
