"""Deployments of Terraform on a cloud's API with fake machines: a script stands in for the program.

tests/hosts/terraform has whole deployments with the real program.
"""

import itertools
import json
import re
from contextlib import nullcontext
from datetime import timedelta
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.cases.configurations import write
from support.fakes.seen_calls import noting
from support.labs.api_lab import AMI, PUBLIC_KEY, REGION, Lab

from nomad_testkit import Example
from nomad_testkit.errors import DeployError, TeardownError, UsageError
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.deploy import apply_terraform, destroy_terraform
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.provisioner import Terraform
from nomad_testkit.provision.terraform.state import Applied
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.runs.journal import Journal
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.targets.aws.policy import seen_calls
from nomad_testkit.targets.base import default_network, instances
from nomad_testkit.wait import Deadline

NUMBERS = itertools.count(100000)
VARIABLES = """
variable "cluster_tag_value" { default = "mine" }
variable "ssh_key_name" {}
variable "ami_id" {}
variable "allowed_ssh_cidr_blocks" { type = list(string) }
"""
PROGRAM = """#!/bin/sh
case $1 in
  version) echo "OpenTofu v1.10.10" ;;
  init) mkdir -p .terraform; echo '{"backend": {"type": "local", "config": {}}}' > .terraform/terraform.tfstate ;;
  validate) echo '{"valid": true}' ;;
  apply) cp state.json terraform.tfstate; env > ../applied.env; cp ../given.tfvars.json ../applied.json ;;
  destroy) touch destroyed; echo '{"resources": []}' > terraform.tfstate ;;
esac
"""


@pytest.fixture(scope="module")
def place(lab: Lab) -> Any:
    """A target over the fake machines."""
    return SimpleNamespace(
        name="embedded",
        region=REGION,
        endpoint_url="http://127.31.255.254",
        own_image=AMI,
        inbound_cidrs=("169.254.253.1/32",),
        credentials=None,
        is_real_account=False,
        time_limit=None,
        in_place_of_aws=lambda: nullcontext({}),
        client=cache(lab.client),
        network=lambda: default_network(lab.ec2),
    )


def block(kind: str, name: str, *values: dict[str, Any]) -> dict[str, Any]:
    return {"mode": "managed", "type": kind, "name": name, "instances": [{"attributes": one} for one in values]}


class Deployment:
    """One deployment of a configuration; its groups are made by the test, when the program is through."""

    def __init__(self, place: Any, folder: Path) -> None:
        self.place = place
        self.run_id = f"nt-20260314-{next(NUMBERS)}"
        self.key = f"nomad-testkit-{self.run_id}"
        self.servers, self.clients = f"servers-{self.run_id}", f"clients-{self.run_id}"
        self.folder, self.run_folder = folder / "mine", folder / "run"
        self.run_folder.mkdir()
        self.journal = Journal(self.run_folder / "journal.jsonl")
        self.program = folder / "tofu"
        self.program.write_text(PROGRAM)
        self.program.chmod(0o755)
        self.outputs: dict[str, Any] = {"asg_name_servers": self.servers, "asg_name_clients": self.clients}
        group = block("aws_autoscaling_group", "servers", {"name": self.servers})
        self.resources = [group, block("aws_autoscaling_group", "pool", {"name": self.clients})]
        self.other_hosts: tuple[str, ...] | None = None
        self.said: list[str] = []
        self.through = False
        """Whether the program is through, and its hosts are awaited."""

    def apply(self, *, patient: bool = True, **variables: Any) -> Applied:
        names = "".join(f'output "{name}" {{\n  value = "x"\n}}\n' for name in self.outputs)
        told = {name: {"value": value, "sensitive": False} for name, value in self.outputs.items()}
        state = json.dumps({"resources": self.resources, "outputs": told})
        write(self.folder, variables=VARIABLES, outputs=names, **{"state.json": state})
        example = Example.load(self.folder).replace(**variables)
        assert isinstance(example, TerraformExample)
        deadline = Deadline(60.0, clock=lambda: 0.0 if patient or not self.through else 60.0)
        return apply_terraform(example, self.context, deadline=deadline, progress=self.said.append)

    @property
    def context(self) -> Context:
        run, tags = Run(self.run_id, self.run_folder), {"nomad-testkit-expires": "never"}
        return Context(
            run,
            PUBLIC_KEY,
            self.place,
            tags,
            Settings(terraform=self.program, other_hosts=self.other_hosts),
            self.said.append,
        )

    def destroy(self) -> list[str]:
        return destroy_terraform(Run(self.run_id, self.run_folder), target=self.place, progress=self.said.append)

    def told(self, name: str) -> str:
        return (self.run_folder / "terraform" / name).read_text()


