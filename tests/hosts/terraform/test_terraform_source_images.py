"""What the real provider gets for a vendor's AMI, with and without an image under test."""

import logging
from dataclasses import replace
from pathlib import Path

import pytest
from support.cases.configurations import write
from support.fakes import vendor_mirror
from support.fakes.file_site import file_site
from support.fakes.vendor_mirror import ARCH

from nomad_testkit import Example, deployed, reapply, substitutions
from nomad_testkit.errors import DeployError
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.deploy import apply_terraform, destroy_terraform
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.runs.run import ENVIRONMENT_VARIABLE, Run
from nomad_testkit.settings import Settings
from nomad_testkit.targets import open_target
from nomad_testkit.targets.embedded.imported import imported_images
from nomad_testkit.wait import Deadline

log = logging.getLogger(__name__)

CONFIGURATION = f"""
data "aws_ami" "trixie" {{
  most_recent = true
  owners      = ["136693071363"]
  name_regex  = "^debian-13-{ARCH}-"
}}

data "aws_ssm_parameter" "trixie" {{
  name = "/aws/service/debian/release/13/latest/{ARCH}"
}}

resource "aws_launch_template" "node" {{
  image_id      = data.aws_ami.trixie.id
  instance_type = "t3.micro"
}}

resource "aws_autoscaling_group" "nodes" {{
  min_size           = 0
  max_size           = 0
  availability_zones = ["us-east-1a"]
  launch_template {{
    id = aws_launch_template.node.id
  }}
}}

output "found" {{
  value = [data.aws_ami.trixie.name, data.aws_ami.trixie.id, nonsensitive(data.aws_ssm_parameter.trixie.value)]
}}
"""


def test_the_vendors_image_answers_unless_there_is_an_image_under_test(
    nomad_settings: Settings, tofu: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(tmp_path / "state"))
    # Nothing boots, so the disk need not be one.
    monkeypatch.setattr("nomad_testkit.targets.embedded.imported.unpack_root", lambda _, root: root.mkdir() or "x86_64")
    example = Example.load(write(tmp_path / "mine", main=CONFIGURATION))
    assert isinstance(example, TerraformExample)

    with file_site() as site, open_target(nomad_settings, progress=log.info) as target:
        site.files = vendor_mirror.debian(b"disk", number="13", code="trixie")

        def found(ami: str | None) -> tuple[list[str], int]:
            settings, run = replace(nomad_settings, terraform=tofu, source_mirror=site.url, ami=ami), Run.new()
            with substitutions.collected() as lines:
                context = Context(run, "", target, {}, settings, log.info)
                applied = apply_terraform(example, context, deadline=Deadline.after(900), progress=log.info)
            destroy_terraform(run, target=target, progress=log.info)
            return applied.outputs["found"], len(lines)

        vendors = found(None)
        (image,) = imported_images()
        assert vendors == ([f"debian-13-{ARCH}-20260210-2384", image.ami_id, image.ami_id], 0)
        tonight = target.own_image
        assert found(tonight) == ([f"debian-13-{ARCH}-00000000-0000", tonight, tonight], 2)


def test_a_required_image_that_cannot_be_had_is_refused_or_has_a_stand_in_without_agents(
    nomad_settings: Settings, tofu: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(tmp_path / "state"))
    example = Example.load(write(tmp_path / "mine", main=CONFIGURATION))
    assert isinstance(example, TerraformExample)
    required = replace(nomad_settings, terraform=tofu, source_mirror="off", source_required=True)

    with open_target(nomad_settings, progress=log.info) as target:

        def found(settings: Settings) -> list[str]:
            context = Context(run := Run.new(), "", target, {}, settings, log.info)
            try:
                applied = apply_terraform(example, context, deadline=Deadline.after(900), progress=log.info)
            finally:
                destroy_terraform(run, target=target, progress=log.info)
            return list(applied.outputs["found"])

        with pytest.raises(DeployError, match=r"has no image for .*: the setting source_mirror is off"):
            found(required)
        assert target.own_image not in found(replace(required, source_stand_in=True))


HOST = """
variable "image" { type = string }

resource "aws_instance" "nomad" {
  ami           = var.image
  instance_type = "t3.small"
  user_data     = <<-EOT
    #!/bin/sh -e
    systemd-run --unit nomad /usr/local/bin/nomad agent -server -client -bootstrap-expect 1 -data-dir /var/lib/nomad
    EOT
}
"""
LOOKUP = """
data "aws_ami" "NAME" {
  most_recent = true
  owners      = ["136693071363"]
  name_regex  = "^debian-NUMBER-ARCH-"
}

output "NAME" { value = data.aws_ami.NAME.name }
""".replace("ARCH", ARCH)


def test_the_next_configuration_gets_vendors_images_too(
    nomad_settings: Settings, tofu: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(tmp_path / "state"))
    monkeypatch.setattr("nomad_testkit.targets.embedded.imported.unpack_root", lambda _, root: root.mkdir() or "x86_64")
    kept = HOST + LOOKUP.replace("NAME", "kept").replace("NUMBER", "12")
    added = LOOKUP.replace("NAME", "added").replace("NUMBER", "13")
    first, second = write(tmp_path / "first", main=kept), write(tmp_path / "second", main=kept + added)
    with file_site() as site, open_target(nomad_settings, progress=log.info) as target:
        site.files = vendor_mirror.debian(b"old", number="12", code="bookworm")
        site.files |= vendor_mirror.debian(b"new", number="13", code="trixie")
        settings = replace(nomad_settings, terraform=tofu, source_mirror=site.url)
        with deployed(settings, Example.load(first), target=target, progress=log.info) as cluster:
            reapply(cluster, directory=second)
            found = [cluster.outputs["kept"], cluster.outputs["added"]]
    assert found == [f"debian-{number}-{ARCH}-20260210-2384" for number in (12, 13)]


MAPPED = """
data "aws_ami" "corp" {
  for_each   = toset(["nomad", "bastion"])
  owners     = ["111122223333"]
  name_regex = "^corp-${each.key}"
}

resource "aws_launch_template" "nomad" {
  image_id      = data.aws_ami.corp["nomad"].id
  instance_type = "t3.micro"
}

resource "aws_launch_template" "bastion" {
  image_id = data.aws_ami.corp["bastion"].id
}

resource "aws_autoscaling_group" "nodes" {
  min_size           = 0
  max_size           = 0
  availability_zones = ["us-east-1a"]
  launch_template {
    id = aws_launch_template.nomad.id
  }
}

output "found" { value = [data.aws_ami.corp["nomad"].id, data.aws_ami.corp["bastion"].id] }
"""


def test_a_line_never_displaces_the_image_under_test(
    nomad_settings: Settings, tofu: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(tmp_path / "state"))
    example = Example.load(write(tmp_path / "mine", main=MAPPED))
    assert isinstance(example, TerraformExample)
    mapped = replace(nomad_settings, terraform=tofu, source_mirror="off", source_images=("corp-* = debian-12",))
    with open_target(nomad_settings, progress=log.info) as target:
        for ami, expected in ((None, [False, False]), (target.own_image, [True, False])):
            context = Context(run := Run.new(), "", target, {}, replace(mapped, ami=ami), log.info)
            applied = apply_terraform(example, context, deadline=Deadline.after(900), progress=log.info)
            destroy_terraform(run, target=target, progress=log.info)
            assert [one == target.own_image for one in applied.outputs["found"]] == expected
