"""Find what runs an AMI or can launch it. AWS deregisters such an AMI without complaint, and the next launch fails."""

import re
from collections.abc import Callable, Iterator
from functools import cache, partial
from typing import Any

from nomad_testkit.errors import DeployError
from nomad_testkit.runs.tags import AUTO_SCALING_GROUP, INSTANCE, LAUNCH_TEMPLATE
from nomad_testkit.sweep.resources import Resource, tagged_resource
from nomad_testkit.targets.aws.errors import AWS_ERRORS, aws_errors_as, describe_error, retry_transient, unless_missing
from nomad_testkit.targets.aws.scaling_groups import all_scaling_groups
from nomad_testkit.targets.base import find_instances, pages_of
from nomad_testkit.words import short_list

_ALIVE = ["pending", "running", "stopping", "stopped"]
_BY_PARAMETER = "resolve:ssm:"
_PUBLIC_PARAMETER = re.compile(r"(arn:.*:parameter)?/?aws/service/")
"""AWS's own parameters, which never name an AMI of the account."""
_LARGEST_PAGE = 200
_SHOWN = 3


def reason_to_spare(
    client: Callable[[str], Any], ami_id: str, *, ignored: Callable[[Resource], bool] = lambda user: False
) -> str:
    """Return why an AMI must not be deleted; empty only if it is certain that nothing uses it.

    Instances count, and launch configurations, a group's overrides and every version of a launch template, also
    through an SSM parameter. `ignored` selects the users that are deleted together with the AMI.
    """
    try:
        with aws_errors_as(DeployError, "what launches it cannot be listed"):
            found = retry_transient(f"the users of {ami_id}", lambda: list(_users(client, ami_id)))
    except DeployError as error:
        return f"it may be in use: {error}"
    users = sorted({str(user) for user in found if not ignored(user)})
    return f"it is used by {short_list(users, _SHOWN)}" if users else ""


def _users(client: Callable[[str], Any], ami_id: str) -> Iterator[Resource]:
    ec2, autoscaling = client("ec2"), client("autoscaling")
    for name, facts in find_instances(ec2, {"image-id": [ami_id], "instance-state-name": _ALIVE}).items():
        yield tagged_resource(INSTANCE, name, facts.get("Tags", ()))
    resolved = cache(partial(_resolved, client))
    for user, image in (*_of_templates(ec2), *_of_auto_scaling(autoscaling)):
        try:
            if resolved(image) == ami_id:
                yield user
        except AWS_ERRORS as error:
            raise DeployError(
                f"{user} launches {image}, which cannot be read ({describe_error(error)}); allow ssm:GetParameter on it"
            ) from error


def _of_templates(ec2: Any) -> Iterator[tuple[Resource, str]]:
    for page in pages_of(ec2, "describe_launch_templates"):
        for facts in page.get("LaunchTemplates", ()):
            name, template_id = facts["LaunchTemplateName"], facts["LaunchTemplateId"]
            template = tagged_resource(LAUNCH_TEMPLATE, name, facts.get("Tags", ()), id=template_id)
            # A template may be deleted meanwhile.
            images = unless_missing(partial(_images_of_versions, ec2, template_id)) or ()
            yield from ((template, image) for image in images)


def _images_of_versions(ec2: Any, template_id: str) -> set[str]:
    pages = pages_of(ec2, "describe_launch_template_versions", LaunchTemplateId=template_id, MaxResults=_LARGEST_PAGE)
    versions = [version for page in pages for version in page.get("LaunchTemplateVersions", ())]
    return {version.get("LaunchTemplateData", {}).get("ImageId", "") for version in versions}


def _of_auto_scaling(autoscaling: Any) -> Iterator[tuple[Resource, str]]:
    for page in pages_of(autoscaling, "describe_launch_configurations"):
        for facts in page.get("LaunchConfigurations", ()):
            name = facts["LaunchConfigurationName"]
            yield Resource("launch configuration", name, name), facts.get("ImageId", "")
    for facts in all_scaling_groups(autoscaling):
        group = tagged_resource(AUTO_SCALING_GROUP, facts["AutoScalingGroupName"], facts.get("Tags", ()))
        for override in facts.get("MixedInstancesPolicy", {}).get("LaunchTemplate", {}).get("Overrides", ()):
            yield group, override.get("ImageId", "")


def _resolved(client: Callable[[str], Any], image: str) -> str:
    """Return the id of the AMI that an ImageId stands for; empty if its parameter is missing or AWS's own."""
    if not image.startswith(_BY_PARAMETER):
        return image
    name = image.removeprefix(_BY_PARAMETER)  # or an ARN; GetParameter also takes a version or a label after a colon
    if _PUBLIC_PARAMETER.match(name):
        return ""
    read = partial(client("ssm").get_parameter, Name=name)
    answer = retry_transient(f"the parameter {name}", partial(unless_missing, read))
    return str(answer["Parameter"]["Value"]) if answer else ""
