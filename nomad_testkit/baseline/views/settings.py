"""The settings in a team's files, and whether each is in effect."""

import json
import posixpath
import re
from collections.abc import Iterator, Mapping
from itertools import takewhile
from typing import NamedTuple

from nomad_testkit.baseline.wording import safe_key

SETTINGS = "settings"
IN_EFFECT, MISPLACED = "in effect", "outside of its section, where it has no effect"
_ASSIGNMENT = r"(?:export +|-)?([A-Za-z][\w./-]*) *= *([^=].*)"


class _Family(NamedTuple):
    """Files that one program merges: its main file, and then its drop-ins in the order of their names."""

    paths: str
    """Its group is the family's name."""
    line: str = _ASSIGNMENT
    first_wins: bool = False
    shows_defaults: bool = False
    has_sections: bool = False


_FAMILIES = (
    _Family(r"/(?:etc|usr/lib)/(sysctl)(?:\.conf|\.d/[^/]+\.conf)"),
    _Family(r"/(?:etc|usr/lib)/systemd/(\w+)\.conf(?:\.d/[^/]+\.conf)?", shows_defaults=True, has_sections=True),
    _Family(r"/etc/security/(limits)(?:\.conf|\.d/[^/]+\.conf)", r"(\S+ \S+ \w+) (\S+)"),
    _Family(r"/etc/ssh/(sshd)_config(?:\.d/[^/]+\.conf)?", r"(\w+)[ =]+(.*)", first_wins=True, shows_defaults=True),
)
_LISTS = ("AcceptEnv", "AllowGroups", "AllowUsers", "HostKey", "Port", "DNS", "Domains", "NTP", "DefaultEnvironment")
"""Settings to which each assignment adds."""


def lines_of(text: str) -> list[str]:
    """Return the lines of a file without comments, and with single spaces."""
    lines = (" ".join(line.split()) for line in text.splitlines())
    return [line for line in lines if line and not line.startswith(("#", ";"))]


def is_merged(path: str) -> bool:
    """Return whether a file's settings say all about it."""
    return any(re.fullmatch(family.paths, path) for family in _FAMILIES)


def merged_settings(texts: Mapping[str, str], kernel: Mapping[str, str]) -> dict[str, str]:
    """Return the state of each setting that a file of a family in /etc has; `kernel` has the values in force."""
    found: dict[str, str] = {}
    for family in _FAMILIES:
        found |= dict.fromkeys(_misplaced(family, texts) if family.has_sections else (), MISPLACED)
        for (program, name), values in _assignments(family, texts).items():
            own = [(path, value) for path, value in values if path.startswith("/etc/")]
            (winner, in_force), key = values[-1], f"{safe_key(name)} of {program}"
            if not own:
                continue
            # To override a main file is what drop-ins are for.
            if name not in _LISTS and any(".d/" in path and value != in_force for path, value in own):
                found[key] = f"overridden by {winner}"
            elif program == "sysctl" and not _is_same(kernel.get(name, in_force), in_force):
                found[key] = "overridden at run time"
            else:
                found[key] = IN_EFFECT
    return found


def merged_values(texts: Mapping[str, str]) -> Iterator[tuple[str, str, bool]]:
    """Yield the key and the winning value of each of `merged_settings`, and whether that is known to be the default."""
    for family in _FAMILIES:
        mains = {found[1]: path for path in texts if ".d/" not in path and (found := re.fullmatch(family.paths, path))}
        for (program, name), values in _assignments(family, texts).items():
            if not any(path.startswith("/etc/") for path, _ in values):
                continue
            winner, value = values[-1]
            # The main files of systemd and sshd show their defaults in comments; those of the others show examples.
            comments = texts.get(mains.get(program, ""), "").splitlines() if family.shows_defaults else []
            is_shown = len(values) == 1 and any(f"#{name}{sign}{value}" in comments for sign in "= ")
            yield f"{safe_key(name)} of {program}", value, is_shown and ".d/" in winner


def _is_same(one: str, other: str) -> bool:
    return set(re.findall(r"\w+", one)) == set(re.findall(r"\w+", other))


def _assignments(family: _Family, texts: Mapping[str, str]) -> dict[tuple[str, str], list[tuple[str, str]]]:
    """Return the files and values of each setting; the last one wins."""
    programs = {path: match[1] for path in texts if (match := re.fullmatch(family.paths, path))}
    # A file in /etc hides a package's file of the same name.
    paths = [path for path in programs if path.startswith("/etc/") or path.replace("/usr/lib", "/etc") not in texts]
    paths.sort(key=posixpath.basename, reverse=family.first_wins)
    paths.sort(key=lambda path: ".d/" in path)
    found: dict[tuple[str, str], list[tuple[str, str]]] = {}
    for path in paths:
        for line in _lines_read(family, path, programs[path], texts):
            if match := re.fullmatch(family.line, line):
                name = match[1].replace("/", ".")
                for one in {name.replace(" - ", " soft "), name.replace(" - ", " hard ")}:  # a limit of both kinds
                    found.setdefault((programs[path], one), []).append((path, match[2]))
    return found


def _lines_read(family: _Family, path: str, program: str, texts: Mapping[str, str]) -> list[str]:
    """List the lines that apply everywhere. The main file of each of systemd's programs shows its sections."""
    lines = list(takewhile(lambda line: not line.startswith("Match "), lines_of(texts[path])))
    if not family.has_sections:
        return lines
    known = [line for line in lines_of(texts.get(f"/etc/systemd/{program}.conf", "")) if line.startswith("[")]
    read, is_in_section = [], False
    for line in lines:
        if line.startswith("["):
            is_in_section = line in known or not known
        elif is_in_section:
            read.append(line)
    return read


def _misplaced(family: _Family, texts: Mapping[str, str]) -> list[str]:
    written = _assignments(family._replace(has_sections=False), texts)
    ignored = written.keys() - _assignments(family, texts).keys()
    return [f"{safe_key(name)} of {program}" for program, name in ignored]


def setting_names(text: str) -> set[str]:
    """Return the names in any other file of JSON or assignments.

    >>> sorted(setting_names('{"log-opts": {"max-size": "1m"}}') | setting_names("export HTTP_PROXY=x"))
    ['HTTP_PROXY', 'log-opts.max-size']
    """
    try:
        names = set(_keys(json.loads(text)))
    except ValueError, RecursionError:
        names = {match[1] for line in lines_of(text) if (match := re.fullmatch(_ASSIGNMENT, line))}
    return set(filter(is_name, names))


def is_name(text: str) -> bool:
    """Return whether a text consists of words: a secret may stand in the place of a name."""
    return bool(re.fullmatch(r"([A-Za-z]{1,24}\d{0,2}([._-]+|$))+", text))


def _keys(value: object, above: str = "") -> Iterator[str]:
    if not isinstance(value, dict):
        yield above.removeprefix(".")
        return
    for key, inner in value.items():
        yield from _keys(inner, f"{above}.{key}")
