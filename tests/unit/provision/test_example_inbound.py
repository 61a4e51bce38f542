"""An example.toml that admits the internet, in an account (moto)."""

import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.fakes.aws_user import SOURCE, be_a_user, settings_for
from support.fakes.moto_account import PUBLIC_KEY, an_image, moto_server, security_group

from nomad_testkit import Example
from nomad_testkit.audit.bundled.locked import _from_anywhere
from nomad_testkit.audit.facts import Cloud
from nomad_testkit.baseline.views.cloud import cloud_view
from nomad_testkit.cluster.missing_rules import group_rules
from nomad_testkit.errors import ExampleError
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.modules.provisioner import Modules
from nomad_testkit.runs.run import Run
from nomad_testkit.targets import open_target
from nomad_testkit.targets.base import instances
from nomad_testkit.wait import Deadline

WORLD = "0.0.0.0/0"


@pytest.fixture
def account(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Context]:
    be_a_user(monkeypatch, tmp_path)
    monkeypatch.setattr("nomad_testkit.targets.aws.permissions.missing_permissions", lambda *_, **__: [])
    monkeypatch.setattr("nomad_testkit.targets.aws.target.AwsTarget.check_capacity", lambda *_, **__: None)
    with moto_server() as url:
        settings = settings_for(url, ami=None)
        with open_target(settings, progress=print) as target:
            yield Context(Run.new(), PUBLIC_KEY, target, {}, settings, print)


def deploy(context: Context, folder: Path, old: str, new: str) -> None:
    shutil.copytree(Example.load("nomad-consul-colocated-cluster").folder, folder, dirs_exist_ok=True)
    file = folder / "example.toml"
    file.write_text(file.read_text().replace(old, new))
    example = Example.load(folder).replace(ami_id=an_image(context.target.client), num_servers=1, num_clients=0)
    Modules(context.run, context.target).deploy(example, context, Deadline.after(120), print)


def test_open_rules_are_narrowed_and_still_judged_as_written(account: Context, tmp_path: Path) -> None:
    said: list[str] = []
    deploy(replace(account, progress=said.append), tmp_path / "mine", '"${machine_cidr_blocks}"', f'["{WORLD}"]')
    target, run_id = account.target, account.run.run_id
    groups = target.client("ec2").describe_security_groups()["SecurityGroups"]
    blocks = {rule.cidr for group in groups for rule in group_rules(group, is_inbound=True) if rule.cidr}
    assert {block for block in blocks if not block.startswith("172.31.")} == {SOURCE}
    assert any(line.endswith(f"{SOURCE} instead of {WORLD}") for line in said)

    (server,) = instances(target.client, run_id)
    # moto ignores the groups of a launch template's interface.
    own = [group["GroupId"] for group in groups if "-server-" in group["GroupName"]]
    target.client("ec2").modify_instance_attribute(InstanceId=server.instance_id, Groups=own)
    host: Any = SimpleNamespace(host=server, group="servers", cloud=Cloud(target.client, run_id))
    assert _from_anywhere(host, 4646).endswith(f"admits {WORLD}")
    ingress = cloud_view(target, run_id, {}, str)["servers"].sections["ingress"]
    assert ("tcp 4646-4648" in ingress[WORLD], [peer for peer in ingress if "172.31" in peer]) == (True, [])


def test_an_existing_open_group_needs_consent(account: Context, tmp_path: Path) -> None:
    client = account.target.client
    group = security_group(client, "office")
    rule = {"IpProtocol": "-1", "Ipv6Ranges": [{"CidrIpv6": "::/0"}]}
    client("ec2").authorize_security_group_ingress(GroupId=group, IpPermissions=[rule])
    edit = "[groups.clients.inputs]", f'[groups.clients.inputs]\nsecurity_groups = ["{group}"]'
    with pytest.raises(
        ExampleError, match=r"groups\.clients\.inputs\.security_groups: .* admits ::/0; .*allow-anywhere"
    ):
        deploy(account, tmp_path / "mine", *edit)
    assert account.run.journal.left() == []
    deploy(replace(account, settings=replace(account.settings, aws_allow_anywhere=True)), tmp_path / "mine", *edit)
