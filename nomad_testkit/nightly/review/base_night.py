"""Test a review's base: a night in a checkout of it, with that commit's own settings, tests and jobs.

It has its own process, since pytest imports each project's conftest.py.
"""

import glob
import json
import os
import pickle
import re
import sys
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from nomad_testkit.downloads.cache import Cache
from nomad_testkit.nightly.mode import Mode
from nomad_testkit.nightly.night import ExampleRun, Review
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import LOG, Places, Repetition, Request
from nomad_testkit.nightly.review.base_imports import import_paths
from nomad_testkit.nightly.review.base_rollouts import BaseRollout
from nomad_testkit.nightly.review.base_steps import show_sent
from nomad_testkit.nightly.review.remembering import version_of
from nomad_testkit.nightly.revisions.revision import Revision
from nomad_testkit.nightly.session.child import followed, run_child, whole_lines
from nomad_testkit.runs.run import state_path
from nomad_testkit.settings import ENV_PREFIX, STARTS, VARIABLES
from nomad_testkit.targets.aws.account import session_for_child

_GIVEN_AMIS = ("ami", "amis")
OF_ROLLOUT = "rollout"
"""The directory, in that of the base, for the report and the evidence of its rollout."""


@dataclass(frozen=True)
class Task:
    """What the process gets."""

    request: Request
    folder: Path
    environ: Mapping[str, str] = field(repr=False)


class BaseMode(Mode):
    """Starts from nothing, and stores its findings for the review."""

    def _take_turn(self, project: Project) -> Project:
        """The review holds the lock."""
        return project

    def read_inputs(self) -> None:
        """Nobody edits its checkout."""

    def validates(self, example: ExampleRun) -> bool:
        """The deployment validates it."""
        return False

    def reusable_amis(self) -> Mapping[str, str]:
        """Return the AMIs that the review has found."""
        return self.request.reused

    def start(self, example: ExampleRun) -> Revision:
        """Return an empty start."""
        return Revision()

    def keep(self) -> None:
        """Store the version; the review deletes the rest."""
        assert self.request.as_base is not None
        self.nights.versions.add(version_of(self.night, self.request.as_base, with_findings=True))


class RepetitionMode(BaseMode):
    """Rolls one example of the base out over itself."""

    @property
    def _repetition(self) -> Repetition:
        assert self.request.repeats is not None
        return self.request.repeats

    def read_inputs(self) -> None:
        """Leave out the other examples."""
        for example in self.night.examples:
            example.is_untouched = example.name != self._repetition.example

    def start(self, example: ExampleRun) -> Revision:
        """Return the example's own configuration."""
        deployed = example.planned[1].example
        return Revision({}, deployed.folder if deployed and example.candidate.configuration else None, "base")

    def keep(self) -> None:
        """Write the result; the review stores it."""
        BaseRollout.of(self.night.touched[0], self._repetition.route).write(self._repetition.file)


def run_base_night(review: Review, first: ExampleRun, checkout: Path, amis: Mapping[str, str], screen: Screen) -> str:
    """Run it, so that it stores its version. Return the failure that may have prevented that.

    `amis` are those of its template, if they exist. Raise TestkitError and OSError.
    """
    places = Places.within(first.planned[0].places.of_base.absolute())
    run_task(_task(review, first, checkout, amis, places), screen)
    return _fatal_failure(places.facts).replace(f"{checkout}/", "")


def repeat_rollout(
    review: Review, first: ExampleRun, checkout: Path, amis: Mapping[str, str], repetition: Repetition, screen: Screen
) -> BaseRollout:
    """Run only the suite `rollout`, with the base's AMIs. Raise TestkitError and OSError."""
    places = Places.within(first.planned[0].places.of_base.absolute() / OF_ROLLOUT)
    task = _task(review, first, checkout, amis, places)
    settings = {name: value for name, value in task.request.settings.items() if name not in STARTS}
    request = replace(task.request, suites=["rollout"], settings=settings, repeats=repetition)
    run_task(replace(task, request=request), screen)
    if rollout := BaseRollout.read(repetition.file):
        return rollout
    return BaseRollout({}, _fatal_failure(places.facts).replace(f"{checkout}/", ""), is_final=False)


def _task(review: Review, first: ExampleRun, checkout: Path, amis: Mapping[str, str], places: Places) -> Task:
    """Return the review's own request and environment, with the paths of the base's checkout."""
    (project, _), request, top = first.planned, first.request, review.base.top
    folder = checkout / Path.cwd().relative_to(top)
    folder.mkdir(parents=True, exist_ok=True)

    def moved(value: Any) -> Any:
        if isinstance(value, str):
            return re.sub(rf"{re.escape(str(top))}(/[^\s;]*|$)", moved_path, value)
        return list(map(moved, value)) if isinstance(value, list | tuple) else value

    def moved_path(found: re.Match[str]) -> str:
        path = f"{checkout}{found[1]}"
        return path if os.path.lexists(path) or glob.has_magic(path) else found[0]

    left_out = _GIVEN_AMIS if project.has_template else ()
    settings = {name: moved(value) for name, value in request.settings.items() if name not in left_out}
    environ = {name: value for name, value in os.environ.items() if name != "GITHUB_ACTIONS"}
    environ |= {f"{ENV_PREFIX}STATE": str(state_path()), f"{ENV_PREFIX}CACHE": str(Cache().root.absolute())}
    environ |= session_for_child()
    given = filter(None, moved(environ.get("PYTHONPATH", "").split(os.pathsep)))
    environ["PYTHONPATH"] = os.pathsep.join(dict.fromkeys([*given, *import_paths(top, checkout)]))
    if "TMPDIR" in environ:  # it may be relative
        environ["TMPDIR"] = tempfile.gettempdir()
    for variable in VARIABLES.keys() & environ.keys():
        if VARIABLES[variable].name in left_out:
            del environ[variable]
        else:
            environ[variable] = moved(environ[variable])

    settings["artifacts"] = str(places.artifacts)  # also if its other settings cannot be read
    # A branch that leaves AWS must not have its base deployed there.
    options = [*moved(request.pytest_options), *places.options(), f"--nomad-target={project.settings.target}"]
    own = Request(request.night_name(), request.suites, settings, options, verbose=True, culprit_seconds=0)
    return Task(replace(own, as_base=review.change.of_base, reused=amis), folder, environ)


def run_task(task: Task, screen: Screen) -> None:
    """Run a task in another process. After Ctrl-C, wait for its clean-up and raise it."""
    with (
        tempfile.TemporaryFile() as file,
        followed(whole_lines(screen.output)) as output,
        followed(whole_lines(partial(show_sent, screen))) as steps,
    ):
        pickle.dump(task, file)
        file.seek(0)
        descriptors = [str(file.fileno()), str(steps.file.fileno())]
        command = [sys.executable, "-P", "-m", "nomad_testkit.nightly.review.base_process", *descriptors]
        if run_child(command, log=output.file, follow=[output, steps], inherited=[file.fileno()]).interrupted:
            raise KeyboardInterrupt


def _fatal_failure(file: Path) -> str:
    if not file.exists():
        return f"its night came to no verdict; see {LOG}"
    facts = json.loads(file.read_text())
    fatal = [one for one in facts["failures"] if not one["accept"]]
    if not fatal:
        return f"its results could not be stored; see {LOG}"
    return str(fatal[0]["cause"])
