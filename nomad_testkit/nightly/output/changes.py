"""The changes of a night as a reviewer reads them: one line for each edit, and first what reaches the hosts."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from nomad_testkit.baseline.difference import Difference, statements
from nomad_testkit.baseline.sentences import hosts_among
from nomad_testkit.baseline.views.resources import MOVED, RESOURCE
from nomad_testkit.nightly.differences import PACKAGES
from nomad_testkit.nightly.output.origins import Origin, origin_of
from nomad_testkit.nightly.output.repeats import without_repeats
from nomad_testkit.words import short_list

_OF_HOSTS = re.compile(
    rf"{RESOURCE} (?P<address>(?P<modules>.*?)"
    r"(?P<type>aws_(launch_template|launch_configuration|autoscaling_group|instance))\.(?P<name>.+))"
)
_MOST_PACKAGES, _MOST_MOVES = 4, 2
"""More share one line, as after a dist-upgrade or the renaming of a module."""


def change_lines(changes: Sequence[Difference], losses: Sequence[Difference], groups: Collection[str]) -> Iterator[str]:
    """Yield the lines. The `losses` have their own, and `groups` are all groups of hosts."""
    edits = list(without_repeats(changes, losses))
    for origin in Origin:
        own = [_by_hosts(one) for one in edits if origin_of(one) == origin]
        packages = [one for one in own if one.section == PACKAGES]
        if len(texts := list(dict.fromkeys(map(_of_package, packages)))) > _MOST_PACKAGES:
            yield f"{len(texts)} packages: {short_list(texts, _MOST_PACKAGES)}"
            own = [one for one in own if one.section != PACKAGES]
        if len(moves := [one for one in own if one.key == MOVED]) > _MOST_MOVES:
            yield f"{len(moves)} resources have new addresses, such as {moves[0].new}"
            own = [one for one in own if one.key != MOVED]
        for sentence, places, _ in statements(own):
            hosts = hosts_among(places)
            is_everywhere = origin == Origin.AGENT_VERSION and set(hosts) == set(groups)
            yield f"{', '.join(hosts)}: {sentence}" if hosts and not is_everywhere else sentence


def _of_package(change: Difference) -> str:
    return f"{change.key} {change.old or 'none'} -> {change.new or 'none'}"


def _by_hosts(change: Difference) -> Difference:
    """Tell an attribute of a resource that launches hosts as one of these hosts, so that groups can share its line."""
    found = _OF_HOSTS.fullmatch(change.section)
    if not found or change.key in (MOVED, "the resource"):
        return change
    names = re.findall(r"module\.([^.]+)", found["modules"])
    if not (names and found["name"] in ("this", "main", "default", found["type"].removeprefix("aws_"))):
        names.append(found["name"])
    sentence = re.sub(r"^user_data\w*", "user data", str(change).removeprefix(f"{found['address']}: "))
    return replace(change, group=".".join(names), section=RESOURCE, sentence=sentence)
