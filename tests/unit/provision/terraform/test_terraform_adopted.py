"""Which resources of a state a run has only adopted, by the lists from before its apply."""

import json
import re
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import botocore.session
import pytest
from botocore import xform_name
from support.cases.configurations import write
from support.fakes.moto_account import PUBLIC_KEY, REGION, launch, make_client, moto_account, of_run, security_group

from nomad_testkit.errors import DeployError, ExampleError, TeardownError
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards import resource_types
from nomad_testkit.provision.terraform.guards.adopted import Existing, judge_apply, release
from nomad_testkit.provision.terraform.guards.listings import LISTINGS, ONLY_IN_STATE, Listing
from nomad_testkit.provision.terraform.guards.ownership import LOOKUPS
from nomad_testkit.provision.terraform.guards.plan import guard_plan, inherit_adopted, lift_prevent_destroy
from nomad_testkit.provision.terraform.state import Resource, State
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.sweep.destroy import sweep
from nomad_testkit.targets.aws import account
from nomad_testkit.wait import Deadline

SESSION: Any = botocore.session.get_session()


def test_every_accepted_type_without_a_parent_has_a_listing():
    accepted = {*LOOKUPS, *(f"aws_{name}" for name in resource_types._ALWAYS_NEW.split())}
    assert accepted - LISTINGS.keys() == set(ONLY_IN_STATE)


def test_every_listing_fits_its_api():
    for listing in LISTINGS.values():
        model = SESSION.get_service_model(listing.service)
        (operation,) = (
            model.operation_model(one) for one in model.operation_names if xform_name(one) == listing.operation
        )
        given = {*listing.request, *listing.by, *filter(None, [listing.prefix])}
        assert set(operation.input_shape.required_members) <= given <= set(operation.input_shape.members), listing
        shape = operation.output_shape
        for name in re.findall(r"\w+", re.sub(r"\[\?.*?\]|, \w+", "", listing.path)):
            assert name in shape.members, listing
            shape = getattr(shape.members[name], "member", shape.members[name])
        assert shape.type_name == "string" or not listing.key, listing


@pytest.fixture
def guard(tmp_path, monkeypatch):
    """Judge a plan of these changes against moto's account, and return the record of what existed."""
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    run = Run.new()
    folder = write(run.folder / "terraform/mine", main="")
    workspace = Workspace(run.folder / "terraform", folder, folder, Path("tofu"), {})

    def judge(*changes, state=(), allowed=(), applied=()):
        target = SimpleNamespace(client=client, region=REGION, endpoint_url=None, inbound_cidrs=())
        context = Context(run, PUBLIC_KEY, target, {}, Settings(allow_outside=allowed), print)
        plan = {"resource_changes": changes}
        guard_plan(plan, workspace, TerraformExample.of(folder), context, State(state), applied=applied)
        return Existing.load(run)

    with moto_account(monkeypatch) as client:
        yield SimpleNamespace(judge=judge, client=client, run=run, workspace=workspace)


def change(type_, *actions, before=None, **after):
    facts = {"actions": actions or ["create"], "before": before, "after": None if actions == ("delete",) else after}
    return {"address": f"aws_{type_}.a", "type": f"aws_{type_}", "mode": "managed", "change": facts}


def resource(type_, name="a", **values):
    return Resource("", f"aws_{type_}", name, None, values)


def test_a_part_of_something_new_is_new_and_any_other_is_left(guard):
    old = security_group(guard.client, "old")
    record = guard.judge(change("security_group"))
    groups = [resource("security_group", name, id=id_) for name, id_ in (("old", old), ("new", "sg-new"))]
    rules = [
        resource("security_group_rule", one.name, id=one.name, security_group_id=one.values["id"]) for one in groups
    ]
    foreign = record.compare(State((*rules, *groups)))
    assert [one.address for one in foreign] == ["aws_security_group_rule.old", "aws_security_group.old"]
    assert [one.existed for one in record.adopted.values()] == [False, True]


def test_an_adoption_is_found_although_the_tables_call_its_type_new(guard, monkeypatch):
    monkeypatch.setattr(resource_types, "_ALWAYS_NEW", "iam_role_policy ssm_parameter")
    monkeypatch.delitem(LOOKUPS, "aws_ssm_parameter")
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]}
    guard.client("iam").create_role(RoleName="shared", AssumeRolePolicyDocument="{}")
    guard.client("iam").put_role_policy(RoleName="shared", PolicyName="old", PolicyDocument=json.dumps(policy))
    guard.client("ssm").put_parameter(Name="old", Type="String", Value="old")
    record = guard.judge(change("ssm_parameter", name="old"), change("iam_role_policy", role="shared", name="old"))
    resources = tuple(
        Resource("", type_, name, None, {"id": name, "name": name, "role": "shared"})
        for type_ in ("aws_iam_role_policy", "aws_ssm_parameter")
        for name in ("old", "new")
    )
    foreign = record.compare(State(resources))
    assert [one.address for one in foreign] == ["aws_iam_role_policy.old", "aws_ssm_parameter.old"]


def test_consent_lets_only_those_parts_be_destroyed_that_cannot_have_overwritten_one(guard):
    parts = {
        "security_group_rule": {"security_group_id": "sg-old"},
        "sqs_queue_policy": {"queue_url": "old"},
        "lb_target_group_attachment": {"target_group_arn": "old", "target_id": "i-new"},
        "glue_catalog_database": {"catalog_id": "unknown"},
    }
    changes = [change(type_, **values) for type_, values in parts.items()]
    record = guard.judge(change("instance"), *changes, allowed=tuple(f"aws_{type_}" for type_ in parts))
    state = State((resource("instance", id="i-new"), *(resource(type_, id="a", **parts[type_]) for type_ in parts)))
    assert [one.type for one in record.compare(state)] == ["aws_sqs_queue_policy"]


