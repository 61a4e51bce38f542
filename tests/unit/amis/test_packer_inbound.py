"""Who may reach a build instance in an account (moto); Packer does not run."""

import json
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.fakes.moto_account import REGION, moto_account, security_group

from nomad_testkit.amis.build import default_template
from nomad_testkit.amis.packer import prepared
from nomad_testkit.amis.packer.choice import Choice
from nomad_testkit.amis.packer.inbound import CIDRS
from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.amis.packer.program import Binary, Template
from nomad_testkit.errors import UsageError
from nomad_testkit.settings import Settings

MACHINE, VPC, WORLD = "203.0.113.7/32", "172.31.0.0/16", "0.0.0.0/0"
RUN = {"nomad-testkit-run": "nt-20260314-ab12cd"}
CONSENTS = pytest.mark.parametrize("consent", [None, "packer-template"])


class Account:
    def __init__(self, client: Any, folder: Path, patch: pytest.MonkeyPatch) -> None:
        self.client, self.folder, self.version = client, folder, (1, 9, 5)
        self.target: Any = SimpleNamespace(
            client=client,
            region=REGION,
            is_real_account=True,
            time_limit=3600.0,
            endpoint_url=None,
            inbound_cidrs=(MACHINE,),
        )
        patch.setattr(prepared, "choose", lambda *_, **__: Choice(Binary(Path("packer"), self.version)))

    def prepare(self, settings: dict[str, Any] | str, syntax: str = "pkr.hcl", **options: Any) -> prepared.Prepared:
        if isinstance(settings, dict) and syntax == "pkr.hcl":
            settings = "\n".join(f"{key} = {json.dumps(value)}" for key, value in settings.items())
        build = {"sources": ["source.amazon-ebs.node"]}
        if isinstance(settings, str):
            text = (
                f'source "amazon-ebs" "node" {{\n{settings}\n}}\nbuild {{\nsources = ["source.amazon-ebs.node"]\n}}\n'
            )
        elif syntax == "json":
            text = json.dumps({"builders": [{"type": "amazon-ebs", **settings}]})
        else:
            text = json.dumps({"source": {"amazon-ebs": {"node": settings}}, "build": build})
        (file := self.folder / f"node.{syntax}").write_text(text)
        return self.prepare_file(file, **options)

    def prepare_file(self, file: Path, only: str = "", **options: Any) -> prepared.Prepared:
        settings = Settings.load(options={f"nomad_{name}": value for name, value in options.items()}, environ={})
        return prepared.Prepared.of(Template(file, only=only), settings, self.target, {}, print, choose_build=False)

    def group(self, name: str, block: str) -> str:
        group = security_group(self.client, name, {"Role": name})
        rule = {"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, "IpRanges": [{"CidrIp": block}]}
        self.client("ec2").authorize_security_group_ingress(GroupId=group, IpPermissions=[rule])
        return group


@pytest.fixture
def account(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Account]:
    with moto_account(monkeypatch) as client:
        yield Account(client, tmp_path, monkeypatch)


def admitted(ready: prepared.Prepared) -> list[Any]:
    with ready.changes.copy(ready.unnamed) as copy:
        return [build.value(CIDRS) for build in Outline.read(copy.path).builds]


@CONSENTS
@pytest.mark.parametrize("syntax", ["pkr.hcl", "pkr.json", "json"])
@pytest.mark.parametrize("settings", [{}, {CIDRS: [WORLD]}], ids=["default", "named"])
def test_ssh_is_open_only_to_this_machine(account: Account, settings: Any, syntax: str, consent: str | None) -> None:
    ready = account.prepare(settings, syntax, allow_outside=consent)
    assert admitted(ready) == [[MACHINE]]
    (line,) = ready.substitutions()
    assert line.endswith(f"admit {MACHINE} instead of {WORLD}")


@pytest.mark.parametrize(
    ("settings", "expected", "is_listed"),
    [
        (f'{CIDRS} = ["0.0.0.0/1", "128.0.0.0/1", "::/0"]', [MACHINE], True),
        (f'{CIDRS} = ["198.51.100.0/24", "10.0.0.0/8"]', ["10.0.0.0/8"], True),
        (f'{CIDRS} = [cidrsubnet("0.0.0.0/0", 1, 1)]', [MACHINE], True),
        (f"{CIDRS} = []", [MACHINE], True),
        (f'{CIDRS} = ["{MACHINE}"]', [MACHINE], False),
        ("temporary_security_group_source_public_ip = true", [MACHINE], False),
        ("temporary_security_group_source_public_ip = false", [MACHINE], True),
        ('subnet_id = "SUBNET"', [MACHINE], True),
        ('subnet_id = "SUBNET"\nssh_bastion_host = "bastion"', [VPC, MACHINE], True),
    ],
)
def test_blocks_are_narrowed(account: Account, settings: str, expected: list[str], is_listed: bool) -> None:
    subnet = account.client("ec2").describe_subnets()["Subnets"][0]["SubnetId"]
    ready = account.prepare(settings.replace("SUBNET", subnet))
    assert (admitted(ready), bool(ready.substitutions())) == ([expected], is_listed)


def test_builds_that_share_a_source_are_all_narrowed(account: Account) -> None:
    inner = f'source "amazon-ebs.node" {{\nname = "b"\n{CIDRS} = ["{WORLD}"]\n}}'
    text = f'source "amazon-ebs" "node" {{}}\nbuild {{\nsources = ["amazon-ebs.node"]\n{inner}\n}}\n'
    (file := account.folder / "node.pkr.hcl").write_text(text)
    ready = account.prepare_file(file, only="amazon-ebs.b")
    assert admitted(ready) == [[MACHINE], [MACHINE]]


def test_the_group_for_an_old_packer_is_narrowed(account: Account) -> None:
    account.version = (1, 6, 6)
    ready = account.prepare({CIDRS: [WORLD]})
    with ready.changes.copy(ready.unnamed, RUN) as copy:
        group = Outline.read(copy.path).builds[0].value("security_group_id")
        (rule,) = account.client("ec2").describe_security_groups(GroupIds=[group])["SecurityGroups"][0]["IpPermissions"]
    assert rule["IpRanges"] == [{"CidrIp": MACHINE}]
    checked = account.prepare({"security_group_id": account.group("closed", MACHINE)}).checked
    assert checked is not None
    assert checked.groups == {}


@CONSENTS
@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ('security_group_id = "OPEN"', f"admits {WORLD}"),
        ('security_group_ids = ["CLOSED", "OPEN"]', f"admits {WORLD}"),
        ('security_group_filter {\nfilters = { "tag:Role" = "open" }\n}', f"admits {WORLD}"),
        ('security_group_id = "sg-0123"', "cannot be checked"),
        ("security_group_id = data.amazon-parameterstore.group.value", "only Packer can compute"),
        ('security_group_id = "CLOSED"', ""),
        ('security_group_filter {\nfilters = { "tag:Role" = "closed" }\n}', ""),
    ],
)
def test_an_open_group_is_refused(account: Account, settings: str, reason: str, consent: str | None) -> None:
    settings = settings.replace("OPEN", account.group("open", WORLD)).replace("CLOSED", account.group("closed", VPC))
    if reason:
        with pytest.raises(UsageError, match=f"{reason}.*--nomad-aws-allow-anywhere"):
            account.prepare(settings, allow_outside=consent)
    assert (
        account.prepare(settings, allow_outside=consent, aws_allow_anywhere=str(bool(reason)).lower()).substitutions()
        == []
    )


def test_an_unread_template_needs_both_consents(account: Account, monkeypatch: pytest.MonkeyPatch) -> None:
    (file := account.folder / "node.pkr.hcl").write_text(
        'source "amazon-ebs" "a" {}\nbuild {\ndynamic "source" {}\n}\n'
    )
    monkeypatch.setattr(prepared.program, "inspect", lambda *_: Outline.read(file).declarations())
    account.target.in_place_of_aws = lambda: nullcontext({})
    with pytest.raises(UsageError, match="SSH may be open to the internet"):
        account.prepare_file(file, allow_outside="packer-template")
    assert account.prepare_file(file, allow_outside="packer-template", aws_allow_anywhere="true").checked is None


def test_the_bundled_template_has_no_default_for_ssh() -> None:
    assert Outline.read(default_template()).declared["allowed_ssh_cidr_blocks"].required
