"""Where a night starts from, and what it keeps. A review differs in both, and has its own mode."""

import time
from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import replace
from functools import cached_property

from nomad_testkit.amis.keep import last_good
from nomad_testkit.errors import TestkitError
from nomad_testkit.nightly.night import ExampleRun, Night
from nomad_testkit.nightly.output.files import begin_outputs
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.review.fingerprint import Fingerprint, fingerprint_of
from nomad_testkit.nightly.review.reach import BASELINE
from nomad_testkit.nightly.review.remembering import is_of_its_files, version_of
from nomad_testkit.nightly.review.reverts import note_night
from nomad_testkit.nightly.revisions.keep import delete_earlier, update_own_baseline
from nomad_testkit.nightly.revisions.last_good import last_good_night
from nomad_testkit.nightly.revisions.lost_night import is_lost, lost_night
from nomad_testkit.nightly.revisions.migration import migrate
from nomad_testkit.nightly.revisions.revision import Revision
from nomad_testkit.nightly.revisions.store import Store
from nomad_testkit.nightly.revisions.takeover import amis_of_last_verdict, take_over
from nomad_testkit.nightly.session.launcher import Tested
from nomad_testkit.nightly.watch import Watch


class Mode(ABC):
    """The decisions that `steps` leaves open, in the order in which it calls them. Methods raise TestkitError."""

    def __init__(self, night: Night, screen: Screen) -> None:
        self.night, self.request, self.screen = night, night.first.request, screen
        self._watch: Watch | None = None
        self._began_ns = time.time_ns()
        self._built_here: Collection[str] = ()

    @cached_property
    def store(self) -> Store:
        """The store for what this run builds."""
        return self._store(self.request.kept_name())

    @cached_property
    def nights(self) -> Store:
        """The store of the project's nights."""
        return self._store(self.request.night_name())

    def _store(self, name: str) -> Store:
        assert self.night.first.project is not None
        return Store(name, self.night.first.project.settings, self.screen.detail)

    def begin(self) -> Project:
        """Read the project, and take over the files of the last verdict."""
        try:
            project = self._take_turn(self.night.first.read_project())
        finally:
            if self.night.may_write:  # a pipeline must not take yesterday's verdict for that of a refused night
                begin_outputs(self.night, self.screen)
        return project

    def _take_turn(self, project: Project) -> Project:
        """Wait for other nights of this name, and return the project as it is then."""
        night, may_write, settings = self.night, self.night.may_write, project.settings
        has_waited = False

        def wait(line: str) -> None:
            nonlocal has_waited
            has_waited = True
            night.may_write = False  # the files are the other night's
            self.screen.say(line)

        only_reads = self.request.may_release and bool(settings.ami or settings.amis)
        night.resources.enter_context(self.nights.locked(wait, only_reads=only_reads))
        night.may_write = may_write
        night.warnings += migrate(self.nights, settings)
        self._built_here = amis_of_last_verdict(project.places)
        if has_waited:
            self._began_ns = time.time_ns()
            return night.first.read_project()
        return project

    def take_over_earlier_nights(self) -> None:
        """Find those that have the default name of an earlier release."""
        if self.request.name is None:
            project, plan = self.night.first.planned
            warnings = take_over(self.nights.name, project.settings, plan, self._built_here, self.screen.say)
            self.night.warnings += warnings

    @abstractmethod
    def read_inputs(self) -> None:
        """Decide which examples are tested, and note the state of the checkout."""

    def watching(self) -> AbstractContextManager[None]:
        """Return a block that ends with CheckoutChanged if an input changes."""
        return self._watch.stopping() if self._watch else nullcontext()

    def require_unchanged(self) -> None:
        """Raise CheckoutChanged if an input has changed."""
        if self._watch:
            self._watch.require_unchanged()

    def validates(self, example: ExampleRun) -> bool:
        """Return whether Terraform validates an example, so that an invalid one costs no build and no hosts."""
        return True

    def reusable_amis(self) -> Mapping[str, str]:
        """Return the AMIs that spare a build."""
        return {}

    def proven_amis(self) -> Collection[str]:
        """Return the AMIs with which the start has passed, as far as that is known before the build."""
        return [ami.ami_id for ami in last_good(self.store.earlier)]

    def provide_start(self) -> None:  # noqa: B027 - it is optional
        """Do what the starts of all examples need."""

    @abstractmethod
    def start(self, example: ExampleRun) -> Revision:
        """Return what an example is compared with."""

    def earlier_session(self, example: ExampleRun) -> Tested | None:
        """Return the session of an earlier run, if that spares an example its own."""
        return None

    def attribute(self, example: ExampleRun) -> None:  # noqa: B027 - as above
        """Find out which of an example's failures its start has too."""

    def discard(self) -> None:
        """Delete what was built for a run that has no verdict."""
        for example in reversed(self.night.examples):
            self.store.discard(example.candidate, example.name)

    @abstractmethod
    def keep(self) -> None:
        """Store what later runs can reuse, and delete the rest. The verdict is final by then."""

    def end(self) -> None:  # noqa: B027 - as above
        """Note how the run has ended, however far it got."""


class NightMode(Mode):
    """Starts from the last good night."""

    _fingerprint: Fingerprint | None = None

    def read_inputs(self) -> None:
        """Test and build everything: packages change without a commit."""
        with self.night.first.step("preflight"):
            self._watch = Watch(self.night, self._began_ns)
            self._fingerprint = self._todays_fingerprint()

    def _todays_fingerprint(self) -> Fingerprint | None:
        """Return None if git cannot tell, which only costs a review its shortcut."""
        with suppress(TestkitError, OSError):
            if self._watch and (repository := self._watch.repository):
                return fingerprint_of(repository, repository.working_tree(), self.request)
        return None

    def start(self, example: ExampleRun) -> Revision:
        """Return the last good night, unless the user has named another start."""
        start = last_good_night(self.night, example, self.store)
        if is_lost(example, start):
            return replace(start, gaps=[*start.gaps, lost_night(example, self.store)])
        return start

    def keep(self) -> None:
        """Update the repository's baseline, and delete the earlier nights."""
        night, fingerprint = self.night, self._fingerprint
        for example in night.examples if night.is_releasable else ():
            with night.only_warning("the repository's baseline is not updated"):
                if update_own_baseline(example, self.screen.say) and fingerprint:
                    fingerprint = {**fingerprint, BASELINE: (self._todays_fingerprint() or fingerprint)[BASELINE]}
        with night.only_warning("no review can reuse these results"):
            if fingerprint and is_of_its_files(night):
                is_whole = not any(one.judged[1].missing for one in night.examples)
                self.nights.versions.add(version_of(night, fingerprint, with_findings=is_whole))
        with night.only_warning("earlier nights are not all deleted"):
            delete_earlier(night, self.store)

    def end(self) -> None:
        """Let reviews know whether the nights are red."""
        has_changed = self._watch and self._watch.has_changed
        if self.night.first.project and self.night.may_write and not has_changed:
            with self.night.only_warning("no review can recognize a revert"):
                note_night(self.night, self.nights)
