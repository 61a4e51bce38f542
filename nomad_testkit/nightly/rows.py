"""The further examples of a night: each has its own settings, files and history, and gets the first one's AMIs."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from nomad_testkit.amis.keep import NightlyAmi
from nomad_testkit.amis.sets import match_ami_set
from nomad_testkit.errors import UsageError
from nomad_testkit.events import Progress
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.preflight import Plan, preflight
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import Places, infrastructure_options
from nomad_testkit.nightly.revisions.build import Built, Start, build
from nomad_testkit.nightly.revisions.suite_record import row_in
from nomad_testkit.results.result import PASSED, TEST, Result
from nomad_testkit.settings.root_lines import RootLine


def new_row(night: Night, project: Project, line: RootLine) -> Night:
    """Return the row for a line of nomad_more_examples, before its first step."""
    places = Places.within(project.places.of_rows / line.name)
    # They come last, in place of the user's.
    options = [f"--nomad-row={line.name}", *infrastructure_options(line.directory), *places.options()]
    if file := project.settings.baseline:
        options.append(f"--nomad-baseline={file.with_stem(f'{file.stem}-{line.name}')}")
    request = night.request
    settings = {name: value for name, value in request.settings.items() if name != "from_example"}
    return Night(replace(request, settings=settings, pytest_options=[*request.pytest_options, *options]), places)


def row_plan(project: Project, first: Plan, suites: Sequence[str], progress: Progress) -> Plan:
    """Check a further example, which tests the AMIs of the first one's plan that it uses. Raise TestkitError."""
    settings = project.settings
    if project.overrides_example:
        raise UsageError("a conftest.py chooses the example, so nomad_more_examples cannot; leave out one or the other")
    if settings.from_example:
        raise UsageError(f"{settings.source('from_example')} fits only the first example; use --from-infrastructure")
    recipes = dict(first.recipes)
    if len(recipes) > 1:
        matching = match_ami_set(chosen_example(settings, ""), settings, recipes)
        if matching.is_complete and matching.names and not matching.undecided:
            recipes = {name: one for name, one in recipes.items() if name in matching.names.values()}
    plan = preflight(replace(project, recipes=recipes, mistakes=()), suites, progress)
    # The AMIs themselves are tested once.
    chosen, whole = ([suite for suite in some if suite != "ami"] for some in (plan.suites, plan.whole))
    return replace(plan, recipes=recipes, suites=chosen, whole=whole)


def row_built(project: Project, plan: Plan, first: Built, screen: Screen) -> Built:
    """Return what a further example tests, and what it starts from. Raise TestkitError."""
    if not first.amis:
        return build(project, plan, {}, screen)
    names = {*plan.recipes, *plan.given}
    old = {name: ami for name, ami in first.start.amis.items() if name in ("", *names) or "" in names}
    earlier = [_of_row(ami, first.earlier, project.row) for ami in first.earlier]

    def has_results(amis: Sequence[NightlyAmi]) -> bool:
        return any(ami.results for ami in amis if ami.ami_id in (first.start.amis or first.amis).values())

    start = Start(old, is_given=first.start.is_given and bool(old))
    if has_results(first.earlier) and not (has_results(earlier) or start.is_given):
        start, earlier = Start({}), []  # the last good night did not have this example
    amis = {name: ami for name, ami in first.amis.items() if name in names}
    return Built(amis, start, [ami for ami in first.new if ami.role in names], earlier)


def _of_row(ami: NightlyAmi, every: Sequence[NightlyAmi], row: str) -> NightlyAmi:
    """Return an AMI with the tags that it would have if a row had been its night's only example."""
    of_its_night = [one for one in every if one == ami or (ami.set_id and one.set_id == ami.set_id)]
    results, commit = row_in(max(one.results for one in of_its_night), row)
    return replace(ami, results=results, commit=commit)


def with_rows(built: Built, names: Iterable[str]) -> Built:
    """Add a result for each further example, so that a later night without it has a loss."""
    return replace(built, results=[*built.results, *(Result(TEST, f"the example {name}", PASSED) for name in names)])
