"""What the summary of a night says about stand-ins and failed builds."""

from pathlib import Path

import pytest
from support.command_line import call
from support.fakes.made_nights import made_nights

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.errors import PackerError
from nomad_testkit.substitutions import of_stand_in, record

LINE = of_stand_in("Debian stands in")
FIRST = f"this failed on a stand-in: {LINE}"


@pytest.mark.parametrize("passes", [True, False])
def test_only_a_red_night_blames_its_stand_in(passes: bool, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    with made_nights(monkeypatch, tmp_path) as nights:
        nights.substituted, nights.verdict = [LINE], passes
        assert (FIRST in call("nightly", "--target", "aws").stdout) != passes


def test_a_failed_build_begins_with_its_error(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    def fail(*args: object, **kwargs: object) -> None:
        record([LINE])
        raise PackerError("gpg: not found\ninstall it")

    with made_nights(monkeypatch, tmp_path):
        monkeypatch.setattr(Recipe, "built", fail)
        lines = call("nightly", "--target", "aws").stdout.splitlines()
    assert lines[:-1] == ["failed in the step build: gpg: not found", "   install it", FIRST]
