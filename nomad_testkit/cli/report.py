"""Show the last run, or how the durations of deployments change from run to run."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Any

import click

from nomad_testkit.cli.group import answer, columns, json_option, main
from nomad_testkit.cli.options import Whole, setting_option
from nomad_testkit.errors import UsageError, near_miss
from nomad_testkit.settings.ini_files import KEYS
from nomad_testkit.words import counted
lazy from nomad_testkit.report.history import RunHistory
lazy from nomad_testkit.report.history.last_run import since_last
lazy from nomad_testkit.report.history.series import compared, durations
lazy from nomad_testkit.report.history.store import RunFigures, history_path
lazy from nomad_testkit.report.words import format_duration, format_time, sparkline


@main.command(short_help="Show the last run, or how long past deployments took.")
@click.option("--trend", is_flag=True, help="Show the durations of past runs.")
@click.option(
    "--last",
    type=Whole(1, 200),
    default=50,
    show_default=True,
    metavar="N",
    help="Maximum number of runs to include.",
)
@setting_option(
    KEYS["nomad_infrastructure"],
    metavar="NAME",
    help="Include only runs of the directory or bundled example of this name.",
)
@json_option
def report(trend: bool, last: int, example: str | None, as_json: bool) -> None:
    """Show the last pytest run on this machine that deployed a cluster, compared with the previous one.

    With --trend, show how long clusters took to boot, form and recover in recent runs. Each phase is timed from the end
    of the previous one; `ready` is their sum. STEP marks a lasting change in a duration.

    For an HTML report of a run, use `pytest --nomad-report FILE.html`.
    """
    path = history_path()
    runs = RunHistory(path).last(last, example=example)
    if not runs and example is not None:
        known = sorted({run.example for run in RunHistory(path).last()})
        if known:
            raise UsageError(f"found no run of {example!r} in {path}; {near_miss(example, known)}")
    if runs and not trend:
        _show_last(runs, as_json=as_json)
        return
    groups = compared(runs)
    nothing = f"found no run in {path}; every pytest run that deploys a cluster adds one"
    answer(groups, "\n\n".join(map(_text, groups)) or nothing, as_json=as_json)


def _show_last(runs: Sequence[RunFigures], *, as_json: bool) -> None:

    run = runs[-1]
    since = since_last([run], runs).get(run.run_id, [])
    where = f"{run.example} ({run.shape or 'unknown size'}) on {run.target}"
    lines = [f"{run.run_id} at {format_time(run.began, '%Y-%m-%d %H:%M')}: {run.outcome}; {where}"]
    failed = [nodeid for nodeid, passed in run.tests.items() if not passed]
    if run.tests:
        lines.append(f"  {len(run.tests) - len(failed)} of {len(run.tests)} tests passed")
    lines += [f"  {line}" for line in (*(f"FAILED {nodeid}" for nodeid in failed), *since)]
    took = {**durations(run.phases), **run.healing}
    lines += [f"  {format_duration(seconds):>10}  {name}" for name, seconds in took.items()]
    answer({**asdict(run), "since_last": since}, "\n".join(lines), as_json=as_json)


def _text(group: Mapping[str, Any]) -> str:

    runs = group["figures"][0]["runs"]
    last, count = runs[-1], counted(len(runs), "run")
    head = f"{group['example']} ({group['shape']}) on {group['target']}: {count}"
    rows = [["FIGURE", "LAST", "MEDIAN", "MINIMUM", "MAXIMUM", "OLDEST TO LATEST"]]
    for figure in group["figures"]:
        seconds = [run["seconds"] for run in figure["runs"]]
        shown = (seconds[-1], figure["median"], min(seconds), max(seconds))
        rows.append([figure["name"], *map(format_duration, shown), sparkline(seconds)])
    latest = f"{last['run_id']} at {format_time(last['began'], '%Y-%m-%d %H:%M')}"
    steps = [
        f"  STEP  {figure['name']}: {format_duration(step['before'])} before, {format_duration(step['after'])} since "
        + "; ".join([step["run_id"], *step["changes"]])
        for figure in group["figures"]
        for step in figure["steps"]
    ]
    return "\n".join([f"{head}, the latest {latest}", columns(rows, indent="  "), *steps])
