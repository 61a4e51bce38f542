"""Guess which changes have caused a failure. A wrong guess costs trials, and never changes what they prove."""

import posixpath
import re
from collections import Counter
from collections.abc import Iterable
from enum import Enum

from nomad_testkit.amis.mix.changes import STORAGE, Change, Difference
from nomad_testkit.amis.mix.shown import small_text

_OF_EVERY_BUILD = re.compile(
    r"""(?x) /(tmp|run|var/(log|cache|tmp|backups))(/.*)?
    | /var/lib/(apt|cloud|dhcp|dnf|dpkg|rpm|systemd|ucf|yum|dbus)(/.*)?
    | /usr/share/(doc|man|info|locale)/.*
    | /etc/(machine-id|hostname|hosts|mailname|adjtime|ld\.so\.cache|(passwd|group|g?shadow|sub[ug]id)-|ssh/ssh_host_.*)
    | .*/(__pycache__|\.cache|\.ansible)(/.*)? | .*\.(pyc|log|pid) | .*/(\.updated|\.\w+_history|authorized_keys)
    """
)
_AGENT = re.compile(r"nomad|consul")
_RUNTIME = re.compile(r"docker|containerd|podman|vault|cni|systemd|sysctl|limits|tables|resolv|dnsmasq|cloud")
_UNIT = re.compile(r".*/systemd/.*")
_SETTING = re.compile(r"\b(?:[a-zA-Z0-9]+(?:_[a-zA-Z0-9]+)+|(?:[A-Z][a-z]+)+[A-Z][A-Za-z]+)\b")
"""Names such as node_class and LimitNOFILE."""
_SHORTEST_NAME = 5


class _Kind(Enum):
    """Kinds of changes in the order in which they are tried, each with the share of failures that it may cause."""

    NAMED = 60
    AGENT_UNIT = 24
    IN_EVIDENCE = 15
    AGENT = 20
    SYSTEM = 10
    PACKAGE = 6
    ETC = 5
    OTHER = 3
    OF_EVERY_BUILD = 1


class _Text:
    """The paths and settings that a text mentions."""

    def __init__(self, text: str) -> None:
        self._names = {word.rstrip(".") for word in re.findall(r"[\w./@+-]+", text)}
        self._settings = set(map(_folded, _SETTING.findall(text)))

    def mentions(self, change: Change, settings: set[str]) -> bool:
        if not (change.paths.isdisjoint(self._names) and settings.isdisjoint(self._settings)):
            return True
        basename = posixpath.basename(change.name)
        return len(basename) >= _SHORTEST_NAME and not _AGENT.fullmatch(basename) and basename in self._names


def ranked(differences: Iterable[Difference], failure: str, evidence: str = "") -> dict[Change, float]:
    """Return all changes with their weights, the likely ones first.

    The `evidence` of a `failure` counts less: an agent logs every file that it loads.
    """
    texts = (_Text(failure), _Text(evidence))
    kinds = {change: _kind(change, one, *texts) for one in differences for change in one.changes}
    sizes, order = Counter(kinds.values()), list(_Kind)
    changes = sorted(kinds, key=lambda change: (order.index(kinds[change]), change.source, change.name, change.role))
    return {change: kinds[change].value / sizes[kinds[change]] for change in changes}


def _kind(change: Change, difference: Difference, failure: _Text, evidence: _Text) -> _Kind:
    name = change.name
    if name == STORAGE or _OF_EVERY_BUILD.fullmatch(name):
        # A failure may say where a log is.
        is_named = failure.mentions(change, set()) and not name.startswith("/var/log")
        return _Kind.NAMED if is_named else _Kind.OF_EVERY_BUILD
    settings = _changed_settings(name, difference)
    if failure.mentions(change, settings):
        return _Kind.NAMED
    if _AGENT.search(name) and _UNIT.fullmatch(name):
        return _Kind.AGENT_UNIT
    if evidence.mentions(change, settings):
        return _Kind.IN_EVIDENCE
    if _AGENT.search(name):
        return _Kind.AGENT
    if _RUNTIME.search(name):
        return _Kind.SYSTEM
    if change.is_package:
        return _Kind.PACKAGE
    return _Kind.ETC if name.startswith("/etc/") else _Kind.OTHER


def _changed_settings(path: str, difference: Difference) -> set[str]:
    if not (path.startswith("/etc/") or _AGENT.search(path)):
        return set()
    old, new = (set((small_text(tree, path) or "").splitlines()) for tree in (difference.old, difference.new))
    return {_folded(name) for line in old ^ new for name in _SETTING.findall(line)}


def _folded(name: str) -> str:
    """An agent's API writes node_class as NodeClass."""
    return name.replace("_", "").lower()
