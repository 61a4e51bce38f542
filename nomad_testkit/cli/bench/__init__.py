"""Measure how long a deployment takes on this machine, and what a killed one leaves."""

import os
from dataclasses import asdict, replace
from pathlib import Path

import click

from nomad_testkit.cli.group import answer, fail_if, json_option, main, say
from nomad_testkit.cli.options import Whole, say_ignored
from nomad_testkit.errors import SettingsError, errors_as
from nomad_testkit.files.ownership import return_to_caller
from nomad_testkit.settings import Settings
from nomad_testkit.settings import table as settings_table
lazy from nomad_testkit.cli.bench.deploy import WORSE, Measurement, dump, load, measure, table
lazy from nomad_testkit.cli.bench.soak import run_soak, summary
lazy from nomad_testkit.examples.example import Example
lazy from nomad_testkit.examples.settings import chosen_example
lazy from nomad_testkit.targets.embedded.target import EmbeddedTarget

DEFAULT_EXAMPLE = "nomad-consul-colocated-cluster"


@main.group()
def bench() -> None:
    """Measure deployments on this machine."""


def _numbers(context: click.Context, parameter: click.Parameter, value: str | None) -> list[int]:
    return [Whole(min=1).convert(number, parameter, context) for number in value.split(",")] if value else []


def _earlier(_: click.Context, __: click.Parameter, value: str | None) -> list[Measurement]:

    if value is None:
        return []
    with errors_as(click.BadParameter, f"found {value}, expected a file that --save wrote", OSError, ValueError):
        return load(Path(value))


@bench.command(short_help="Deploy an example several times, and time each phase.")
@click.option("--runs", type=Whole(min=1), default=3, show_default=True, help="Number of deployments.")
@click.option(
    "--example",
    metavar="EXAMPLE",
    help=f"A bundled example's name, or a directory with an example.toml (default: {DEFAULT_EXAMPLE}).",
)
@click.option(
    "--scale",
    metavar="HOSTS,...",
    callback=_numbers,
    help="Compare these host counts, such as 9,20,43, by varying the number of Nomad clients.",
)
@click.option(
    "--save", metavar="FILE", type=click.Path(path_type=Path, dir_okay=False), help="Write the figures to FILE."
)
@click.option(
    "--compare",
    metavar="FILE",
    callback=_earlier,
    help="Compare with a file from --save; exit with 1 if a figure is 10% above its worst run there.",
)
@json_option
def deploy(
    runs: int, example: str | None, scale: list[int], save: Path | None, compare: list[Measurement], as_json: bool
) -> None:
    """Deploy and destroy an example several times, and show how long each phase takes.

    It also shows the floor: the same agents as plain processes, without hosts. Settings come from the environment,
    such as NOMAD_TESTKIT_CLIENTS.
    """
    say_ignored([one.key for one in settings_table()], "a benchmark takes its settings from the environment")
    settings = Settings.load(environ=os.environ)
    wanted = Example.load(example).with_settings(settings) if example else chosen_example(settings, DEFAULT_EXAMPLE)
    if settings.keep:
        raise SettingsError(f"{settings.source('keep')}: a benchmark destroys what it deploys; unset it")
    sizes = {group.name: group.module.sizes[2] for group in wanted.rendered}
    servers = sum(sizes.values()) - wanted.sizes.nomad_clients
    if scale and min(scale) < servers:
        raise click.BadParameter(f"found {min(scale)}, expected at least the {servers} servers", param_hint="--scale")
    with EmbeddedTarget.open(settings, progress=say) as target:
        hosts = [wanted.with_settings(replace(settings, clients=count - servers)) for count in scale]
        measured = [measure(runs, settings, one, target, floor=not scale, progress=say) for one in hosts or [wanted]]
    text = table(measured, compare)
    if as_json:
        click.echo(dump(measured))
    if compare or not as_json:
        click.echo(text, err=as_json)
    if save:
        save.write_text(dump(measured))
        return_to_caller(save)
    fail_if(WORSE in text)


@bench.command("soak", short_help="Kill deployments, and check that nothing is left.")
@click.option("--runs", type=Whole(min=1), default=200, show_default=True, help="How many deployments to kill.")
@click.option("--seed", type=int, default=1, show_default=True, help="Seed for the kill times.")
@json_option
def bench_soak(runs: int, seed: int, as_json: bool) -> None:
    """Repeatedly deploy one server, kill each deployment at a random moment, and check that nothing is left.

    The whole machine is compared with its initial state, so do not start other clusters, containers or servers in
    the meantime.
    """
    whole, ended = run_soak(runs, seed=seed, progress=say)
    facts = {"seed": seed, "seconds": whole, "runs": [asdict(one) for one in ended]}
    answer(facts, summary(ended, whole=whole, seed=seed), as_json=as_json)
