"""A whole night: build the AMIs, test them and their cluster, and rehearse the rollout from the last good night."""

import sys
from collections.abc import Callable
from typing import Any

import click

from nomad_testkit.cli.group import FAILED, INTERRUPTED, WRONG_USAGE, answer, json_option, main, say, with_own_options
from nomad_testkit.cli.grouped_help import GroupedHelp
from nomad_testkit.cli.options import Duration, not_empty, settings_options, template_options
from nomad_testkit.errors import TestkitError, UsageError, full_message
from nomad_testkit.redaction import redact
from nomad_testkit.settings import JOBS, table
lazy from nomad_testkit.nightly.output.closing import closing_of
lazy from nomad_testkit.nightly.output.facts import facts_of
lazy from nomad_testkit.nightly.output.summary import summarize
lazy from nomad_testkit.nightly.request import Request
lazy from nomad_testkit.nightly.steps import run_night
lazy from nomad_testkit.report.github import inert
lazy from nomad_testkit.report.screen import screen_lines

_EXAMPLES = ("example", "more_examples")
_REFUSED = ("attach", "keep")
"""A night deploys and destroys its clusters."""
_OTHER_SETTINGS = [setting.name for setting in table() if setting.name not in (*_EXAMPLES, *JOBS, *_REFUSED)]
"""The help lists them after those that say what is tested."""


_OPTIONS = (
    click.argument("pytest_options", nargs=-1, metavar="[-- PYTEST_OPTION...]"),
    settings_options(*_EXAMPLES, every_aws=False),
    template_options,
    settings_options(*JOBS, every_aws=False),
    click.option(
        "--name", help="The name under which AMIs are kept (default: the repository, and the directory in it)."
    ),
    click.option(
        "--suite",
        "suites",
        multiple=True,
        metavar="MARK",
        callback=not_empty,
        help="Run only this suite; can be repeated.",
    ),
    click.option(
        "--expect-last-good",
        is_flag=True,
        envvar="NIGHTLY_EXPECT_LAST_GOOD",
        help="Earlier nights have passed, so fail if none is kept. Environment: NIGHTLY_EXPECT_LAST_GOOD.",
    ),
    click.option(
        "--culprit-time",
        "culprit_seconds",
        type=Duration(longest="1d"),
        envvar="NIGHTLY_CULPRIT_TIME",
        help="How long a red night searches for the change that broke it; 0 turns that off "
        "(default: 10m, and 0 on AWS). Environment: NIGHTLY_CULPRIT_TIME.",
    ),
    settings_options(*_OTHER_SETTINGS),
    click.option("-v", "--verbose", is_flag=True, help="Show pytest's output, which is otherwise only in pytest.log."),
    json_option,
)


def night_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options of a night to a command."""
    for option in reversed(_OPTIONS):
        function = option(function)
    return function


@main.command(cls=GroupedHelp, short_help="Build the AMI, test it, and rehearse its rollout.")
@night_options
def nightly(**options: Any) -> None:
    """Build the project's AMIs, test them, compare their cluster with the last good night's, and write one verdict.

    An option overrides the setting in pytest's configuration or nomad-testkit.ini: --template overrides nomad_template.
    A duration is written as 300 (seconds), 90s, 10m or 1h30m.

    Without a template, the hosts boot the images that the Terraform configuration asks for. The rollout starts from the
    last night that passed; the first night has none. Only that night's AMIs and tonight's are kept. With --ami, nothing
    is built, kept or deleted.
    """
    run_and_exit(**options)


def run_and_exit(
    pytest_options: tuple[str, ...],
    name: str | None,
    suites: tuple[str, ...],
    as_json: bool,
    expect_last_good: bool = False,
    culprit_seconds: float | None = None,
    verbose: bool = False,
    base: str | None = None,
    **given: Any,
) -> None:
    """Run a night, or with a `base` a review; print its verdict, and exit with its code."""
    request = Request(name, suites, given, pytest_options, expect_last_good, as_json, culprit_seconds, verbose, base)
    night = run_night(request, say)
    errors = [step.error for step in night.failed_steps if isinstance(step.error, TestkitError)]
    summary = summarize(night)
    closing = "\n".join(screen_lines(closing_of(summary)))
    if errors:
        closing = with_own_options(closing)
    # Scripts read an error on standard error. A terminal that shows the closing has it there.
    if not (sys.stderr.isatty() and (as_json or sys.stdout.isatty())):
        for error in errors:
            say(inert(f"Error: {redact(with_own_options(full_message(error)))}"))
    if as_json:
        say(closing)
    answer(facts_of(summary), closing, as_json=as_json)

    context = click.get_current_context()
    if night.is_interrupted:
        context.exit(INTERRUPTED)
    if any(isinstance(error, UsageError) for error in errors):
        context.exit(WRONG_USAGE)
    context.exit(0 if night.passed else FAILED)
