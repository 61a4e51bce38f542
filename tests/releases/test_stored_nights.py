"""The last good night of an earlier release is found, and its baseline is read whole.

A release's folder `night` is the state folder after the tutorial's first night, without the AMI's files. It also has
that night's night.json, and the file of its setting nomad_baseline.
"""

import json
import shutil
from pathlib import Path

import pytest

from nomad_testkit import Settings
from nomad_testkit.amis.keep import NightlyAmis, last_good
from nomad_testkit.baseline.record import read_record
from nomad_testkit.nightly.baselines import Stored
from nomad_testkit.nightly.configurations import stored_name
from nomad_testkit.nightly.suite_record import suites_in
from nomad_testkit.results.result import JOB, PASSED, Result

NAME = "tutorial"


@pytest.fixture(params=sorted(Path(__file__).parent.glob("*/night")), ids=lambda path: path.parent.name)
def state(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    return Path(shutil.copytree(request.param, tmp_path / "state"))


def test_the_last_good_ami_has_its_baseline(state: Path) -> None:
    (good,) = last_good(NightlyAmis.of(Settings(), NAME, print).every())
    assert good.ami_id == json.loads((state / "night.json").read_text())["ami"]
    file = Stored(stored_name(NAME, "embedded")).find(good.ami_id)
    assert file is not None
    suites = suites_in(read_record(file))
    assert suites is not None
    assert Result(JOB, "worker", PASSED) in suites.results


@pytest.mark.parametrize("pattern", ["baseline.json", "baselines/*.json"])
def test_no_fact_of_a_baseline_is_dropped(state: Path, pattern: str) -> None:
    (file,) = state.glob(pattern)
    assert read_record(file).describe()["groups"] == json.loads(file.read_text())["groups"]
