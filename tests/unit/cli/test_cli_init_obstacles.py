"""The obstacles that `init` lists: each is found, its lines remove it, and its sound look-alikes are none."""

import json
import os
import re
import shutil
from pathlib import Path
from typing import Any

import pytest
from command_line import call, json_answer

from nomad_testkit import programs
from nomad_testkit.amis.build import default_template
from nomad_testkit.cli.obstacles import configuration, night
from nomad_testkit.cli.obstacles.night import missing_programs
from nomad_testkit.errors import Requirement
from nomad_testkit.examples.example import Example

HOSTS = 'variable "ami" {}\nresource "aws_instance" "nomad" { ami = var.ami }\n'
DEBIAN = 'source_ami_filter {\n owners = ["136693071363"]\n filters = { name = "debian-12-*" }\n}'
BIONIC = DEBIAN.replace("136693071363", "099720109477").replace("debian-12", "ubuntu/images/*/ubuntu-bionic-18.04")
CLEARS = "ssh_clear_authorized_keys = true"
RESETS = 'provisioner "shell" { inline = ["sudo truncate -s 0 /etc/machine-id"] }'
INI = "[pytest]\nnomad_template = a.pkr.hcl\n"
OTHER_SIZE = "t3.small" if os.uname().machine == "aarch64" else "t4g.small"


def template(steps: str = "", source: str = DEBIAN, head: str = "", *, clean: bool = True) -> dict[str, str]:
    source, steps = (f"{source}\n{CLEARS}", f"{steps}\n{RESETS}") if clean else (source, steps)
    text = f'{head}\nsource "amazon-ebs" "a" {{\n{source}\n}}\nbuild {{\n  sources = ["amazon-ebs.a"]\n{steps}\n}}\n'
    return {"a.pkr.hcl": text}


def shell(*commands: str) -> str:
    return f'provisioner "shell" {{ inline = {json.dumps(commands)} }}\n'


def upload(source: str, more: str = "") -> str:
    return f'provisioner "file" {{\n source = "{source}"\n destination = "/tmp/up"\n{more}\n}}\n'


def legacy(**variables: object) -> dict[str, str]:
    builder = {"type": "amazon-ebs", "ssh_clear_authorized_keys": True}
    steps = [{"type": "shell", "inline": ["sudo cloud-init clean --machine-id"]}]
    return {"a.json": json.dumps({"variables": variables, "builders": [builder], "provisioners": steps})}


def terraform(text: str) -> dict[str, str]:
    return {"main.tf": HOSTS + text}


@pytest.fixture(autouse=True)
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(night, "missing_programs", lambda *_: [])
    (folder := tmp_path / "repository").mkdir()
    monkeypatch.chdir(folder)
    return folder


def init(files: dict[str, str]) -> Any:
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    return json_answer("init")


def kinds(answer: Any) -> list[str]:
    return [one["kind"] for one in answer["obstacles"]]


def paste(obstacle: Any) -> None:
    """Do what the remedies for files of settings and variables say; of alternatives, the first that is such."""
    done = False
    for remedy in obstacle["remedies"]:
        file = re.search(r"(?:create|add to|set in) (?:\w+ in )?(\S+\.(?:ini|tfvars|tf|hcl|json))", remedy["action"])
        if file and not (done and remedy["action"].startswith("or")):
            path, lines, done = Path(file[1]), remedy["lines"], True
            path.parent.mkdir(exist_ok=True)
            old = path.read_text().splitlines() if path.exists() else []
            kept = [line for line in old if not ("set in" in remedy["action"] and line.startswith(lines[0].split()[0]))]
            path.write_text("\n".join([*kept, *lines, ""]))


