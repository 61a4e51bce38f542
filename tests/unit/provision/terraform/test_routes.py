"""The route of an apply, and what leads an unchanged configuration along it."""

from typing import Any

import pytest
from support.labs.api_lab import Lab

from nomad_testkit.provision.terraform.changes.routes import planned_route, refreshes, renew_templates
from nomad_testkit.provision.terraform.state import Resource, State

pytestmark = pytest.mark.ci

GROUP = "aws_autoscaling_group"


def test_a_route_has_the_earlier_addresses_of_what_loses_its_hosts() -> None:
    def planned(address: str, *actions: str, **more: Any) -> dict[str, Any]:
        change = {"actions": list(actions), "before": {"id": address[-1]}}
        return {"address": address, "type": address.partition(".")[0], "change": change, **more}

    resources = [
        planned(f"{GROUP}.new", "create", "delete", previous_address=f"{GROUP}.old"),
        planned(f"{GROUP}.resized", "update"),
        planned("aws_instance.a", "update"),
        planned("aws_instance.b", "no-op"),
    ]
    assert planned_route({"resource_changes": resources}, ["a"]) == {
        f"{GROUP}.old": "replaced",
        "aws_instance.a": "replaced",
    }
    state = State(tuple(Resource("", GROUP, name, None, {"name": f"shop-{name}"}) for name in "ab"))
    assert refreshes(state, {"shop-b"}) == {f"{GROUP}.b": "refreshed"}


@pytest.mark.parametrize("moves_default", [False, True])
def test_only_the_templates_of_a_route_get_a_version_and_it_changes_nothing(lab: Lab, moves_default: bool) -> None:
    ids = {name: lab.template(UserData="Ym9vdA==") for name in "ab"}
    resources = [Resource("", "aws_launch_configuration", "c", None, {"id": "classic"})]
    resources.append(Resource("", GROUP, "c", None, {"launch_configuration": "classic"}))
    for name, id in ids.items():
        values = {"id": id, "update_default_version": moves_default}
        resources.append(Resource("", "aws_launch_template", name, None, values))
        resources.append(Resource("", GROUP, name, None, {"launch_template": [{"id": id}]}))

    options = renew_templates(lab.ec2, State(tuple(resources)), {f"{GROUP}.{name}": "refreshed" for name in "ac"})
    assert options == ["-replace=aws_launch_configuration.c"]
    templates = lab.ec2.describe_launch_templates(LaunchTemplateIds=list(ids.values()))["LaunchTemplates"]
    versions = [(one["LatestVersionNumber"], one["DefaultVersionNumber"]) for one in templates]
    assert versions == [(2, 1 + moves_default), (1, 1)]
    old, new = lab.ec2.describe_launch_template_versions(LaunchTemplateId=ids["a"])["LaunchTemplateVersions"]
    assert old["LaunchTemplateData"] == new["LaunchTemplateData"]
