"""Compare the team's own files on two hosts: what is gone, overridden, or newly writable by others."""

import posixpath
import re
from collections.abc import Collection, Iterator

from nomad_testkit.baseline.record import Group
from nomad_testkit.baseline.settings.of_files import FileSettings
from nomad_testkit.baseline.views.delta import Delta, items_of, unequal
from nomad_testkit.baseline.views.files import AVAILABLE, BLANK, CALLED, MODES, OTHER_FILES, PROGRAMS, WRITERS
from nomad_testkit.baseline.views.settings import SETTINGS
from nomad_testkit.baseline.wording import in_words

_REFUSES_SHARED = re.compile(r"/etc/(logrotate|cron)\.d/[^/]+")
_IN_PATH = re.compile(r"/usr(/local)?/s?bin/[^/]+")


def compare_files(section: str, old: Group, new: Group) -> Iterator[Delta]:
    """Yield the differences of one section."""
    if section == SETTINGS:
        # The settings of a file that is new or gone share its fate.
        yield from FileSettings(old, new).deltas(old.sections[OTHER_FILES].keys() ^ new.sections[OTHER_FILES].keys())
        return
    for key, was, value in unequal(old.sections[section], new.sections[section]):
        if section == WRITERS:
            yield from _of_writers(key, old, new)
        elif was is None and key not in old.sections[PROGRAMS]:
            yield _of_new_file(key, old, new)
        elif value is None:
            yield _of_missing_file(section, key, old, new)


def changed_modes(old: Group, new: Group, told: Collection[str]) -> Iterator[Delta]:
    """Yield each changed mode, but for the paths of which another difference has `told` that."""
    for path, was, mode in unequal(old.written.get(MODES, {}), new.written.get(MODES, {})):
        if str(was).isdigit() and str(mode).isdigit() and path not in told:
            yield Delta(path, was, mode, sentence=f"{path}: mode {was} -> {mode}")


def _of_missing_file(section: str, path: str, old: Group, new: Group) -> Delta:
    if successor := _successor(section, path, old, new):
        change = f"is now executable{_modes(path, old, new)}" if successor == path else f"is replaced by {successor}"
        return Delta(path, True, None, False, f"{successor} has taken its place", sentence=f"{path} {change}")
    if path in new.sections[OTHER_FILES]:
        sentence = f"{path} is no longer executable{_modes(path, old, new)}"
        return Delta(path, True, None, True, "it is no longer executable", sentence=sentence)
    return Delta(
        path,
        True,
        None,
        True,
        sentence=f"{path} is now empty" if path in new.context.get(BLANK, ()) else f"{path} is gone",
    )


def _modes(path: str, old: Group, new: Group) -> str:
    before, now = (str(group.written.get(MODES, {}).get(path)) for group in (old, new))
    if not now.isdigit() or before == now:
        return ""
    return f" ({before} -> {now})" if before.isdigit() else f" ({now})"


def _of_new_file(path: str, old: Group, new: Group) -> Delta:
    name, programs = posixpath.basename(path), new.sections[PROGRAMS]
    if new.context.get(AVAILABLE, {}).get(name) == path:
        for other in sorted(old.sections[PROGRAMS].keys() & programs.keys()):
            if (
                _IN_PATH.fullmatch(other)
                and posixpath.basename(other) == name
                and programs[other] != programs.get(path)
            ):
                return Delta(
                    path,
                    None,
                    True,
                    True,
                    f"it overrides {other}",
                    sentence=f"{path} is new, and it overrides {other} in PATH",
                )
    return Delta(path, None, True, sentence=f"{path} is new")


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
        modes = _modes(path, old, new)
        sentence = f"{path} is now {_who_writes(added, has_new_mode=bool(modes))}{modes}"
        if (reader := _REFUSES_SHARED.fullmatch(path)) and ("anyone" in added or is_shared):
            sentence += f", so {reader[1]} ignores it"
        yield Delta(
            path,
            f"writable by {in_words(before)}",
            f"writable by {in_words(now)}",
            True,
            items=items,
            sentence=sentence,
        )


def _who_writes(added: set[str], *, has_new_mode: bool) -> str:
    if "anyone" in added:
        return "world-writable"
    if has_new_mode and all(one.startswith("the group ") for one in added):
        return "group-writable"
    return f"writable by {' and '.join(sorted(added))}"
