"""Leave out the changes that only repeat another: several views see one edit.

A new instance type, for example, shows in a variable's default, in the launch template, and in Nomad's node.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.edits import Edit, values_in
from nomad_testkit.baseline.record import LIMITS, METRICS, NODE, UNIT, UNITS, WARNINGS
from nomad_testkit.baseline.sentences import attributes_of, edits_in_file, edits_of, values_of, with_edits
from nomad_testkit.baseline.views.resources import OUTPUTS, type_of
from nomad_testkit.nightly.output.origins import Origin, origin_of
from nomad_testkit.redaction.words import words

_AGENTS = ("nomad", "consul")
_UNIT = re.compile(r"[\w@.-]+\.(?:service|timer|socket|mount|path)\b")
_PATH = re.compile(r"(?<!\S)/\S+")
_IN_ANY_NAME = words("a added aws consul default etc from in is module nomad of part removed s the this to variable")
_NO_VALUE = {"true", "false", "set", "empty", "hidden", "null"}
_GRANTED = {
    "security_group": r"(?<=_port)[ =]+(\d+)|(\d+\.\d+\.\d+\.\d+)",
    "aws_iam_": r"(?<![\w:])(?!arn:)([a-z0-9-]+:[\w*]+)",
}
"""By a part of a resource's type, the terms by which a changed grant tells all that matters of its edit."""


def without_repeats(changes: Sequence[Difference], losses: Sequence[Difference]) -> Iterator[Difference]:
    """Yield the changes that neither a loss nor a clearer change tells; of a file or list, only the untold edits."""
    told = list(losses)
    of_packages = [one for one in changes if one.package]
    things = {thing for one in (*losses, *of_packages) for thing in _things_of(one)}
    for origin in Origin:
        # One view sees an edit once for each group of hosts, and these share a line.
        own = [one for one in changes if origin_of(one) == origin]
        untold = [rest for one in own if not _is_part_of(one, things) and (rest := _untold(one, told))]
        yield from untold
        told += untold
        things.update(*map(_things_of, own))


def _things_of(one: Difference) -> set[str]:
    """Return the agents, outputs, units and files whose further effects a change explains."""
    origin = origin_of(one)
    if origin == Origin.AGENT_VERSION:
        return {one.section.partition(" ")[2]}
    if origin == Origin.INTERFACE:
        return {one.key}
    if origin == Origin.FILE or one.section == UNITS or one.is_loss:
        return _units_and_paths(f"{one.key} {one.new}" if one.section == UNITS else one.key)
    return set()


def _is_part_of(one: Difference, things: set[str]) -> bool:
    origin, (kind, _, whose) = origin_of(one), one.section.partition(" ")
    comes_or_goes = None in (one.old, one.new)
    if one.package:
        return True
    if origin == Origin.FILE:
        is_agent = posixpath.basename(one.key) in things.intersection(_AGENTS) and not edits_of(one)
        return is_agent or (comes_or_goes and not things.isdisjoint([one.key, posixpath.basename(one.key)]))
    if origin not in (Origin.UNIT, Origin.EFFECT):
        return False
    if kind in (METRICS, WARNINGS) and whose in things:
        return True
    if kind == OUTPUTS:
        return f"the output {one.key.rpartition('.')[2]}" in things
    if kind == NODE:
        return any(one.key.startswith((f"attr.{agent}.", "attr.plugins.")) for agent in things.intersection(_AGENTS))
    if kind in (LIMITS, UNIT) and f"{whose}.service" in things:
        return True
    return not things.isdisjoint(_units_and_paths(f"{whose} {one.key}"))


def _units_and_paths(text: str) -> set[str]:
    return {*_UNIT.findall(text), *_PATH.findall(text)}


def _untold(one: Difference, others: Sequence[Difference]) -> Difference | None:
    if origin_of(one) in (Origin.AGENT_VERSION, Origin.AGENT_SETTING, Origin.JOB, Origin.GRANT, Origin.UNIT):
        return one
    if edits := edits_of(one):
        left = _untold_edits(one, edits, others)
        return replace(one, sentence=with_edits(one, left)) if left or attributes_of(one) else None
    return one if _untold_edits(one, _content_of(one), others) else None


def _content_of(one: Difference) -> list[Edit]:
    """Return the edits of a single value, or of what is new or gone as a whole."""
    if edits := edits_in_file(one):
        return edits
    attributes = [re.fullmatch(r"(\w+) (\S+) -> (\S+)", part) for part in one.parts]
    if attributes and all(attributes):
        return [Edit(found[1], found[2], found[3]) for found in attributes if found]
    if one.detail:
        return [Edit("", "", one.detail)]
    old, new = values_of(one)
    return [Edit("", "" if one.old is None else old, "" if one.new is None else new)]


def _untold_edits(one: Difference, edits: Sequence[Edit], others: Sequence[Difference]) -> list[Edit]:
    left = [edit for edit in edits if not _is_told(one, edit, others)]
    if len(left) == len(edits):
        return left
    # The blocks and comments around what is told add nothing.
    return [edit for edit in left if values_in(edit.new or edit.old) and not edit.is_comment]


def _is_told(one: Difference, edit: Edit, others: Sequence[Difference]) -> bool:
    """Return whether changes with a similar name have all the values of an edit."""
    if origin_of(one) == Origin.RESOURCE and _is_told_by_grants(one, edit, others):
        return True
    if not edit.new and _is_lost(edit, others):
        return True
    values = _words(" ".join(values_in(edit.old))) ^ _words(" ".join(values_in(edit.new)))
    if origin_of(one) == Origin.EFFECT and values <= _NO_VALUE:
        # It has only a name, such as meta.rack.
        name = re.split(r"[. ]", one.key.partition(" of ")[0])[-1]
        return any(_words(name) <= _words(str(other)) for other in others)
    names = _names(f"{one.key} {edit}") - _names(" ".join(values))
    # Two versions or instance types are hardly a coincidence, whatever their names.
    is_distinct = bool(edit.old and edit.new) and any("." in value for value in values)
    related = [str(other) for other in others if is_distinct or names & _names(str(other))]
    return bool(values) and any(values <= _words(text) for text in related)


def _is_lost(removal: Edit, others: Sequence[Difference]) -> bool:
    """Return whether a loss names the one setting that an edit removes or empties. It may not show the value."""
    assignment = re.fullmatch(r"(?:export )?([\w.-]+) *=[^=]*", removal.old)
    name = removal.name or (assignment[1] if assignment else "")
    return any(other.is_loss and name in str(other).split()[:2] for other in others)


def _is_told_by_grants(resource: Difference, edit: Edit, others: Sequence[Difference]) -> bool:
    granted = _words(" ".join(str(other) for other in others if origin_of(other) == Origin.GRANT))
    name = edit.name or resource.key
    for part, pattern in _GRANTED.items():
        if part in type_of(resource.section):
            old, new = (_words(str(re.findall(pattern, f"{name}={text}"))) for text in (edit.old, edit.new))
            return any(terms and terms <= granted for terms in (old - new, new - old))
    return False


def _words(text: str) -> set[str]:
    """Split a text into lower-case words; a version, an address and an action stay whole. 0644 is 644."""
    return {word.lstrip("0") or word for word in re.findall(r"\w+(?:[.:][\w*]+)*", text.lower())}


def _names(text: str) -> set[str]:
    """Split names into their words, in whichever style they are joined."""
    return {word.lower() for word in re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", text)} - _IN_ANY_NAME
