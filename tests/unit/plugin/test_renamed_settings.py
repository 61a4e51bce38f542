"""The setting `infrastructure` under its two names."""

import shlex

import pytest

from nomad_testkit.errors import SettingsError
from nomad_testkit.nightly.request import infrastructure_options
from nomad_testkit.plugin.session import load_settings, mistakes_in
from nomad_testkit.settings import Settings

pytestmark = pytest.mark.ci

NEW, OLD = "NOMAD_TESTKIT_INFRASTRUCTURE", "NOMAD_TESTKIT_EXAMPLE"


def loaded(pytester: pytest.Pytester, options: str, environ: dict[str, str], ini: str, own: str = "") -> Settings:
    pytester.makefile(".ini", **{"pytest": f"[pytest]\n{ini}", "nomad-testkit": f"[pytest]\n{own}"})
    config = pytester.parseconfig(*shlex.split(options))
    assert mistakes_in(config, environ) == []
    return load_settings(config, environ)


@pytest.mark.parametrize(
    ("options", "environ", "ini", "own", "source"),
    [
        ("--nomad-infrastructure=a", {OLD: "b"}, "", "", "option --nomad-infrastructure"),
        ("--nomad-example=a", {NEW: "b"}, "", "", "option --nomad-infrastructure"),
        ("--nomad-example=a", {}, "addopts = --nomad-infrastructure=b", "", "option --nomad-infrastructure"),
        ("--nomad-example=b --nomad-infrastructure=a", {}, "", "", "option --nomad-infrastructure"),
        ("", {OLD: "a", NEW: ""}, "nomad_infrastructure = b", "", f"environment variable {OLD}"),
        ("", {NEW: "a"}, "nomad_example = b", "", f"environment variable {NEW}"),
        ("", {}, "nomad_example = a", "nomad_infrastructure = b", "nomad_example in pytest.ini"),
        ("-o nomad_example=a", {}, "nomad_infrastructure = b", "", "nomad_example in pytest.ini"),
        ("", {}, "", "nomad_infrastructure = a", "nomad_infrastructure in nomad-testkit.ini"),
    ],
)
def test_the_higher_level_wins_under_either_name(
    options: str, environ: dict[str, str], ini: str, own: str, source: str, pytester: pytest.Pytester
) -> None:
    settings = loaded(pytester, options, environ, ini, own)
    assert (settings.example, settings.in_force()[0]) == ("a", f"infrastructure=a ({source})")


@pytest.mark.parametrize(
    ("options", "environ", "ini"),
    [
        ("", {NEW: "a", OLD: "b"}, ""),
        ("", {}, "nomad_infrastructure = a\nnomad_example = b"),
    ],
)
def test_two_values_on_one_level_are_refused(
    options: str, environ: dict[str, str], ini: str, pytester: pytest.Pytester
) -> None:
    with pytest.raises(SettingsError, match=r"(?i)infrastructure.* is 'a' and .*example.* is 'b', but these are two"):
        loaded(pytester, options, environ, ini)


@pytest.mark.parametrize("users", ["--nomad-example=new", "--nomad-infrastructure=new"])
def test_a_night_can_deploy_the_earlier_configuration_instead(users: str, pytester: pytest.Pytester) -> None:
    old = pytester.path / "old"
    assert loaded(pytester, shlex.join([users, *infrastructure_options(old)]), {}, "").example == str(old)
