"""The reads without which a run cannot choose its subnets, or find and safely delete what it leaves.

Each is tried for real, which costs nothing. IAM's simulator is not enough: a role may not be allowed to use it, and it
cannot evaluate every condition.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from botocore import xform_name

from nomad_testkit.errors import DeployError, PreflightError, Requirement
from nomad_testkit.runs.tags import RUN_TAG
from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error, is_denied, is_not_found, retry_transient
from nomad_testkit.targets.aws.permissions import EXAMPLE_RUN, REMEDY, without_encoded_message

TAG_INDEX = "tag:GetResources"
_NAME = f"nomad-{EXAMPLE_RUN}"
_TAGGED = {"Filters": [{"Name": f"tag:{RUN_TAG}", "Values": [EXAMPLE_RUN]}]}
_REQUESTS: Mapping[str, Mapping[str, Any]] = {
    "autoscaling:DescribeAutoScalingGroups": _TAGGED,
    "autoscaling:DescribeLaunchConfigurations": {"LaunchConfigurationNames": [_NAME]},
    "ec2:DescribeImages": {"Owners": ["self"], **_TAGGED},
    "ec2:DescribeInstances": _TAGGED,
    "ec2:DescribeKeyPairs": _TAGGED,
    "ec2:DescribeLaunchTemplateVersions": {"Versions": ["$Default"], "MaxResults": 5},
    "ec2:DescribeLaunchTemplates": _TAGGED,
    "ec2:DescribeNetworkInterfaces": _TAGGED,
    "ec2:DescribeRouteTables": _TAGGED,
    "ec2:DescribeSecurityGroups": _TAGGED,
    "ec2:DescribeSnapshots": {"OwnerIds": ["self"], **_TAGGED},
    "ec2:DescribeVolumes": _TAGGED,
    "iam:GetInstanceProfile": {"InstanceProfileName": _NAME},
    "iam:ListInstanceProfiles": {"MaxItems": 1},
    "iam:ListRoleTags": {"RoleName": _NAME},
    "iam:ListRoles": {"MaxItems": 1},
    "iam:ListUserTags": {"UserName": _NAME},
    "iam:ListUsers": {"MaxItems": 1},
    TAG_INDEX: {"TagFilters": [{"Key": RUN_TAG, "Values": [EXAMPLE_RUN]}]},
}
"""A request for each action that returns little or nothing, however large the account is."""


def require_reads(client: Callable[[str], Any], region: str, actions: Iterable[str] = _REQUESTS) -> None:
    """Raise PreflightError with each read that is denied in a region, and DeployError if one fails otherwise."""
    missing = []
    for action in actions:
        service, operation = action.split(":")
        call = getattr(client("resourcegroupstaggingapi" if service == "tag" else service), xform_name(operation))
        try:
            retry_transient(action, partial(call, **_REQUESTS[action]))
        except AWS_ERRORS as error:
            said = without_encoded_message(describe_error(error))
            if is_denied(error):
                missing.append(Requirement(f"the permission {action}, which no run can do without ({said})", REMEDY))
            elif not is_not_found(error):  # AWS checks the permission before it looks for the resource
                raise DeployError(f"{action} failed in {region}, so nothing was created: {said}") from error
    if missing:
        raise PreflightError(missing, where=f"the AWS role or user, in {region},")
