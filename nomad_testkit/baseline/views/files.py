"""The team's own programs, settings and other files on a host: those that belong to no package."""

import base64
import posixpath
import re
import shlex
import stat
from collections.abc import Mapping
from dataclasses import dataclass

from nomad_testkit.baseline.record import Group, Value
from nomad_testkit.baseline.settings.of_files import written_in
from nomad_testkit.baseline.sources.agents import General
from nomad_testkit.baseline.sources.host import writers
from nomad_testkit.baseline.views.settings import (
    IN_EFFECT,
    SETTINGS,
    is_merged,
    lines_of,
    merged_settings,
    setting_names,
)
from nomad_testkit.baseline.wording import checksum, safe_key
from nomad_testkit.files import scripts
from nomad_testkit.redaction import redact

PROGRAMS, OTHER_FILES, WRITERS = "programs", "files", "writers"
MODES = "modes"
"""What is `written` has the mode of each file and directory."""
AVAILABLE, CALLED, BLANK = "available", "called", "blank"
"""The context of a group: the program of each name in PATH, those that the team's files call, and empty files."""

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
_BESIDE_AN_AGENT = re.compile(r"/etc/(default|sysconfig|logrotate\.d)/.*|(?!.*/systemd/).*\.(env|conf|ya?ml)")
"""Files that may be named after an agent, and are not its configuration."""
_OF_THE_KIT = re.compile(r"(?i)embedded.ec2|nomad.testkit")
"""In the name or the first lines of what the embedded EC2 adds, which the next release may change."""
_RUN_BY_PLACE = re.compile(r"/var/lib/cloud/scripts/.*|/etc/cron\.\w+ly/.*")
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

    entries, texts = _read(output)
    kernel = dict(line.partition("=")[::2] for line in output["kernel"].splitlines())
    in_path = output["programs"].split("\n")
    found: dict[str, dict[str, Value]] = {PROGRAMS: {}, OTHER_FILES: {}, WRITERS: {}}
    found[SETTINGS] = dict(merged_settings(texts, kernel))
    with_settings = {path: path for path in texts.keys() & {"/etc/environment"}}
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
        is_read = path in texts and is_text and name not in found[PROGRAMS] and not is_merged(path)
        if is_read and (_BESIDE_AN_AGENT.fullmatch(path) or not _BY_EFFECT.fullmatch(path)):
            with_settings[path] = name
    for one in setting_names(texts.get("/etc/environment", "")):  # which some systems have in a package
        found[SETTINGS][f"{safe_key(one)} of /etc/environment"] = IN_EFFECT
    available = {named(posixpath.basename(path)): named(path) for path in reversed(in_path)}
    words = {word for text in texts.values() for word in re.findall(r"/[\w./@+-]+", "\n".join(lines_of(text)))}
    called = dict.fromkeys(words & found[PROGRAMS].keys(), True)
    blank = {named(path): True for path, text in texts.items() if not lines_of(text)}
    more = {
        path: text for path, text in _decoded(output.get("more texts", "")).items() if not _BY_EFFECT.fullmatch(path)
    }
    written = written_in(texts | more, with_settings | {path: named(path) for path in more}, general)
    written[MODES] = {named(entry.path): f"{entry.mode:04o}" for entry in entries if entry.own_kind in "fd"}
    return Group(found, context={AVAILABLE: available, CALLED: called, BLANK: blank}, written=written)


def _decoded(listing: str) -> dict[str, str]:
    encoded = (line.rpartition("\t")[::2] for line in listing.split("\n") if line)
    texts = {path: base64.b64decode(content).decode(errors="replace") for path, content in encoded}
    return {path: _BINARY if "\0" in text else text for path, text in texts.items()}


def _read(output: Mapping[str, str]) -> tuple[list[_Entry], dict[str, str]]:
    """Return the listed files and the texts, without those of the kit."""
    entries = [_Entry(*line.split("\t")) for line in output["own"].split("\n") if line]
    texts = _decoded(output["texts"])
    of_the_kit = {path for path, text in texts.items() if _OF_THE_KIT.search(text[:200]) and text.startswith("#!")}
    of_the_kit |= {path for path in (*texts, *(one.path for one in entries)) if _OF_THE_KIT.search(path)}
    entries = [one for one in entries if one.path not in of_the_kit]
    texts = {path: text for path, text in texts.items() if path not in of_the_kit}
    return entries, texts


def _sketch(text: str, general: General) -> str:
    """Return a byte of checksum for each line: enough to recognize a file that has moved, and too little to read it."""
    if "-----BEGIN " in text or text == _BINARY:  # keys differ in each deployment
        return ""
    return " ".join(sorted({checksum(redact(general(line[:_WIDTH])), 2) for line in lines_of(text)[:_MOST_LINES]}))
