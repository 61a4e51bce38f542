"""The route by which an apply replaces hosts, and how an unchanged configuration is led to take it too."""

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from nomad_testkit.provision.terraform.changes.ignored_changes import CONFIGURATION, GROUP
from nomad_testkit.provision.terraform.changes.launch_sources import templates_of
from nomad_testkit.provision.terraform.changes.plan_verdict import instance_of
from nomad_testkit.provision.terraform.state import Resource, State

Route = Mapping[str, str]
"""REFRESHED or REPLACED for each group and single instance whose hosts an apply replaces, by its earlier address."""
REFRESHED, REPLACED = "refreshed", "replaced"


def planned_route(plan: Mapping[str, Any], singles: Collection[str]) -> dict[str, str]:
    """Return the groups that a plan replaces as a whole, and the instances with the ids `singles`."""
    route = {}
    for one in plan.get("resource_changes", ()):
        is_replaced_group = one["type"] == GROUP and {"create", "delete"} <= set(one["change"]["actions"])
        if is_replaced_group or instance_of(one) in singles:
            route[one.get("previous_address") or one["address"]] = REPLACED
    return route


def refreshes(state: State, asg_names: Collection[str]) -> dict[str, str]:
    """Return the route of the instance refreshes of some groups, given the state before the apply."""
    return {group.address: REFRESHED for group in state.of_type(GROUP) if group.values.get("name") in asg_names}


def renew_templates(ec2: Any, state: State, route: Route) -> list[str]:
    """Give the groups of a route a new launch template version with the same content. Raise AWS_ERRORS.

    The next apply then does what it would do after any edit of these templates: the configuration and its provider
    decide whether a refresh starts, and with which preferences. A launch configuration has no versions, so return the
    options with which that apply replaces it.
    """
    groups = [group for group in state.of_type(GROUP) if group.address in route]
    templates = {one.address: one for group in groups for one in templates_of(group, state)}
    options = []
    for address, template in templates.items():
        if template.type == CONFIGURATION:
            options.append(f"-replace={address}")
        else:
            _add_version(ec2, template)
    return options


def _add_version(ec2: Any, template: Resource) -> None:
    which = {"LaunchTemplateId": template.values["id"]}
    (latest,) = ec2.describe_launch_template_versions(**which, Versions=["$Latest"])["LaunchTemplateVersions"]
    # AWS requires at least one parameter, and does not copy the description.
    data = latest["LaunchTemplateData"]
    same = {key: data[key] for key in ("ImageId", "InstanceType") if key in data}
    described = {"VersionDescription": latest["VersionDescription"]} if latest.get("VersionDescription") else {}
    added = ec2.create_launch_template_version(
        **which, **described, SourceVersion=str(latest["VersionNumber"]), LaunchTemplateData=same
    )
    if template.values.get("update_default_version"):  # as the provider does after an edit
        ec2.modify_launch_template(**which, DefaultVersion=str(added["LaunchTemplateVersion"]["VersionNumber"]))


def steps_left_out(wanted: Route, taken: Route) -> Iterator[str]:
    """Describe what an apply has not done of a route.

    >>> list(steps_left_out({"a": REFRESHED, "b": REPLACED, "c": REPLACED}, {"c": REPLACED}))
    ['start an instance refresh of a', 'replace b']
    """
    for address, how in wanted.items():
        if taken.get(address) != how:
            yield f"start an instance refresh of {address}" if how == REFRESHED else f"replace {address}"
