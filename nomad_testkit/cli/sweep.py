"""Destroy every cluster that was left up or left behind, on this machine or in an AWS account."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import Any

import click

from nomad_testkit.cli.down import destroy_run
from nomad_testkit.cli.group import json_option, main, say, say_json
from nomad_testkit.cli.options import Age
from nomad_testkit.errors import TestkitError
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.source import is_connected


@main.command(short_help="Destroy all clusters that are not in use.")
@click.option(
    "--older-than",
    type=Age(),
    metavar="AGE",
    help="Destroy runs in an AWS account that are older than AGE, such as 6h. They are found by the tag "
    "nomad-testkit-run.",
)
@click.option(
    "--expired",
    is_flag=True,
    help="Destroy expired runs in an AWS account, found by the tag nomad-testkit-expires. Other machines' runs that "
    "may still be in use are kept.",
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
    envvar="NOMAD_TESTKIT_AWS_ACCOUNT",
    metavar="ID",
    help="The only account in which --older-than and --expired may destroy anything. Without it, the current "
    "credentials' account is swept, with a warning.",
)
@json_option
def sweep(
    older_than: float | None,
    expired: bool,
    dry_run: bool,
    regions: tuple[str, ...],
    endpoint_url: str | None,
    aws_account: str | None,
    as_json: bool,
) -> None:
    """Destroy the clusters that were deployed on this machine and are not in use.

    With --older-than or --expired, search an AWS account instead, and destroy abandoned runs from any machine.
    """
    outcomes = _Outcomes(as_json)
    if older_than is not None or expired:
        if not endpoint_url:
            _look_at_account(aws_account, dry_run=dry_run, region=regions[0] if regions else None)
        age = None if older_than is None else timedelta(seconds=older_than)
        _sweep_account(outcomes, age, expired, dry_run, regions, endpoint_url)
        return
    if regions or endpoint_url:
        raise click.UsageError("--region and --endpoint-url require --expired or --older-than, such as --older-than 6h")
    connected = {run.run_id for run, description in Run.described() if is_connected(description)}
    for run in [run for run in Run.every() if not run.used and run.run_id not in connected]:
        if dry_run:
            left = "".join(f"\n  {entry.kind} {entry.name}" for entry in run.journal.left())
            outcomes.add(run.run_id, f"{run.run_id} would be destroyed{left}")
            continue
        try:
            outcomes.add(run.run_id, destroy_run(run))
        except TestkitError as error:
            outcomes.add(run.run_id, f"{run.run_id}: {error}", failed=True)
    outcomes.end("clusters")


class _Outcomes:
    """What became of each run: lines as they come, or JSON at the end."""

    def __init__(self, as_json: bool) -> None:
        self.as_json = as_json
        self.runs: list[dict[str, Any]] = []

    def add(self, run_id: str, outcome: str, *, failed: bool = False) -> None:
        self.runs.append({"run_id": run_id, "outcome": outcome, "failed": failed})
        if not self.as_json:
            click.echo(outcome, err=failed)

    def end(self, runs: str) -> None:
        """Finish the answer. Raises ClickException if a run could not be destroyed."""
        if self.as_json:
            say_json({"runs": self.runs})
        elif not self.runs:
            click.echo("there is nothing to destroy")
        if failed := sum(run["failed"] for run in self.runs):
            raise click.ClickException(f"{failed} of {len(self.runs)} {runs} could not be destroyed")


def _look_at_account(named: str | None, *, dry_run: bool, region: str | None) -> None:
    """Print the account to be swept. Raises UsageError if it is not the one that the user named."""
    from nomad_testkit.settings import Settings
    from nomad_testkit.targets.aws.account import AwsSession, home_region
    from nomad_testkit.targets.aws.target import refuse_another_account

    settings = Settings.load(options={"nomad_aws_account": named})
    identity = AwsSession(region or home_region()).identity()
    if settings.aws_account is not None and not dry_run:
        refuse_another_account(identity, settings, done="destroyed", purpose="runs may be swept")
    elif not dry_run:  # as cron jobs of release 0.1 do
        account = identity.account
        say(
            f"warning: found no --aws-account; sweeping {account}, the account of these credentials. To protect "
            f"other accounts, add --aws-account {account}, or set NOMAD_TESTKIT_AWS_ACCOUNT"
        )
    say(f"searching account {identity.account} as {identity.arn}")


def _sweep_account(
    outcomes: _Outcomes,
    older_than: timedelta | None,
    expired: bool,
    dry_run: bool,
    names: Sequence[str],
    endpoint_url: str | None,
) -> None:
    from nomad_testkit.deployment.lost_runs import destroy_lost, find_lost
    from nomad_testkit.deployment.terraform.deploy import made_by_terraform
    from nomad_testkit.targets.aws import account

    names = names or account.enabled_regions(endpoint_url=endpoint_url)
    regions = {name: account.clients(name, endpoint_url=endpoint_url) for name in names}
    used = {run.run_id for run in Run.every() if run.used}
    here = {
        run.run_id: run
        for run, description in Run.described()
        if run.run_id not in used and description.get("target", {}).get("endpoint_url", "") == endpoint_url
    }
    journals = {run_id: run.journal for run_id, run in here.items()}
    unasked: list[str] = []
    lost = find_lost(regions, older_than=older_than, expired=expired, in_use=used, journals=journals, unasked=unasked)
    for line in unasked:
        click.echo(line, err=True)
    for run in lost:
        if dry_run:
            outcomes.add(run.run_id, f"{run}\n  would be destroyed")
            continue
        if not outcomes.as_json:
            click.echo(str(run))
        try:
            if run.run_id in here and made_by_terraform(here[run.run_id].folder):
                # Only the Terraform state lists all resources, and it ends with the run's folder.
                outcomes.add(run.run_id, destroy_run(here[run.run_id]))
                continue
            gone = destroy_lost(run, regions, journal=journals.get(run.run_id), progress=say)
        except TestkitError as error:
            outcomes.add(run.run_id, f"{run.run_id}: {error}", failed=True)
        else:
            if run.run_id in here:
                here[run.run_id].forget()
            outcomes.add(run.run_id, f"{run.run_id} is destroyed: {len(gone)} resources")
    outcomes.end("lost runs")
    if unasked:
        raise click.ClickException(f"{len(unasked)} of {len(regions)} regions could not be searched; see above")
