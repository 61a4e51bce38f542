"""Show something once, or with --watch repeatedly."""

import sys
import time
from collections.abc import Callable

import click

from nomad_testkit.errors import TestkitError
from nomad_testkit.redaction import redact

LOOK_SECONDS = 2.0

watch_option = click.option("-w", "--watch", is_flag=True, help="Refresh every 2 s until Ctrl-C.")


def show(look: Callable[[], tuple[str, bool]], *, watch: bool) -> bool:
    """Print the text of `look`, once or until Ctrl-C; a terminal is cleared each time.

    Returns whether `look` found something wrong.
    """
    while True:
        try:
            text, wrong = look()
        except TestkitError as error:  # a cluster that does not answer for a moment
            if not watch:
                raise
            text, wrong = redact(str(error)), True
        if watch and sys.stdout.isatty():
            click.clear()
        click.echo(text)
        if not watch:
            return wrong
        time.sleep(LOOK_SECONDS)