TWO = template()["a.pkr.hcl"].replace('"amazon-ebs.a"]', '"amazon-ebs.a", "amazon-ebs.b"]')
TWO += f'source "amazon-ebs" "b" {{\n{BIONIC}\n}}\n'
TYPES = ("string", "number", "bool", "list(string)", "map(string)")
PASTED: dict[str, tuple[dict[str, str], str, str]] = {
    "variables": (
        terraform("".join(f'variable "v{n}" {{ type = {one} }}\n' for n, one in enumerate(TYPES))),
        "terraform-variables",
        "5 variables: v0, v1, v2, v3, v4",
    ),
    "template's variables": (
        template(head='variable "a" {}\nvariable "b" { type = bool }'),
        "packer-variables",
        "a, b",
    ),
    "legacy variables": (legacy(team=None, optional=""), "packer-variables", "1 variable: team"),
    "source": (template(source=BIONIC), "source-image", "ubuntu-bionic-18.04"),
    "source by data": (
        template(
            source="source_ami = local.base",
            head=BIONIC.replace("source_ami_filter", 'data "amazon-ami" "a"')
            + "\nlocals { base = data.amazon-ami.a.id }",
        ),
        "source-image",
        "ubuntu-bionic-18.04",
    ),
    "several builds": ({"a.pkr.hcl": TWO, "pytest.ini": INI}, "packer-build", "*amazon-ebs.a, *amazon-ebs.b"),
    "no build": ({"a.pkr.hcl": TWO, "pytest.ini": INI + "nomad_template_only = c"}, "packer-build", "matches c"),
    "stock": (template(shell("true"), clean=False), "ami-suite", "authorized\n- ami-machine-id"),
    "no provisioner": (template(clean=False), "ami-suite", "ami-no-agent"),
    "only mentions": (
        template(
            shell("cat /etc/machine-id > /tmp/id", "# rm /etc/machine-id", "rm ~/.ssh/authorized_keys"), clean=False
        ),
        "ami-suite",
        "authorized\n- ami-machine-id",
    ),
    "script that never runs": (
        template(upload("up") + shell("true"), clean=False) | {"up/clean.sh": "rm /etc/machine-id"},
        "ami-suite",
        "ami-machine-id",
    ),
    "expired waiver": (
        template(shell("true"), f"{DEBIAN}\n{CLEARS}", clean=False)
        | {"pytest.ini": INI + "nomad_audit_waivers =\n  ami-machine-id until 2020-01-01: Soon."},
        "ami-suite",
        "ami-machine-id",
    ),
    "working directory": (
        {"p/a.pkr.hcl": template(upload("b.txt"))["a.pkr.hcl"], "p/b.txt": ""}
        | {"pytest.ini": "[pytest]\nnomad_template = p/a.pkr.hcl"},
        "packer-paths",
        "./b.txt",
    ),
    "egress": (template(shell("sudo apt-get install -y jq")) | {"pytest.ini": INI}, "egress", "packages"),
    "outside": (
        terraform('resource "vault_token" "a" {}\nresource "null_resource" "b" {\n provisioner "local-exec" {}\n}'),
        "outside",
        "local-exec: null_resource.b\n- vault: vault_token.a",
    ),
    "outside, in an account": (
        template('post-processor "shell-local" {}', f'{DEBIAN}\nami_users = ["1"]')
        | {"pytest.ini": INI + "nomad_target = aws"},
        "outside",
        "ami_users",
    ),
    "region": (
        terraform('provider "aws" { region = "eu-west-1" }')
        | {"pytest.ini": "[pytest]\nnomad_example = .\nnomad_region = us-east-2"},
        "region",
        "eu-west-1",
    ),
    "second region": (
        terraform(
            'variable "far" { default = "eu-west-1" }\nprovider "aws" {\n alias = "b"\n region = var.far\n}\n'
            'resource "aws_vpc" "b" { provider = aws.b }'
        ),
        "region",
        "eu-west-1",
    ),
    "source of another build": (
        template(head=BIONIC.replace("source_ami_filter", 'data "amazon-ami" "other"')),
        "source-image",
        "ubuntu-bionic-18.04",
    ),
    "lookup": (terraform('data "aws_route53_zone" "a" { name = "corp.example" }'), "lookups", "corp.example"),
    "lookup by a variable": (
        terraform('variable "zone" {}\ndata "aws_route53_zone" "a" { zone_id = var.zone }'),
        "lookups",
        "data.aws_route53_zone.a",
    ),
    "own lookup": (
        terraform('resource "aws_s3_bucket" "a" { bucket = "b-1" }\ndata "aws_s3_bucket" "a" { bucket = "b-1" }'),
        "apply-first",
        "data.aws_s3_bucket.a",
    ),
}
"""A repository, the kind of its one obstacle, and a part of its text."""

