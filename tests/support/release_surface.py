"""List what a release lets its users write, a line each: names with their arguments, commands, settings, fixtures.

`archive_release` runs it with the release, and stores what it prints as ``surface.txt``.
"""

import importlib
import inspect
import re
import tomllib
from collections.abc import Iterator
from importlib.resources import files
from types import ModuleType
from typing import Any

import click

PUBLIC: dict[str, list[str]] = tomllib.loads((files("nomad_testkit") / "public_api.toml").read_text())
_BUILT_IN = {"add_note", "args", "with_traceback"}


def lines() -> Iterator[str]:
    """Yield the whole surface of the installed release."""
    for name in PUBLIC:
        yield from _names(importlib.import_module(name))
    yield from commands()
    yield from plugin()


def _names(module: ModuleType) -> Iterator[str]:
    for name in sorted(PUBLIC[module.__name__]):
        value = getattr(module, name)
        yield f"{module.__name__}.{name}{arguments(value) if callable(value) else ''}"
        if not inspect.isclass(value):
            continue
        fields = {field for parent in value.__mro__ for field in getattr(parent, "__annotations__", {})}
        for member in sorted({*dir(value), *fields} - _BUILT_IN):
            if not member.startswith("_"):
                found = getattr(value, member, None)
                shown = arguments(found) if inspect.isroutine(found) else ""
                yield f"{module.__name__}.{name}.{member}{shown}"


def arguments(function: Any) -> str:
    """Return the names of a function's arguments and which have a default, as Python writes them."""
    try:
        signature = inspect.signature(function, follow_wrapped=False)
    except (TypeError, ValueError):
        return ""
    plain = [
        one.replace(annotation=one.empty, default=one.default if one.default is one.empty else ...)
        for one in signature.parameters.values()
    ]
    text = str(signature.replace(parameters=plain, return_annotation=signature.empty))
    return text.replace("=Ellipsis", "=...")


def commands() -> Iterator[str]:
    """Yield every command with each of its options and arguments."""
    from nomad_testkit.cli import main

    def below(command: click.Command, path: str, parent: click.Context | None) -> Iterator[str]:
        with click.Context(command, info_name=path, parent=parent) as context:
            yield path
            for parameter in command.get_params(context):
                if isinstance(parameter, click.Option):
                    yield from (f"{path} {one}" for one in (*parameter.opts, *parameter.secondary_opts))
            if isinstance(command, click.Group):
                for name in command.list_commands(context):
                    if (found := command.get_command(context, name)) is not None:
                        yield from below(found, f"{path} {name}", context)

    yield from sorted(below(main, "nomad-testkit", None))


def plugin() -> Iterator[str]:
    """Yield the settings by all their names, the fixtures and the markers."""
    from nomad_testkit.settings import table

    for setting in (one for row in table() for one in getattr(row, "spellings", [row])):  # not before 0.6
        yield f"setting {setting.option} {setting.key} {setting.variable}"
    text = inspect.getsource(importlib.import_module("nomad_testkit.plugin.fixtures"))
    yield from sorted(f"fixture {name}" for name in re.findall(r"@pytest\.fixture.*\ndef (\w+)", text))
    yield from sorted(f"marker {name}" for name in importlib.import_module("nomad_testkit.plugin")._MARKERS)


if __name__ == "__main__":
    print(*lines(), sep="\n")
