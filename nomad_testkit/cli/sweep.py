"""Destroy every cluster that was left up or left behind, on this machine or in an AWS account."""

import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from typing import Any

import click

from nomad_testkit.cli.down import destroy_run
from nomad_testkit.cli.group import json_option, main, say, say_json
from nomad_testkit.cli.options import AGE, SettingValue, repository_files, say_ignored
from nomad_testkit.errors import TeardownError, TestkitError, UsageError, WaitTimeout, full_message
from nomad_testkit.files.existence import exists
from nomad_testkit.files.scratch import remove_abandoned
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import IMAGE
from nomad_testkit.settings import Settings, table
from nomad_testkit.settings.durations import has_units
from nomad_testkit.settings.ini_files import KEYS, IniFiles
from nomad_testkit.targets.source import is_connected
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until
lazy from nomad_testkit.amis.withholding import sweep_images
lazy from nomad_testkit.provision.terraform.deploy import made_by_terraform
lazy from nomad_testkit.provision.terraform.guards.adopted import adopted_names
lazy from nomad_testkit.provision.terraform.state_bucket import BUCKET_PREFIX, has_bucket, restored
lazy from nomad_testkit.sweep import lost_runs
lazy from nomad_testkit.sweep.lost_runs import LostRun
lazy from nomad_testkit.sweep.tag_search import HOME, Clients, home_clients
lazy from nomad_testkit.targets.aws import account
lazy from nomad_testkit.targets.aws.account import AwsSession, home_region
lazy from nomad_testkit.targets.aws.target import refuse_another_account
lazy from nomad_testkit.targets.embedded.imported import images_path

_HOUR = 3600
_ACCOUNT = KEYS["nomad_aws_account"]


def _minimum_age(ctx: click.Context, param: click.Parameter, text: str | None) -> float | None:
    """Refuse a small number without a unit: a 6 that means hours would destroy runs that have just begun."""
    if text is None:
        return None
    seconds = AGE.convert(text, param, ctx)
    if seconds < _HOUR and not has_units(text):
        raise click.BadParameter(f"found {text!r}, which would be seconds; add the unit, as in {text}h or {text}s")
    return seconds


@main.command(short_help="Destroy all clusters that are not in use.")
@click.option(
    "--older-than",
    metavar="DURATION",
    callback=_minimum_age,
    help="Destroy runs in an AWS account that are older than this, such as 6h. They are found by the tag "
    "nomad-testkit-run.",
)
@click.option(
    "--expired",
    is_flag=True,
    help="Destroy expired runs in an AWS account, found by the tag nomad-testkit-expires. Other machines' runs that "
    "may still be in use are kept.",
)
@click.option(
    "--wait",
    type=AGE,
    help="Wait this long, such as 10m, for runs that are in use on this machine, and destroy what they leave. Exit "
    "with 1 if one is still in use then.",
)
@click.option("--dry-run", is_flag=True, help="Only list what would be destroyed.")
@click.option(
    "--region",
    "regions",
    multiple=True,
    metavar="REGION",
    help="Search only this region; can be repeated (default: every region).",
)
@click.option(
    "--endpoint-url",
    metavar="URL",
    help="Use this API instead of AWS, for example an embedded EC2.",
)
@click.option(
    "--aws-account",
    metavar="ID",
    type=SettingValue(_ACCOUNT),
    help="The only AWS account in which anything is destroyed; --older-than and --expired require it. Environment: "
    f"{_ACCOUNT.variable}. Ini key: {_ACCOUNT.key}.",
)
@json_option
def sweep(
    older_than: float | None,
    expired: bool,
    wait: float | None,
    dry_run: bool,
    regions: tuple[str, ...],
    endpoint_url: str | None,
    aws_account: str | None,
    as_json: bool,
) -> None:
    """Destroy the clusters that were deployed on this machine and are not in use.

    Also delete the stored AMIs of nights that have a baked secret or were not inspected, since CI caches them.

    With --older-than or --expired, search an AWS account instead, and destroy abandoned runs from any machine.
    """
    outcomes = _Outcomes(as_json, None if dry_run else wait)
    if older_than is not None or expired:
        say_ignored([] if regions else ["nomad_region"], "--region limits a sweep")
        _look_at_account(_account_settings(aws_account), regions, endpoint_url, dry_run=dry_run)
        age = None if older_than is None else timedelta(seconds=older_than)
        _sweep_account(outcomes, age, expired, dry_run, regions, endpoint_url)
        return
    if regions or endpoint_url:
        raise click.UsageError("--region and --endpoint-url require --expired or --older-than, such as --older-than 6h")
    is_on_aws = any(_account_of(description) for _, description in Run.described())
    named = _account_settings(aws_account) if is_on_aws else Settings()
    if not dry_run:
        remove_abandoned()
    tried: set[str] = set()
    _sweep_machine(outcomes, tried, named, dry_run=dry_run)
    if outcomes.wait is not None:
        _await_release(lambda: [run for run in _deployed() if run.used], outcomes.wait)
        _sweep_machine(outcomes, tried, named, dry_run=dry_run)
    _sweep_images(outcomes, dry_run=dry_run)
    outcomes.end("clusters", [run for run in _deployed() if run.run_id not in tried])


