"""Query auto scaling groups, and what they launch. Each function that takes a client raises AWS_ERRORS."""

from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any

from nomad_testkit.runs.tags import RUN_TAG, checked_run_id
lazy from nomad_testkit.targets.aws.errors import unless_missing

Json = Mapping[str, Any]

LATEST, DEFAULT = "$Latest", "$Default"
"""The aliases for versions of a launch template."""


def all_scaling_groups(autoscaling: Any, **request: Any) -> Iterator[Json]:
    """Yield every group of the account in the client's region that a request matches, including those of strangers."""
    for page in autoscaling.get_paginator("describe_auto_scaling_groups").paginate(**request):
        yield from page.get("AutoScalingGroups") or ()  # AWS leaves out some empty lists


def scaling_groups(autoscaling: Any, run_id: str) -> Iterator[Json]:
    """Yield the groups that have a run's tag."""
    yield from all_scaling_groups(autoscaling, Filters=[{"Name": f"tag:{RUN_TAG}", "Values": [checked_run_id(run_id)]}])


def scaling_groups_named(autoscaling: Any, names: Collection[str]) -> Iterator[Json]:
    """Yield those of some groups that exist."""
    if names:  # AWS takes an empty list for all groups
        yield from all_scaling_groups(autoscaling, AutoScalingGroupNames=list(names))


def find_scaling_group(autoscaling: Any, name: str) -> Json | None:
    """Return a group, or None if it does not exist."""
    # A single group needs no second page.
    groups: list[Json] = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[name])["AutoScalingGroups"]
    return groups[0] if groups else None


def template_of(group: Json) -> Json | None:
    """Return a group's launch template; None if it has a launch configuration."""
    mixed = group.get("MixedInstancesPolicy", {}).get("LaunchTemplate", {})
    # Beside a mixed policy, moto also reports a LaunchTemplate, which does not have its version.
    template: Json | None = mixed.get("LaunchTemplateSpecification") or group.get("LaunchTemplate")
    return template


def launch_settings(client: Callable[[str], Any], group: Json) -> dict[str, Any]:
    """Return the data of a group's launch template, or else its launch configuration."""
    if template := template_of(group):
        return _template_data(client, template)
    names = [group["LaunchConfigurationName"]]
    answer = client("autoscaling").describe_launch_configurations(LaunchConfigurationNames=names)
    return dict(answer["LaunchConfigurations"][0])


def can_launch(client: Callable[[str], Any], group: Json) -> bool:
    """Return whether a group's launch template or launch configuration still exists."""
    if template := template_of(group):
        return unless_missing(lambda: _template_data(client, template)) is not None
    names = [group["LaunchConfigurationName"]]
    answer = client("autoscaling").describe_launch_configurations(LaunchConfigurationNames=names)
    return bool(answer["LaunchConfigurations"])


def outdated_settings(client: Callable[[str], Any], group: Json) -> list[str]:
    """List the keys in which the versions that a group launches differ from the newest of their launch templates."""
    overrides = group.get("MixedInstancesPolicy", {}).get("LaunchTemplate", {}).get("Overrides", ())
    keys: set[str] = set()
    for template in filter(None, [template_of(group), *(one.get("LaunchTemplateSpecification") for one in overrides)]):
        own, newest = _template_data(client, template), _template_data(client, {**template, "Version": LATEST})
        keys.update(key for key in (*own, *newest) if own.get(key) != newest.get(key))
    return sorted(keys)


def _template_data(client: Callable[[str], Any], template: Json) -> dict[str, Any]:
    key = "LaunchTemplateId" if template.get("LaunchTemplateId") else "LaunchTemplateName"
    answer = client("ec2").describe_launch_template_versions(
        **{key: template[key]}, Versions=[template.get("Version") or DEFAULT]
    )
    return dict(answer["LaunchTemplateVersions"][0]["LaunchTemplateData"])
