"""Another apply on a cloud's API with fake machines and no agents: a script stands in for the program.

tests/hosts/terraform has a whole rollout with the real program.
"""

import json
import re
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.cases.configurations import write
from support.labs.api_lab import AMI, REGION, Lab

from nomad_testkit import Cluster, Example, Host, Settings, reapply
from nomad_testkit.errors import (
    AgentApiError,
    BrokenError,
    ExampleError,
    QuorumAtRisk,
    TerraformError,
    UsageError,
    WaitTimeout,
)
from nomad_testkit.examples.roles import Roles
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.changes import next_apply, rollout_watch, settling
from nomad_testkit.provision.terraform.changes.regrouping import apply_lock, regroup_after_kill, unfinished
from nomad_testkit.provision.terraform.deploy import apply_terraform, destroy_terraform
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.hosts.groups import Group
from nomad_testkit.provision.terraform.hosts.role_discovery import Layout
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import RUN_TAG
from nomad_testkit.ssh.keys import write_key_pair
from nomad_testkit.targets.base import default_network, instances
from nomad_testkit.wait import Deadline, Ok, wait_until

pytestmark = pytest.mark.ci


SECRET = "nobody-is-to-see-this"
MAIN = """
variable "golden" {}
variable "team" {}
variable "zone" {}
variable "size" { default = 1 }
variable "license" { sensitive = true }
resource "aws_instance" "server" {
  ami = var.golden
}
"""
PROGRAM = """#!/bin/sh
here=$(dirname "$0")
case $1 in
  version) echo "OpenTofu v1.10.10" ;;
  init) mkdir -p .terraform; echo '{"backend": {"type": "local", "config": {}}}' > .terraform/terraform.tfstate ;;
  plan) case "$*" in *-target=*) [ -e "$here/first.json" ] && touch is-first && exit 2; exit 0 ;; esac
    [ -e "$here/plan.json" ] && exit 2 ;;
  show) if rm is-first 2>/dev/null; then cat "$here/first.json"; else cat "$here/plan.json"; fi ;;
  apply) cp "$here/state.json" terraform.tfstate; echo once >> written; [ -e "$here/fails" ] && exit 1 ;;
  destroy) cp written "$here/destroyed"; echo '{"resources": []}' > terraform.tfstate ;;
esac
exit 0
"""