def _sweep_images(outcomes: _Outcomes, *, dry_run: bool) -> None:
    """Delete what must not get into CI's cache. The workflows pack that only if this command succeeds."""
    if not exists(images_path()):
        return

    left = sweep_images(outcomes.add, outcomes.wait or 0.0, dry_run=dry_run)
    if left and outcomes.wait is not None:
        outcomes.add("", f"{left}; stop that process, then sweep again", failed=True)
    elif left:
        say(f"{left}; --wait 10m waits for it")


def _deployed() -> list[Run]:
    """List this machine's runs, without connections to existing clusters."""
    connected = {run.run_id for run, description in Run.described() if is_connected(description)}
    return [run for run in Run.every() if run.run_id not in connected]


def _await_release(in_use: Callable[[], Sequence[Run]], seconds: float) -> None:
    """Wait until no run is in use, or the time is up."""

    def probe() -> Ok[None] | Pending:
        names = ", ".join(map(str, in_use()))
        return Pending(f"waiting for runs that are in use: {names}") if names else Ok(None)

    with suppress(WaitTimeout):
        wait_until("the runs to be released", probe, deadline=Deadline.after(seconds), on_pending=say)


def _sweep_machine(outcomes: _Outcomes, tried: set[str], named: Settings, *, dry_run: bool) -> None:
    """Destroy the runs that are neither in use nor `tried`, and add them to that set."""
    idle = [run for run in _deployed() if not run.used and run.run_id not in tried]
    for run in sorted(idle, key=_has_built_image):  # an AMI stays while a cluster uses it
        tried.add(run.run_id)
        try:
            _refuse_run_elsewhere(run, named)
            if dry_run:
                left = "".join(f"\n  {entry.kind} {entry.name}" for entry in run.journal.left())
                outcomes.add(run.run_id, f"{run.run_id} would be destroyed{left}")
            else:
                outcomes.add(run.run_id, destroy_run(run))
        except TestkitError as error:
            outcomes.add(run.run_id, f"{run.run_id}: {full_message(error)}", failed=True)


def _has_built_image(run: Run) -> bool:
    with suppress(TestkitError):  # its teardown reports a damaged journal
        return any(entry.kind == IMAGE for entry in run.journal.left())
    return False


def _account_of(description: Mapping[str, Any]) -> str | None:
    """Return the AWS account that was named for a run's deployment; None for a run that is not on AWS."""
    account: str | None = description.get("target", {}).get("account")
    return account


def _refuse_run_elsewhere(run: Run, named: Settings) -> None:
    """Raise UsageError if an account is named, and the run is in another.

    Without one, the account that was named for the deployment counts; the target compares the credentials with that.
    """
    account = _account_of(run.description())
    if account and named.aws_account not in (None, account):
        raise UsageError(
            f"not destroyed, since it is in the account {account}, and {named.source('aws_account')} names "
            f"{named.aws_account}; pass --aws-account {account}"
        )


class _Outcomes:
    """What became of each run: lines as they come, or JSON at the end."""

    def __init__(self, as_json: bool, wait: float | None) -> None:
        self.as_json, self.wait = as_json, wait
        self.runs: list[dict[str, Any]] = []

    def add(self, run_id: str, outcome: str, *, failed: bool = False) -> None:
        self.runs.append({"run_id": run_id, "outcome": outcome, "failed": failed})
        if not self.as_json:
            click.echo(outcome, err=failed)

    def end(self, runs: str, in_use: Sequence[Run], *, searched: bool = True) -> None:
        """Finish the answer. Raises ClickException if a run could not be destroyed, or was awaited in vain."""
        for run in in_use:
            if self.wait is not None:
                outcome = f"{run} is still in use after {self.wait:.0f} s; stop its process, then sweep again"
                self.add(run.run_id, outcome, failed=True)
            elif not self.as_json:
                click.echo(f"{run} is in use and is not destroyed; --wait 10m waits for it")
        if self.as_json:
            say_json({"runs": self.runs} | ({"in_use": [run.run_id for run in in_use]} if in_use else {}))
        elif searched and not self.runs and not in_use:
            click.echo("there is nothing to destroy")
        if failed := sum(run["failed"] for run in self.runs):
            raise click.ClickException(f"{failed} of {len(self.runs)} {runs} could not be destroyed")


