"""Judge a change before it is merged."""

from typing import Any

import click

from nomad_testkit.cli.group import main
from nomad_testkit.cli.grouped_help import GroupedHelp
from nomad_testkit.cli.nightly import night_options, run_and_exit
from nomad_testkit.cli.options import not_empty


@main.command(cls=GroupedHelp, short_help="Judge the working tree against its merge base.")
@click.option(
    "--base",
    metavar="REF",
    callback=not_empty,
    help="The branch or commit to merge into (default: the default branch).",
)
@night_options
def review(base: str | None, **options: Any) -> None:
    """Judge the working tree, with its uncommitted files, against its merge base, as a night would.

    A review does only the work that the change calls for, and does not count a failure that the base has too. It tests
    the base first, unless a night or a review here has. It releases nothing, and the last good night stays.
    """
    run_and_exit(base=base or "", **options)
