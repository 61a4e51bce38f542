"""`tofu test` under `cloud run`, with the manual's test file."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.documents import DOCS, blocks

MAIN = """
variable "instance_type" {}
data "aws_regions" "enabled" {}
data "aws_region" "this" { region = one(data.aws_regions.enabled.names) }
data "aws_ami" "own" {
  owners      = ["self"]
  most_recent = true
}
resource "aws_instance" "server" {
  ami           = data.aws_ami.own.id
  instance_type = var.instance_type
}
"""


def cloud_command(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "nomad_testkit", "cloud", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=600)


@pytest.fixture(scope="module")
def name() -> Iterator[str]:
    started = cloud_command("up", "--json")
    assert started.returncode == 0, started.stderr
    name = json.loads(started.stdout)["cloud"]
    yield name
    cloud_command("down", name).check_returncode()


@pytest.mark.parametrize(
    ("state", "status", "output"), [("running", 0, "1 passed, 0 failed"), ("stopped", 1, "The server does not run.")]
)
def test_it_applies_asserts_and_destroys(
    name: str, tofu: Path, tmp_path: Path, state: str, status: int, output: str
) -> None:
    file = "server.tftest.hcl"
    (block,) = (one for one in blocks(DOCS / "how-to/command-line.md") if one.notes.get("file") == file)
    (tmp_path / file).write_text(block.text.replace("running", state))
    (tmp_path / "main.tf").write_text(MAIN)
    subprocess.run([tofu, "init"], cwd=tmp_path, check=True)

    done = cloud_command("run", f"--name={name}", str(tofu), f"-chdir={tmp_path}", "test", "-no-color")

    assert (done.returncode, output in done.stdout + done.stderr) == (status, True), done
    (left,) = (one for one in json.loads(cloud_command("list", "--json").stdout)["clouds"] if one["cloud"] == name)
    assert (left["instances"], left["volumes"]) == ([], [])
