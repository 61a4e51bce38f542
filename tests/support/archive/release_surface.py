"""List what a release's manual shows, a line each: names with their arguments, commands, settings and fixtures.

`archive_release` runs it with the release and its checkout, and stores what it prints as ``surface.txt``.
"""

import importlib
import inspect
import re
import sys
import tomllib
from annotationlib import Format, get_annotations
from collections.abc import Iterator, Mapping
from importlib.resources import files
from pathlib import Path
from typing import Any

import click

PUBLIC: dict[str, list[str]] = tomllib.loads((files("nomad_testkit") / "public_api.toml").read_text())


def lines(checkout: Path) -> Iterator[str]:
    """Yield the documented surface of the installed release."""
    sections = sections_in(checkout / "docs/reference")
    for module, names in PUBLIC.items():
        for name in sorted(names):
            yield from _documented(module, name, sections)
    yield from commands()
    yield from plugin()


def sections_in(reference: Path) -> dict[str, str]:
    """Return the text of each section of the reference, by its heading."""
    pages = "\n".join(page.read_text() for page in sorted(reference.glob("*.md")))
    return dict(re.findall(r"(?ms)^## (\w+)\n\n(In `.*?)(?=^##? |\Z)", pages))


def _documented(module: str, name: str, sections: Mapping[str, str]) -> Iterator[str]:
    value, section = getattr(importlib.import_module(module), name), sections.get(name, "")
    yield f"{module}.{name}{arguments(value) if f'```python\n{name}(' in section else ''}"
    if inspect.isclass(value):
        members = {*re.findall(r"(?m)^- `(\w+)`", section), *re.findall(r"(?m)^### \w+\.(\w+)", section)}
        for member in sorted(members & {*dir(value), *fields_of(value)}):
            found = getattr(value, member, None)
            yield f"{module}.{name}.{member}{arguments(found) if inspect.isroutine(found) else ''}"


def fields_of(kind: type) -> set[str]:
    """Return the annotated attributes of a class and its bases."""
    return {field for parent in kind.__mro__ for field in get_annotations(parent, format=Format.STRING)}


def signature_of(function: Any) -> inspect.Signature:
    return inspect.signature(function, follow_wrapped=False, annotation_format=Format.STRING)


def arguments(function: Any) -> str:
    """Return the names of a function's arguments and which have a default, as Python writes them."""
    try:
        signature = signature_of(function)
    except TypeError, ValueError:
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
    from nomad_testkit.settings import VARIABLES
    from nomad_testkit.settings.ini_files import KEYS

    yield from (f"key {key}" for key in KEYS)
    yield from (f"variable {variable}" for variable in VARIABLES)
    text = inspect.getsource(importlib.import_module("nomad_testkit.plugin.fixtures"))
    yield from sorted(f"fixture {name}" for name in re.findall(r"@pytest\.fixture.*\ndef (\w+)", text))
    yield from sorted(f"marker {name}" for name in importlib.import_module("nomad_testkit.plugin")._MARKERS)


if __name__ == "__main__":
    print(*lines(Path(sys.argv[1])), sep="\n")