OTHERS: dict[str, tuple[dict[str, str], str, str]] = {
    "upload": (
        template(upload("${local.up}/gone"), head='locals { up = "${path.root}/up" }'),
        "packer-paths",
        "up/gone",
    ),
    "architecture": (template(source=f'{DEBIAN}\ninstance_type = "{OTHER_SIZE}"'), "architecture", "the build is for"),
    "packer": (template(head='packer { required_version = ">= 9, < 1" }'), "packer", ">= 9"),
    "damaged": ({"a.json": legacy()["a.json"] + ","}, "packer-syntax", "a.json:1"),
    "key file": (
        terraform('variable "k" { default = "a.pub" }\nresource "aws_key_pair" "a" { public_key = file(var.k) }'),
        "terraform-paths",
        "./a.pub (aws_key_pair.a)",
    ),
    "secret": (template(head='data "amazon-secretsmanager" "a" { name = "a" }'), "packer-lookups", "secretsmanager.a"),
    "terraform": (terraform('terraform { required_version = "~> 0.12.0" }'), "terraform", "~> 0.12.0"),
    "archive": (terraform('data "archive_file" "a" { source_dir = "${path.module}/b" }'), "terraform-paths", "./b ("),
    "module": (terraform('module "a" { source = "./gone" }'), "terraform-modules", "./gone"),
    "no hosts": ({"main.tf": 'resource "aws_vpc" "a" {}'}, "ami-unused", "tonight's AMI"),
    "two regions": (
        terraform(
            'provider "aws" {\n alias = "b"\n region = "eu-west-1"\n}\nresource "aws_vpc" "b" { provider = aws.b }'
        ),
        "region",
        "eu-west-1 (provider.aws.b)",
    ),
    "waiver": (template() | {"pytest.ini": INI + "nomad_audit_waivers = ami-machine: A."}, "settings", "did you mean"),
    "setting": (template() | {"pytest.ini": INI + "nomad_egress = maybe"}, "settings", "'maybe'"),
}
if OTHER_SIZE.startswith("t3"):  # only the names of Graviton types tell their architecture
    OTHERS["architecture"] = (template(source=DEBIAN.replace("12-", "12-amd64-")), *OTHERS["architecture"][1:])

CLEAN = "sudo rm -f /root/.ssh/authorized_keys \\\n  ~/.ssh/authorized_keys\n: | sudo tee /etc/machine-id\n"
SOUND = {
    "script": template('provisioner "shell" { scripts = ["${path.root}/c.sh"] }', clean=False) | {"c.sh": CLEAN},
    "uploaded script": template(upload("up") + shell("/tmp/up/a.sh"), clean=False)
    | {"up/a.sh": ". lib/c.sh", "up/lib/c.sh": CLEAN},
    "renamed script": template(upload("c.sh") + shell("sh /tmp/up"), clean=False) | {"c.sh": CLEAN},
    "computed script": template('provisioner "shell" { script = md5("c.sh") }', clean=False),
    "generated upload": template(upload("later", "generated = true")),
    "upload of another build": template(upload("gone", 'only = ["docker.a"]')),
    "template's values": template(head='variable "a" {}\nvariable "given" {}\nvariable "region" {}')
    | {"a.auto.pkrvars.hcl": "a = 1", "b.pkr.hcl": 'variable "n" { default = null }'},
    "configuration's values": terraform('variable "a" {}\nvariable "given" {}\nvariable "region" {}')
    | {"a.auto.tfvars": "a = 1"},
    "optional files": terraform(
        'locals { a = try(file("a"), "") }\n# file("b")\n'
        'resource "aws_key_pair" "a" {\n count = 0\n public_key = file("c")\n}'
    ),
    "written file": terraform(
        'resource "local_file" "a" { filename = "a" }\nlocals { a = file(local_file.a.filename) }'
    ),
    "backend": terraform('terraform {\n backend "s3" { bucket = "a" }\n}'),
    "unused provider": terraform('provider "aws" {\n alias = "b"\n region = "eu-west-1"\n}'),
    "remote module": {"main.tf": 'module "a" { source = "hashicorp/nomad/aws" }'},
    "not parsed": terraform("{{{") | {"a.pkr.hcl": template()["a.pkr.hcl"] + "{{{"},
}