class Deployed:
    """Three single servers and a group of one client; tests do what the provider would."""

    def __init__(self, lab: Lab, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.lab, self.folder, self.run = lab, folder, Run.new()
        self.said: list[str] = []
        self.target: Any = SimpleNamespace(
            name="embedded",
            region=REGION,
            own_image=AMI,
            inbound_cidrs=(),
            **dict.fromkeys(("endpoint_url", "credentials", "time_limit")),
            is_real_account=False,
            in_place_of_aws=lambda: nullcontext({}),
            client=cache(lab.client),
            network=lambda: default_network(lab.ec2),
            instances=lambda run_id: instances(lab.client, run_id, terminated=True),
            address=lambda instance: instance.private_ip,
            describe=lambda: {"name": "embedded"},
            **dict.fromkeys(("image", "access", "login_user"), lambda _: None),
        )
        (folder / "tofu").write_text(PROGRAM)
        (folder / "tofu").chmod(0o755)
        lab.group(lab.template(), 1)
        lab.api.running(lab.members[0]["InstanceId"])
        self.servers = [self.launch() for _ in range(3)]
        self.write_state()
        write(folder, **{"team.tfvars": 'team = "from-file"'})
        with monkeypatch.context() as patch:
            patch.setenv("TF_VAR_zone", "from-environment")
            example = TerraformExample.of(write(folder / "mine", main=MAIN), [folder / "team.tfvars"])
            settings = Settings(terraform=folder / "tofu")
            context = Context(self.run, write_key_pair(self.run.key_path), self.target, {}, settings, self.said.append)
            given = example.replace(golden=AMI, license=SECRET)
            apply_terraform(given, context, deadline=Deadline.after(600), progress=self.said.append)
        (folder / "team.tfvars").unlink()
        roles, sizes = Roles((), ("server",), ("client",)), {"server": 3, "client": 1}
        self.cluster = Cluster(self.run.run_id, self.target, [], roles, "admin", self.run.key_path, sizes=sizes)
        self.cluster.refresh()
        self.run.note(self.cluster.describe())

    def launch(self) -> str:
        tags = [{"ResourceType": "instance", "Tags": [{"Key": RUN_TAG, "Value": self.run.run_id}]}]
        return self.lab.running(TagSpecifications=tags)

    def write_state(self, name: str = "server") -> None:
        servers = [{"index_key": number, "attributes": {"id": one}} for number, one in enumerate(self.servers)]
        blocks = [
            {"type": "aws_instance", "name": name, "instances": servers},
            {"type": "aws_autoscaling_group", "name": "client", "instances": [{"attributes": {"name": "group"}}]},
        ]
        (self.folder / "state.json").write_text(json.dumps({"resources": [{"mode": "managed", **b} for b in blocks]}))

    def plans(self, *numbers: int, name: str = "server") -> None:
        """Plan to replace these servers, and to give the resource this name."""
        changes = [
            {
                "address": f"aws_instance.{name}[{number}]",
                "previous_address": f"aws_instance.server[{number}]",
                "type": "aws_instance",
                "change": {"actions": ["delete", "create"] if number in numbers else ["no-op"]},
            }
            for number in range(3)
        ]
        (self.folder / "plan.json").write_text(json.dumps({"resource_changes": changes}))

    def again(self, *arguments: Any, once_planned: Callable[[], object] = lambda: None, **how: Any) -> Any:
        def progress(line: str) -> None:
            self.said.append(line)
            if line.startswith("the plan of"):
                once_planned()

        return reapply(self.cluster, *arguments, progress=progress, **how)

    def replace_server(self, name: str = "server") -> None:
        self.lab.ended(self.servers[0])
        self.servers[0] = self.launch()
        self.write_state(name)

    @property
    def workspace(self) -> Workspace:
        workspace = Workspace.load(self.run.folder)
        assert workspace is not None
        return workspace

    def values(self) -> dict[str, Any]:
        """Return what the program gets from its var files."""
        texts = [Path(option.partition("=")[2]).read_text() for option in self.workspace.var_files()]
        parsed = (json.loads(text) if "{" in text else dict(re.findall(r'(\w+) = "(.*)"', text)) for text in texts)
        return {name: value for values in parsed for name, value in values.items()}

    def recorded_groups(self) -> dict[str, str]:
        return {host["instance_id"]: host["group"] for host in self.run.description()["hosts"]}


@pytest.fixture
def deployed(lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Deployed]:
    def silent(host: Host, agent: str = "nomad") -> Any:
        raise AgentApiError(agent, str(host), None, "there is no agent")

    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    monkeypatch.setattr(Host, "api", silent)
    monkeypatch.setattr(Host, "nomad", property(silent))
    monkeypatch.setattr(settling, "INTERVAL", 0.0)
    monkeypatch.setattr(settling, "RoleDiscovery", lambda hosts, sizes, hints, *_, **__: lambda: Ok(Layout(hints)))
    monkeypatch.setattr(next_apply, "require_healthy", lambda cluster, within: None)
    monkeypatch.setattr(settling, "diagnosis", lambda cluster: "")
    yield Deployed(lab, tmp_path, monkeypatch)
    lab.autoscaling.delete_auto_scaling_group(AutoScalingGroupName="group", ForceDelete=True)


def test_a_new_host_that_aws_does_not_know_at_first_gets_its_group(
    deployed: Deployed, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rollout_watch, "tag_at_once", lambda *_: False)
    deployed.plans(0)
    deployed.again(once_planned=deployed.replace_server)
    assert deployed.recorded_groups()[deployed.servers[0]] == "server"


@pytest.mark.parametrize("consent", [[], ["nomad"]])
def test_jobs_get_no_stand_in_if_the_provider_is_allowed(deployed: Deployed, consent: list[str]) -> None:
    job = 'resource "nomad_job" "a" {}\n'
    write(deployed.folder / "mine", jobs=job)
    deployed.again(allow_outside=consent)
    assert ((deployed.workspace.directory / "jobs.tf").read_text() == job) == bool(consent)


def test_inputs_stay_unless_they_are_changed(deployed: Deployed) -> None:
    first = {"golden": AMI, "team": "from-file", "zone": "from-environment", "license": SECRET}
    assert deployed.again({"size": 2}).note == "the apply replaced no host: its plan was empty"
    assert deployed.values() == {**first, "size": 2}
    ami = deployed.lab.ec2.copy_image(Name="next", SourceImageId=AMI, SourceRegion=REGION)["ImageId"]
    following = write(deployed.folder / "next", main=MAIN.replace('"size" { default = 1', '"ami_id" { default = null'))
    deployed.again(ami=ami, directory=following)
    assert deployed.values() == {**first, "golden": ami, "ami_id": ami}
    assert deployed.run.description()["example"]["variables"]["ami_id"] == ami
    assert Example.from_description(deployed.run.description()["example"]).folder == following
    assert [path.name for path in following.iterdir()] == ["main.tf"]
    assert SECRET in deployed.workspace.secrets


@pytest.mark.parametrize(
    ("how", "error", "text"),
    [
        ({}, QuorumAtRisk, r"Nomad: 2 of 3 servers.*\n  - aws_instance.server\[0\] is replaced\n.*server\[2\]"),
        ({"variables": {"sise": 2}}, ExampleError, "did you mean"),
        ({"ami": "ami-00000000"}, UsageError, "expected an AMI of the target"),
        ({"directory": "nowhere"}, UsageError, r"found no \*.tf"),
        ({"directory": "outside"}, ExampleError, "can act outside the target"),
    ],
)
def test_a_refusal_changes_nothing(
    deployed: Deployed, monkeypatch: pytest.MonkeyPatch, how: dict[str, Any], error: type[Exception], text: str
) -> None:
    monkeypatch.chdir(deployed.folder)
    write(deployed.folder / "outside", main=f'{MAIN}resource "cloudflare_record" "www" {{}}\n')
    deployed.plans(0, 2)
    before, record = deployed.workspace, deployed.run.description()
    with pytest.raises(error, match=text):
        deployed.again(**how)
    assert (deployed.workspace, deployed.run.description()) == (before, record)
    assert not list(before.folder.glob("apply-*"))


def test_each_stage_of_a_later_apply_is_guarded(deployed: Deployed) -> None:
    note = deployed.workspace.folder / "workspace.json"
    note.write_text(
        note.read_text().replace('"apply_first": []', '"apply_first": ["aws_instance.server", "a.dropped"]')
    )
    deployed.plans(0, 2)
    (deployed.folder / "plan.json").rename(deployed.folder / "first.json")
    with pytest.raises(QuorumAtRisk, match="Nothing has been applied"):
        deployed.again()
    deployed.plans(0)
    (deployed.folder / "plan.json").rename(deployed.folder / "first.json")
    deployed.plans(0, 2)
    with pytest.raises(QuorumAtRisk, match=r"Only the first stage has been applied: aws_instance.server\. To"):
        deployed.again()
    assert (deployed.workspace.directory / "written").read_text() == "once\n" * 2


def test_a_risk_is_only_a_warning_if_it_is_allowed(deployed: Deployed) -> None:
    deployed.plans(0, 2)
    assert len(deployed.again(allow_quorum_loss=True).changes) == 2
    assert any(line.startswith("warning: Nomad: 2 of 3 servers") for line in deployed.said)


def test_a_new_launch_template_that_replaces_no_host_is_reported(deployed: Deployed) -> None:
    change = {"actions": ["update"], "before": {"image_id": "old"}, "after": {"image_id": "new"}}
    planned = {"address": "aws_launch_template.client", "type": "aws_launch_template", "change": change}
    (deployed.folder / "plan.json").write_text(json.dumps({"resource_changes": [planned]}))
    note = deployed.again().note
    assert re.match(
        "the apply replaced no host, although it changed aws_launch_template.client.*instance_refresh", note
    )
    assert deployed.said[-1] == note


def test_a_new_host_joins_the_group_of_its_predecessor_under_a_new_address(deployed: Deployed) -> None:
    old = deployed.servers[0]
    deployed.plans(0, name="voter")
    result = deployed.again(once_planned=lambda: deployed.replace_server("voter"))
    assert [[host.instance_id for host in hosts] for hosts in (result.replaced, result.launched)] == [
        [old],
        deployed.servers[:1],
    ]
    assert (result.note, result.launched[0].name, len(result.kept)) == ("", "server-3", 3)
    assert (deployed.cluster.sizes, deployed.cluster.other_groups) == ({"server": 3, "client": 1}, ())


def test_after_a_failed_apply_hosts_are_recorded_and_the_new_copy_is_destroyed(deployed: Deployed) -> None:
    deployed.plans(0)
    (deployed.folder / "fails").touch()
    with pytest.raises(TerraformError, match="could not apply"):
        deployed.again(once_planned=deployed.replace_server)
    assert deployed.recorded_groups()[deployed.servers[0]] == "server"
    assert len(list(deployed.run.folder.rglob("[!.]*/terraform.tfstate"))) == 1
    assert len(destroy_terraform(deployed.run, target=deployed.target, progress=print)) == 4
    assert (deployed.folder / "destroyed").read_text() == "once\nonce\n"


def test_the_hosts_of_a_killed_apply_are_tagged_when_its_lock_is_free(deployed: Deployed) -> None:
    deployed.replace_server()
    (deployed.folder / "state.json").replace(deployed.workspace.directory / "terraform.tfstate")
    unfinished(deployed.run).write_text(json.dumps({"aws_instance.server[0]": "server"}))
    lock = apply_lock(deployed.run)
    assert lock.try_acquire()
    with pytest.raises(UsageError, match="another process is applying"):
        deployed.again()
    assert deployed.servers[0] not in deployed.recorded_groups()
    lock.release()
    regroup_after_kill(deployed.run, deployed.cluster)
    assert deployed.recorded_groups()[deployed.servers[0]] == "server"
    assert not unfinished(deployed.run).exists()


def test_a_refresh_is_awaited_with_its_hook_and_its_cancellation_is_a_failure(deployed: Deployed) -> None:
    scaling, group = deployed.lab.autoscaling, {"AutoScalingGroupName": "group"}
    leaving = "autoscaling:EC2_INSTANCE_TERMINATING"
    scaling.put_lifecycle_hook(**group, LifecycleHookName="drain", LifecycleTransition=leaving)
    watch = rollout_watch.RolloutWatch(deployed.cluster, lambda: [Group("client", "group")], print)
    scaling.start_instance_refresh(**group)
    waits = "refresh of client is InProgress.*client-0 is Terminating:Wait, until its hook drain is completed or 3600 s"
    with watch:
        with pytest.raises(WaitTimeout, match=waits):
            wait_until("it", watch.look, deadline=Deadline.after(0))
        scaling.cancel_instance_refresh(**group, WaitForTransitioningInstances=False)
        with pytest.raises(BrokenError, match="refresh of client is Cancelled"):
            wait_until("it", watch.look, deadline=Deadline.after(0))
    assert watch.refreshed == {"group"}


@pytest.mark.parametrize(("gone", "lost"), [(1, False), (2, True)])
def test_an_election_is_no_lost_quorum(
    deployed: Deployed, monkeypatch: pytest.MonkeyPatch, gone: int, lost: bool
) -> None:
    peers = [{"Address": f"{one.private_ip}:4647", "Voter": True, "Leader": False} for one in deployed.cluster.servers]
    monkeypatch.setattr(rollout_watch, "_ANSWER_SECONDS", 600.0)
    monkeypatch.setattr(Host, "api", lambda *_: SimpleNamespace(get=lambda path, stale: {"Servers": peers}))
    deployed.plans(0)

    def end() -> None:
        for server in deployed.servers[:gone]:
            deployed.lab.ended(server)

    with pytest.raises(BrokenError, match="quorum: 1 of its 3 voters run") if lost else nullcontext():
        deployed.again(once_planned=end)
