"""`pytest --help` lists only the common options; the others are accepted, and the reference has those for users."""

import re
from pathlib import Path

import pytest

from nomad_testkit.plugin.options import FOR_USERS, INTERNAL, REFERENCE
from nomad_testkit.settings.ini_files import KEYS, REVIEW_IGNORE, WAIVERS

pytestmark = pytest.mark.ci

MOST_LINES = 280
"""What the plugin may add to the help of everyone who installs it, at 80 columns."""
ROOT = Path(__file__).parents[3]
SETTINGS = [setting for key, setting in KEYS.items() if key not in (WAIVERS, REVIEW_IGNORE)]
METAVARS = {one.option: one.metavar for one in SETTINGS} | {one.option: one.metavar for one in (*FOR_USERS, *INTERNAL)}


@pytest.fixture(autouse=True)
def default_width(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")


def test_the_help_is_short_and_says_where_the_rest_is(pytester: pytest.Pytester) -> None:
    ours = pytester.runpytest("--help").outlines
    without = pytester.runpytest("-p", "no:nomad_testkit.plugin", "--help").outlines
    assert 0 < len(ours) - len(without) <= MOST_LINES
    heading = "\n".join(ours).partition("\nnomad_testkit")[2].partition("\n  --")[0]
    assert REFERENCE in heading
    assert "nomad-testkit config show" in heading


def test_the_help_lists_only_the_common_options(pytester: pytest.Pytester) -> None:
    listed = set(re.findall(r"^  (--nomad-[\w-]+)", pytester.runpytest("--help").stdout.str(), re.MULTILINE))
    assert listed == {one.option for one in SETTINGS if one.common}
    assert {"--nomad-attach", "--nomad-infrastructure", "--nomad-ami", "--nomad-clients"} <= listed


def test_every_option_is_accepted_and_is_in_a_table(pytester: pytest.Pytester) -> None:
    """One that a module adds by itself would be missing from the reference."""
    config = pytester.parseconfig()
    words = [f"{option}=1" if metavar else option for option, metavar in METAVARS.items()]
    known, unknown = config._parser.parse_known_and_unknown_args(words)
    assert unknown == []
    given = {name: value for name, value in vars(known).items() if name.startswith("nomad_")}
    assert {f"--{name.replace('_', '-')}" for name in given} == set(METAVARS)
    assert all(given.values())


def test_every_ini_key_is_accepted(pytester: pytest.Pytester) -> None:
    pytester.makeini("\n".join(["[pytest]", *(f"{key} =" for key in KEYS)]))
    pytester.makepyfile("def test_plain(): pass")
    pytester.runpytest("--strict-config").assert_outcomes(passed=1, warnings=0)


def test_the_reference_has_every_option_and_key_but_the_internal_ones() -> None:
    named = set(re.findall(r"`([\w-]+)[ `]", (ROOT / REFERENCE).read_text()))
    assert {*METAVARS, *KEYS} - named == {one.option for one in INTERNAL}


def test_the_manual_names_no_internal_option() -> None:
    pages = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("examples/**/*.md")]
    named = set(re.findall(r"--nomad-[\w-]+", "".join(page.read_text() for page in pages)))
    assert named & {one.option for one in INTERNAL} == set()
