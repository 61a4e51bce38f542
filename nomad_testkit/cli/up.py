"""Deploy a cluster and leave it up."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import click
from click.shell_completion import CompletionItem

from nomad_testkit.cli.group import json_option, main, progress, say, say_json
from nomad_testkit.cli.options import settings_of, settings_options
from nomad_testkit.errors import TestkitError, UsageError, full_message
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import DEPLOYING
from nomad_testkit.substitutions import closing_lines
lazy from nomad_testkit import targets
lazy from nomad_testkit.cli.down import destroy_run
lazy from nomad_testkit.cli.status import describe_run
lazy from nomad_testkit.deployment import lifecycle
lazy from nomad_testkit.examples.settings import chosen_example
lazy from nomad_testkit.interrupts import deferred
lazy from nomad_testkit.modules.bundle import examples_dir
lazy from nomad_testkit.provision.terraform.guards.preflight import preflight
lazy from nomad_testkit.provision.terraform.settings import with_region
lazy from nomad_testkit.runs.substituted import stored_substitutions

NEW_NAME = re.compile(r"[A-Za-z][A-Za-z0-9_.-]{0,39}")


def complete_examples(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Complete the names of the bundled examples, and folders."""
    bundled = sorted(path.parent.name for path in examples_dir().glob("*/example.toml"))
    items = [CompletionItem(name) for name in bundled if name.startswith(incomplete)]
    return items or [CompletionItem(incomplete, type="dir")]


def checked_name(ctx: click.Context, param: click.Parameter, value: str | None) -> str | None:
    """Refuse a name that another run has, or that looks like an id."""
    if value is None:
        return None
    if not NEW_NAME.fullmatch(value) or value.startswith("nt-"):
        expected = "a letter, then at most 39 letters, digits, _ . or -, and not nt- at the start, as in ids"
        raise click.BadParameter(f"found {value!r}, expected {expected}", ctx, param)
    try:
        Run.require_free(value)
    except UsageError as error:
        raise click.BadParameter(str(error), ctx, param) from None
    return value


@main.command(short_help="Deploy your Terraform or an example, and leave it running.")
@click.argument("example", metavar="INFRASTRUCTURE", shell_complete=complete_examples)
@click.option("--name", metavar="NAME", callback=checked_name, help="Name the run, for use in other commands.")
@settings_options(*DEPLOYING, "timeout", "artifacts")
@json_option
def up(example: str, name: str | None, as_json: bool, **given: Any) -> None:
    """Deploy INFRASTRUCTURE and leave it running.

    INFRASTRUCTURE is a directory with Terraform files or an example.toml, or a bundled example's name. A failed or
    interrupted deployment is destroyed. --ami also accepts AMIs from `nomad-testkit ami build` and
    `nomad-testkit ami import`.
    """
    settings = with_region(settings_of(given, example=example))
    wanted = chosen_example(settings, example)
    preflight(wanted, settings)
    with (
        left_up() as leave,
        progress() as shown,
        targets.open_target(settings, progress=shown) as target,
        lifecycle.deployed(settings, wanted, target=target, progress=shown, name=name or "") as cluster,
    ):
        run = leave(cluster.run_id)
    if as_json:
        say_json(describe_run(run))
    else:
        click.echo(_how_to_use(run))


@contextmanager
def left_up() -> Iterator[Callable[[str], Run]]:
    """Yield a function that leaves a run up, by its id; an interrupt before the end of the block destroys the run."""
    left: list[Run] = []

    def leave(run_id: str) -> Run:
        left.append(Run.find(run_id))
        left[0].leave_up()
        return left[0]

    try:
        yield leave
    except KeyboardInterrupt as error:
        # The run was already left up when the interrupt came, so nothing else destroys it.
        for run in (run for run in left if run in Run.every()):
            try:
                with deferred(say):
                    say(destroy_run(run))
            except TestkitError as second:
                error.add_note(full_message(second))
        raise


def _how_to_use(run: Run) -> str:

    called = run.name or run.run_id
    description = run.description()
    roles = description["roles"]
    server = f"{(roles['nomad_servers'] or roles['consul_servers'])[0]}-0"
    only = len([facts for _, facts in Run.described() if facts.get("hosts")]) == 1
    name = "" if only else f" --name {called}"
    return "\n".join(
        [
            f"{run} is up, with {len(description['hosts'])} hosts",
            f"  nomad-testkit status {called}",
            f"  nomad-testkit ssh{name} {server}",
            f'  eval "$(nomad-testkit env{name})"',
            f"  nomad-testkit ui{name}",
            f"  nomad-testkit check{name}",
            f"  pytest --nomad-attach {called}",
            f"  nomad-testkit down {called}",
            *closing_lines(stored_substitutions(run.folder)),
        ]
    )
