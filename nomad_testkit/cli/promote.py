"""Promote the AMIs of a night that passed on AWS."""

from typing import Any

import click

from nomad_testkit.cli.group import answer, json_option, main, say
from nomad_testkit.cli.options import Assignment, not_empty, settings_of, settings_options
from nomad_testkit.settings import values
lazy from nomad_testkit.nightly import promote as promotion
lazy from nomad_testkit.nightly.promote import Promoted


def _amis(ctx: click.Context, param: click.Parameter, given: tuple[str, ...]) -> tuple[str, ...]:
    for text in given:
        try:
            values.AMI(text)
        except ValueError as expected:
            raise click.BadParameter(f"found {text!r}, expected {expected}", ctx, param) from None
    return given


@main.command(short_help="Give production an AMI that passed a night on AWS.")
@click.argument("amis", nargs=-1, required=True, metavar="AMI...", callback=_amis)
@click.option("--name", metavar="NAME", callback=not_empty, help="Set the AMI's tag Name.")
@click.option("--tag", multiple=True, metavar="KEY=VALUE", type=Assignment(), help="Set a tag; can be repeated.")
@click.option("--ssm-parameter", metavar="NAME", callback=not_empty, help="Put the AMI's id into this SSM parameter.")
@click.option(
    "--copy-as",
    metavar="NAME",
    callback=not_empty,
    help="Also copy the AMI under this name, with the same tags, for lookups by name: EC2 cannot rename an AMI.",
)
@settings_options("target", "region", "aws_account", "aws_endpoint_url", every_aws=False)
@json_option
def promote(
    amis: tuple[str, ...],
    name: str | None,
    tag: tuple[tuple[str, str], ...],
    ssm_parameter: str | None,
    copy_as: str | None,
    as_json: bool,
    **given: Any,
) -> None:
    """Take AMIs that passed a night on AWS out of every clean-up, and publish them for production.

    If one of them did not pass, nothing is changed. The command can be repeated, also after an interruption. An AMI of
    the embedded target cannot be promoted.

    For a set, {role} in names, tag values and the parameter stands for each AMI's name in the set, such as server.
    """
    tags = dict(tag)
    if name is not None:
        tags["Name"] = name
    promoted = promotion.promote(settings_of(given), amis, promotion.Names(tags, ssm_parameter, copy_as), say)
    lines = [line for one in promoted for line in _lines(one)]
    if name is not None and copy_as is None:
        lines.append(
            "EC2 cannot rename an AMI: look it up by the filter tag:Name, or add --copy-as for the filter name"
        )
    answer({"promoted": list(map(_facts, promoted))}, "\n".join(lines), as_json=as_json)


def _facts(one: Promoted) -> dict[str, Any]:
    return {
        "ami": one.ami_id,
        "since": one.since,
        "tags": dict(one.names.tags),
        "ssm_parameter": one.names.parameter,
        "previous_ami": one.previous,
        "copy": one.copy_id,
    }


def _lines(one: Promoted) -> list[str]:
    lines = [f"{one.ami_id} is promoted"]
    lines += [f"  tag {key} = {value}" for key, value in one.names.tags.items()]
    if one.copy_id:
        lines.append(f"  copy {one.copy_id}, named {one.names.copy_name}")
    if one.names.parameter:
        lines.append(f"  parameter {one.names.parameter}" + (f", which was {one.previous}" if one.previous else ""))
    return lines
