"""The further examples of a night: each has its own settings, files and history, and gets the first one's AMIs."""

from collections.abc import Sequence
from dataclasses import replace

from nomad_testkit.amis.sets import match_ami_set
from nomad_testkit.errors import UsageError
from nomad_testkit.events import Progress
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.preflight import Plan, preflight
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import Places, Request, infrastructure_options
from nomad_testkit.settings.root_lines import RootLine


def require_first_example(project: Project) -> None:
    """Raise UsageError unless the settings are those of a first example."""
    if project.row:  # it would release an AMI that only this example has tested
        raise UsageError("--nomad-row: a night tests all configurations; use it with pytest")
    if project.settings.more_examples and not project.settings.example:
        raise UsageError("found nomad_more_examples without a first configuration; name that in nomad_infrastructure")


def new_row(request: Request, project: Project, line: RootLine) -> ExampleRun:
    """Return the row for a line of nomad_more_examples, before its first step."""
    places = Places.within(project.places.of_rows / line.name)
    # They come last, in place of the user's.
    options = [f"--nomad-row={line.name}", *infrastructure_options(line.directory), *places.options()]
    if file := project.settings.baseline:
        options.append(f"--nomad-baseline={file.with_stem(f'{file.stem}-{line.name}')}")
    settings = {name: value for name, value in request.settings.items() if name != "from_example"}
    own = replace(request, settings=settings, pytest_options=[*request.pytest_options, *options])
    return ExampleRun(own, places, line.name)


def row_plan(project: Project, first: Plan, suites: Sequence[str], progress: Progress) -> Plan:
    """Check a further example, which tests the AMIs of the first one's plan that it uses. Raise TestkitError."""
    settings = project.settings
    if project.overrides_example:
        raise UsageError("a conftest.py chooses the infrastructure, so nomad_more_examples cannot; use only one")
    if settings.from_example:
        raise UsageError(f"{settings.source('from_example')} fits only nomad_infrastructure; use --from-infrastructure")
    recipes = dict(first.recipes)
    if len(recipes) > 1:
        matching = match_ami_set(chosen_example(settings, ""), settings, recipes)
        if matching.is_complete and matching.names and not matching.undecided:
            recipes = {name: one for name, one in recipes.items() if name in matching.names.values()}
    plan = preflight(replace(project, recipes=recipes, mistakes=()), suites, progress)
    # The AMIs themselves are tested once.
    chosen, whole = ([suite for suite in some if suite != "ami"] for some in (plan.suites, plan.whole))
    return replace(plan, recipes=recipes, suites=chosen, whole=whole)
