"""What commands do with values of the bundled workflows that have no effect in a job that goes well."""

import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from support.command_line import call
from support.fakes.account_run import left_up
from support.fakes.made_nights import Nights
from support.labs.workflows import commands, load, write_program

from nomad_testkit.modules.bundle import examples_dir

pytestmark = pytest.mark.ci


def test_each_jobs_sweep_waits_for_a_teardown(monkeypatch: pytest.MonkeyPatch) -> None:
    scripts = "\n".join(script for path in examples_dir().glob("*/*.yml") for script in commands(load(path)))
    (sweep,) = set(re.findall(r"nomad-testkit (sweep(?! --expired).*)", scripts))
    run = left_up()
    lock = run.lock
    assert lock.try_acquire()
    monkeypatch.setattr("nomad_testkit.cli.sweep.say", lambda line: lock.release() if "waiting" in line else None)
    result = call(*shlex.split(sweep))
    assert (result.exit_code, f"{run.run_id} is destroyed" in result.stdout) == (0, True), result.output


@pytest.mark.parametrize("answer", ["echo 1", "exit 1"])
def test_a_night_after_a_green_one_reports_a_lost_cache(
    answer: str, nights: Nights, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (step,) = (one for one in commands(load(examples_dir() / "nightly/github-actions.yml")) if "gh run list" in one)
    write_program(tmp_path / "bin/gh", f"#!/bin/sh\n{answer}\n")
    environment = {"PATH": f"{tmp_path / 'bin'}:{os.defpath}", "GITHUB_ENV": str(tmp_path / "exported")}
    subprocess.run(["bash", "-ec", step], env=environment, check=True)
    monkeypatch.setenv(*(tmp_path / "exported").read_text().strip().split("="))
    assert "what they kept is lost" in str(nights.lost()["failures"])
