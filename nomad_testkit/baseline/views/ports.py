"""Sets of ports, over all protocols."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field

from nomad_testkit.ec2.vpc.security_groups import ALL, Rule

_EVERY_PORT = (1 << 65536) - 1
_PROTOCOLS = ("tcp", "udp", "icmp", "other")
"""The "ports" of ICMP are its types, and those of ``other`` are the numbers of the remaining protocols."""
_EVERYTHING = "all traffic"


@dataclass(frozen=True)
class Ports:
    """For each protocol, a number with a bit for each port.

    >>> (Ports.parse(["tcp 0-99", "tcp 100-199", "udp 53"]) - Ports.parse(["tcp 22"])).texts()
    ['tcp 0-21', 'tcp 23-199', 'udp 53']
    """

    bits: tuple[int, ...] = field(default=(0, 0, 0, 0), repr=False)

    @classmethod
    def of(cls, rule: Rule) -> Ports:
        """Return those that a rule is about."""
        if rule.protocol == ALL:
            return cls(tuple(_EVERY_PORT for _ in _PROTOCOLS))
        if rule.protocol in ("tcp", "udp"):
            return cls._range(rule.protocol, rule.first, rule.last)
        if rule.protocol.startswith("icmp"):
            return cls._range("icmp", rule.first, rule.first)
        return cls._range("other", int(rule.protocol), int(rule.protocol))

    @classmethod
    def parse(cls, texts: Iterable[str]) -> Ports:
        """Read the result of `texts`."""
        ports = cls()
        for text in texts:
            if text == _EVERYTHING:
                ports |= cls.of(Rule(ALL))
            elif found := re.fullmatch(r"(\w+)(?: (\d{1,5})(?:-(\d{1,5}))?)?", text):
                first = int(found[2] or -1)
                ports |= cls._range(found[1], first, int(found[3] or first))
        return ports

    @classmethod
    def _range(cls, protocol: str, first: int, last: int) -> Ports:
        bits = _EVERY_PORT if first < 0 else (2 << last) - (1 << first)
        return cls(tuple(bits if name == protocol else 0 for name in _PROTOCOLS))

    def texts(self) -> list[str]:
        """List its ranges; a protocol alone stands for all of its ports."""
        if self == Ports.of(Rule(ALL)):
            return [_EVERYTHING]
        return [text.removesuffix(" 0-65535") for text in self.ranges()]

    def ranges(self) -> list[str]:
        """List its ranges, each with its numbers."""
        texts = []
        for protocol, bits in zip(_PROTOCOLS, self.bits, strict=True):
            for run in re.finditer("1+", f"{bits:b}"[::-1]):
                first, last = run.start(), run.end() - 1
                texts.append(f"{protocol} {first}" if first == last else f"{protocol} {first}-{last}")
        return texts

    def __or__(self, other: Ports) -> Ports:
        return Ports(tuple(a | b for a, b in zip(self.bits, other.bits, strict=True)))

    def __sub__(self, other: Ports) -> Ports:
        return Ports(tuple(a & ~b for a, b in zip(self.bits, other.bits, strict=True)))
