"""Bring the text of an example.toml in line with a declared cluster that has grown, and keep the team's comments."""

import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from nomad_testkit.errors import ExampleError
from nomad_testkit.examples.declared import DeclaredCluster
from nomad_testkit.files.toml import parse_toml

_HEADER = re.compile(r"""\s*\[\s*clients\s*\.\s*["']?([\w-]+)["']?\s*\]""")


def lines_to_append(text: str, old: DeclaredCluster, new: DeclaredCluster) -> list[str]:
    """Return the tables that make `new` of a file's text; none if a key of that text has to change too."""
    added = _new_tables(old, new)
    return added[1:] if _read([text, *added]) == new else []


def replacing_lines(text: str, old: DeclaredCluster, new: DeclaredCluster) -> list[str]:
    """Return the whole file for `new`. It loses its comments only if it has a form such as inline tables."""
    section: list[str] = []
    sections = {"": section}
    for line in text.rstrip().splitlines():
        if header := _HEADER.match(line):
            sections[header[1]] = section = []
        section.append(line)
    changed = {name: new.clients[name].lines(client) for name, client in old.clients.items()}
    changed[""] = new.top_lines(old)
    lines = []
    for name, section in sections.items():
        for assignment in changed.get(name, ()):
            _assign(section, assignment)
        lines += section
    lines += _new_tables(old, new)
    return lines if _read(lines) == new else new.lines()


def _new_tables(old: DeclaredCluster, new: DeclaredCluster) -> list[str]:
    added = {name: client for name, client in new.clients.items() if name not in old.clients}
    return [line for name, client in added.items() for line in ("", f"[clients.{name}]", *client.lines())]


def _assign(section: list[str], assignment: str) -> None:
    """Replace a key in the lines of a table, or add it below the last one. Its comments move above it."""
    key = re.compile(rf"\s*{assignment.partition(' ')[0]}\s*=")
    start = next((number for number, line in enumerate(section) if key.match(line)), None)
    if start is None:
        ends = [number + 1 for number, line in enumerate(section) if line.strip() and line.strip()[0] != "#"]
        section.insert(ends[-1] if ends else len(section), assignment)
        return
    for end in range(start + 1, len(section) + 1):
        with suppress(ValueError):
            parse_toml("\n".join(section[start:end]))
            comments = re.findall(
                r"""(?m)^(?:[^"'#\n]|"(?:\\.|[^"\\])*"|'[^']*')*(#.*)""", "\n".join(section[start:end])
            )
            section[start:end] = [*comments, assignment]
            return


def _read(lines: Sequence[str]) -> DeclaredCluster | None:
    with suppress(ValueError, ExampleError):
        return DeclaredCluster.read(Path(), parse_toml("\n".join(lines)))
    return None
