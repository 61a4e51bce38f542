"""The step `build`: build the project's AMIs, and find the last good night to compare them with."""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from nomad_testkit.amis.keep import NightlyAmi, NightlyAmis, last_good
from nomad_testkit.baseline.record import Record
from nomad_testkit.events import Progress
from nomad_testkit.interrupts import deferred
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.results.result import Result
from nomad_testkit.runs.substituted import store_substitutions
from nomad_testkit.substitutions import collected


@dataclass(frozen=True)
class Start:
    """What a rollout starts from; false if there is nothing."""

    amis: Mapping[str, str]
    example: Path | None = None
    """An earlier version of the Terraform configuration."""
    is_given: bool = False
    """Whether the user has named it, and so expects a rollout."""
    stored: Path | None = None
    """The last good configuration, which `example` completes with today's untracked files."""
    subject: str = ""
    """The AMIs that `example` belongs to, if it was kept with some."""
    is_example_given: bool = False

    def __bool__(self) -> bool:
        return bool(self.amis or self.example)


@dataclass(frozen=True)
class Built:
    """What tonight's suites test."""

    amis: Mapping[str, str]
    """The AMIs under test, built or given, by name; a single one has the empty name."""
    start: Start
    new: Sequence[NightlyAmi] = ()
    """Those that this night has built."""
    earlier: Sequence[NightlyAmi] = ()
    """The AMIs that earlier nights have kept."""
    configuration: Path | None = None
    """The copy of tonight's configuration, if no AMI is under test."""
    baseline: Path | None = None
    """The record of how the last good night's cluster behaved."""
    commit: str = ""
    """The git commit of the last good night, if it is known."""
    no_baseline: str = ""
    """Why there is no record."""
    remembered: Record | None = None
    """What the suites have shown on the last good night."""
    copy: Path | None = None
    """The copy of tonight's configuration, with or without AMIs."""
    results: Sequence[Result] = ()
    """What was judged outside of the suites."""
    not_compared: Sequence[str] = ()
    notes: Sequence[str] = ()
    """How what tonight is compared with differs from what a reader would expect."""


def build(project: Project, plan: Plan, reused: Mapping[str, str], screen: Screen) -> Built:
    """Build every AMI of a plan, or none, unless they can be `reused`. Raise TestkitError."""
    settings, night = project.settings, secrets.token_hex(6)
    progress = screen.detail
    if plan.boots_vendor_images:
        assert plan.example is not None
        screen.step("build", "no build: without nomad_template, the hosts boot the configuration's own images")
        configurations = project.configurations
        start, notes = _given_start(project), list[str]()
        if not start and (stored := configurations.last_good()):
            folder, notes = configurations.deployable(stored, plan.example.folder)
            start = Start({}, folder, stored=stored)
        copy = configurations.store(plan.example.folder, night, settings)
        return Built({}, start or Start({}), configuration=copy, copy=copy, notes=notes)

    store = NightlyAmis.of(settings, project.name, progress)
    earlier = store.every()
    good = {ami.role: ami.ami_id for ami in last_good(earlier)}
    start = _given_start(project) or Start({} if good == plan.given else good)
    if plan.given:
        screen.step("build", f"no build: {', '.join(plan.given.values())} is given")
        return Built(plan.given, start, earlier=earlier)

    if reused.keys() == plan.recipes.keys():
        screen.step("build", f"no build: the template's inputs are those of {', '.join(reused.values())}")
        return Built(reused, start, earlier=earlier)

    # A build validates its own template, which is too late for all but the first.
    if later := list(plan.recipes.values())[1:]:
        store.validate(later)
    new: list[NightlyAmi] = []
    built = Built({}, start, new, earlier)
    with discarded_on_error(project, built, progress), collected() as substituted:
        for role, recipe in plan.recipes.items():
            screen.step("build", f"building the AMI {role}".strip())
            try:
                new.append(store.build(recipe.built, role=role, night=night))
            finally:  # the report of a failed build needs them most
                store_substitutions(settings.artifacts, substituted)
    return replace(built, amis={ami.role: ami.ami_id for ami in new})


@contextmanager
def discarded_on_error(project: Project, built: Built, progress: Progress) -> Iterator[None]:
    """Delete what a night has built if the block fails: without a verdict, nobody needs it."""
    try:
        yield
    except BaseException:
        with deferred(progress):
            for ami in built.new:
                NightlyAmis.of(project.settings, project.name, progress).delete(ami)
            if built.copy:
                project.configurations.discard(built.copy)
        raise


def _given_start(project: Project) -> Start:
    settings = project.settings
    amis = {"": settings.from_ami} if settings.from_ami else dict(settings.from_amis)
    return Start(amis, settings.from_example, is_given=True, is_example_given=bool(settings.from_example))
