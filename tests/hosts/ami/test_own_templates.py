"""Build a template that knows nothing about this package on an imported image, for a cloud that is already running."""

import logging
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
from support.command_line import call, json_answer
from support.labs.deploying import everything

from nomad_testkit import substitutions
from nomad_testkit.amis.build import built, launched
from nomad_testkit.downloads.base_image import base_image
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import PackerError
from nomad_testkit.runs.run import ENVIRONMENT_VARIABLE
from nomad_testkit.settings import Settings
from nomad_testkit.targets import open_target
from nomad_testkit.targets.embedded.imported import images_path

log = logging.getLogger(__name__)

TEMPLATE = """
packer {
  required_plugins {
    amazon = { source = "github.com/hashicorp/amazon", version = "~> 1.2" }
  }
}

variable "script" { type = string }
variable "licence" { default = "" }

source "amazon-ebs" "node" {
  region        = "eu-west-3"
  subnet_id     = "subnet-0123456789abcdef0"
  instance_type = "t3.micro"
  ami_name      = "node"
  ssh_username  = "ops"
  tags          = { Team = "platform" }
  source_ami_filter {
    owners  = ["self"]
    filters = { name = "golden" }
  }
  launch_block_device_mappings {
    device_name           = "/dev/sdf"
    volume_size           = 1
    delete_on_termination = true
  }
}

build {
  sources = ["source.amazon-ebs.node"]
  provisioner "shell" {
    inline = ["echo ${var.licence} | sudo tee /etc/licence /volumes/sdf/licence", var.script]
  }
  post-processor "manifest" {
    output = "${path.root}/manifest.json"
  }
}
"""
LICENCE = "LIC-4711-0815"


def import_golden(root: Path) -> str:
    """Import the base image with the login ops."""
    subprocess.run(["cp", "--archive", base_image(Cache(), log.info), root], check=True)
    config = root / "etc/cloud/cloud.cfg.d/90_embedded_ec2.cfg"
    config.write_text(config.read_text().replace("name: admin", "name: ops"))
    return str(json_answer("ami", "import", str(root), "--name", "golden", "--user", "ops")["ami"])


@pytest.mark.usefixtures("unrestricted")
def test_a_running_cloud_gets_what_is_imported_and_built(
    nomad_settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(tmp_path / "state"))
    settings = replace(nomad_settings, artifacts=tmp_path / "artifacts")
    (template := tmp_path / "node.pkr.hcl").write_text(TEMPLATE)
    # In the built layer these are a whiteout, and a file without its content.
    (values := tmp_path / "values.pkrvars.hcl").write_text(
        'script = "sudo rm /etc/issue; sudo chmod 600 /etc/issue.net"'
    )
    with open_target(settings, progress=log.info) as target:
        golden = import_golden(tmp_path / "root")
        options = ("--template", str(template), "--var", f"licence={LICENCE}", "--var-file", str(values))
        with substitutions.collected() as stated:
            ami = json_answer("ami", "build", *options)["ami"]
        assert any(line.endswith("the template's subnet_id subnet-0123456789abcdef0") for line in stated)
        assert (ami in (tmp_path / "manifest.json").read_text(), template.read_text()) == (True, TEMPLATE)
        before = everything(target)
        assert {golden, ami} <= set(before["AMI"])

        # As in a session of pytest: the stored AMI has the same name, and nothing of the build may stay.
        with built(settings, target=target, progress=log.info, template=template, variables={"script": "true"}) as made:
            assert target.login_user(made.ami_id) == "ops"
        after = everything(target)
        assert (sorted(after["AMI"]), len(after["snapshot"])) == (sorted(before["AMI"]), len(before["snapshot"]))

        failing = {"script": "false", "licence": "LIC-other-0815"}
        with (
            pytest.raises(PackerError, match=r"node: \(hidden\)") as failed,
            built(settings, target=target, progress=log.info, template=template, variables=failing),
        ):
            pytest.fail("it was built")
        assert failing["licence"] not in str(failed.value)

        assert call("ami", "delete", golden).stdout == f"{golden} is deleted\n"
        assert golden not in everything(target)["AMI"]
        tagged = target.client("ec2").describe_images(Filters=[{"Name": "tag:Team", "Values": ["platform"]}])["Images"]
        assert [(image["ImageId"], len(image["Tags"])) for image in tagged] == [(ami, 1)]
        with launched(settings, ami, ssh_user=str(target.login_user(ami)), target=target, progress=log.info) as host:
            files = host.run("test ! -e /etc/issue && cat /etc/licence /volumes/sdf/licence /etc/issue.net", sudo=True)
            assert files.stdout.split()[:3] == [LICENCE, LICENCE, "Debian"]
    assert [folder.name for folder in images_path().iterdir()] == [ami]
