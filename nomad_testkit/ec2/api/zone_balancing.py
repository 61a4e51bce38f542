"""Balance an Auto Scaling group over zones (Amazon EC2 Auto Scaling User Guide, "Distribute instances")."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

Place = tuple[str, str]
"""A subnet and its availability zone."""


def spread(count: int, places: Sequence[Place], members: Sequence[Place]) -> dict[str, int]:
    """Choose how many new instances each subnet gets, so that zones, then subnets, stay balanced.

    >>> spread(3, [("subnet-a", "a"), ("subnet-b", "b")], [("subnet-b", "b")])
    {'subnet-a': 2, 'subnet-b': 1}
    """
    zones, subnets = Counter(zone for _, zone in members), Counter(subnet for subnet, _ in members)
    chosen: Counter[str] = Counter()
    for _ in range(count):
        subnet, zone = min(places, key=lambda place: (zones[place[1]], subnets[place[0]]))
        zones[zone] += 1
        subnets[subnet] += 1
        chosen[subnet] += 1
    return dict(chosen)


def surplus(zones: Sequence[str], protected: Sequence[bool], ranks: Sequence[Any]) -> Iterator[int]:
    """Yield the positions of the members that a shrinking group terminates, the first one first.

    Each time the largest zone loses the member that the termination policies rank lowest. Protected members stay.

    >>> list(surplus(["a", "b", "b", "b"], [False, True, False, False], [1, 2, 3, 4]))
    [2, 3, 0]
    """
    left = Counter(zones)
    candidates = sorted((number for number, kept in enumerate(protected) if not kept), key=lambda number: ranks[number])
    while candidates:
        victim = max(candidates, key=lambda number: left[zones[number]])
        left[zones[victim]] -= 1
        candidates.remove(victim)
        yield victim