def _account_settings(given: str | None) -> Settings:
    """Load only the account, from the option, the environment or the ini files: no other setting may stop a sweep."""
    environ = {_ACCOUNT.variable: os.environ.get(_ACCOUNT.variable, "")}
    others = [setting.name for setting in table() if setting.name != _ACCOUNT.name]
    is_given = given or environ[_ACCOUNT.variable].strip()
    ini = IniFiles({}) if is_given else repository_files()
    return ini.settings({_ACCOUNT.key: given}, environ, skip=others)


def _look_at_account(named: Settings, regions: Sequence[str], endpoint_url: str | None, *, dry_run: bool) -> None:
    """Print the account to be swept. Raises UsageError unless the user has named it, or only wants a list."""
    identity = AwsSession(regions[0] if regions else home_region(), endpoint_url=endpoint_url).identity()
    if not dry_run:
        refuse_another_account(identity, named, done="destroyed", purpose="runs may be swept")
    say(f"searching account {identity.account} as {identity.arn}")


def _sweep_account(
    outcomes: _Outcomes,
    older_than: timedelta | None,
    expired: bool,
    dry_run: bool,
    names: Sequence[str],
    endpoint_url: str | None,
) -> None:

    names = names or account.enabled_regions(endpoint_url=endpoint_url)
    regions = {name: account.clients(name, endpoint_url=endpoint_url) for name in names}
    home = None if HOME in regions else home_clients(names[0], endpoint_url)
    unasked: list[str] = []

    def search() -> tuple[list[LostRun], list[Run]]:
        """Return the lost runs, and the runs of this machine that would be lost if they were not in use."""
        unasked.clear()
        journals = {run_id: run.journal for run_id, run in _idle_runs(endpoint_url).items()}
        was_used = {run.run_id: run for run in Run.every() if run.used}
        old = lost_runs.find_lost(
            regions, older_than=older_than, expired=expired, journals=journals, unasked=unasked, home=home
        )
        used = was_used | {run.run_id: run for run in Run.every() if run.used}
        return [run for run in old if run.run_id not in used], [used[run.run_id] for run in old if run.run_id in used]

    lost, used = search()
    if used and outcomes.wait is not None:
        _await_release(lambda: [run for run in used if run.used], outcomes.wait)
        lost, used = search()
    for line in unasked:
        click.echo(line, err=True)
    here = _idle_runs(endpoint_url)
    for run in sorted(lost, key=lambda run: run.has_image):  # an AMI stays while a cluster uses it
        if dry_run:
            outcomes.add(run.run_id, f"{run}\n  would be destroyed")
            continue
        if not outcomes.as_json:
            click.echo(str(run))
        try:
            outcomes.add(run.run_id, _destroy_lost(run, here.get(run.run_id), regions, home, endpoint_url))
        except TestkitError as error:
            outcomes.add(run.run_id, f"{run.run_id}: {full_message(error)}", failed=True)
    outcomes.end("lost runs", used, searched=not unasked)
    if unasked:
        raise click.ClickException(f"{len(unasked)} of {len(regions)} regions could not be searched; see above")


def _idle_runs(endpoint_url: str | None) -> dict[str, Run]:
    """Return this machine's runs at an endpoint that are not in use, by id."""
    return {
        run.run_id: run
        for run, description in Run.described()
        if not run.used and description.get("target", {}).get("endpoint_url", "") == endpoint_url
    }


def _destroy_lost(
    run: LostRun, local: Run | None, regions: Mapping[str, Clients], home: Clients | None, endpoint_url: str | None
) -> str:
    """Destroy a lost run, which is `local` if this machine has its folder, and return the outcome.

    Raises TestkitError if something is left.
    """
    if local is None and Run.by_id(run.run_id) is None:
        try:
            local = restored(run.run_id, regions[next(iter(run.resources), None) or next(iter(regions))], endpoint_url)
        except TeardownError as error:
            # A run without a bucket needs no access to S3. With one, only its state shows what it has merely adopted.
            if any(BUCKET_PREFIX in resource.id for found in run.resources.values() for resource in found):
                error.add_note("Nothing of it is destroyed. `nomad-testkit iam-policy --terraform` allows the read.")
                raise
    if local is not None and (made_by_terraform(local.folder) or has_bucket(local)):
        # Only the Terraform state lists all resources, and it ends with the run's folder.
        own = local.description()["target"].get("region")
        spare = adopted_names(local)
        try:
            return destroy_run(local)
        finally:
            if elsewhere := {region: found for region, found in run.resources.items() if region != own}:
                lost_runs.destroy_lost(replace(run, resources=elsewhere), regions, progress=say, home=home, spare=spare)
    gone = lost_runs.destroy_lost(run, regions, journal=local.journal if local else None, progress=say, home=home)
    if local is not None:
        local.forget()
    return f"{run.run_id} is destroyed: {len(gone)} resources"
