"""The values that a user assigns to a configuration's variables: in TF_VAR_… and in the files that Terraform loads.

https://developer.hashicorp.com/terraform/language/values/variables#variable-definition-precedence
"""

from __future__ import annotations

import codecs
import json
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.errors import ExampleError
from nomad_testkit.files.hcl import literal, parse, unquoted

VARIABLE = "TF_VAR_"
_FIRST = ("terraform.tfvars", "terraform.tfvars.json")
_AUTO = (".auto.tfvars", ".auto.tfvars.json")
_STRING = re.compile(r'"((?:[^"\\\n]|\\.)*)')


@dataclass(frozen=True, slots=True)
class Assignment:
    """One value of a variable."""

    name: str
    value: Any = field(repr=False)
    parsed: bool = True
    """If not, `value` lists the texts that may be part of it; Terraform decides whether it is valid."""


def tfvars_files(folder: Path) -> list[Path]:
    """List the files that Terraform loads by itself; later ones win."""
    auto = sorted(path.name for path in folder.iterdir() if path.name.endswith(_AUTO))
    return [folder / name for name in (*_FIRST, *auto) if (folder / name).is_file()]


def in_files(folder: Path, declared: Collection[str]) -> Iterator[Assignment]:
    """Yield the assignments to declared variables; later ones win.

    Raise ExampleError, without any of its text, for a file that cannot be read or is invalid JSON.
    """
    for file in tfvars_files(folder):
        yield from (assignment for assignment in in_file(file, declared) if assignment.name in declared)


def in_file(file: Path, declared: Collection[str]) -> list[Assignment]:
    """List the assignments in one file. Raise as `in_files`."""
    text = read_text(file).replace("\r\n", "\n")
    return _in_json(file, text) if is_json(file, text) else _in_hcl(text, declared)


def read_text(file: Path) -> str:
    """Return a file's text without a byte order mark; PowerShell writes UTF-16. Raise ExampleError."""
    try:
        content = file.read_bytes()
    except OSError as error:
        raise ExampleError(f"{file} cannot be read: {error.strerror or error}") from error
    wide = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return content.decode("utf-16" if wide else "utf-8-sig", errors="replace")


def is_json(file: Path, text: str) -> bool:
    """Return whether a file of variables is JSON; no HCL file begins with a brace."""
    return file.suffix == ".json" or text.lstrip().startswith("{")


def in_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the texts of TF_VAR_…, by the names of the variables."""
    return {name.removeprefix(VARIABLE): text for name, text in environ.items() if name.startswith(VARIABLE)}


def expression(name: str, text: str) -> Assignment:
    """Parse the text of a value."""
    try:
        return Assignment(name, literal(parse(f"value = {text}\n")["value"]))
    except ValueError:
        lines = [line.strip(' \t",') for line in text.splitlines()]
        strings = [unquoted(f'"{string}"') for string in _STRING.findall(text)]
        return Assignment(name, [*lines, *strings], parsed=False)


def _in_json(file: Path, text: str) -> list[Assignment]:
    expected = "expected a JSON object with a value for each variable"
    try:
        document = json.loads(text)
    except json.JSONDecodeError as error:  # it holds the whole text
        raise ExampleError(
            f"{file}: line {error.lineno}, column {error.colno}: found invalid JSON; {expected}"
        ) from None
    # HCL's JSON syntax also takes a list of objects.
    objects = document if isinstance(document, list) else [document]
    if not all(isinstance(values, dict) for values in objects):
        raise ExampleError(f"{file}: found JSON of another type; {expected}")
    return [Assignment(name, value) for values in objects for name, value in values.items()]


def _in_hcl(text: str, declared: Collection[str]) -> list[Assignment]:
    try:
        return [Assignment(name, value) for name, value in literal(parse(text)).items()]
    except ValueError:
        # python-hcl2 rejects some valid files, so read each assignment by itself.
        parts = re.split(rf"^[ \t]*({'|'.join(map(re.escape, declared))})[ \t]*=", text, flags=re.MULTILINE)
        return [expression(name, value) for name, value in zip(parts[1::2], parts[2::2], strict=True)]
