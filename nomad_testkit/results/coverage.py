"""Decide which accepted items cover an item that was found: it has their text, and is no worse."""

import math
import re
from collections import Counter
from collections.abc import Sequence
from fnmatch import fnmatchcase

_CHECK_OUTPUT = re.compile(r"(: check .+? is critical): .+")
_PLACE = re.compile(r"on (?:(\d+|some) of )?(\S+): ")
_PORTS = re.compile(r"((?:is gone, was|is new:) (?:tcp|udp|icmp|other)) (\d{1,5})(?:-(\d{1,5}))?\b")
_KEPT = re.compile(r"; still (?=allowed on )")
_MEASURE = re.compile(r"<(\d+(?:\.\d+)?) ([-+±])(\d+)%>")
_GROUP = re.compile(r"(?:(\d{1,9}) )?([\w-]*#)")
_HOSTS = re.compile(rf"<{_GROUP.pattern}(, {_GROUP.pattern})*>")


def wider_forms(values: Sequence[str]) -> list[tuple[str, ...]]:
    """Return some values without the output of a health check, and without their groups. Neither covers them.

    >>> wider_forms(["on web: <web-#>: check 'alive' is critical: 404 Not Found"])
    [("on web: <web-#>: check 'alive' is critical: no output",), ("<web-#>: check 'alive' is critical: 404 Not Found",)]
    """
    without_output = tuple(_CHECK_OUTPUT.sub(r"\1: no output", value) for value in values)
    return [without_output, tuple(Item(value).text for value in values)]


class Item:
    """One value of a result or an acceptance, split into what has failed, where, and how badly."""

    def __init__(self, value: str) -> None:
        self.value = text = value
        self.group_names, self.hosts_in_group = {""}, math.inf
        if place := _PLACE.match(text):
            text, self.group_names = text[place.end() :], set(place[2].split("/"))
            self.hosts_in_group = 1 if place[1] == "some" else float(place[1] or math.inf)
        self.text = text
        self.ports = range(1)  # so that any item of its shape can cover one without ports
        if ports := _PORTS.match(text):
            text = f"{ports[1]} <ports>{text[ports.end() :]}"
            self.ports = range(int(ports[2]), int(ports[3] or ports[2]) + 1)
        text, *self.kept = _KEPT.split(text)  # what is left of a narrowed permission
        self.measures = _MEASURE.findall(text)
        self.named_hosts = [_counts(hosts[0]) for hosts in _HOSTS.finditer(text)]
        self.shape = _HOSTS.sub("<#>", _MEASURE.sub("<0 +0%>", text))

    def covered_by(self, alike: Sequence[Item]) -> list[Item]:
        """Return those among items of its shape that together cover it; none if a port is left."""
        covering, next_port = [], self.ports.start
        for one in sorted(filter(self._is_no_worse_than, alike), key=lambda one: one.ports.start):
            if next_port in one.ports and next_port in self.ports:
                covering.append(one)
                next_port = one.ports.stop
        return [] if next_port in self.ports else covering

    def lost_beyond(self, accepted: Item) -> list[Item]:
        """Return the loss of each permission that an accepted narrowing has kept, and this one has not."""
        lost = [one for one in accepted.kept if not any(one == own or fnmatchcase(one, own) for own in self.kept)]
        start = self.value.partition("allowed on ")[0]
        return [Item("; still ".join([start + one, *self.kept])) for one in lost]

    def _is_no_worse_than(self, accepted: Item) -> bool:
        if self.group_names.isdisjoint(accepted.group_names) or self.hosts_in_group > accepted.hosts_in_group:
            return False
        for (found, _, _), (known, way, percent) in zip(self.measures, accepted.measures, strict=True):
            rise, room = float(found) - float(known), float(known) * float(percent) / 100
            if (rise > room and way != "-") or (-rise > room and way != "+"):
                return False
        return all(found <= known for found, known in zip(self.named_hosts, accepted.named_hosts, strict=True))


def _counts(hosts: str) -> Counter[str]:
    return Counter({group: int(count or 1) for count, group in _GROUP.findall(hosts)})
