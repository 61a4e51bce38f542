"""Where a configuration and its scripts tell the servers how many of them to wait for."""

import os
import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.hcl.scanning import code_of, first_argument, level_end
from nomad_testkit.provision.terraform.config.module_tree import SUFFIXES, Module, source_files

_EXPECT = r"(?:bootstrap[-_]expect|num[-_]servers)"
_GAP = r"""\\?["']?(?:[ \t]*[=:][ \t]*|[ \t]+)\\?["']?"""
_OPTION = re.compile(rf"(?i){_EXPECT}{_GAP}(?:(?P<number>\d+)\b|\$+\{{?(?:var\.|local\.)?(?P<name>\w+))")
_USUAL = re.compile(
    r"(?i)(\w*_)?(bootstrap(_expect(ed)?)?|servers?_(count|number)|(num|number_of|expected|desired)_(nomad_)?servers)"
)
_ASSIGNMENT = re.compile(r"(?<![\w.-])(\w+)[ \t]*=(?![=>])[ \t]*")
_SERVER_BLOCK = re.compile(r"""\bserver\\?"?\s*:?\s*\{(?:[^{}]|\{[^{}]*\})*\Z""")
_INTERPOLATION = re.compile(rf"(?i){_EXPECT}{_GAP}\$\{{((?:var\.|local\.|length\()[^{{}}\n]*)\}}")
_TEMPLATE = re.compile(r"\btemplatefile\(|\b\w*vars\s*=\s*\{")
_NUMBER = re.compile(r"""["']?(\d+)\b""")
_LARGEST = 1 << 18


@dataclass(frozen=True, slots=True)
class ServerCount:
    """A number or an expression in a file."""

    file: Path
    line: int
    start: int
    text: str
    is_nomads: bool
    """Whether it is surely for Nomad, and not for Consul."""


def scripts_of(root: Module, top: Path) -> dict[Path, str]:
    """Return the text of a configuration's files, and of the files below `top` that they name."""
    texts = {file: _text(file) for module in root.walk() for file in source_files(module.folder)}
    names = set(re.findall(r"[\w.-]+", "\n".join(texts.values())))
    for place, folders, files in os.walk(top):
        folders[:] = [name for name in folders if name not in (".git", "providers", "node_modules", "site-packages")]
        named = (Path(place, name) for name in files if name in names and not name.endswith(SUFFIXES))
        texts |= {file: _text(file) for file in named}
    return texts


def count_names(texts: Collection[str]) -> set[str]:
    """Return the names of the variables that end in a `bootstrap_expect`, also by way of a shell's variable."""
    joined = "\n".join(texts)
    names = {found["name"] for found in _OPTION.finditer(joined) if found["name"]}
    for name in list(names):
        names.update(re.findall(rf"""\b{name}=["']?\$\{{(\w+)\}}""", joined))
    return names


def is_count_name(name: str, found: Collection[str] = ()) -> bool:
    """Return whether a variable has the number of servers, by its name or as one of those that were `found`."""
    return name in found or bool(_USUAL.fullmatch(name))


def server_counts(texts: Mapping[Path, str]) -> Iterator[ServerCount]:
    """Yield the literal numbers in scripts, and the expressions that Terraform passes to them."""
    names = count_names(texts.values())
    for file, text in texts.items():
        found = {one.start("number"): one["number"] for one in _OPTION.finditer(text) if one["number"]}
        if file.suffix in (".tf", ".tofu"):
            found |= _expressions(text, names)
        found |= _shell_numbers(text, code_of(text) if file.suffix in (".tf", ".tofu") else "")
        for start, value in sorted(found.items()):
            line = text[text.rfind("\n", 0, start) + 1 : start].lower()
            is_nomads = "nomad" in line or bool(_SERVER_BLOCK.search(text[max(start - 1000, 0) : start]))
            if not line.lstrip().startswith(("#", "//")):
                yield ServerCount(file, text.count("\n", 0, start) + 1, start, value, is_nomads)


def _expressions(text: str, names: Collection[str]) -> dict[int, str]:
    """Return the expressions of a Terraform file by their positions; `names` count only as variables of templates."""
    code = code_of(text)
    found = {one.start(1): one[1] for one in _INTERPOLATION.finditer(text)}
    templates = [range(one.end(), level_end(code, one.end(), ")}")) for one in _TEMPLATE.finditer(code)]
    for one in _ASSIGNMENT.finditer(code):
        is_of_a_template = any(one.start() in span for span in templates)
        if is_count_name(one[1], names if is_of_a_template else ()):
            value = _ASSIGNMENT.match(text, one.start())  # in the code, a string is spaces
            start = value.end() if value else one.end()
            found[start] = first_argument(_first_line(text[start:]))
    return found


def _shell_numbers(text: str, code: str) -> dict[int, str]:
    """Return the numbers that a script assigns to its own variables, outside of Terraform's `code`."""
    names, found = count_names([text]), {}
    for one in _ASSIGNMENT.finditer(text):
        is_text = not code.startswith(one[1], one.start())
        if is_text and is_count_name(one[1], names) and (number := _NUMBER.match(text, one.end())):
            found[number.start(1)] = number[1]
    return found


def _first_line(text: str) -> str:
    """Return a text up to the end of its line, or to the brace that closes the object around it."""
    line = text.partition("\n")[0]
    return line[: level_end(code_of(line), 0, ")}")]


def _text(file: Path) -> str:
    """Return a file's text, from which its bytes can be written again; empty if it is no small text."""
    with suppress(OSError, UnicodeDecodeError):
        if file.is_file() and file.stat().st_size <= _LARGEST:
            return file.read_bytes().decode()
    return ""
