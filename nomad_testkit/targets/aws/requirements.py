"""What a deployment needs of an AWS account, and what a first one would cost and prove."""

from __future__ import annotations

from typing import TYPE_CHECKING

from nomad_testkit.errors import PreflightError, Requirement, TestkitError
from nomad_testkit.targets.aws.errors import AWS_ERRORS
from nomad_testkit.targets.aws.target import AwsTarget
from nomad_testkit.targets.base import LaunchRequest, find_zones
from nomad_testkit.targets.network import Subnet

if TYPE_CHECKING:
    from nomad_testkit.events import Progress
    from nomad_testkit.settings import Settings

_SMALLEST = "nomad-testkit up nomad-consul-colocated-cluster --servers 1 --clients 1"
_TYPE = "t3.micro"
_PROVES = "that instances launch, join and are destroyed without a trace there, which only a real run shows"


def requirements(settings: Settings, progress: Progress) -> list[Requirement]:
    """Check the account as a deployment of the smallest cluster does before it creates anything. This costs nothing."""
    needs: list[Requirement] = []
    try:
        with AwsTarget.open(settings, progress=progress) as target:
            needs.append(Requirement.met("AWS account", f"{target.describe()['account']} in {target.region}"))
            subnets = _subnets(target)
            launches = [
                LaunchRequest(group, 1, _TYPE, settings.ami or "", (("standard", 50),), subnets=subnets)
                for group in ("servers", "clients")
            ]
            target.check_capacity(launches, progress=progress)
            hour = target.estimate(launches, lambda line: None).hourly
            said = f"about {hour:.2f} USD an hour: `{_SMALLEST}` proves {_PROVES}"
            needs.append(Requirement.met("a first cluster", said))
    except PreflightError as error:
        needs += error.missing
    except TestkitError as error:
        needs.append(Requirement("AWS account", str(error)))
    return needs


def _subnets(target: AwsTarget) -> tuple[Subnet, ...]:
    """Return a subnet in a zone that offers the instance type, if AWS tells which do."""
    subnets = target.network().subnets
    try:
        offered = find_zones(target.client("ec2"), _TYPE)
    except AWS_ERRORS:
        offered = set()
    return tuple(subnet for subnet in subnets if subnet.availability_zone in offered)[:1] or subnets[:1]
