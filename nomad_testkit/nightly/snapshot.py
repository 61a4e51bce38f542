"""Move a night into a snapshot of its checkout, and notice if an input outside of that changes."""

from __future__ import annotations

import os
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import chdir, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import TestkitError, os_errors_as
from nomad_testkit.files.git.command import answer, repository_of
from nomad_testkit.files.private import private_folder
from nomad_testkit.files.scratch import shown_path
from nomad_testkit.files.signatures import Signature, signature_of, signatures_of
from nomad_testkit.files.snapshot import Snapshot
from nomad_testkit.files.snapshot_plan import NestedTooDeeply
from nomad_testkit.nightly.editable import importing_from
from nomad_testkit.nightly.night import ExampleRun, Night
from nomad_testkit.nightly.preflight import preflight
from nomad_testkit.nightly.project import Project, read_project
from nomad_testkit.nightly.review.needs import ProjectNeeds
from nomad_testkit.nightly.review.outside_git import inputs_outside_git
from nomad_testkit.nightly.review.reach import Reach
from nomad_testkit.nightly.review.rule import Rule
from nomad_testkit.nightly.review.tree import LITTER, Repository, own_outputs
from nomad_testkit.nightly.rows import new_row, row_plan
from nomad_testkit.report.origin import origin
from nomad_testkit.results.result import FAILED, STEP, Result
from nomad_testkit.runs.run import state_path
from nomad_testkit.settings import ENV_PREFIX
from nomad_testkit.words import short_list

_WITH_PATHS = (ENV_PREFIX, "PKR_VAR_", "TF_VAR_", "NOMAD_VAR_", "ANSIBLE_", "PYTHONPATH", "PYTEST_ADDOPTS", "PWD")
"""The variables of the environment that may name files of the project."""


class Checkout:
    """The user's files at the start of a night. Methods raise TestkitError."""

    def __init__(self, night: Night) -> None:
        self._night = night
        self.top = repository_of(Path.cwd()) or Path.cwd()
        self.repository: Repository | None = None
        """None if git cannot read the checkout."""
        try:
            self.repository = Repository(self.top, [one.planned for one in night.examples])
        except NestedTooDeeply:
            raise
        except (TestkitError, OSError):  # only a review needs git, and reports why it fails
            pass
        self._commit = answer(self.top, "rev-parse", "HEAD")
        self._inputs: dict[Path, Signature] = {}
        """All that the fingerprint stands for."""
        if self.repository:
            self._inputs = signatures_of(self.top / name for name in self.repository.listing.tracked)
            with suppress(OSError):  # then there is no fingerprint either
                others = self.repository.inputs_outside_git()
                self._inputs |= signatures_of(file for file in others if not LITTER.search(file.name))
        self._live_inputs: Callable[[], Iterable[Path]] = tuple
        """Lists the inputs that the night reads from outside of its snapshot."""
        self._watched: dict[Path, Signature] = {}

    def enter_snapshot(self) -> Path:
        """Copy the files, and make the night read only the copy from now on. Return the top of the copy."""
        night = self._night
        with os_errors_as(TestkitError, f"no snapshot of {self.top} can be taken"):
            private_folder(night.first.places.artifacts)  # so that it is linked
            needs = ProjectNeeds(self.top, [one.planned for one in night.examples], self.repository)
            snapshot = Snapshot(self.top, night.scratch(), needs)
            linked = list(needs.inputs_in(snapshot.contents.too_large))
            self._watched = signatures_of(linked)
            self._require_unchanged()
            night.resources.enter_context(_working_in(snapshot, night))
            _read_again(night, snapshot)
            self._live_inputs = partial(_live_inputs, snapshot, linked, self._reaches_from(snapshot), night)
            self._watched = signatures_of(self._live_inputs()) | self._watched
        night.first.origin = origin(os.environ, Path.cwd())
        return snapshot.place_of(self.top)

    def changed_inputs(self) -> list[Result]:
        """Return a failure if an input that the snapshot does not have has changed since the start."""
        before, now = self._watched, signatures_of(self._live_inputs())
        changed = sorted(shown_path(path) for path in {*before, *now} if before.get(path) != now.get(path))
        if not changed:
            return []
        cause = f"{short_list(changed, 3)} changed during the run, outside of its snapshot, so nothing is proven"
        remedy = "Run it again. If the project does not use a directory, add that to nomad_review_ignore."
        return [Result(STEP, "the inputs", FAILED, cause, remedy, is_fatal=True)]

    def _require_unchanged(self) -> None:
        edited = [path for path, signature in self._inputs.items() if signature_of(path) != signature]
        if edited or answer(self.top, "rev-parse", "HEAD") != self._commit:
            what = shown_path(edited[0]) if edited else "HEAD"
            raise TestkitError(f"{what} changed while the snapshot was taken; run the command again")

    def _reaches_from(self, snapshot: Snapshot) -> Mapping[str, Reach]:
        """Follow the project's paths again, as the night does now."""
        examples = [one.planned for one in self._night.examples]
        links = self.repository.links if self.repository else []
        try:
            reaches = Rule(snapshot.place_of(self.top), examples, {}, links).reaches
        except TestkitError:  # only a review refuses what the rule cannot read
            return {}
        # The snapshot's own links lead to caches and outputs too. `ProjectNeeds` knows the inputs among them.
        ours = {path for path in snapshot.contents.linked if path.is_relative_to(self.top)}
        for reach in reaches.values():
            reach.outside = {path for path in reach.outside if ours.isdisjoint((path, *path.parents))}
        return reaches


