"""Run checks against a cluster that is up."""

import gc
import json
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import click

from nomad_testkit.cli.group import answer, completing, fail_if, json_option, main, say, visible_width
from nomad_testkit.cli.lookup import chosen_run, name_option, opened_cluster
from nomad_testkit.cli.options import Duration
from nomad_testkit.cli.watching import show, watch_option
from nomad_testkit.cluster.check import NotLookedAt, brief, count_unseen, explained
from nomad_testkit.cluster.groups import with_names
from nomad_testkit.errors import AgentApiError, UsageError, WaitTimeout, near_miss
from nomad_testkit.files.formats import numbered
from nomad_testkit.substitutions import closing_lines
from nomad_testkit.wait import DEFAULT_WITHIN, Deadline, Ok, Pending, wait_until
lazy from nomad_testkit.checks.diagnosis import Judged, all_checks, in_order, look, named_checks
lazy from nomad_testkit.checks.results import EarlierResults, described
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.faults.recovery import recover
lazy from nomad_testkit.provision.existing.left_jobs import left_jobs
lazy from nomad_testkit.runs.run import Run
lazy from nomad_testkit.runs.substituted import stored_substitutions

_REFRESH_SECONDS = 5.0


def _every_name() -> Sequence[str]:

    return list(named_checks())


@main.command(short_help="Check the cluster.")
@click.argument("checks", metavar="[CHECK]...", nargs=-1, shell_complete=completing(_every_name))
@name_option
@click.option(
    "--within",
    type=Duration(),
    default=DEFAULT_WITHIN,
    show_default=True,
    help="How long to wait for all checks to pass at the same time; 0 checks once.",
)
@click.option(
    "--against",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="Fail only for checks that passed in FILE, saved with `check --json > FILE` before a change.",
)
@click.option("--list", "as_list", is_flag=True, help="List the checks without running them.")
@watch_option
@json_option
def check(
    checks: Sequence[str],
    name: str | None,
    within: float,
    against: Path | None,
    as_list: bool,
    watch: bool,
    as_json: bool,
) -> None:
    """Run each CHECK, or all checks, and print what was observed and what was expected.

    A summary comes first, then the failed checks, with causes before their consequences. Faults left by a killed
    process are undone and listed. Checks that cannot run from this machine, for example without SSH, are skipped and
    listed at the end.

    The exit code is 1 if a check fails or the token may not make it, if a named CHECK is skipped, if all checks are
    skipped, or if a fault cannot be undone. With --against, the checks in FILE are rerun, and only those that passed
    there count; they have to pass again.
    """
    every = _every_name()
    if unknown := [word for word in checks if word not in every]:
        raise UsageError(f"there is no check {unknown[0]!r}; {near_miss(unknown[0], every)}")
    if as_list:
        answer({"checks": every}, "\n".join(every), as_json=as_json)
        return
    earlier = _read_earlier(against, checks) if against else None
    gc.set_threshold(50_000)  # the default spends a quarter of the time on a large cluster's responses
    run = chosen_run(name)
    with opened_cluster(run) as cluster:
        names = _chosen(checks, cluster, earlier)
        patience = 0.0 if watch else within
        look_once = partial(_look, run, cluster, names, patience, earlier, needs_all=bool(checks), as_json=as_json)
        fail_if(show(look_once, watch=watch))


def _read_earlier(path: Path, names: Sequence[str]) -> EarlierResults:
    """Read the results to compare with. Raises UsageError if they lack a check that the user named."""
    earlier = EarlierResults.read(path)
    if unknown := earlier.unknown_verdicts():
        raise UsageError("\n".join(unknown))
    if lacking := [name for name in names if name not in earlier.verdicts]:
        raise UsageError(f"{path}: expected a result of {lacking[0]}, found only {', '.join(earlier.verdicts)}")
    return earlier


def _chosen(names: Sequence[str], cluster: Cluster, earlier: EarlierResults | None) -> Sequence[str]:
    """Return the checks to run: those that the user named, else all that the cluster and the earlier results have."""
    if names:
        return names
    every = all_checks(cluster)
    if earlier is None:
        return every
    chosen = [name for name in every if name in earlier.verdicts]
    if earlier.held.isdisjoint(chosen):
        raise UsageError(f"{earlier.path}: expected a check of this cluster that held, found {_listed(earlier.held)}")
    if lost := earlier.held.intersection(_every_name()) - set(chosen):
        raise UsageError(
            f"this cluster cannot be asked for {_listed(lost)}, which held in {earlier.path}; name the others"
        )
    if others := earlier.verdicts.keys() - chosen:
        say(f"{earlier.path} also has checks that this cluster cannot be asked for: {_listed(others)}")
    return chosen


def _listed(names: Iterable[str]) -> str:
    return ", ".join(sorted(names))


