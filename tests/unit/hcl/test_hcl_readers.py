"""Terraform, Packer, jobs and `init` read the same text in the same way."""

import json

import pytest
from support.cases.configurations import write

from nomad_testkit import Example
from nomad_testkit.hcl.blocks import UNKNOWN, Block
from nomad_testkit.jobs.files import JobSource, Text, variables_of
from nomad_testkit.onboarding.repository.reading import ReadTemplate
from nomad_testkit.provision.terraform.config.configuration import Configuration

NATIVE = 'variable "licence" {\n  type = list(string)\n  sensitive = true\n}\nvariable "num_servers" { default = 3 }\n'
IN_JSON = json.dumps(
    {"variable": {"licence": {"type": "list(string)", "sensitive": True}, "num_servers": [{"default": 3}]}}
)
SOURCE = """
source "amazon-ebs" "a" {
  ssh_username = var.arm == true ? "ec2-user" : lower(local.name)
  ami_users    = concat(var.accounts, ["${var.num}"])
}
variable "arm" { default = false }
variable "accounts" { type = list(string) }
variable "num" { default = 1 }
locals { name = "Admin" }
build { sources = ["source.amazon-ebs.a"] }
"""


@pytest.mark.parametrize("suffix", [".tf", ".tofu", ".tf.json", ".tofu.json"])
def test_a_sensitive_value_is_masked_whatever_file_declares_it(suffix, tmp_path):
    files = {f"variables{suffix}": IN_JSON if "json" in suffix else NATIVE, "terraform.tfvars": 'licence = ["abc-1"]'}
    assert Configuration.read(write(tmp_path, **files)).secrets({}) == ["abc-1"]
    assert Example.load(tmp_path).replace(num_servers=1).sizes.nomad_servers == 1


@pytest.mark.parametrize(("suffix", "text"), [("hcl", NATIVE), ("json", IN_JSON)])
def test_packer_and_jobs_find_the_same_variables(suffix, text, tmp_path):
    read = ReadTemplate.of(write(tmp_path, **{f"a.pkr.{suffix}": text}))
    assert (set(read.outline.sensitive), read.values.of("${var.num_servers}")) == ({"licence"}, 3)
    assert variables_of(JobSource("it", text, tmp_path), {"licence": Text('["a"]')}, [], {}) == 'licence = ["a"]\n'


@pytest.mark.parametrize(("arm", "user"), [("true", "ec2-user"), ("false", "admin")])
def test_the_guard_and_init_compute_the_same_values(arm, user, tmp_path, monkeypatch):
    monkeypatch.setenv("PKR_VAR_arm", arm)
    monkeypatch.setenv("PKR_VAR_accounts", '["2"]')
    read = ReadTemplate.of(write(tmp_path, **{"a.pkr.hcl": SOURCE}))
    (build,) = read.outline.builds
    assert read.login(build) == read.values.of(build.value("ssh_username")) == user
    assert read.texts(build.value("ami_users")) == read.values.texts(build.value("ami_users")) == ["2", "1"]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.hcl", 'b "c" {\n  old = "${path.root}"\n  kept = "\\"${path.root}"\n  dynamic "tag" {}\n}\n'),
        ("a.json", '{"b": {"c": {"old": "1", "kept": "\\"${path.root}", "dynamic": {"tag": {}}}}}'),
    ],
)
def test_a_block_is_read_and_edited_in_both_syntaxes(name, text):
    file = Block.parse(text, name, is_json=name.endswith("json"))
    (block,) = file.blocks("b", 1)
    assert (block.labels, list(block.keys()), block.value("tag")) == (("c",), ["old", "kept", "tag"], UNKNOWN)
    with pytest.raises(ValueError, match=f"{name}.* is computed"):
        block.blocks("tag")
    block.source.remove("old")
    block.source.add("new", {"key": "value"})
    edited = file.source.edited({"path.root": "/here"})
    (block,) = Block.parse(edited, name, is_json=name.endswith("json")).blocks("b", 1)
    assert (block.value("old"), block.blocks("new")[0].value("key")) == (None, "value")
    assert "/here" in block.value("kept")
