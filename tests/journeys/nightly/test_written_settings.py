"""The settings that `init` writes only for some repositories, used without an edit."""

import hashlib
import json
import os
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest
from support.cases.configurations import write
from support.command_line import json_answer
from support.commits import commit_all
from support.labs.ci_jobs import Job
from support.labs.ci_projects import HOSTS, set_up
from support.labs.opentofu import get_terraform
from support.labs.plain_agents import programs
from support.labs.tutorial import with_opentofu
from support.labs.workflows import commands, load

from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.provision.terraform.tool import tool_at_hand

pytestmark = pytest.mark.ci

TERRAFORM = "1.15.5"
FROM_SITE = f"""
curl() {{ url=${{*: -1}}; if [ "$4" = --output ]; then cp "${{url#https://}}" "$5"; else cat "${{url#https://}}"; fi; }}
unzip() {{ {sys.executable} -m zipfile -e "$2" "$5" && chmod +x "$5/$3"; }}
"""
"""A directory is the release site, and the tests' machine need not have these two programs."""
SOURCE = """
source "amazon-ebs" "NAME" {
  region        = "us-east-1"
  instance_type = "t3.small"
  ami_name      = "NAME-{{timestamp}}"
  ssh_username  = "admin"
  source_ami    = "ami-0123456789abcdef0" # Debian 12
}
"""
BUILD = """
variable "environment" { type = string }
build {
  sources = ["source.amazon-ebs.FIRST", "source.amazon-ebs.SECOND"]
  provisioner "file" {
    source      = "files/nomad"
    destination = "/tmp/nomad"
  }
  provisioner "shell" {
    inline = [
      "test -n '${var.environment}'",
      "sudo install /tmp/nomad /usr/local/bin",
      "sudo rm -f /tmp/nomad /etc/ssh/ssh_host_* /home/admin/.ssh/authorized_keys /root/.ssh/authorized_keys",
      "sudo truncate --size 0 /etc/machine-id",
    ]
  }
}
"""
NETWORK = """
resource "aws_security_group" "nomad" {}
output "group" { value = aws_security_group.nomad.id }
"""
CLUSTER = """
variable "server_ami" { type = string }
variable "client_ami" { type = string }
variable "instance_type" { type = string }

data "terraform_remote_state" "network" {
  backend = "s3"
  config  = { bucket = "production", key = "network" }
}

resource "aws_instance" "nomad_server" {
  count                  = { prod = 5, dev = 1 }[terraform.workspace]
  ami                    = var.server_ami
  instance_type          = var.instance_type
  vpc_security_group_ids = [data.terraform_remote_state.network.outputs.group]
}

resource "aws_instance" "nomad_client" {
  ami           = var.client_ami
  instance_type = var.instance_type
}
"""


def write_template(repository: Path, first: str, second: str) -> None:
    """Write two builds that need a variable, their own directory and an AMI of AWS."""
    sources = SOURCE.replace("NAME", first) + SOURCE.replace("NAME", second)
    write(repository, **{"packer/nomad.pkr.hcl": sources + BUILD.replace("FIRST", first).replace("SECOND", second)})
    (repository / "packer/files").mkdir()
    (repository / "packer/files/nomad").symlink_to(programs()["nomad"])


def test_gitlabs_night_builds_and_passes_an_ami(tmp_path: Path) -> None:
    write_template(repository := tmp_path / "platform", "gp2", "gp3")
    # The night fails if it reads the team's own configuration of pytest.
    write(repository, **{"tox.ini": "[pytest]\naddopts = --option-of-a-missing-plugin\n"})
    assert json_answer("init", str(repository), "--ci=gitlab")["obstacles"] == []
    write(repository, **{".gitignore": ".venv\nnomad-artifacts\nnomad-testkit.[tu]*\n"})
    commit_all(repository)

    # The last night's archive brings the downloads.
    (tmp_path / "cache").symlink_to(Cache().root)
    with tarfile.open(repository / "nomad-testkit.tar", "w") as archive:
        archive.add(tmp_path / "cache", "cache")
    (home := tmp_path / "home").mkdir()
    given = {"CI_PROJECT_DIR": str(repository), "CI_PIPELINE_SOURCE": "push"}
    given |= {"CI_MERGE_REQUEST_DIFF_BASE_SHA": "main", "NOMAD_TESTKIT_SOURCE_MIRROR": "off"}
    job = Job(repository, {"PATH": os.environ["PATH"], "HOME": str(home), **given})
    job.shell("zstd --quiet --rm nomad-testkit.tar", {})
    job.on_gitlab(load(repository / ".gitlab-ci.yml"), "nomad-push")

    verdict = json.loads((repository / "nomad-artifacts/night.json").read_text())
    assert verdict["releasable"]
    assert "by the line ami-0123456789abcdef0 of nomad_sources" in str(verdict["substitutions"])
    assert (tmp_path / "platform.nomad-testkit/state/images" / verdict["ami"]).is_dir()
    assert list(home.rglob("nomad-testkit")) == []

    write(repository, **{"README.md": "Our platform.\n"})
    commit_all(repository, then_branch="readme")
    assert "\npassed: " in job.on_gitlab(load(repository / ".gitlab/nomad-review.yml"), "nomad-review")


def test_roles_are_validated_and_a_stack_is_planned(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`init` reads its files back, and gives them to Packer and OpenTofu as a night does."""
    for name, value in with_opentofu(tmp_path).items():
        monkeypatch.setenv(name, value)
    write_template(repository := tmp_path / "platform", "server", "client")
    write(repository, **{"network/main.tf": NETWORK, "cluster/main.tf": CLUSTER})
    answer = json_answer("init", str(repository))
    assert (answer["obstacles"], answer["not_validated"]) == ([], [])
    assert "the AMI client goes into aws_instance.nomad_client" in answer["notes"]
    assert "`packer validate` accepts ./packer/nomad.pkr.hcl" in answer["validated"]
    assert "`tofu plan` succeeds for ./cluster on the embedded EC2" in answer["validated"]


def test_a_job_gets_the_terraform_that_init_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    terraform = get_terraform(Cache(), print, TERRAFORM)
    monkeypatch.setenv("PATH", f"{terraform.parent}:{os.defpath}")
    set_up(repository := write(tmp_path / "platform", main=HOSTS), "github")
    (job,) = load(repository / ".github/workflows/nomad.yml")["jobs"].values()
    (step,) = (one for one in commands(job) if "$TOOLS" in one)

    site = write(repository / "releases.hashicorp.com/terraform" / TERRAFORM)
    with zipfile.ZipFile(archive := site / f"terraform_{TERRAFORM}_linux_{machine_architecture()}.zip", "w") as file:
        file.write(terraform, "terraform")
    checksum = hashlib.sha256(archive.read_bytes()).hexdigest()
    (site / f"terraform_{TERRAFORM}_SHA256SUMS").write_text(f"{checksum}  {archive.name}\n")
    (installed := repository / ".venv/bin").mkdir(parents=True)
    Job(repository, {"PATH": os.defpath}).shell(FROM_SITE + step, job["env"])

    monkeypatch.setenv("PATH", f"{installed}:{os.defpath}")
    tool = tool_at_hand(None, repository)
    assert tool
    assert (tool.path, tool.version) == (installed / "terraform", TERRAFORM)
