"""Each detector judges its cases as they say, and each failure keeps the id and the values that are pinned for it."""

from pathlib import Path

import pytest
from support.detectors import pins
from support.detectors.case import fails
from support.detectors.pins import MODULES, failures_in, families_of, pins_of

from nomad_testkit.errors import Cause
from nomad_testkit.wait import Broken

WHAT_TO_DO = """
Users' acceptances hold the pinned ids and values, so their nights would turn red. If you reword a stored sentence, add
a row to REWORDED in results/rewordings.py. Pin a new case with `tox -e pins`.
"""


@pytest.mark.parametrize(("module", "family"), [(module, one) for module in MODULES for one in families_of(module)])
def test_cases_fail_as_they_are_pinned(module: str, family: str) -> None:
    cases = failures_in(module, family)
    found = {(case, one.id, one.values) for case in cases for one in cases[case]}
    pinned = [one for one in pins_of(module) if one.reason == family]
    assert found == {(one.example, one.id, one.values) for one in pinned}, WHAT_TO_DO


@pytest.mark.parametrize("module", MODULES)
def test_each_pinned_family_is_still_run(module: str) -> None:
    assert {one.reason for one in pins_of(module)} <= families_of(module).keys()


def test_a_new_failure_is_pinned_only_with_a_key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    verdicts = {"swap": Broken("the host swaps")}
    monkeypatch.setattr(pins, "FOLDER", tmp_path)
    monkeypatch.setattr(pins, "families_of", lambda _: {"hosts": lambda: [fails(*one) for one in verdicts.items()]})
    with pytest.raises(SystemExit, match="would store its sentence"):
        pins.add_pins("new")
    verdicts["swap"] = Broken("the host swaps", Cause("swap-on", "/swapfile"))
    assert pins.add_pins("new") == 1
    verdicts["swap"] = Broken("the host swaps", Cause("swapping", "/swapfile"))
    assert pins.add_pins("new") == 0
    assert [(one.subject, one.values) for one in pins_of("new")] == [("swap-on: /swapfile", ("found",))]
