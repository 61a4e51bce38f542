"""TOML that would exhaust the parser is refused by each of its readers."""

from pathlib import Path

import pytest

from nomad_testkit import Example
from nomad_testkit.errors import TestkitError
from nomad_testkit.results.accepted_file import read_accepted
from nomad_testkit.settings.ini_files import read_keys


@pytest.mark.parametrize("text", ["nomad_a" + ".a" * 30_000 + " = 1", "nomad_a = " + "[" * 30_000], ids=["key", "list"])
@pytest.mark.parametrize("name", ["nomad-accepted.toml", "example.toml", "pyproject.toml"])
def test_each_reader_names_its_file(tmp_path: Path, name: str, text: str) -> None:
    (file := tmp_path / name).write_text(text)
    read = {"nomad-accepted.toml": read_accepted, "example.toml": Example.load, "pyproject.toml": read_keys}[name]
    with pytest.raises(TestkitError, match=rf"{name}.*nested too deeply"):
        read(file)
