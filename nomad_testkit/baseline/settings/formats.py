"""Read the settings in a file of the team: JSON, YAML, assignments with or without sections, or directives."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import NamedTuple

lazy import yaml

from nomad_testkit.baseline.views.settings import lines_of

_ASSIGNMENT = re.compile(r"(?:export +|-)?([A-Za-z][\w./-]*) *= *(?!=)(.*)")
_DIRECTIVE = re.compile(r"([A-Za-z][\w.-]*):?(?: (.*?))?;?")
_OF_DIRECTIVES = re.compile(r".*\.(conf|cfg|cnf|ini)|/etc/(logrotate|dnsmasq)\.d/.*")
"""Any other file of words may be prose, or a pass phrase."""
_SCRIPT = re.compile(r"(?ms)^[ \t]*((?:pre|post)rotate|(?:first|last)action|preremove)\b.*?^[ \t]*endscript\b")
_FREQUENCIES = ("hourly", "daily", "weekly", "monthly", "yearly", "size")
"""The values of one setting of logrotate, which are written as directives."""
_MOST = 2000
"""YAML's aliases can make a small file endless."""


class Setting(NamedTuple):
    """One line or leaf. Any part may be a secret."""

    name: str
    text: str
    block: str = ""


def settings_in(path: str, text: str) -> list[Setting]:
    r"""List the settings of a file.

    >>> settings_in("/etc/a.ini", "[web]\nport = 80 # why"), settings_in("/etc/a.yml", "web:\n  port: ~")
    ([Setting(name='port', text='80', block='[web]')], [Setting(name='web.port', text='', block='')])
    """
    with suppress(ValueError, RecursionError):
        return list(islice(_leaves(json.loads(text), ""), _MOST))
    if path.endswith((".yml", ".yaml")) or path.startswith("/etc/cloud/"):
        with suppress(yaml.YAMLError, ValueError, RecursionError):
            return list(islice(_leaves(list(yaml.load_all(text, yaml.BaseLoader)), ""), 1, _MOST))
    return list(_of_lines(path, text))


def _leaves(value: object, name: str) -> Iterator[Setting]:
    if isinstance(value, dict) and value:
        for key, inner in value.items():
            yield from _leaves(inner, name if key == "<<" else f"{name}.{key}".removeprefix("."))
    elif isinstance(value, list):
        yield Setting(name, "a list" if any(item not in ("", None) for item in value) else "")
        for item in value:
            if isinstance(item, dict):
                yield from _leaves(item, name)
    elif isinstance(value, str):
        yield Setting(name, "" if value == "~" else value)
    else:
        yield Setting(name, json.dumps(value))


def _of_lines(path: str, text: str) -> Iterator[Setting]:
    lines = [line.partition(" #")[0] for line in lines_of(_SCRIPT.sub(r"\1", text))]
    has_directives = _OF_DIRECTIVES.fullmatch(path) and len(lines) > 1 and "-----BEGIN " not in text
    block = ""
    for line in lines:
        if found := _ASSIGNMENT.fullmatch(line):
            continues = found[2] in ('"', "'", '"""', "'''")
            yield Setting(found[1], "several lines" if continues else found[2], block)
        elif line.startswith("[") or line.endswith("{"):
            block = line
        elif has_directives and (found := _DIRECTIVE.fullmatch(line)):
            if "logrotate" in path and found[1] in _FREQUENCIES:
                yield Setting("frequency", found[2] or found[1], block)
            else:
                yield Setting(found[1], found[2] or "set", block)