def _look(
    run: Run,
    cluster: Cluster,
    names: Sequence[str],
    within: float,
    earlier: EarlierResults | None,
    *,
    needs_all: bool,
    as_json: bool,
) -> tuple[str, bool]:
    """Run the checks, and return the text to show and whether the result is red; with `needs_all`, a skip is too."""
    faults, jobs, substituted = recover(cluster), left_jobs(cluster), stored_substitutions(run.folder)
    judged = in_order(wait_for_checks(cluster, names, within, earlier))
    counted = _counted(judged, earlier)
    failed = [result for result in counted if result.failed]
    unseen = [result for result in judged if isinstance(result.verdict, NotLookedAt)]
    is_missed = any(needs_all or (earlier and result.name in earlier.held) for result in unseen)
    is_complete = bool(counted) and not is_missed
    holds = is_complete and not failed and not any(fault.state == "left" for fault in faults)
    if as_json:
        rows = [
            described(result) | ({"before": earlier.verdicts[result.name]} if earlier is not None else {})
            for result in judged
        ]
        facts = {"run_id": run.run_id, "holds": holds, "checks": rows, "faults": [fault.describe() for fault in faults]}
        facts |= {"left_jobs": jobs, "substitutions": substituted}
        return json.dumps(numbered(facts), indent=2), not holds
    why = explained(cluster).lstrip("\n") if failed else ""
    head = with_names("\n".join([summary(judged, earlier), *map(str, faults), *jobs]), cluster.names)
    texts = [
        _text(result, cluster.names, earlier)
        for result in [*failed, *(result for result in judged if result not in failed and result not in unseen)]
    ]
    reasons = [(result.name, result.verdict.why) for result in judged if isinstance(result.verdict, NotLookedAt)]
    last = count_unseen(reasons, len(judged))
    last = [*last, *closing_lines(substituted)]
    return "\n".join(
        [head, *texts, *([why] if why else []), *(click.style(line, fg="yellow") for line in last)]
    ), not holds


def _counted(judged: Sequence[Judged], earlier: EarlierResults | None) -> list[Judged]:
    """List the checks that were looked at; if there are earlier results, only those that held there."""
    return [
        one
        for one in judged
        if not isinstance(one.verdict, NotLookedAt) and (earlier is None or one.name in earlier.held)
    ]


def summary(judged: Sequence[Judged], earlier: EarlierResults | None = None) -> str:
    """Say in one line how many checks hold, and why the first one fails."""
    counted = _counted(judged, earlier)
    failed = [result for result in counted if result.failed]
    held = f" that held in {earlier.path.name}" if earlier else ""
    if not counted:
        return click.style(f"no check{held} could be made from here", fg="red", bold=True)
    if not failed and (unseen := sum(isinstance(result.verdict, NotLookedAt) for result in judged)):
        return click.style(f"{len(counted)} checks{held} hold; {unseen} not looked at", fg="yellow", bold=True)
    if not failed:
        return click.style(f"all {len(counted)} checks{held} hold", fg="green", bold=True)
    cause = f"{failed[0].name}: {brief(failed[0].seen)}"
    return click.style(f"{len(failed)} of {len(counted)} checks{held} failed; {cause}", fg="red", bold=True)


def _text(one: Judged, names: Mapping[str, str], earlier: EarlierResults | None) -> str:
    """Describe a failed check; one that holds takes a single line of the terminal."""
    text = f"{one.name}: {with_names(one.seen, names)}{earlier.remark(one) if earlier else ''}"
    if not one.failed:
        return click.style("ok      ", fg="green") + text[: visible_width(len(text) + 8) - 8]
    return click.style("FAILED  ", fg="red") + f"{text}\n        wanted: {one.check.wanted}"


def wait_for_checks(
    cluster: Cluster, names: Sequence[str], within: float, earlier: EarlierResults | None = None
) -> list[Judged]:
    """Wait up to `within` seconds until all checks hold at the same time, or until one is broken.

    Consul runs the checks of a new service up to 10 s after its registration, and again 10 s after a failure: a
    healthy cluster may need half a minute. Whoever waits reads on standard error what is missing. Checks that did not
    hold in the `earlier` results are not waited for.
    """
    last: list[Judged] = []
    refresh = Deadline.after(0)

    def probe() -> Ok[None] | Pending:
        nonlocal refresh
        if refresh.passed:  # hosts come and go while it waits
            with suppress(*([AgentApiError] if last else [])):  # the checks report it
                cluster.refresh()
            refresh = Deadline.after(_REFRESH_SECONDS)
        last[:] = look(cluster, names)
        failed = [result for result in _counted(in_order(last), earlier) if result.failed]
        if not failed or failed[0].word == "broken":
            return Ok(None)
        return Pending(", ".join(result.name for result in failed))

    def tell(failed: str) -> None:
        say(f"waiting up to {within:g} s for {failed}")

    with suppress(WaitTimeout):
        deadline = Deadline.after(within)
        wait_until("the checks", probe, deadline=deadline, interval=0.5, on_pending=tell if within else None)
    return last
