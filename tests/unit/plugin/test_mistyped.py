"""Variables that are no settings, and yet mean something, are not taken for mistyped ones."""

import re
from pathlib import Path

import pytest
from support.command_line import call

import nomad_testkit
from nomad_testkit.settings import ENV_PREFIX, OTHERS, mistyped_variables, table
from nomad_testkit.settings.ini_files import IniFiles


def test_every_variable_that_the_package_reads_is_known() -> None:
    files = Path(nomad_testkit.__file__).parent.rglob("*.py")
    read = {name for path in files for name in re.findall(rf'"{ENV_PREFIX}([A-Z_]+)"', path.read_text())}
    settings = {setting.variable.removeprefix(ENV_PREFIX) for setting in table()}
    assert read - settings == OTHERS - {"COMPLETE"}  # click makes the name of that
    assert list(mistyped_variables(ENV_PREFIX + name for name in (*OTHERS, *settings))) == []


@pytest.mark.ci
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


@pytest.mark.parametrize(
    ("files", "said"),
    [
        ({"pytest.ini": "[tool:pytest]\nnomad_example = a"}, "nomad_example in [pytest], not in [tool:pytest]"),
        ({"tox.ini": "[tool:pytest]\nnomad_template = a"}, "found nomad_template in tox.ini, which is ignored"),
        ({"pyproject.toml": "[tool.nomad]\nnomad_clients = 1"}, "in [tool.pytest.ini_options], not in [tool.nomad]"),
        ({"pyproject.toml": "[tool.nomad-testkit]\nexample = 1"}, "expected nomad_infrastructure in [tool.pytest.ini"),
        ({"pyproject.toml": "[tool.other]\nexample = 1"}, None),
        ({"pytest.ini": "", "tox.ini": "[pytest]\nnomad_clients = 1"}, "in tox.ini, which is ignored; pytest reads"),
        ({"pytest.ini": "[pytest]\nnomad_var =\n  owner=hunter2  # as in staging"}, "comment after owner of nomad_var"),
        ({"pytest.ini": '[pytest]\nnomad_var = team="hunter2 team"'}, "quotes around team of nomad_var in pytest.ini"),
        ({"setup.cfg": "[tool:pytest]\nnomad_template_only = '*.a'"}, "quotes around nomad_template_only"),
        ({"pytest.ini": '[pytest]\nnomad_var = a=["b#c"]\nnomad_audit_waivers = swap-on: see #12'}, None),
        ({"pytest.ini": "[pytest]", "tox.ini": "[testenv]\nsetenv =\n  nomad_clients = 1"}, None),
    ],
)
def test_what_an_ini_file_sets_in_vain_is_reported(
    files: dict[str, str], said: str | None, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    IniFiles.find(tmp_path)
    assert [str(said) in message for message in caplog.messages] == ([True] if said else [])
    assert "hunter2" not in caplog.text


@pytest.mark.ci
def test_config_show_reports_it_too(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    pytester.makefile(".ini", pytest="[tool:pytest]\nnomad_example = ./terraform")
    pytester.makepyfile("def test_ours(nomad_settings): pass")
    monkeypatch.setenv(f"{ENV_PREFIX}AMI", "")
    shown = call("config", "show").stderr
    assert "found nomad_example in pytest.ini, which is ignored" in shown
    for output in (shown, str(pytester.runpytest().stdout)):
        assert f"found {ENV_PREFIX}AMI without a value" in output


@pytest.mark.ci
@pytest.mark.parametrize("option", ["ami", "from-ami", "infrastructure", "attach", "jobs", "nomad-version"])
def test_an_empty_option_that_says_what_is_tested_is_refused(option: str, pytester: pytest.Pytester) -> None:
    result = pytester.runpytest("--collect-only", f"--nomad-{option}=")
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines([f"*option --nomad-{option}: found an empty value, expected *"])


@pytest.mark.parametrize(
    "command",
    [
        "up",
        "up consul-cluster --ami",
        "nightly --example",
        "nightly --suite",
        "ami build --only",
        "down",
        "check --name",
    ],
)
def test_an_empty_value_is_refused_on_the_command_line(command: str) -> None:
    result = call(*command.split(), "")
    assert (result.exit_code, "found an empty value, expected" in result.stderr) == (2, True)
