"""The validation runs during the build, and whichever fails first ends the other."""

import threading
from pathlib import Path
from unittest.mock import Mock

import pytest

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.errors import ExampleError, PackerError
from nomad_testkit.nightly import validation
from nomad_testkit.nightly.night import ExampleRun, Night
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.request import Places, Request
from nomad_testkit.settings import Settings
from nomad_testkit.wait import Pending, wait_until

PATIENCE = 60


def night_on(target="embedded", cwd=None):
    project = Mock(settings=Settings(target=target))
    plan = Plan(None, [], {"": Recipe(None, cwd=cwd)}, {})
    return Night(ExampleRun(Request(), Places.within(Path("out")), project=project, plan=plan))


def run(night, monkeypatch, validate, build):
    def validated(project, plan, progress, limit):
        validate(limit)
        return plan

    monkeypatch.setattr(validation, "validated", validated)
    screen = Screen(print, verbose=False)
    with validation.validated_meanwhile(night, night.touched, screen), night.first.step("build"):
        build()


def refuse():
    raise ExampleError("it is invalid")


def test_an_invalid_configuration_ends_the_build_and_is_the_only_error(monkeypatch):
    night, is_building, seen = night_on(), threading.Event(), []

    def build():
        is_building.set()
        seen.append(threading.Event().wait(PATIENCE))

    with pytest.raises(ExampleError, match="it is invalid"):
        run(night, monkeypatch, lambda limit: is_building.wait(PATIENCE) and refuse(), build)
    assert (seen, [step.name for step in night.first.steps], night.is_interrupted) == ([], ["preflight"], False)


def test_a_validation_that_outlasts_the_build_still_counts(monkeypatch):
    is_built = threading.Event()
    with pytest.raises(ExampleError, match="it is invalid"):
        run(night_on(), monkeypatch, lambda limit: is_built.wait(PATIENCE) and refuse(), is_built.set)


@pytest.mark.parametrize("error", [PackerError("no such package"), KeyboardInterrupt()])
def test_the_end_of_the_build_ends_the_validation(monkeypatch, error):
    ended = []

    def validate(limit):
        ended.append(wait_until("the end", lambda: limit.passed or Pending("it runs"), within=PATIENCE, interval=0.01))

    def build():
        raise error

    with pytest.raises(type(error)):
        run(night := night_on(), monkeypatch, validate, build)
    assert (ended, [step.name for step in night.failed_steps]) == ([True], ["build"])


@pytest.mark.parametrize("how", [{"target": "aws"}, {"cwd": Path("packer")}])
def test_some_builds_wait_for_the_validation(monkeypatch, how):
    limits: list[object] = []
    run(night_on(**how), monkeypatch, limits.append, lambda: limits.append("built"))
    assert limits == [None, "built"]  # only a thread gets a limit
