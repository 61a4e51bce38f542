"""Variables that are no settings, and yet mean something, are not taken for mistyped ones."""

import re
from pathlib import Path

import pytest

import nomad_testkit
from nomad_testkit.settings import ENV_PREFIX, OTHERS, mistyped_variables, table
from nomad_testkit.settings.ini_files import IniFiles


def test_every_variable_that_the_package_reads_is_known() -> None:
    files = Path(nomad_testkit.__file__).parent.rglob("*.py")
    read = {name for path in files for name in re.findall(rf'"{ENV_PREFIX}([A-Z_]+)"', path.read_text())}
    settings = {setting.variable.removeprefix(ENV_PREFIX) for setting in table()}
    assert read - settings == OTHERS - {"COMPLETE"}  # click makes the name of that
    assert list(mistyped_variables(ENV_PREFIX + name for name in (*OTHERS, *settings))) == []


def test_only_a_run_with_our_fixtures_shows_the_defaults(pytester: pytest.Pytester) -> None:
    pytester.makepyfile("def test_plain(): pass\ndef test_ours(nomad_settings): pass")
    assert "nomad_testkit: " not in str(pytester.runpytest("-k", "plain").stdout)
    pytester.runpytest("-k", "ours").stdout.fnmatch_lines(["nomad_testkit: target=embedded, * (default)"])


@pytest.mark.parametrize(
    ("file", "text", "key"),
    [
        ("pytest.ini", "[pytest]\nnomad_audit_waiver = a: b", "nomad_audit_waiver"),
        ("nomad-testkit.ini", "[pytest]\naudit_wavers = a: b", "audit_wavers"),
        ("pyproject.toml", '[tool.pytest.ini_options]\nnomad-audit-waivers = ["a: b"]', "nomad-audit-waivers"),
        ("tox.ini", "[pytest]\nnomad_clients = 2\n[nomad]\nnomad_audit_waivers = a: b", "nomad_audit_waivers"),
    ],
)
def test_a_misspelled_or_misplaced_waiver_key_is_reported(
    file: str, text: str, key: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / file).write_text(text)
    IniFiles.find(tmp_path)
    (message,) = caplog.messages
    assert re.match(f"found {key} in {file}, which is ignored; .*nomad_audit_waivers", message)
