"""Keys, variables and suites that would be ignored are refused; those that mean something are not."""

import re
from pathlib import Path

import pytest
from support.command_line import call

import nomad_testkit
from nomad_testkit.settings import ENV_PREFIX, OTHERS, empty_variables, mistyped_variables, table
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
def test_a_misspelled_or_misplaced_waiver_key_is_reported(file: str, text: str, key: str, tmp_path: Path) -> None:
    (tmp_path / file).write_text(text)
    (message,) = IniFiles.find(tmp_path).mistyped(tmp_path)
    assert re.search(f" {key} in {file}.*; .*nomad_audit_waivers", message)


@pytest.mark.parametrize(
    ("files", "said"),
    [
        ({"pytest.ini": "[tool:pytest]\nnomad_example = a"}, "nomad_example in [pytest], not in [tool:pytest]"),
        ({"tox.ini": "[tool:pytest]\nnomad_template = a"}, "found nomad_template in tox.ini, where it has no effect"),
        ({"pyproject.toml": "[tool.nomad]\nnomad_clients = 1"}, "in [tool.pytest.ini_options], not in [tool.nomad]"),
        ({"pyproject.toml": "[tool.nomad-testkit]\nexample = 1"}, "expected nomad_infrastructure in [tool.pytest.ini"),
        ({"pyproject.toml": "[tool.other]\nexample = 1\nwaivers = 2"}, None),
        ({"pytest.ini": "[pytest]\nnomad_test = a"}, "unknown key nomad_test in pytest.ini; did you mean nomad_tests?"),
        ({"pytest.ini": "[pytest]\nnomad_addr = a", "conftest.py": "parser.addini('nomad_addr', '')"}, None),
        (
            {"pytest.ini": "", "tox.ini": "[pytest]\nnomad_clients = 1"},
            "in tox.ini, where it has no effect; pytest reads",
        ),
        ({"pytest.ini": "[pytest]\nnomad_var =\n  owner=hunter2  # as in staging"}, "comment after owner of nomad_var"),
        ({"pytest.ini": '[pytest]\nnomad_var = team="hunter2 team"'}, "quotes around team of nomad_var in pytest.ini"),
        ({"setup.cfg": "[tool:pytest]\nnomad_template_only = '*.a'"}, "quotes around nomad_template_only"),
        ({"pytest.ini": '[pytest]\nnomad_var = a=["b#c"]\nnomad_audit_waivers = swap-on: see #12'}, None),
        ({"pytest.ini": "[pytest]", "tox.ini": "[testenv]\nsetenv =\n  nomad_clients = 1"}, None),
    ],
)
def test_what_an_ini_file_sets_in_vain_is_reported(files: dict[str, str], said: str | None, tmp_path: Path) -> None:
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    messages = IniFiles.find(tmp_path).mistyped(tmp_path)
    assert [str(said) in message for message in messages] == ([True] if said else [])
    assert "hunter2" not in str(messages)


@pytest.mark.parametrize(
    ("name", "options", "is_refused"),
    [
        ("AMI", {}, True),
        ("SERVERS", {}, True),
        ("AWS_BUDGET", {}, True),
        ("KEEP", {}, False),
        ("AMI", {"nomad_ami": "a"}, False),
    ],
)
def test_an_empty_variable_must_not_select_a_default(name: str, options: dict[str, str], is_refused: bool) -> None:
    assert any(empty_variables({ENV_PREFIX + name: " "}, options)) == is_refused


@pytest.mark.ci
def test_mistakes_stop_only_what_would_test_something_else(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    pytester.makefile(".ini", pytest="[tool:pytest]\nnomad_example = ./terraform")
    pytester.makepyfile("def test_plain(): pass\ndef test_ours(nomad_settings): pass")
    monkeypatch.setenv(f"{ENV_PREFIX}AMI", "")
    monkeypatch.setenv(f"{ENV_PREFIX}CLIENT", "1")
    monkeypatch.setenv(f"{ENV_PREFIX}STATE", str(pytester.path / "state"))
    session = pytester.runpytest()
    commands = [call(*command.split()) for command in ("config show", "up no-such-example", "nightly")]
    assert [session.ret, *(result.exit_code for result in commands)] == [pytest.ExitCode.USAGE_ERROR, 2, 2, 2]
    for output in (str(session.stderr), *(result.output for result in commands)):
        assert "found nomad_example in pytest.ini, where it has no effect" in output
        assert f"{ENV_PREFIX}AMI: found an empty value" in output
        assert f"unknown variable {ENV_PREFIX}CLIENT; did you mean {ENV_PREFIX}CLIENTS?" in output
    pytester.runpytest("-k", "plain").assert_outcomes(passed=1)
    assert ENV_PREFIX not in call("status").output


@pytest.mark.ci
@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["-m", "audit or cluster", "--pyargs", "nomad_testkit.suite.test_ami"], "no suite cluster; expected one of"),
        (["-m", "mine or collocated"], "there is no suite collocated; did you mean colocated?"),
        (["-m", "(mine or smoke) and not root"], ""),
    ],
)
def test_an_unknown_suite_is_refused(arguments: list[str], said: str, pytester: pytest.Pytester) -> None:
    pytester.makepyfile("import pytest\n@pytest.mark.mine\ndef test_ours(nomad_settings): pass")
    result = pytester.runpytest("--collect-only", "-W", "ignore", *arguments)
    assert (result.ret, said in str(result.stderr)) == (pytest.ExitCode.USAGE_ERROR if said else 0, True)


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
