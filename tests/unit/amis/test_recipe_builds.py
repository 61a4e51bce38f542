"""The ini key nomad_builds."""

import re
from pathlib import Path

import pytest

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.errors import SettingsError
from nomad_testkit.settings.ini_files import IniFiles


def every(folder: Path, text: str) -> dict[str, Recipe]:
    (folder / "my client").mkdir()
    for name in ("a.pkr.hcl", "all.json", "own.json"):
        (folder / name).touch()
    (folder / "pytest.ini").write_text(f"[pytest]\n{text}\n")
    return Recipe.every(IniFiles.find(folder))


def test_one_template_has_the_empty_name(tmp_path: Path) -> None:
    assert every(tmp_path, "nomad_template = a.pkr.hcl") == {"": Recipe(tmp_path / "a.pkr.hcl")}


def test_each_line_is_a_build(tmp_path: Path) -> None:
    lines = "\n  server a.pkr.hcl *.server\n  client 'my client' cwd='my client' var_file=own.json"
    common, client = tmp_path / "all.json", tmp_path / "my client"
    assert every(tmp_path, f"nomad_template_var_file = all.json\nnomad_builds ={lines}") == {
        "server": Recipe(tmp_path / "a.pkr.hcl", "*.server", (common,)),
        "client": Recipe(client, None, (common, tmp_path / "own.json"), client),
    }


@pytest.mark.parametrize(
    ("value", "error"),
    [
        ("server", "expected NAME TEMPLATE [GLOB]"),
        ("server a.pkr.hcl a b", "expected NAME TEMPLATE [GLOB]"),
        ("server a.pkr.hcl dir=.", "expected NAME TEMPLATE [GLOB]"),
        ("a.pkr.hcl server", "found the name 'a.pkr.hcl'"),
        ("server b.pkr.hcl", "found 'b.pkr.hcl', expected an existing path"),
        ("server a.pkr.hcl cwd=all.json", "expected an existing directory"),
        ("server 'a.pkr.hcl", "No closing quotation"),
        ("server a.pkr.hcl\n  server all.json", "found the name server twice"),
        ("server a.pkr.hcl\nnomad_template = a.pkr.hcl", "remove nomad_template"),
    ],
)
def test_a_wrong_line_is_refused(tmp_path: Path, value: str, error: str) -> None:
    with pytest.raises(SettingsError, match=f"nomad_builds in pytest.ini.*{re.escape(error)}"):
        every(tmp_path, f"nomad_builds = {value}")
