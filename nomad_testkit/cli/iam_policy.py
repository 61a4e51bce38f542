"""Print the IAM policies that deployments need."""

from typing import Literal

import click

from nomad_testkit.cli.group import main
lazy from nomad_testkit.targets.aws.account import home_region, partition_of
lazy from nomad_testkit.targets.aws.policy import policy_text


@main.command("iam-policy", short_help="Print the IAM policy that deployments need.")
@click.option("--packer", "besides", flag_value="packer", help="Print the extra permissions for Packer builds.")
@click.option(
    "--terraform", "besides", flag_value="terraform", help="Print the extra permissions for Terraform configurations."
)
@click.option("--promote", "besides", flag_value="promote", help="Print the policy of a separate role for `promote`.")
def iam_policy(besides: Literal["packer", "terraform", "promote"] | None) -> None:
    """Print the minimal IAM policy for deploying and destroying a cluster.

    The policy uses the partition of your AWS region, such as China or GovCloud.
    """
    click.echo(policy_text(besides, partition_of(home_region())), nl=False)
