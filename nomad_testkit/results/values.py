"""Describe what was found so that the same defect gets the same text on every deployment."""

import hashlib
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

from nomad_testkit.errors import stable
from nomad_testkit.redaction import redact
from nomad_testkit.results.result import FINDING, Result

UUID = re.compile(r"\b(?!0{8})[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b")
_INSTANCE = re.compile(r"(?:[\w.-]+ )?\(i-[0-9a-f]{8,17}[^()]*\)|\bi-[0-9a-f]{8,17}(?: \([\d.]+\))?")
_HOST = re.compile(r"\b[a-z][\w-]*-\d+\b")
_GENERATED = re.compile(r"(?<=[_-])[0-9a-f]{6,}(-[0-9a-f]+)*\b")
_SMALL_NUMBER = re.compile(r"(?<![\w.:-])(\d{1,4})(?![\w-]|[.:]\d| s\b)")
_SEVERAL = re.compile(r"#((, | and )#)+")
_LONGEST, _MOST_READ = 160, 4000


def value_of(text: str, *, with_numbers: bool = False) -> str:
    """Return a text without secrets, hosts, ids, times and counts; `with_numbers` keeps those such as a status.

    >>> value_of("2 peers on web-0 (i-0a1b2c3d4e, 10.0.3.7), web-1")
    '# peers on #'
    >>> value_of("10.0.3.7:8080 sent 503 after 1.5 s", with_numbers=True)
    '# sent 503 after # s'
    """
    text = redact(text[:_MOST_READ])
    for pattern in (UUID, _INSTANCE, _GENERATED, _HOST):
        text = pattern.sub("#", text)
    pieces = _SMALL_NUMBER.split(text) if with_numbers else [text]
    pieces[::2] = [stable(piece) for piece in pieces[::2]]
    line = "".join(filter(str.isprintable, _SEVERAL.sub("#", " ".join(pieces)))).strip()
    return line if len(line) <= _LONGEST else f"{line[:_LONGEST]}... ({digest(line)})"


def digest(text: str) -> str:
    """Return a checksum that tells two texts apart, and is too short to reveal a secret in them."""
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:4]


def places_of(
    roles: Mapping[str, Sequence[str]], earlier_names: Mapping[str, Sequence[str]] | None = None
) -> dict[str, str]:
    """Return each group's names and, if no other has them, its roles; `roles` has the groups of each role.

    An acceptance covers a group with which it shares any of these.

    >>> places_of({"nomad_servers": ["control"], "nomad_clients": ["web", "gpu"]})
    {'control': 'control/nomad_servers', 'web': 'web', 'gpu': 'gpu'}
    """
    groups = [group for some in roles.values() for group in some]
    names = {group: "+".join(role for role in roles if group in roles[role]) for group in groups}
    counts = Counter(names.values())
    places = {}
    for group, name in names.items():
        parts = [group, *(earlier_names or {}).get(group, ())]
        if counts[name] == 1:
            parts.append(name)
        places[group] = _GENERATED.sub("#", "/".join(parts))
    return places


def on_group(group: str, value: str) -> str:
    """Return a value that is about one group, before `located` has seen it."""
    return f"on {_GENERATED.sub('#', group)}: {value}"


def roles_or_name(place: str) -> str:
    """Return a place as baselines, and the acceptances of release 0.7, have stored it."""
    return place.rpartition("/")[2]


def located(result: Result, places: Mapping[str, str], peers: Mapping[str, Sequence[str]] | None = None) -> Result:
    """Add the places of its hosts to a result's values, so that an acceptance covers no other group, nor more hosts.

    `places` has that of each group, and of each host by its name. `peers` has, for each group that the baseline lacks,
    the baseline's groups with the same roles.
    """
    found = sorted({places[host] for host in result.hosts if host in places})
    if not found:
        return result
    older = {places[group]: [_GENERATED.sub("#", one) for one in some] for group, some in (peers or {}).items()}
    values, sentences, on_base = [], [], []
    for place in found:
        hosts = {name for name in places if places[name] == place and _is_host(name, place)}
        failed = hosts.intersection(result.hosts)
        share = f"{len(failed)} of " if failed and failed != hosts else ""
        if result.kind == FINDING and result.is_loss:  # a baseline does not record how many hosts have it
            share = "some of "
        # A result about a host that is gone has its group already, but none of that group's other names.
        own = [value.removeprefix(f"on {place.partition('/')[0]}: ") for value in result.values]
        values += [f"on {share}{place}: {value}" for value in own]
        sentences += [f"on {roles_or_name(place)}: {value}" for value in result.masked_values]
        on_base += [f"on {share}{one}: {value}" for one in older.get(place) or [place] for value in own]
    values_on_base = () if on_base == values else tuple(on_base)
    return replace(result, values=tuple(values), sentences=tuple(sentences), values_on_base=values_on_base)


def _is_host(name: str, place: str) -> bool:
    return _GENERATED.sub("#", name) != place.partition("/")[0] and name[-1:].isdigit()