def _live_inputs(snapshot: Snapshot, linked: list[Path], reaches: Mapping[str, Reach], night: Night) -> list[Path]:
    """List the inputs that are too large for the snapshot, and those to which an absolute path leads."""
    without = {*own_outputs(night.first.planned[0]), *snapshot.top.parents}
    return [*linked, *(file for file in inputs_outside_git(reaches, {}, without) if not snapshot.contains(file))]


@contextmanager
def _working_in(snapshot: Snapshot, night: Night) -> Iterator[None]:
    before = dict(os.environ)
    moved = {name: snapshot.moved(value) for name, value in before.items() if name.startswith(_WITH_PATHS)}
    moved |= {f"{ENV_PREFIX}STATE": str(state_path().absolute()), f"{ENV_PREFIX}CACHE": str(Cache().root.absolute())}
    moved |= importing_from(snapshot.top, snapshot.place_of(snapshot.top), before | moved)
    if "TMPDIR" in before:  # it may be relative
        moved["TMPDIR"] = tempfile.gettempdir()
    _forget_modules(snapshot.top, snapshot.has)
    try:
        os.environ.update(moved)
        with chdir(snapshot.place_of(Path.cwd())):
            yield
    finally:
        for name in moved:
            del os.environ[name]
        os.environ.update({name: before[name] for name in moved if name in before})
        _forget_modules(snapshot.place_of(snapshot.top), lambda file: True)
        with night.only_warning("what the run has written is not all copied into the checkout"):
            for file in snapshot.give_back():
                night.warnings.append(f"the run has changed {shown_path(file)}, but your later version is kept")


def _forget_modules(folder: Path, is_meant: Callable[[Path], bool]) -> None:
    """Pytest refuses to import a conftest.py if it has imported the same module from another place."""
    below = f"{str(folder).rstrip('/')}/"  # Path.is_relative_to is too slow for thousands of modules
    for name, module in list(sys.modules.items()):
        file = str(getattr(module, "__dict__", {}).get("__file__"))
        if (
            file.startswith(below)
            and name.partition(".")[0] not in ("nomad_testkit", "__main__")
            and is_meant(Path(file))
        ):
            del sys.modules[name]


def _read_again(night: Night, snapshot: Snapshot) -> None:
    """Read the settings in the snapshot. The files of the verdict stay where they were."""

    def moved(value: Any) -> Any:
        if isinstance(value, list | tuple):
            return list(map(moved, value))
        return snapshot.moved(value) if isinstance(value, str) else value

    def project_of(example: ExampleRun) -> Project:
        example.project = replace(read_project(example.request), places=example.places, mistakes=())
        return example.project

    first, request = night.first, night.first.request
    settings: Mapping[str, Any] = {name: moved(value) for name, value in request.settings.items()}
    first.request = replace(request, settings=settings, pytest_options=moved(request.pytest_options))
    project = project_of(first)
    first.plan = preflight(project, request.suites, lambda line: None)
    for row, line in zip(night.rows, project.settings.more_examples, strict=False):
        row.request = new_row(first.request, project, line).request
        row.plan = row_plan(project_of(row), first.plan, request.suites, lambda line: None)
