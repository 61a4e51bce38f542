"""The names and commands that the last release's manual shows still work.

That release has written surface.txt and commands.txt. A deleted line needs an upgrade step in the changelog.
"""

import inspect
import re
import shlex
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any

import click
import pytest
from support.archive import release_surface
from support.archive.earlier_releases import ARCHIVE, CHECKOUT

from nomad_testkit.cli import main


@cache
def present() -> set[str]:
    return {*release_surface.commands(), *release_surface.plugin()}


def lacking(line: str) -> str | None:
    """Say what keeps a line of an old surface from being used as it was."""
    path, _, arguments = line.partition("(")
    if not path.startswith("nomad_testkit."):
        return None if line in present() else "it is gone"
    try:
        found = resolved(path)
    except (AttributeError, ImportError) as error:
        return str(error)
    return unfit(arguments.removesuffix(")"), found) if "(" in line else None


def resolved(path: str) -> Any:
    """Return what a dotted name means; None for a field without a default, which only instances have."""
    top, *names = path.split(".")
    found: Any = import_module(top)
    for name in names:
        fields = release_surface.fields_of(found) if inspect.isclass(found) else ()
        if inspect.ismodule(found) and not hasattr(found, name):  # as `from found import name` looks for it
            found = import_module(f"{found.__name__}.{name}")
        else:
            found = getattr(found, name, None) if name in fields else getattr(found, name)
    return found


def unfit(arguments: str, function: Any) -> str | None:
    """Call it as the old signature allows: by position, by keyword, and with what is required alone."""
    space: dict[str, Any] = {}
    exec(f"def old({arguments}): ...", space)
    old = list(inspect.signature(space["old"]).parameters.values())
    now = release_surface.signature_of(function)
    by_position = [one.name for one in old if one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD)]
    by_keyword = {one.name: 1 for one in old if one.kind is one.KEYWORD_ONLY}
    first = [one.name for one in old if one.kind is one.POSITIONAL_ONLY or one.name == "self"]
    named = {one.name: 1 for one in old if one.kind in (one.POSITIONAL_OR_KEYWORD, one.KEYWORD_ONLY)}
    required = {one.name: 1 for one in old if one.default is one.empty and one.name in named}
    try:
        now.bind(*by_position, **by_keyword)
        for keywords in (named, required):
            now.bind(*first, **{name: 1 for name in keywords if name not in first})
    except TypeError as error:
        return str(error)
    order = [one.name for one in now.parameters.values() if one.kind is one.POSITIONAL_OR_KEYWORD]
    return f"the order is {order} now" if order and order[: len(by_position)] != by_position else None


def test_each_documented_name_is_still_there() -> None:
    lines = (ARCHIVE / "surface.txt").read_text().splitlines()
    assert len(lines) > 1000
    assert {line: why for line in lines if (why := lacking(line))} == {}


@pytest.mark.parametrize("module", ["", ".audit", ".checks", ".faults", ".faults.linearizability", ".operations"])
def test_a_package_exports_only_what_is_declared(module: str) -> None:
    exported = {*import_module(f"nomad_testkit{module}").__all__} - {"__version__"}
    assert exported == {*release_surface.PUBLIC[f"nomad_testkit{module}"]}


def test_pages_and_examples_import_only_what_is_declared() -> None:
    root = CHECKOUT
    pages = [
        root / "README.md",
        *root.glob("docs/**/*.md"),
        *root.glob("examples/**/*.md"),
        *root.glob("examples/**/*.py"),
    ]
    lines = re.findall(r"from (nomad_testkit[\w.]*) import ([\w, ]+|\([^)]*\))", "\n".join(map(Path.read_text, pages)))
    used = {(module, name) for module, names in lines for name in re.findall(r"\w+", names)}
    assert ("nomad_testkit.checks", "RaftPeers") in used
    public = release_surface.PUBLIC
    assert [one for one in used if one[1] not in public.get(one[0], ()) and ".".join(one) not in public] == []


def unparsed(line: str) -> str | None:
    """Say why a command line does not fit the commands, options and arguments; nothing is run, and no value read."""
    command: click.Command = main
    words = shlex.split(line)[1:]
    while isinstance(command, click.Group) and words and words[0] in command.commands:
        command = command.commands[words.pop(0)]
    context = click.Context(command, **command.context_settings)
    try:
        values, rest, _ = command.make_parser(context).parse_args(words)
    except click.UsageError as error:
        return error.format_message()
    missing = [one.name for one in command.params if one.required and not isinstance(values.get(one.name), str | tuple)]
    return f"{rest} is too much, {missing} is missing" if rest or missing else None


def test_each_documented_command_line_still_parses() -> None:
    lines = (ARCHIVE / "commands.txt").read_text().splitlines()
    assert len(lines) > 30
    assert {line: why for line in lines if (why := unparsed(line))} == {}
