"""A session gets the settings and the cluster that its files ask for, however the command line is spelled."""

import os
from pathlib import Path

import pytest

from nomad_testkit.errors import SettingsError
from nomad_testkit.plugin.session import load_settings, mistakes_in, usable_settings


@pytest.fixture
def project(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The current directory, beside an earlier run's report."""
    (pytester.path / "report.html").touch()
    monkeypatch.chdir(folder := pytester.mkdir("project"))
    return folder


@pytest.mark.parametrize(
    ("file", "text"),
    [("pytest.ini", "[pytest]\nnomad_clients = 1"), ("tox.ini", "[pytest]\naddopts = --nomad-clients=1")],
)
def test_an_options_value_must_not_replace_the_ini_file(
    file: str, text: str, project: Path, pytester: pytest.Pytester
) -> None:
    (project / file).write_text(text)
    with pytest.raises(SettingsError, match=rf"would not read .*{file}; write --nomad-report=\.\./report\.html"):
        load_settings(pytester.parseconfig("--nomad-report", "../report.html"), {})
    for arguments in (
        ["--nomad-report=../report.html"],
        ["--nomad-report", "../report.html", "."],
        ["--junitxml", "../report.html"],
    ):
        config = pytester.parseconfig(*arguments)
        assert (load_settings(config, {}).clients, mistakes_in(config, {})) == (1, [])


def test_an_options_value_may_lead_to_a_file_without_our_settings(project: Path, pytester: pytest.Pytester) -> None:
    (other := pytester.mkdir("other") / "pytest.ini").write_text("[pytest]\nxfail_strict = true")
    assert load_settings(pytester.parseconfig("--nomad-artifacts", "../other"), {}).clients is None
    other.write_text("[pytest]\nnomad_clients = 1")
    with pytest.raises(SettingsError, match=r"would read .*other/pytest\.ini"):
        load_settings(pytester.parseconfig("--nomad-artifacts", "../other"), {})


def test_our_own_ini_file_does_not_depend_on_an_options_value(project: Path, pytester: pytest.Pytester) -> None:
    (project / "nomad-testkit.ini").write_text("[pytest]\nnomad_clients = 1")
    (pytester.mkdir("other") / "setup.py").touch()
    assert load_settings(pytester.parseconfig("--nomad-artifacts", "../other"), {}).clients == 1


TABLE = "tool.pytest" if pytest.version_tuple >= (9,) else "tool.pytest.ini_options"


@pytest.mark.parametrize(
    ("line", "name", "expected"),
    [
        ("nomad_clients = 0", "clients", 0),
        ('nomad_clients = "2"', "clients", 2),
        ("nomad_timeout = 1.5", "timeout", 1.5),
        ("nomad_audit_strict = true", "audit_strict", True),
        ("nomad_boot = false", "forbids_boot", True),
        ("nomad_machine_ports = [5000, 8080]", "machine_ports", (5000, 8080)),
        ('nomad_job_once = "a"', "job_once", ("a",)),
        ('nomad_var = {a = 1, b = true, c = "d", e = ["f"]}', "var", {"a": "1", "b": "true", "c": "d", "e": '["f"]'}),
    ],
)
def test_values_of_toml_apply(line: str, name: str, expected: object, pytester: pytest.Pytester) -> None:
    pytester.makepyprojecttoml(f"[{TABLE}]\n{line}")
    assert getattr(load_settings(pytester.parseconfig(), {}), name) == expected


def test_a_list_is_refused_for_a_single_value(pytester: pytest.Pytester) -> None:
    pytester.makepyprojecttoml(f"[{TABLE}]\nnomad_clients = [1, 2]")
    with pytest.raises(SettingsError, match=r"nomad_clients in pyproject\.toml: expected one value, found a list of 2"):
        load_settings(pytester.parseconfig(), {})
    assert load_settings(pytester.parseconfig("-o", "nomad_clients=3"), {}).clients == 3


def test_relative_paths_are_resolved_at_the_start(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", "state")
    pytester.mkdir("infra")
    config = pytester.parseconfigure("--nomad-infrastructure=infra", "--nomad-new-baseline=new.json")
    settings = usable_settings(config)
    paths = [settings.artifacts, settings.example, config.option.nomad_new_baseline, os.environ["NOMAD_TESTKIT_STATE"]]
    config._ensure_unconfigure()
    assert list(map(str, paths)) == [
        str(pytester.path / name) for name in ("nomad-artifacts", "infra", "new.json", "state")
    ]


CONFTEST = """
from contextlib import contextmanager
from unittest.mock import MagicMock

import pytest

@pytest.fixture(scope="session", autouse=True)
def nothing_is_deployed(pytestconfig):
    @contextmanager
    def deployed(settings, example, **_):
        with open(pytestconfig.rootpath / "log", "a", buffering=1) as log:
            print("up", example.variables["datacenter"], file=log)
            yield MagicMock(run_id=example.variables["datacenter"], describe=dict)
            print("down", example.variables["datacenter"], file=log)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("nomad_testkit.deployment.lifecycle.deployed", deployed)
        yield

@pytest.fixture(scope="session")
def nomad_target():
    return None

@pytest.fixture(scope="session")
def nomad_example(nomad_example, datacenter):
    return nomad_example.replace(datacenter=datacenter)

@pytest.fixture(scope="session")
def datacenter():
    return "top"

@pytest.fixture(scope="session")
def seeded(nomad_cluster):
    return nomad_cluster.run_id
"""
OVERRIDES = {
    "b_east": "def datacenter(): return 'b_east'",
    "c_west": "def nomad_example(nomad_example): return nomad_example.replace(datacenter='c_west')",
}


@pytest.mark.ci
@pytest.mark.parametrize("workers", ["0", "2"])
def test_each_override_gets_its_cluster_once(
    workers: str, pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(pytester.path / "state"))
    pytester.makeconftest(CONFTEST)
    for name in ("a", *OVERRIDES, "d"):
        folder = pytester.mkpydir(name)
        if name in OVERRIDES:
            (folder / "conftest.py").write_text(f"import pytest\n@pytest.fixture(scope='session')\n{OVERRIDES[name]}")
        expected = name if name in OVERRIDES else "top"
        (folder / "test_it.py").write_text(
            f"def test_late(request): assert request.getfixturevalue('nomad_cluster').run_id == {expected!r}\n"
            f"def test_it(seeded): assert seeded == {expected!r}"
        )
    pytester.runpytest_subprocess("-n", workers).assert_outcomes(passed=8)
    log = (pytester.path / "log").read_text().splitlines()
    in_turn = [f"{step} {name}" for name in ("top", *OVERRIDES) for step in ("up", "down")]
    assert log == in_turn if workers == "0" else sorted(log) == sorted(in_turn)


@pytest.mark.ci
def test_a_missing_fixture_is_named(pytester: pytest.Pytester) -> None:
    pytester.makepyfile("def test_it(nomad_settings, secrets): pass")
    output = str(pytester.runpytest("--nomad-report=report.html").stdout)
    assert "fixture 'secrets' not found" in output.partition("what failed")[2]
