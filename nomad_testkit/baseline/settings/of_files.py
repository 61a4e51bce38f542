"""Record the settings in the team's own files, and judge them by their text."""

import re
from collections.abc import Iterable, Iterator, Mapping

from nomad_testkit.baseline.record import AT_TIMES, DEFAULTS, UNITS, VARIES, Facts, Group, Value
from nomad_testkit.baseline.settings.defaults import SYSCTL, is_default
from nomad_testkit.baseline.settings.formats import settings_in
from nomad_testkit.baseline.settings.values import Fate, recorded, sentence
from nomad_testkit.baseline.sources.agents import General
from nomad_testkit.baseline.sources.directives import VARIABLE, assignments_of, variables_in
from nomad_testkit.baseline.views.delta import Delta, items_of
from nomad_testkit.baseline.views.settings import IN_EFFECT, MISPLACED, SETTINGS, is_name, merged_values
from nomad_testkit.baseline.wording import checksum, safe_key
from nomad_testkit.redaction import HIDDEN

_BLOCKS = "blocks"
"""For each setting, a byte of checksum for each section or block of its file that has it."""
_SECTIONS = "sections"
"""Is there if the sections of systemd's files were read. Release 0.8 took a misplaced setting to be in effect."""
_NUMBERS = re.compile(r"[\d ,:-]{1,60}")


def written_in(texts: Mapping[str, str], own: Mapping[str, str], general: General) -> dict[str, Facts]:
    """Return what the files of a host set; `own` has the record's name of each that no program merges with others."""
    values: dict[str, Value] = {}
    defaults: dict[str, Value] = {}
    blocks: dict[str, list[str]] = {}
    for key, text, is_stock in merged_values(texts):
        name, program = _parts(key)
        values[key] = text if _NUMBERS.fullmatch(text) else recorded("", text)
        if is_stock or (program == SYSCTL and is_default(SYSCTL, name, text)):
            defaults[key] = True
    for path, file in own.items():
        for one in settings_in(path, texts[path]):
            if not is_name(one.name) or general(one.name) != one.name:
                continue
            key, value = f"{safe_key(one.name)} of {file}", recorded(one.name, one.text)
            if not value:
                values.setdefault(key, "")
                continue
            values[key] = value if values.get(key) in (None, "", value) else HIDDEN
            if one.block:
                blocks[key] = sorted({*blocks.get(key, ()), checksum(general(one.block), 2)})
    units = dict(_variables_of_units(texts))
    return {SETTINGS: values, DEFAULTS: defaults, _BLOCKS: blocks, UNITS: units, _SECTIONS: {}}


def _variables_of_units(texts: Mapping[str, str]) -> Iterator[tuple[str, Value]]:
    for path in sorted(path for path in texts if "/systemd/system/" in path):
        lines = [text for key, text in assignments_of(texts[path]) if key == "Environment"]
        yield from variables_in(" ".join(lines)).items()


class FileSettings:
    """The settings in the files of two records."""

    def __init__(self, old: Group, new: Group) -> None:
        self._old, self._new = old, new
        self._states = old.sections[SETTINGS], new.sections[SETTINGS]
        if SETTINGS in old.written and SETTINGS in new.written:
            self._had, self._has = old.written[SETTINGS], new.written[SETTINGS]
        else:  # release 0.7 has recorded only names, and fewer formats
            self._had, self._has = (dict.fromkeys(states, HIDDEN) for states in self._states)
        self._added = [key for key, value in self._has.items() if value and not self._had.get(key)]

    def deltas(self, skipped: Iterable[str]) -> Iterator[Delta]:
        """Yield the changes, but for those in some files."""
        files = set(skipped)
        for key in sorted({*self._had, *self._has, *self._states[0], *self._states[1]}):
            if _parts(key)[1] not in files and (delta := self._delta(key)):
                yield delta

    def _delta(self, key: str) -> Delta | None:
        name, place = _parts(key)
        title = f"{name} in {place}" if place.startswith("/") else f"sysctl {name}" if place == SYSCTL else key
        was, value = self._had.get(key), self._has.get(key)
        before, now = (states.get(key) for states in self._states)
        if before != now and now and (before or now != IN_EFFECT):
            was_in_effect = before == IN_EFFECT and (now != MISPLACED or _SECTIONS in self._old.written)
            return Delta(key, before, now, was_in_effect, sentence=f"{title} is now {now}")
        if was and not value and (successor := self._successor(key)):
            return Delta(key, was, None, sentence=f"{title} has moved to {successor}")
        if fate := self._fate(key):
            text = sentence(title, was, value, fate)
            if fate is Fate.FEWER:
                text = f"{title} is no longer set in one of the file's blocks"
            if before:
                return Delta(key, before, None, before == IN_EFFECT, sentence=text)
            return Delta(place, name, None, True, items=(f"has lost {name}",), sentence=text)
        if was == value or not (was or value) or {was, value} & {AT_TIMES, VARIES} or self._is_part_of_another(key):
            return None
        return Delta(key, was, value, sentence=sentence(title, was, value))

    def _fate(self, key: str) -> Fate | None:
        was, value = self._had.get(key), self._has.get(key)
        if not was or key in self._old.written.get(DEFAULTS, ()) or self._is_part_of_another(key):
            return None
        if was == AT_TIMES and key not in self._states[0]:
            return None
        if not value:
            return Fate.UNSET if value is None else Fate.EMPTY
        if was != value and key in self._new.written.get(DEFAULTS, ()):
            return Fate.DEFAULT
        return Fate.FEWER if self._has_left_a_block(key) else None

    def _is_part_of_another(self, key: str) -> bool:
        """Return whether a setting has come or gone with the list that has it, or has only arrived from elsewhere."""
        name, place = _parts(key)
        outer = (f"{name[: dot.start()]} of {place}" for dot in re.finditer(r"\.", name))
        if key in self._added and any(_parts(one)[0] == name and one not in self._has for one in self._had):
            return True
        return key not in self._states[0] and any(bool(self._had.get(one)) != bool(self._has.get(one)) for one in outer)

    def _has_left_a_block(self, key: str) -> bool:
        before, now = (one.written.get(_BLOCKS, {}) for one in (self._old, self._new))
        had, has = set(items_of(before.get(key))), set(items_of(now.get(key)))
        if not (has and has < had):
            return False
        of_file = (items_of(blocks) for other, blocks in now.items() if _parts(other)[1] == _parts(key)[1])
        return any((had - has).intersection(blocks) for blocks in of_file)

    def _successor(self, key: str) -> str:
        """Return where a setting is now; that of a family has no effect outside of it."""
        name, place = _parts(key)
        if not place.startswith("/"):
            return ""
        for other in self._added:
            other_name, other_place = _parts(other)
            if other_name == name:
                return other_place
            if other_place == place and _is_in_renamed_block(name, other_name):
                return other_name
        before, now = (one.written.get(UNITS, {}).get(VARIABLE + name) for one in (self._old, self._new))
        return "a unit" if now and now != before and UNITS in self._old.written else ""


def _is_in_renamed_block(name: str, other: str) -> bool:
    """Return whether only a label differs, as in ``sinks.logs.type`` and ``sinks.archive.type``."""
    old, new = name.split("."), other.split(".")
    if len(old) != len(new) or (old[0], old[-1]) != (new[0], new[-1]):
        return False
    return sum(one != another for one, another in zip(old, new, strict=True)) == 1


def _parts(key: str) -> tuple[str, str]:
    """Return a setting's name, and its file or its family."""
    return key.partition(" of ")[::2]
