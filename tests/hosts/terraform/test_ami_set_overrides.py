"""OpenTofu computes, from the override files, the AMI that the matching chose for each instance of a shared module."""

from pathlib import Path

from support.cases.configurations import applying, write

from nomad_testkit.provision.terraform.ami_sets.giving import override_files
from nomad_testkit.provision.terraform.ami_sets.matching import match
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.settings import Settings

FILES = {
    "main.tf": """
module "pool" {
  source   = "./pool"
  for_each = toset(["servers", "workers.gpu"])
}
module "bastion" { source = "./pool" }
output "amis" { value = merge({ for key, pool in module.pool : key => pool.amis }, { bastion = module.bastion.amis }) }
""",
    "pool/main.tf": 'module "inner" { source = "../inner" }\noutput "amis" { value = module.inner.amis }\n',
    "inner/main.tf": """
resource "aws_instance" "this" {
  count = 2
  ami   = "ami-own"
}
output "amis" { value = aws_instance.this[*].ami }
""",
}


def without_provider(text: str) -> str:
    """Turn the instances into terraform_data, and keep the addresses within expressions."""
    text = text.replace('"aws_instance"', '"terraform_data"').replace("  ami ", "  input ")
    return text.replace("aws_instance.this[*].ami", "terraform_data.this[*].input")


def test_each_call_of_a_module_gets_its_ami(tool: Tool, tmp_path: Path) -> None:
    folder, amis = write(tmp_path / "mine", **FILES), {"server": "ami-1", "client": "ami-2"}
    matching = match(Values(TerraformExample.of(folder), Module.read(folder), Settings(), False), amis)
    overrides = override_files(matching, amis, [])
    write(folder, **{name: without_provider(text) for name, text in FILES.items()})
    for file, text in overrides.items():
        file.write_text(without_provider(text))
    expected = {"servers": ["ami-1"] * 2, "workers.gpu": ["ami-2"] * 2, "bastion": ["ami-own"] * 2}
    assert applying(tool, folder, tmp_path / "run").apply() == {"amis": expected}
