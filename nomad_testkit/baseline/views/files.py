"""The team's own programs, settings and other files on a host: those that belong to no package."""

from __future__ import annotations

import base64
import posixpath
import re
import shlex
import stat
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from nomad_testkit.baseline.record import Facts, Group, Value
from nomad_testkit.baseline.sources.agents import General
from nomad_testkit.baseline.sources.host import writers
from nomad_testkit.baseline.views.delta import Delta, items_of, unequal
from nomad_testkit.baseline.views.settings import IN_EFFECT, is_merged, lines_of, merged_settings, setting_names
from nomad_testkit.baseline.wording import checksum, in_words, safe_key
from nomad_testkit.files import scripts
from nomad_testkit.redaction import redact

PROGRAMS, SETTINGS, OTHER_FILES, WRITERS = "programs", "settings", "files", "writers"
_AVAILABLE, _CALLED = "available", "called"
"""Sections that only explain differences, and are not stored: the names in PATH, and those in the team's files."""

_SKIPPED = (
    r"/etc/(alternatives|ssl/certs|pki/ca-trust/extracted|rc.\.d|selinux|apparmor\.d|fonts|lvm|apt|yum\.repos\.d|dpkg)",
    r"/etc/(netplan|network|systemd/network|sysconfig/network-scripts|pam\.d|ssh/ssh_host_.*|machine-id|hostname)",
    r"/etc/(g?shadow|passwd|group|mtab|profile|motd)",
    r"/usr/local/(share|include|man|src|lib/python.*)",
    r".*/(alloc|alloc_mounts|data|node_modules|site-packages|__pycache__|\.[^/]*)",
    r".*(-|~|\.(bak|old|orig|tmp|lock|pid|log|cache|dpkg-[a-z]+|ucf-[a-z]+|rpm[a-z]+|so[.0-9]*))",
)
"""What the system generates, what only a build needs, and state."""
_BY_EFFECT = re.compile(r"/(etc|usr/lib)/systemd/(system|user)/.*|.*/(nomad|consul)[^/]*(/.*)?|/etc/resolv\.conf")
"""Units and the agents' files, whose effect the record has."""
_OF_THE_KIT = re.compile(r"(?i)embedded.ec2|nomad.testkit")
"""In the name or the first lines of what the embedded EC2 adds, which the next release may change."""
_RUN_BY_PLACE = re.compile(r"/var/lib/cloud/scripts/.*|/etc/(cron\.\w+|.*\.d)/.*")
_IN_PATH = re.compile(r"/usr(/local)?/s?bin/[^/]+")
_VERSION = re.compile(r"\d+(\.\d+)+")
_BINARY = "\0"
"""Stands for the content of a file that is no text."""
_MOST_LINES, _WIDTH = 40, 500


@dataclass(frozen=True)
class _Entry:
    path: str
    kind: str
    """As `find` has it; for a link, that of its target."""
    size: str
    status: str
    """In WRITERS_FORMAT."""
    own_kind: str

    @property
    def mode(self) -> int:
        return int(self.status.rpartition(":")[2], 8)


def script() -> str:
    """Return the script whose output `files_of` reads."""
    return f"skipped={shlex.quote('|'.join(_SKIPPED))}\n{scripts.script(__file__, 'files.sh')}"


def files_of(output: Mapping[str, str], general: General) -> Group:
    """Return the facts of a host."""

    def named(path: str) -> str:
        return safe_key(_VERSION.sub("#", general(path)))

    entries = [_Entry(*line.split("\t")) for line in output["own"].split("\n") if line]
    encoded = (line.rpartition("\t")[::2] for line in output["texts"].split("\n") if line)
    texts = {path: base64.b64decode(content).decode(errors="replace") for path, content in encoded}
    texts = {path: _BINARY if "\0" in text else text for path, text in texts.items()}
    of_the_kit = {path for path, text in texts.items() if _OF_THE_KIT.search(text[:200]) and text.startswith("#!")}
    of_the_kit |= {path for path in (*texts, *(one.path for one in entries)) if _OF_THE_KIT.search(path)}
    entries = [one for one in entries if one.path not in of_the_kit]
    texts = {path: text for path, text in texts.items() if path not in of_the_kit}
    kernel = dict(line.partition("=")[::2] for line in output["kernel"].splitlines())
    in_path = output["programs"].split("\n")
    found: dict[str, dict[str, Value]] = {PROGRAMS: {}, OTHER_FILES: {}, WRITERS: {}}
    found[SETTINGS] = dict(merged_settings(texts, kernel))
    for entry in entries:
        path, name, text = entry.path, named(entry.path), texts.get(entry.path, "")
        if entry.own_kind in "fd" and not entry.mode & stat.S_ISVTX and writers(entry.status) != ["root"]:
            found[WRITERS][name] = writers(entry.status)
        is_executable = path in in_path or (entry.own_kind == "f" and entry.mode & 0o111)
        is_text = (path in texts or "/systemd/" in path) and not text.startswith(("#!", _BINARY))
        if is_executable and (path in in_path or _RUN_BY_PLACE.fullmatch(path) or not is_text):
            found[PROGRAMS][name] = _sketch(text, general)
        elif path in texts and not (is_merged(path) or _BY_EFFECT.fullmatch(path)):
            if names := setting_names(text) if is_text else ():
                found[SETTINGS] |= {f"{safe_key(one)} of {name}": IN_EFFECT for one in names}
            if lines_of(text):
                found[OTHER_FILES][name] = _sketch(text, general)
    for one in setting_names(texts.get("/etc/environment", "")):  # which some systems have in a package
        found[SETTINGS][f"{safe_key(one)} of /etc/environment"] = IN_EFFECT
    available = {named(posixpath.basename(path)): named(path) for path in reversed(in_path)}
    words = {word for text in texts.values() for word in re.findall(r"/[\w./@+-]+", "\n".join(lines_of(text)))}
    called = dict.fromkeys(words & found[PROGRAMS].keys(), True)
    return Group(found, members={"": Group({_AVAILABLE: available, _CALLED: called})})


def _sketch(text: str, general: General) -> str:
    """Return a byte of checksum for each line: enough to recognize a file that has moved, and too little to read it."""
    if "-----BEGIN " in text or text == _BINARY:  # keys differ in each deployment
        return ""
    return " ".join(sorted({checksum(redact(general(line[:_WIDTH])), 2) for line in lines_of(text)[:_MOST_LINES]}))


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


def _context(group: Group, section: str) -> Facts:
    return group.members[""].sections[section] if group.members else {}


def _of_new_file(path: str, old: Group, new: Group) -> Delta:
    name, programs = posixpath.basename(path), new.sections[PROGRAMS]
    if _context(new, _AVAILABLE).get(name) == path:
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
    if section == PROGRAMS and (in_path := _context(new, _AVAILABLE).get(name)):
        return str(in_path)
    lines = set(str(before[path]).split())
    for other, sketch in new.sections[section].items():
        added = set(str(sketch).split()) - set(str(before.get(other, "")).split())
        has_its_name = other not in before and posixpath.basename(other) == name
        if not (has_its_name or 2 * len(lines & added) > len(lines)):
            continue
        # People call a command by its name, whereas a unit can be changed along with its program.
        if not _IN_PATH.fullmatch(path) or other in _context(new, _CALLED):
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
        yield Delta(path, f"writable by {in_words(before)}", f"writable by {in_words(now)}", True)
