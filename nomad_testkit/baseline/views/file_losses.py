"""Compare the team's own files on two hosts: what is gone, overridden, or newly writable by others."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator

from nomad_testkit.baseline.record import Group
from nomad_testkit.baseline.views.delta import Delta, items_of, unequal
from nomad_testkit.baseline.views.files import AVAILABLE, CALLED, OTHER_FILES, PROGRAMS, SETTINGS, WRITERS
from nomad_testkit.baseline.views.settings import IN_EFFECT
from nomad_testkit.baseline.wording import in_words

_IN_PATH = re.compile(r"/usr(/local)?/s?bin/[^/]+")


def compare_files(section: str, old: Group, new: Group) -> Iterator[Delta]:
    """Yield the differences of one section."""
    before, now = old.sections[section], new.sections[section]
    for key, was, value in unequal(before, now):
        if section == WRITERS:
            yield from _of_writers(key, old, new)
        elif section == SETTINGS:
            # A setting of a file that is gone shares its fate.
            if value or not _is_gone(key.rpartition(" of ")[2], old, new):
                has_moved = value is None and any(_is_namesake(key, other) for other in now.keys() - before.keys())
                yield Delta(key, was, value, was == IN_EFFECT and not has_moved)
        elif was is None:
            yield _of_new_file(key, old, new)
        elif value is None:
            successor = _successor(section, key, old, new)
            why = "it is no longer executable" if key in new.sections[OTHER_FILES] else ""
            yield Delta(key, True, None, not successor, f"{successor} has taken its place" if successor else why)


def _is_gone(path: str, old: Group, new: Group) -> bool:
    return path in old.sections[OTHER_FILES] and path not in new.sections[OTHER_FILES]


def _is_namesake(setting: str, other: str) -> bool:
    """Return whether another file has a setting; that of a family has no effect outside of it."""
    return " of /" in setting and setting.rpartition(" of ")[0] == other.rpartition(" of ")[0]


def _of_new_file(path: str, old: Group, new: Group) -> Delta:
    name, programs = posixpath.basename(path), new.sections[PROGRAMS]
    if new.context.get(AVAILABLE, {}).get(name) == path:
        for other in sorted(old.sections[PROGRAMS].keys() & programs.keys()):
            if (
                _IN_PATH.fullmatch(other)
                and posixpath.basename(other) == name
                and programs[other] != programs.get(path)
            ):
                return Delta(path, None, True, True, f"it overrides {other}")
    return Delta(path, None, True)


def _successor(section: str, path: str, old: Group, new: Group) -> str:
    """Return the file that does the job of one that is gone; empty if none is known to."""
    name, before = posixpath.basename(path), old.sections[section]
    if path in new.sections[PROGRAMS]:
        return path
    if section == PROGRAMS and (in_path := new.context.get(AVAILABLE, {}).get(name)):
        return str(in_path)
    lines = set(str(before[path]).split())
    for other, sketch in new.sections[section].items():
        added = set(str(sketch).split()) - set(str(before.get(other, "")).split())
        has_its_name = other not in before and posixpath.basename(other) == name
        if not (has_its_name or 2 * len(lines & added) > len(lines)):
            continue
        # People call a command by its name, whereas a unit can be changed along with its program.
        if not _IN_PATH.fullmatch(path) or other in new.context.get(CALLED, ()):
            return other
    return ""


def _of_writers(path: str, old: Group, new: Group) -> Iterator[Delta]:
    before, now = (items_of(group.sections[WRITERS].get(path)) or ["root"] for group in (old, new))
    added = set(now) - set(before)
    if not added or "anyone" in before:
        return
    # A service's user commonly owns its configuration and its data.
    is_known = any(path in old.sections[section] for section in (OTHER_FILES, WRITERS))
    is_shared = is_known and any(one.startswith("the group ") for one in added)
    if "anyone" in added or is_shared or path in old.sections[PROGRAMS]:
        items = tuple(f"is writable by {one}" for one in sorted(added))
        yield Delta(path, f"writable by {in_words(before)}", f"writable by {in_words(now)}", True, items=items)