def test_what_an_earlier_apply_has_created_stays_the_runs(guard):
    guard.judge(change("iam_group", name="a"))
    guard.client("iam").create_group(GroupName="a")
    state = (resource("iam_group", id="a"),)
    assert guard.judge(change("iam_group", name="b"), state=state).compare(State(state)) == []


def test_a_later_plan_may_not_delete_what_was_adopted(guard):
    guard.client("iam").create_group(GroupName="a")
    guard.judge(change("iam_group", name="a"), allowed=("aws_iam_group",))
    with pytest.raises(ExampleError, match=r"aws_iam_group\.a: the plan deletes it, but the run has only adopted it"):
        guard.judge(change("iam_group", "delete", before={"id": "a"}), state=(resource("iam_group", id="a"),))


def test_hosts_may_not_be_imported(guard):
    imported = change("instance", "no-op", before={"id": "i-1"}, id="i-1")
    imported["change"]["importing"] = {"id": "i-1"}
    with pytest.raises(ExampleError, match="its hosts would become a part of the cluster"):
        guard.judge(imported, allowed=("import",))


def test_a_type_that_aws_does_not_list_needs_consent(guard, monkeypatch):
    monkeypatch.setitem(LISTINGS, "aws_vpc", Listing("ec2", "describe_vpcs", "Vpcs", request={"VpcIds": ["vpc-0"]}))
    with pytest.raises(ExampleError, match=r"AWS does not list the existing ones.*describe_vpcs in ec2"):
        guard.judge(change("vpc"))
    assert guard.judge(change("vpc"), allowed=("aws_vpc",)).compare(State((resource("vpc", id="vpc-1"),))) == []


def test_a_damaged_record_stops_the_teardown(guard):
    guard.judge().file.write_text(json.dumps({"listed": {}}))
    with pytest.raises(TeardownError, match=r"existing\.json cannot be read"):
        Existing.load(guard.run)


def test_the_sweep_spares_what_was_adopted_although_it_has_the_tag(guard):
    tags = of_run(guard.run.run_id)
    adopted, own = launch(guard.client, tags, count=2)
    gone = sweep(guard.client, guard.run.run_id, None, deadline=Deadline.after(60), spare={adopted})
    assert [line for line in gone if line.startswith("instance")] == [f"instance {own}"]


def test_an_apply_that_has_adopted_fails_and_the_teardown_forgets_only_that(guard):
    old = security_group(guard.client, "old")
    guard.judge(change("security_group"))
    state = State((resource("security_group", "old", id=old), resource("security_group", "new", id="sg-new")))
    workspace, runner = Mock(state=lambda _: state, final_state=lambda *_: state), Mock(hide=str)
    with pytest.raises(DeployError, match=rf"taken over .*\n  - aws_security_group.old \({old}\) existed"):
        judge_apply(workspace, runner, guard.run, Mock(), print)
    release(workspace, runner, guard.run, Mock(), Deadline.after(60))
    assert workspace.forget.call_args.args[0] == ["aws_security_group.old"]


def test_hosts_may_not_join_those_of_another_cluster(guard):
    hosts = change("instance", user_data="provider=aws tag_key=cluster tag_value=main")
    guard.judge(hosts)
    (other,) = launch(guard.client, {"cluster": "main"})
    with pytest.raises(ExampleError, match=rf"auto-join by cluster=main: .*{other}.* would merge"):
        guard.judge(hosts)


def test_a_name_is_looked_for_in_each_region_if_only_terraform_knows_the_region(guard, monkeypatch):
    monkeypatch.setattr(account, "enabled_regions", lambda **_: [REGION, "eu-west-1"])
    monkeypatch.setattr(account, "clients", lambda region, **_: partial(make_client, region=region))
    make_client("sqs", "eu-west-1").create_queue(QueueName="drain")
    guard.judge(change("sqs_queue", name="drain"))
    write(guard.workspace.directory, main='provider "aws" { region = trimspace(file("region")) }')
    with pytest.raises(ExampleError, match="one with the name 'drain' exists already"):
        guard.judge(change("sqs_queue", name="drain"))


PROTECTED = "".join(
    f'resource "aws_{type_}" "a" {{\n  lifecycle {{ prevent_destroy = true }}\n}}\n' for type_ in ("iam_group", "vpc")
)


def lifted(workspace):
    """Return the types that the teardown may destroy in spite of `prevent_destroy`."""
    lift_prevent_destroy(workspace)
    files = workspace.directory.glob("*destroy_override.tf.json")
    return {type_ for file in files for type_ in json.loads(file.read_text())["resource"]}


def test_prevent_destroy_is_lifted_only_for_what_the_run_has_created(guard):
    write(guard.workspace.directory, main=PROTECTED + 'resource "aws_eip" "a" {}')
    guard.judge(change("vpc"), applied=["aws_eip.a"])
    assert lifted(guard.workspace) == set(), "nothing says what the earlier stage has adopted"
    guard.client("iam").create_group(GroupName="a")
    guard.judge(change("iam_group", name="a"), change("vpc"), allowed=("aws_iam_group",))
    assert lifted(guard.workspace) == {"aws_vpc"}


@pytest.mark.parametrize(("record", "types"), [('["aws_iam_group.a"]', {"aws_vpc"}), (None, set())])
def test_what_an_earlier_apply_may_have_adopted_stays_protected(guard, tmp_path, record, types):
    write(guard.workspace.directory, main=PROTECTED)
    guard.judge(change("vpc"))
    if record:
        (tmp_path / "adopted.json").write_text(record)
    inherit_adopted(guard.workspace, replace(guard.workspace, folder=tmp_path))
    assert lifted(guard.workspace) == types