@pytest.fixture
def deployment(place: Any, lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Deployment:
    made = Deployment(place, tmp_path)
    apply = Workspace.apply

    def apply_and_make(self: Workspace, *arguments: Any, **how: Any) -> None:
        apply(self, *arguments, **how)
        for name, size in ((made.servers, 3), (made.clients, 1)):
            data = {"ImageId": AMI, "InstanceType": "t3.micro", "KeyName": made.key}
            lab.ec2.create_launch_template(LaunchTemplateName=name, LaunchTemplateData=data)
            lab.autoscaling.create_auto_scaling_group(
                AutoScalingGroupName=name,
                LaunchTemplate={"LaunchTemplateName": name},
                MinSize=0,
                MaxSize=9,
                DesiredCapacity=size,
                VPCZoneIdentifier=lab.three[0],
            )

        made.through = True

    monkeypatch.setattr(Workspace, "apply", apply_and_make)
    return made


def test_its_calls_are_those_that_the_policies_allow(
    lab: Lab, deployment: Deployment, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls = set[str]()
    monkeypatch.setattr(deployment.place, "client", lambda service: noting(lab.client(service), calls))
    deployment.apply()
    calls.add("autoscaling:DescribeInstanceRefreshes")  # only a second apply has any to watch
    assert calls - set(seen_calls("runs")) == set(seen_calls("terraform"))


def test_a_host_that_its_group_launches_later_bears_them_too(lab: Lab, deployment: Deployment) -> None:
    deployment.apply()
    before = set(lab.machines.specs)
    lab.autoscaling.set_desired_capacity(AutoScalingGroupName=deployment.clients, DesiredCapacity=2)
    (new,) = set(lab.machines.specs) - before
    tags = {"run": deployment.run_id, "group": "clients", "expires": "never"}
    told = {tag["Key"]: tag["Value"] for tag in lab.instance(new)["Tags"]}
    assert told.items() >= {f"nomad-testkit-{key}": value for key, value in tags.items()}.items()


def test_the_run_gives_what_is_its_own_to_variables_of_such_names(lab: Lab, deployment: Deployment) -> None:
    deployment.apply()
    lines = [line for line in deployment.told("applied.env").splitlines() if line.startswith("TF_VAR_")]
    assert dict(line.split("=", 1) for line in lines) == {
        "TF_VAR_cluster_tag_value": f"mine-{deployment.run_id}",
        "TF_VAR_ssh_key_name": deployment.key,
        "TF_VAR_allowed_ssh_cidr_blocks": '["169.254.253.1/32"]',
    }
    assert json.loads(deployment.told("applied.json")) == {"ami_id": AMI}
    assert deployment.key in [pair["KeyName"] for pair in lab.ec2.describe_key_pairs()["KeyPairs"]]
    assert [(entry.kind, entry.name) for entry in deployment.journal.left()] == [
        ("key pair", deployment.key),
        ("Terraform state", str(deployment.run_folder / "terraform" / "source")),
    ]


def test_groups_are_found_by_tag_and_number_too(
    lab: Lab, deployment: Deployment, monkeypatch: pytest.MonkeyPatch
) -> None:
    tag = {"ResourceType": "instance", "Tags": [{"Key": "k", "Value": "v"}]}
    mine, apply = [], Workspace.apply

    def apply_and_launch(*arguments: Any, **how: Any) -> None:
        apply(*arguments, **how)
        mine.append(lab.running(TagSpecifications=[tag]))

    monkeypatch.setattr(Workspace, "apply", apply_and_launch)
    del deployment.outputs["asg_name_clients"]
    deployment.outputs |= {"cluster_tag_key_clients": "k", "cluster_tag_value_clients": "v", "num_clients": 1}
    deployment.apply()
    found = instances(deployment.place.client, deployment.run_id)
    assert [one.instance_id for one in found if one.group == "clients"] == mine


@pytest.mark.parametrize(
    ("outputs", "error"),
    [
        ({"asg_name_clients": "client"}, "asg_name_clients is 'client', which is no auto scaling group in us-east-1; "),
        ({"aws_region": "eu-west-1"}, "aws_region is 'eu-west-1'; expected 'us-east-1', the region of the target; "),
    ],
)
def test_outputs_that_do_not_lead_to_the_hosts(outputs: dict[str, Any], error: str, deployment: Deployment) -> None:
    deployment.outputs |= outputs
    with pytest.raises(DeployError, match=re.escape(error)):
        deployment.apply()


def test_outputs_only_name_the_groups_of_the_state(
    lab: Lab, deployment: Deployment, monkeypatch: pytest.MonkeyPatch
) -> None:
    deployment.outputs["asg_name_clients"] = None
    monkeypatch.setattr("nomad_testkit.provision.terraform.deploy._refuse_login", lambda *_: None, raising=False)
    single = {name: lab.running() for name in ("bastion", "vault")}
    deployment.resources += [block("aws_instance", name, {"id": one}) for name, one in single.items()]
    deployment.other_hosts = ("vault",)
    applied = deployment.apply()
    assert (applied.hosts, applied.others) == ({"servers": 3, "pool": 1}, ("bastion", "vault"))
    found = instances(deployment.place.client, deployment.run_id)
    assert [one.group for one in found] == ["bastion", "pool", "servers", "servers", "servers", "vault"]


def test_an_unknown_group_of_other_hosts_is_refused(deployment: Deployment) -> None:
    deployment.other_hosts = ("vault",)
    with pytest.raises(UsageError, match="found 'vault', expected one of the groups servers, clients"):
        deployment.apply()


def test_a_group_that_is_older_than_the_run_is_not_tagged(
    deployment: Deployment, monkeypatch: pytest.MonkeyPatch
) -> None:
    deployment.resources.pop()
    monkeypatch.setattr("nomad_testkit.provision.terraform.hosts.adoption._CLOCK_SKEW", timedelta(days=-1))
    with pytest.raises(DeployError, match=f"group {deployment.clients}, which is older than this run"):
        deployment.apply()
    assert instances(deployment.place.client, deployment.run_id) == []


@pytest.mark.parametrize("by_tag", [False, True])
def test_hosts_that_somebody_launched_just_before_are_not_tagged(
    lab: Lab, deployment: Deployment, by_tag: bool
) -> None:
    theirs = f"theirs-{by_tag}"
    lab.ec2.create_launch_template(
        LaunchTemplateName=theirs, LaunchTemplateData={"ImageId": AMI, "InstanceType": "t3.micro"}
    )
    lab.autoscaling.create_auto_scaling_group(
        AutoScalingGroupName=theirs,
        LaunchTemplate={"LaunchTemplateName": theirs},
        MinSize=1,
        MaxSize=1,
        VPCZoneIdentifier=lab.three[0],
    )
    outputs: dict[str, Any] = {"asg_name_clients": theirs}
    if by_tag:
        del deployment.outputs["asg_name_clients"]
        tag = {"cluster_tag_key_clients": "aws:autoscaling:groupName", "cluster_tag_value_clients": theirs}
        outputs = {**tag, "num_clients": 1}
    deployment.outputs |= outputs
    with pytest.raises(DeployError, match="which is older than this run"):
        deployment.apply()
    assert instances(deployment.place.client, deployment.run_id) == []


def test_a_state_without_hosts_is_refused(deployment: Deployment) -> None:
    deployment.outputs, deployment.resources = {"vpc": "vpc-1"}, [block("aws_vpc", "main", {"id": "vpc-1"})]
    with pytest.raises(DeployError, match='found no hosts; its state has aws_vpc; its outputs: vpc="vpc-1"; expected'):
        deployment.apply()


def test_hosts_that_do_not_come(lab: Lab, deployment: Deployment) -> None:
    del deployment.outputs["asg_name_clients"]
    deployment.outputs |= {"cluster_tag_key_clients": "k", "cluster_tag_value_clients": "w", "num_clients": 2}
    with pytest.raises(DeployError, match=r"waited for the hosts of the tag k = w; last seen: 0 of 2"):
        deployment.apply(patient=False)


def test_what_is_not_destroyed_is_kept_with_the_command_to_run_again(deployment: Deployment) -> None:
    deployment.apply()
    deployment.program.write_text(PROGRAM.replace("destroy) touch destroyed", "destroy) echo it is protected; exit 1"))
    with pytest.raises(TeardownError) as caught:
        deployment.destroy()
    left = "  - aws_autoscaling_group.pool\n  - aws_autoscaling_group.servers\nIts own words:\nit is protected"
    assert left in str(caught.value)
    assert f"Run `python -m nomad_testkit down {deployment.run_id}` again" in str(caught.value)
    assert "Terraform state" in [entry.kind for entry in deployment.journal.left()]


def test_the_target_is_asked_first_whether_terraform_may_create_what_nobody_knows(
    deployment: Deployment, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(launches: object, **_: object) -> None:
        raise UsageError(f"no budget for {launches}")

    outputs = "".join(f'output "{name}" {{\n  value = "x"\n}}\n' for name in deployment.outputs)
    example = Example.load(write(deployment.folder, outputs=outputs))
    monkeypatch.setattr(deployment.place, "check_capacity", refuse, raising=False)
    context = deployment.context
    with pytest.raises(UsageError, match="no budget for None"):
        Terraform(context.run, context.target).deploy(example, context, Deadline.after(60), print)


def test_values_in_tf_cli_args_are_reported_as_ignored(deployment: Deployment, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TF_CLI_ARGS_apply", "-var-file=prod.tfvars -var phrase=plum")
    deployment.apply()
    warning = "TF_CLI_ARGS_apply is ignored, with its -var and -var-file; use a *.auto.tfvars file or --nomad-var"
    assert warning in deployment.said
    assert "plum" not in deployment.told("applied.env")
