"""Real programs go on after the session that an SSO profile gave them has expired. No host boots."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import pytest
from support.eventually import eventually
from support.fakes.aws_user import settings_for
from support.fakes.company_account import Portal, create_role, logged_in
from support.fakes.local_server import QuietHandler, serving
from support.fakes.moto_account import PUBLIC_KEY
from support.fakes.scripted_aws import Call, ec2_error, scripted_aws
from support.labs.api_lab import AMI, Lab, cloud_lab
from support.labs.opentofu import OLD_PROVIDER, PROVIDER, cli_configuration, get_provider_mirror

from nomad_testkit import Example
from nomad_testkit.amis.build import built
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import DeployError, PackerError
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.deploy import apply_terraform, destroy_terraform
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.runs.run import Run
from nomad_testkit.targets import open_target
from nomad_testkit.wait import Deadline

SECONDS = 20
"""The lifetime of a session."""
EVERYTHING = json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "*", "Resource": "*"}]})
CONFIGURATION = """
provider "aws" {
  endpoints {
    ec2 = "API"
    iam = "API"
    sts = "API"
  }
}
resource "aws_security_group" "early" {
  provisioner "local-exec" {
    command = "curl -fsS --noproxy '*' GATE"
  }
}
resource "aws_security_group" "late" {
  name       = "late"
  depends_on = [aws_security_group.early]
}
"""


@dataclass
class Account:
    """An account whose user has logged in by SSO."""

    lab: Lab
    portal: Portal

    def await_expiry(self) -> None:
        """Wait until the API refuses every session that was issued so far."""
        last = self.portal.issued[-1]["Expiration"]
        eventually("the sessions to expire", lambda: datetime.now(UTC), lambda now: now > last)


@pytest.fixture
def account(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Account]:
    monkeypatch.setenv("NOMAD_TESTKIT_CACHE", str(Cache().root))  # the user gets another home
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path)
    with cloud_lab() as lab:
        create_role(lab.client, [EVERYTHING])
        with logged_in(lab.client, tmp_path / "home", monkeypatch, SECONDS) as portal:
            yield Account(lab, portal)


@pytest.mark.parametrize("version", [PROVIDER, OLD_PROVIDER])
def test_an_apply_outlasts_its_session(
    version: str, account: Account, tofu: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Gate(QuietHandler):
        def do_GET(self) -> None:
            account.await_expiry()
            self.answer(200, b"")

    mirror = get_provider_mirror(Cache(), print, version)
    monkeypatch.setenv("TF_CLI_CONFIG_FILE", str(cli_configuration(mirror, tmp_path)))
    url, folder = account.lab.ec2.meta.endpoint_url, tmp_path / "infra"
    settings = settings_for(url, ami=None, terraform=str(tofu), allow_outside="endpoints,local-exec")
    with serving(Gate) as port, open_target(settings, progress=print) as target:
        folder.mkdir()
        (folder / "main.tf").write_text(CONFIGURATION.replace("API", url).replace("GATE", f"http://127.0.0.1:{port}"))
        example, run = Example.load(folder), Run.new()
        assert isinstance(example, TerraformExample)
        run.note({"target": dict(target.describe())})
        context = Context(run, PUBLIC_KEY, target, {}, settings, print)
        with pytest.raises(DeployError, match="found no hosts"):  # after the whole apply
            apply_terraform(example, context, deadline=Deadline.after(600), progress=print)
        assert account.lab.ec2.describe_security_groups(GroupNames=["late"])["SecurityGroups"]
        destroy_terraform(run, target=target, progress=print)


@pytest.mark.ci
def test_a_build_outlasts_its_session(account: Account, tmp_path: Path) -> None:
    def slow_refusal(call: Call) -> tuple[int, str] | None:
        if call.action != "RunInstances":
            return None
        account.await_expiry()
        return ec2_error("Blocked", "no host boots here", 400)

    builder = {"type": "amazon-ebs", "source_ami": AMI, "instance_type": "t3.micro", "ssh_username": "admin"}
    (template := tmp_path / "node.json").write_text(json.dumps({"builders": [builder]}))
    with scripted_aws(slow_refusal, account.lab.ec2.meta.endpoint_url) as aws:
        settings = settings_for(aws.url, ami=None)
        with (
            open_target(settings, progress=print) as target,
            pytest.raises(PackerError, match="no host boots here") as caught,
            built(settings, target=target, progress=print, template=template),
        ):
            pass
    assert "Deleting temporary keypair" in caught.value.log
    assert "Error cleaning up" not in caught.value.log