@pytest.mark.parametrize(("files", "kind", "named"), PASTED.values(), ids=PASTED)
def test_the_printed_lines_remove_an_obstacle(files: dict[str, str], kind: str, named: str) -> None:
    (obstacle,) = init(files)["obstacles"]
    assert (obstacle["kind"], named in obstacle["what"]) == (kind, True), obstacle
    text = call("init").stdout.splitlines()
    assert all(line in text for remedy in obstacle["remedies"] for line in remedy["lines"])
    paste(obstacle)
    again = init({})
    assert (again["obstacles"], [note for note in again["notes"] if "Error)" in note]) == ([], [])


@pytest.mark.parametrize(("files", "kind", "named"), OTHERS.values(), ids=OTHERS)
def test_an_obstacle_is_named(files: dict[str, str], kind: str, named: str) -> None:
    (obstacle,) = init(files)["obstacles"]
    assert (obstacle["kind"], named in obstacle["what"]) == (kind, True), obstacle


@pytest.mark.parametrize("files", SOUND.values(), ids=SOUND)
def test_a_look_alike_is_no_obstacle(files: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TF_VAR_given", "1")
    monkeypatch.setenv("PKR_VAR_given", "1")
    answer = init(files)
    assert (answer["obstacles"], [note for note in answer["notes"] if "Error)" in note]) == ([], [])


def test_the_bundled_template_and_example_have_none() -> None:
    shutil.copytree(default_template(), "image")
    shutil.copytree(Example.load("nomad-consul-colocated-cluster").folder, "cluster")
    assert init({})["obstacles"] == []


def test_all_are_listed_at_once_and_again_without_writing(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(night, "missing_programs", lambda *_: [Requirement("slirp4netns", "", package="slirp4netns")])
    files = template(upload("gone"), BIONIC, 'variable "a" {}', clean=False)
    files |= terraform('variable "b" {}\nresource "vault_token" "a" {}\ndata "aws_kms_alias" "a" { name = "alias/a" }')
    first = init(files)
    expected = "packer-variables packer-paths source-image ami-suite terraform-variables lookups outside machine"
    assert kinds(first) == expected.split()
    before = {path: path.stat().st_mtime_ns for path in root.rglob("*")}
    again = init({})
    assert (again["files"], again["obstacles"]) == ([], first["obstacles"])
    assert {path: path.stat().st_mtime_ns for path in root.rglob("*")} == before


def test_a_missing_program_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(night, "missing_programs", missing_programs)
    monkeypatch.setattr(programs, "find", lambda name: None)
    (obstacle,) = init(terraform(""))["obstacles"]
    assert "- slirp4netns (egress)" in obstacle["what"]
    assert obstacle["remedies"][0]["lines"] == ["nomad-testkit doctor --fix"]


def test_a_check_that_crashes_hides_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(configuration, "missing_variables", lambda values: 1 / 0)
    answer = init(terraform('resource "vault_token" "a" {}'))
    assert kinds(answer) == ["outside"]
    assert "not checked: the configuration's variables (ZeroDivisionError)" in answer["notes"]


def test_secrets_stay_out_of_files_and_output() -> None:
    source = "git::https://ci:hunter2hunter2@git.example/m.git?sshkey=c2VjcmV0"
    answer = init(terraform(f'variable "a" {{ sensitive = true }}\nmodule "m" {{ source = "{source}" }}'))
    assert [one["lines"] for one in answer["obstacles"][0]["remedies"]] == [["export TF_VAR_a=REPLACE_ME"]]
    assert answer["notes"][-1].endswith("not checked: git::https://git.example/m.git")
