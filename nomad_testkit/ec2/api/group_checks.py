"""Refuse the groups that Auto Scaling refuses when they are created or updated."""

from collections.abc import Mapping, Sequence
from typing import Any

from moto.autoscaling.exceptions import AutoscalingClientError
from moto.ec2.exceptions import EC2ClientError

from nomad_testkit.ec2.api.launch_checks import LaunchRefused
from nomad_testkit.ec2.api.refusals import Refusal
from nomad_testkit.ec2.api.security_groups import GroupOfAnotherVpc

ONLY_AT_LAUNCH = (Refusal.TAG_KEY, Refusal.EBS_OPTIMIZED)
"""AWS accepts a group with these mistakes, and its scaling activities fail."""


def check_sizes(least: int, most: int, desired: int | None) -> None:
    """Raise AutoscalingClientError if the sizes of a group contradict each other."""
    if least > most:
        raise AutoscalingClientError(*Refusal.BOUNDS.error(least=least, most=most))
    if desired is not None and not least <= desired <= most:
        raise AutoscalingClientError(*Refusal.DESIRED_CAPACITY.error(desired=desired, least=least, most=most))


def check_template(ec2: Any, asked: Mapping[str, Any], subnets: Sequence[Any]) -> None:
    """Raise AutoscalingClientError if a group could not launch with these parameters of RunInstances."""
    try:
        for subnet in subnets:
            launch = ec2.checked_launch({**asked, "SubnetId": subnet.id}, for_group=True)
            if launch.request["SecurityGroups"] and not ec2.get_vpc(subnet.vpc_id).is_default:
                raise LaunchRefused(Refusal.GROUP_NAMES)
    except EC2ClientError as error:
        raise template_error(error) from error


def template_error(error: EC2ClientError) -> Exception:
    """Return the error of Auto Scaling for one that EC2 has about a launch template."""
    if isinstance(error, GroupOfAnotherVpc):
        code, message = Refusal.TEMPLATE_VPC.error()
    elif isinstance(error, LaunchRefused) and error.refusal is Refusal.INTERFACE_AND_GROUPS:
        code, message = Refusal.TEMPLATE_INTERFACE.error()
    else:
        code, message = Refusal.TEMPLATE.error(reason=error.message)
    return AutoscalingClientError(code, message)  # type: ignore[no-any-return]
