"""TOML that would exhaust the parser is refused by each of its readers."""

import tomllib
from pathlib import Path

import pytest

from nomad_testkit import Example
from nomad_testkit.errors import TestkitError
from nomad_testkit.files.toml import parse_toml
from nomad_testkit.results.accepted_file import read_accepted
from nomad_testkit.settings.ini_files import read_keys

DOTS = "a." * 300


@pytest.mark.parametrize(
    "text",
    [
        f'a = "{DOTS}\\"{DOTS}"',
        f"a = '{DOTS}' # {DOTS}",
        f'a = """\n{DOTS}""\\"""{DOTS}"""""\nb = 1',
        f"a = '''\n{DOTS}''{DOTS}'''",
        f"a = [{'1.5, ' * 100}]",
        f'"{DOTS}".b = 1',
    ],
)
def test_dots_in_values_and_comments_are_no_parts(text: str) -> None:
    assert parse_toml(text) == tomllib.loads(text)


@pytest.mark.parametrize(
    "text",
    [f"{DOTS}a = 1", f"[{DOTS}a]", f"b = {{ {DOTS}a = 1 }}", "'a' . " * 300 + "a = 1", f'b = """\n"""\n{DOTS}a = 1'],
)
def test_each_spelling_of_a_deep_key_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="expected a key with at most 256 parts, found 301"):
        parse_toml(text)


@pytest.mark.parametrize("text", ["nomad_a" + ".a" * 30_000 + " = 1", "nomad_a = " + "[" * 30_000], ids=["key", "list"])
@pytest.mark.parametrize("name", ["nomad-accepted.toml", "example.toml", "pyproject.toml"])
def test_each_reader_names_its_file(tmp_path: Path, name: str, text: str) -> None:
    (file := tmp_path / name).write_text(text)
    read = {"nomad-accepted.toml": read_accepted, "example.toml": Example.load, "pyproject.toml": read_keys}[name]
    with pytest.raises(TestkitError, match=rf"{name}.*(found 30001|nested too deeply)"):
        read(file)
