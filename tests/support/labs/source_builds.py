"""Build an AMI from a source that is looked up by name, and boot it."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from nomad_testkit import Host
from nomad_testkit.amis.build import built, launched
from nomad_testkit.settings import Settings
from nomad_testkit.targets import open_target

TEMPLATE = """
variable "owner" { type = string }
variable "name" { type = string }
variable "login" { type = string }

source "amazon-ebs" "node" {
  region        = "us-east-1"
  instance_type = "t3.small"
  ami_name      = "node-{{timestamp}}"
  ssh_username  = var.login
  source_ami_filter {
    owners      = [var.owner]
    filters     = { name = var.name }
    most_recent = true
  }
}

build {
  sources = ["source.amazon-ebs.node"]
  provisioner "shell" {
    inline = ["sudo timeout 240 cloud-init status --wait || test $? = 2", "whoami | tee ~/me | sudo tee /etc/me"]
  }
}
"""


@contextmanager
def host_of_build(settings: Settings, folder: Path, *, owner: str, name: str, login: str) -> Iterator[Host]:
    """Yield a host of the new AMI, reached by the login that the target reports for it."""
    (template := folder / "node.pkr.hcl").write_text(TEMPLATE)
    variables = {"owner": owner, "name": name, "login": login}
    with (
        open_target(settings, progress=print) as target,
        built(settings, target=target, progress=print, template=template, variables=variables) as made,
        launched(
            settings, made.ami_id, ssh_user=str(target.login_user(made.ami_id)), target=target, progress=print
        ) as host,
    ):
        assert host.run("cat ~/me /etc/me").stdout.split() == [login, login]
        yield host
