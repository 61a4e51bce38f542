"""Compare two images through an instance of each."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from nomad_testkit.cluster.host import Host
from nomad_testkit.inspection import contents
from nomad_testkit.inspection.changed_lines import changed_lines, holds_only_secrets
from nomad_testkit.inspection.contents import File
from nomad_testkit.inspection.difference import AmiDiff, FileChange, changes
from nomad_testkit.redaction import redact

_LARGEST = 65536
"""The size in bytes of the largest file whose lines are compared."""
_PASSWORD_DATE = re.compile(r"(?m)^([^:]*:[^:]*):\d*:")
"""In /etc/shadow: the day on which the build or the boot created a user."""


@dataclass(frozen=True, slots=True)
class Booted:
    """An instance of an image without user data, and its launch time in seconds since 1970."""

    ami: str
    host: Host
    launched: float


def compare(old: Booted, new: Booted) -> AmiDiff:
    """Return what differs between two images, without what their boots have written. Raise HostError."""
    hosts = (old.host, new.host)
    for host in hosts:
        host.survey()
    packages = [contents.packages(host) for host in hosts]
    unlisted = [one.ami for one, found in zip((old, new), packages, strict=True) if not found]
    return AmiDiff(
        old.ami,
        new.ami,
        agents=changes(*map(contents.agent_versions, hosts)),
        packages=() if unlisted else changes(*packages),
        units=changes(*map(contents.units, hosts)),
        files=tuple(_files(old, new)),
        not_compared=tuple(f"packages, since {ami} has none of dpkg or rpm" for ami in dict.fromkeys(unlisted)),
    )


def _files(old: Booted, new: Booted) -> Iterator[FileChange]:
    # Both are searched in the same places, or a file would seem new because only one unit names it.
    of_agents = list(dict.fromkeys([*contents.agent_paths(old.host), *contents.agent_paths(new.host)]))
    before, after = (contents.files(one.host, one.launched, of_agents) for one in (old, new))
    paths = [path for path in {*before, *after} if differs(path, before.get(path), after.get(path), of_agents)]
    paths.sort(key=lambda path: (not contents.is_below(path, of_agents), not path.startswith("/etc/"), path))
    old_texts, new_texts = _texts(old.host, before, paths), _texts(new.host, after, paths)
    for path in paths:
        versions = (before.get(path), after.get(path))
        is_agents = path in of_agents
        if change := file_change(path, *versions, old_texts.get(path), new_texts.get(path), is_agents=is_agents):
            yield change


def differs(path: str, old: File | None, new: File | None, of_agents: Sequence[str]) -> bool:
    """Return whether the images may differ in a file: of one that a boot has written, the image's is unknown."""
    if any(file and file.from_boot for file in (old, new)):
        return contents.is_amended(path, of_agents)
    return old != new


def _texts(host: Host, files: Mapping[str, File], paths: Sequence[str]) -> dict[str, str]:
    """Read the small text files among some paths, without what is particular to this instance."""
    small = [path for path in paths if path in files and not files[path].link and files[path].size <= _LARGEST]
    texts, identity = contents.texts(host, small), contents.identity(host)
    own = re.compile(rf"\b({'|'.join(map(re.escape, identity))})\b")
    for path, text in texts.items():
        if path == "/etc/shadow":
            texts[path] = _PASSWORD_DATE.sub(r"\1::", text)
        elif files[path].from_boot:
            texts[path] = own.sub(lambda found: identity[found[0]], text)
    return texts


def file_change(
    path: str, old: File | None, new: File | None, old_text: str | None, new_text: str | None, *, is_agents: bool
) -> FileChange | None:
    """Describe how a file differs, if it does. A text is None if the file is absent, binary, large or a link."""
    present = [file for file in (old, new) if file]
    details = []
    if old and new:
        facts = {"mode": (old.mode, new.mode), "owner": (old.owner, new.owner), "link": (old.link, new.link)}
        details = [f"{name} {was or 'none'} -> {now or 'none'}" for name, (was, now) in facts.items() if was != now]
    elif present[0].link:
        details = [f"link to {present[0].link}"]
    lines: list[str] = []
    readable = all(text is not None or not file or file.link for file, text in ((old, old_text), (new, new_text)))
    if not readable:
        if not (old and new) or old.digest != new.digest:
            details.append(f"binary or large, {' -> '.join(str(file.size) for file in present)} bytes")
    elif (old_text or "") != (new_text or ""):
        # An agent's configuration is often private; the redactor knows its format, but not that of other programs.
        private = not is_agents and any(file.enclosed or not int(file.mode, 8) & 0o004 for file in present)
        if private or holds_only_secrets(path):
            details.append("content hidden" if len(present) == 1 else "content changed, hidden")
        else:
            lines = changed_lines(old_text or "", new_text or "")
            details += [] if lines else ["line endings"]
    if old and new and not (details or lines):
        return None
    change = "changed" if old and new else "added" if new else "removed"
    return FileChange(redact(path), change, tuple(map(redact, details)), tuple(lines))
