"""Judge the directives of the team's units by what systemd reports in effect."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import AT_TIMES, DEFAULTS, EFFECT, LIMITS, UNIT, UNITS, VARIES, Group, Value, kind_of
from nomad_testkit.baseline.settings.values import Fate, sentence
from nomad_testkit.baseline.sources.directives import ASSIGNED, ENVIRONMENT_FILE, OF_THE_PROCESS, VARIABLE, property_of
from nomad_testkit.baseline.views.delta import items_of
from nomad_testkit.redaction import HIDDEN

_DEPENDENCIES = {"Wants", "Requires", "BindsTo", "Requisite"}
_ALTERNATIVES = (
    {"OnCalendar", "OnUnitActiveSec", "OnUnitInactiveSec"},
    {"OnCalendar", "OnActiveSec", "OnBootSec", "OnStartupSec"},
    {"TimeoutSec", "TimeoutStopSec"},
    {"StartLimitInterval", "StartLimitIntervalSec"},
    {"MemoryLimit", "MemoryMax"},
    {"CPUShares", "CPUWeight"},
    {"User", "DynamicUser"},
    {"Group", "DynamicUser"},
    {"ConditionPathExists", "ConditionFileNotEmpty", "ConditionDirectoryNotEmpty", "ConditionPathIsDirectory"},
)
"""Directives with one purpose: to replace one by another is to choose another value."""
_IMPLIED = {"User": "root", "Group": "root", "WorkingDirectory": "/"}
"""The defaults that systemd reports as empty."""


def compare_units(name: str, old: Group, new: Group) -> Iterator[Difference]:
    """Yield the changes that all hosts of a group have, and the losses of any."""
    if UNITS not in old.written:
        return
    hosts = {host: one for host, one in (new.members or {name: new}).items() if UNITS in one.written}
    found: dict[tuple[str, str, str], Difference] = {}
    for host, member in hosts.items():
        for one in _of_host(name, old, member):
            first = found.get(key := (one.section, one.key, one.sentence), one)
            found[key] = replace(first, hosts=(*first.hosts, host))
    for one in found.values():
        if len(one.hosts) == len(hosts):
            yield replace(one, hosts=())
        elif one.is_loss:
            yield one


def under_one_subject(one: Difference) -> Difference:
    """Give all losses of a unit one id, so that a deleted drop-in needs one acceptance. `old` becomes the directive."""
    if kind_of(one.section) != UNIT or not one.is_loss:
        return one
    return replace(one, key="directives", old=one.key)


def _of_host(group: str, old: Group, new: Group) -> Iterator[Difference]:
    for section in sorted(section for section in {*old.written, *new.written} if kind_of(section) == UNIT):
        unit = section.partition(" ")[2]
        # Another section shows a unit that is new or gone.
        if _has_unit(old, unit) and _has_unit(new, unit):
            yield from _Unit(unit, old, new).differences(group)


def _has_unit(group: Group, unit: str) -> bool:
    if group.context:
        return f"{EFFECT} {unit}" in group.context
    return f"{UNIT} {unit}" in group.written or ("." in unit and f"{LIMITS} {unit}" in group.sections)


class _Unit:
    """One unit in two records."""

    def __init__(self, name: str, old: Group, new: Group) -> None:
        self._name, self._old, self._new = name, old, new
        self._had, self._has = (one.written.get(f"{UNIT} {name}", {}) for one in (old, new))
        self._before, stored = (one.written.get(f"{EFFECT} {name}", {}) for one in (old, new))
        self._now = {property_of(key): value for key, value in {**self._has, **stored}.items()}
        self._now |= new.context.get(f"{EFFECT} {name}", {})

    def differences(self, group: str) -> Iterator[Difference]:
        unit = self._name if "." in self._name else f"{self._name.title()}'s unit"
        for key in sorted({*self._had, *self._has}):
            was, text = self._had.get(key), self._has.get(key)
            if AT_TIMES in (was, text):
                continue
            title = f"{key.replace(VARIABLE, 'variable ')} of {unit}"
            one = Difference(group, f"{UNIT} {self._name}", key, was, text, is_loss=False)
            if was and not self._is_replaced(key) and (fate := self._fate(key)):
                entries = self._lost_entries(key) if isinstance(was, list) else [""]
                items = [f"has lost {key} {entry}".strip() for entry in entries]
                now = text if isinstance(was, list) else self._now.get(property_of(key))
                told = sentence(title, entries, None, fate) if fate is Fate.IGNORED else sentence(title, was, now, fate)
                yield replace(one, new=now, is_loss=True, items=items, sentence=told)
            elif was != text and (was or text) and VARIES not in (was, text) and not self._has_same_effect(key):
                yield replace(one, sentence=sentence(title, was, text))

    def _is_replaced(self, key: str) -> bool:
        added = {other for other, text in self._has.items() if text and not self._had.get(other)}
        return not self._has.get(key) and any(key in some and some & added for some in _ALTERNATIVES)

    def _has_same_effect(self, key: str) -> bool:
        before, now = self._before.get(key), self._now.get(property_of(key))
        if key.startswith(VARIABLE):  # a file's values are not read
            return bool(now) and not self._has.get(key)
        return key in self._before and before == (now or _IMPLIED.get(key, now))

    def _fate(self, key: str) -> Fate | None:
        text, before, now = self._has.get(key), self._before.get(key), self._now.get(property_of(key))
        missing = Fate.UNSET if text is None else Fate.EMPTY
        if isinstance(self._had[key], list):
            if not self._lost_entries(key):
                return None
            if len(items_of(text)) >= len(items_of(self._had[key])):
                return Fate.IGNORED
            return Fate.FEWER if text else missing
        if self._has_same_effect(key) or not before:
            return None
        if not text:
            return missing
        # systemd also falls back to the default for a value that it rejects, or that is in the wrong section.
        default: Value = self._new.context.get(DEFAULTS, {}).get(property_of(key), HIDDEN)
        return Fate.DEFAULT if now == default != HIDDEN and before not in (AT_TIMES, VARIES) else None

    def _lost_entries(self, key: str) -> list[str]:
        """List the entries of a list that are no longer in effect, unless as many have taken their place."""
        had, has = items_of(self._had[key]), items_of(self._has.get(key))
        if key == ENVIRONMENT_FILE:
            return [one.removeprefix(VARIABLE) for one in self._lost_variables(has_same_files=set(had) <= set(has))]
        keys = _DEPENDENCIES if key in _DEPENDENCIES else {key}
        in_effect = [entry for one in keys for entry in items_of(self._now.get(property_of(one)))]
        lost = list(Counter(had) - Counter(in_effect))
        if len(has) >= len(had):
            lost = [entry for entry in lost if entry in has and entry in items_of(self._before.get(key))]
        return [entry for entry in lost if _has_unit(self._new, entry) or not _has_unit(self._old, entry)]

    def _lost_variables(self, *, has_same_files: bool) -> list[str]:
        lost = [one for one in items_of(self._before.get(ENVIRONMENT_FILE)) if not self._now.get(one)]
        if OF_THE_PROCESS in self._now:
            running = items_of(self._now[OF_THE_PROCESS])
            lost += [one for one in items_of(self._before.get(OF_THE_PROCESS)) if one not in (*running, *lost)]
        # The comparison of the file reports a variable that is deleted from it.
        return [one for one in lost if one in items_of(self._now.get(ASSIGNED)) or not has_same_files]
