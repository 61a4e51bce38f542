"""The obstacles that `init` lists: each is found, its lines remove it, and its sound look-alikes are none."""

import json
import os
import shutil
from pathlib import Path
from typing import Any

import pytest
from support.command_line import call, json_answer
from support.pasting import paste

from nomad_testkit import programs
from nomad_testkit.amis.build import default_template
from nomad_testkit.amis.inspection.defects import MACHINE_ID, PACKER_KEY, Defect
from nomad_testkit.audit import Report
from nomad_testkit.audit.result import apply_waivers
from nomad_testkit.baseline.sources.findings import finding_result
from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.errors import Requirement
from nomad_testkit.examples.example import Example
from nomad_testkit.onboarding.obstacles import configuration, night, terraform_validation
from nomad_testkit.onboarding.obstacles.night import missing_programs
from nomad_testkit.provision.terraform.settings import with_region
from nomad_testkit.provision.terraform.validation import Validation
from nomad_testkit.redaction import HIDDEN
from nomad_testkit.results.acceptances import Accepted
from nomad_testkit.results.accepted_file import accepted_file, add_accepted
from nomad_testkit.results.result import FAILED
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import IniFiles

pytestmark = pytest.mark.ci


HOSTS = 'variable "ami" {}\nresource "aws_instance" "nomad" { ami = var.ami }\n'
DEBIAN = 'source_ami_filter {\n owners = ["136693071363"]\n filters = { name = "debian-12-*" }\n}'
DISCO = DEBIAN.replace("136693071363", "099720109477").replace("debian-12", "ubuntu/images/*/ubuntu-disco-19.04")
CLEARS = "ssh_clear_authorized_keys = true"
RESETS = 'provisioner "shell" { inline = ["sudo truncate -s 0 /etc/machine-id"] }'
INSTALLS = '\nprovisioner "shell" { inline = ["sudo dpkg -i nomad.deb"] }'
INI = "[pytest]\nnomad_template = a.pkr.hcl\n"
SET_UP = {"pytest.ini": "[pytest]\nnomad_infrastructure = .\n"}
"""With settings that it has not just written, `init` only prints the answers that it knows."""
ZONE = 'data "aws_route53_zone" "a" { name = "corp.example" }\n'
OWN_LOOKUP = 'resource "aws_s3_bucket" "a" { bucket = "b-1" }\ndata "aws_s3_bucket" "a" { bucket = "b-1" }\n'
OTHER_SIZE = "t3.small" if os.uname().machine == "aarch64" else "t4g.small"


def template(steps: str = "", source: str = DEBIAN, head: str = "", *, clean: bool = True) -> dict[str, str]:
    source, steps = (f"{source}\n{CLEARS}", f"{steps}\n{RESETS}") if clean else (source, steps)
    steps += INSTALLS if steps else ""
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


TWO = template()["a.pkr.hcl"].replace('"amazon-ebs.a"]', '"amazon-ebs.a", "amazon-ebs.b"]')
TWO += f'source "amazon-ebs" "b" {{\n{DISCO}\n}}\n'
SECRETS = 'variable "admin_password" { sensitive = true }\nvariable "db-password" {}\n'
SECRETS += 'variable "tokens" { type = list(string) }\n'
STAGES = 'locals {\n regions = { prod = "us-west-2", dev = "eu-west-1" }\n}\n'
STAGES += 'provider "aws" { region = local.regions[terraform.workspace] }\n'
CONFIGURED = {"pytest.ini": "[pytest]\nnomad_example = ."}
TYPES = ("string", "number", "bool", "list(string)", "map(string)")
PASTED: dict[str, tuple[dict[str, str], str, str]] = {
    "variables": (
        terraform("".join(f'variable "v{n}" {{ type = {one} }}\n' for n, one in enumerate(TYPES))) | CONFIGURED,
        "terraform-variables",
        "5 variables: v0, v1, v2, v3, v4",
    ),
    "template's variables": (
        template(head='variable "a" {}\nvariable "b" { type = bool }') | {"pytest.ini": INI},
        "packer-variables",
        "a, b",
    ),
    "secret variables": (terraform(SECRETS), "terraform-variables", "admin_password, db-password"),
    "template's secret": (template(head='variable "vault_token" {}'), "packer-variables", "vault_token"),
    "second var file": (
        terraform('variable "a" {}')
        | {"b.tfvars": "", "pytest.ini": "[pytest]\nnomad_var_file = b.tfvars\nnomad_example = ."},
        "terraform-variables",
        ": a",
    ),
    "empty key": (
        terraform('variable "a" {}') | {"pytest.ini": "[pytest]\nnomad_var_file =\nnomad_example = ."},
        "terraform-variables",
        ": a",
    ),
    "more legacy variables": (
        legacy(a=None, password=None)
        | {"nightly.pkrvars.json": '{"a": "1"}'}
        | {"pytest.ini": "[pytest]\nnomad_template_var_file = nightly.pkrvars.json\nnomad_template = a.json"},
        "packer-variables",
        "1 variable: password",
    ),
    "unclear workspace": (terraform(STAGES.replace("dev", "blue")), "workspace", "workspaces blue, prod,"),
    "unknown workspace": (
        terraform(STAGES) | {"pytest.ini": "[pytest]\nnomad_workspace = qa\nnomad_example = ."},
        "workspace",
        'terraform.workspace is "qa"',
    ),
    "legacy variables": (
        legacy(team=None, optional="") | {"pytest.ini": "[pytest]\nnomad_template = a.json"},
        "packer-variables",
        "1 variable: team",
    ),
    "source": (template(source=DISCO) | {"pytest.ini": INI}, "source-image", "ubuntu-disco-19.04"),
    "source by data": (
        template(
            source="source_ami = local.base",
            head=DISCO.replace("source_ami_filter", 'data "amazon-ami" "a"')
            + "\nlocals { base = data.amazon-ami.a.id }",
        )
        | {"pytest.ini": INI},
        "source-image",
        "ubuntu-disco-19.04",
    ),
    "several builds": ({"a.pkr.hcl": TWO, "pytest.ini": INI}, "packer-build", "*amazon-ebs.a, *amazon-ebs.b"),
    "no build": ({"a.pkr.hcl": TWO, "pytest.ini": INI + "nomad_template_only = c"}, "packer-build", "matches c"),
    "stock": (template(shell("true"), clean=False) | {"pytest.ini": INI}, "ami-suite", "authorized\n- ami-machine-id"),
    "no provisioner": (template(clean=False), "ami-suite", "ami-no-agent"),
    "only mentions": (
        template(
            shell("cat /etc/machine-id > /tmp/id", "# rm /etc/machine-id", "rm ~/.ssh/authorized_keys"), clean=False
        )
        | {"pytest.ini": INI},
        "ami-suite",
        "authorized\n- ami-machine-id",
    ),
    "script that never runs": (
        template(upload("up") + shell("true"), clean=False) | {"up/clean.sh": "rm /etc/machine-id", "pytest.ini": INI},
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
        template(head=DISCO.replace("source_ami_filter", 'data "amazon-ami" "other"')) | {"pytest.ini": INI},
        "source-image",
        "ubuntu-disco-19.04",
    ),
    "lookup": (SET_UP | terraform(ZONE), "lookups", "corp.example"),
    "lookup by a variable": (
        SET_UP | terraform('variable "disks" { default = "alias/a" }\ndata "aws_kms_key" "a" { key_id = var.disks }'),
        "lookups",
        "data.aws_kms_key.a",
    ),
    "own lookup": (
        SET_UP | terraform(OWN_LOOKUP),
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
    "secret": (template(head='data "amazon-secretsmanager" "a" { name = "a" }'), "packer-lookups", "secretsmanager.a"),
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
    "filled in by the build": template(
        source=f"{DEBIAN}\nsubnet_id = var.a\nvpc_id = var.b\nsecurity_group_id = var.c",
        head='variable "a" {}\nvariable "b" {}\nvariable "c" {}',
    ),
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
def test_the_printed_lines_remove_an_obstacle(
    files: dict[str, str], kind: str, named: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    (obstacle,) = init(files)["obstacles"]
    assert (obstacle["kind"], named in obstacle["what"]) == (kind, True), obstacle
    text = call("init").stdout.splitlines()
    assert all(line in text for remedy in obstacle["remedies"] for line in remedy["lines"])
    assert HIDDEN not in str(obstacle["remedies"])
    paste(obstacle, monkeypatch)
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
    files = template(upload("gone"), DISCO, 'variable "a_token" {}', clean=False)
    files |= terraform(
        'variable "b_token" {}\nresource "vault_token" "a" {}\ndata "aws_kms_alias" "a" { name = "alias/a" }'
    )
    first = init(files)
    expected = "packer-variables packer-paths ami-suite terraform-variables outside machine"
    assert kinds(first) == expected.split()
    before = {path: path.stat().st_mtime_ns for path in root.rglob("*")}
    again = init({})
    assert (again["files"], again["obstacles"]) == ([], first["obstacles"])
    assert {path: path.stat().st_mtime_ns for path in root.rglob("*")} == before


@pytest.mark.parametrize(
    ("source", "steps", "left"),
    [(DEBIAN, "", [PACKER_KEY, MACHINE_ID]), (DEBIAN, RESETS, [PACKER_KEY]), (CLEARS, RESETS, [])],
    ids=["stock", "half sealed", "sealed"],
)
def test_what_a_template_leaves_is_an_obstacle_until_it_is_accepted(source: str, steps: str, left: list[str]) -> None:
    answer = init(template(shell("true") + steps, source, 'variable "name" {}', clean=False))
    assert "nomad_audit_waivers" not in Path("pytest.ini").read_text()
    assert [rule for rule in (PACKER_KEY, MACHINE_ID) if rule in str(answer["obstacles"])] == left
    report = Report(tuple(Defect(rule, "").finding() for rule in left))
    found = [finding_result(one, FAILED) for one in apply_waivers(report, (), {}).entries()]
    add_accepted(accepted_file(Path.cwd()), [Accepted(one.id, ("a",), "Known.", None, one.subject) for one in found])
    assert init({})["obstacles"] == []


def test_it_asks_about_hosts_without_a_clear_role() -> None:
    names = ("server", "client", "bastion", "api")
    answer = init({"main.tf": "".join(f'resource "aws_instance" "{name}" {{ ami = "ami-1" }}\n' for name in names)})
    assert "are the hosts of aws_instance.api part of the cluster?" in str(answer["notes"])


def test_a_first_night_does_not_depend_on_kvm() -> None:
    init(template())
    assert IniFiles.find(Path.cwd()).settings({}, {}).forbids_boot


def test_obstacles_come_before_notes() -> None:
    init(terraform(SECRETS))
    text = call("init").stdout
    assert text.index("obstacle to the night:") < text.index("\nnote: ")


def of_size(size: str) -> dict[str, str]:
    return {"main.tf": 'variable "size" {}\n' + HOSTS.replace("{ ami = var.ami }", f"{{\nami = var.ami\n{size}\n}}")}


ANY_SIZE = of_size("instance_type = var.size")


@pytest.mark.parametrize(("machine", "ci"), [("x86_64", "github"), ("aarch64", "gitlab")])
@pytest.mark.parametrize(
    ("files", "is_arm"),
    [
        (template(source=f'{DEBIAN}\ninstance_type = "t3.small"') | ANY_SIZE, False),
        (template(source=f'{DEBIAN}\ninstance_type = "c7gn.large"') | ANY_SIZE, True),
        (template(source=DEBIAN.replace("12-*", "12-arm64-*")) | ANY_SIZE, True),
        (of_size('instance_type = "g5g.xlarge"'), True),
        (of_size('instance_type = "g4dn.xlarge"'), False),
    ],
)
def test_the_amis_architecture_chooses_the_runner(
    files: dict[str, str], is_arm: bool, ci: str, machine: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    uname = os.uname_result([*os.uname()[:4], machine])
    monkeypatch.setattr(os, "uname", lambda: uname)
    for name, text in files.items():
        Path(name).write_text(text)
    answer = json_answer("init", "--ci", ci)
    workflows = [Path(name).read_text() for name in answer["files"] if name.endswith(".yml")]
    runner = "ubuntu-24.04-arm" if ci == "github" else "saas-linux-small-arm64"
    assert [runner in text for text in workflows] == [is_arm, is_arm]
    assert ("have this machine's" in str(answer["obstacles"] + answer["notes"])) == (is_arm != (machine == "aarch64"))
    if "a.pkr.hcl" in files:
        assert ("t4g.small" if is_arm else "t3.small") in Path("nightly.tfvars").read_text()


@pytest.mark.parametrize(("name", "warns"), [("debian-12-*", True), (f"debian-12-{machine_architecture()}-*", False)])
def test_a_lookup_that_finds_both_architectures_gets_a_note(name: str, warns: bool) -> None:
    answer = init(template(source=DEBIAN.replace("debian-12-*", name)))
    assert ("of either architecture" in str(answer["notes"])) == warns


@pytest.mark.parametrize(("type_", "owners"), [("string", "[var.account]"), ("list(string)", "var.account")])
def test_the_owner_of_the_teams_ami_is_the_embedded_account(type_: str, owners: str) -> None:
    lookup = f'data "aws_ami" "ours" {{\nowners = {owners}\nname_regex = "^nomad"\n}}\n'
    hosts = 'resource "aws_instance" "nomad" { ami = data.aws_ami.ours.id }\n'
    answer = init({"main.tf": f'variable "account" {{ type = {type_} }}\n{lookup}{hosts}'})
    assert (answer["obstacles"], "123456789012" in Path("nightly.tfvars").read_text()) == ([], True)


def test_our_own_example_is_not_masked_and_a_placeholder_is_listed(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = HOSTS.replace("{ ami = var.ami }", '{\nami = var.ami\nuser_data = file("boot.sh")\n}')
    job = 'variable "url" {}\njob "a" {\ngroup "a" {\ntask "a" {\ndriver = "exec"\n}\n}\n}\n'
    ini = {"pytest.ini": SET_UP["pytest.ini"] + "nomad_jobs =\n    ./a.nomad.hcl\n"}
    obstacles = init({"main.tf": hosts, "boot.sh": "nomad agent -acl-enabled", "a.nomad.hcl": job, **ini})["obstacles"]
    assert "such as nomad_token=output:NAME" in str(obstacles)
    for one in obstacles:
        paste(one, monkeypatch)
    text = call("init").stdout
    assert ("REPLACE_ME is still in ./nightly-jobs.vars.hcl" in text, "found no obstacle" in text) == (True, False)


READS_KEY = 'job "a" {\ngroup "a" {\ntask "a" {\ntemplate {\ndata = "{{ key \\"shop/currency\\" }}"\n}\n}\n}\n}\n'
BOOTS = HOSTS.replace("{ ami = var.ami }", '{\nami = var.ami\nuser_data = file("boot.sh")\n}')


def test_a_first_init_applies_the_answers_that_it_knows() -> None:
    answer = init({"main.tf": BOOTS + ZONE + OWN_LOOKUP, "boot.sh": "nomad agent -acl-enabled", "a.nomad": READS_KEY})
    settings = IniFiles.find(Path.cwd()).settings({}, {})
    assert (answer["obstacles"], settings.bootstrap_acls, settings.job_placeholders) == ([], True, True)
    assert (settings.setup, settings.apply_first) == (Path.cwd() / "nightly-setup", ("aws_s3_bucket.a",))
    assert "nightly-setup/main.tf" in answer["files"]
    assert sum(note.startswith("wrote the setting nomad_") for note in answer["notes"]) == 4


@pytest.mark.parametrize(("valid", "kept"), [("~> 5.0 ~> 4.0", "~> 5.0"), ("~> 4.0", "~> 4.0"), ("", None)])
def test_an_older_provider_is_kept_only_if_it_validates(
    valid: str, kept: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    def validate(example: Example, settings: Settings, *_: object) -> Validation:
        is_valid = settings.provider_version.get("aws", "none") in valid
        return Validation() if is_valid else Validation(errors=("Error: Invalid data source",), hint="another version")

    monkeypatch.setattr(configuration, "tool_for", lambda *_: "tofu")
    monkeypatch.setattr(terraform_validation, "validate", validate)
    assert kinds(init(terraform(""))) == ([] if kept else ["terraform-syntax"])
    assert IniFiles.find(Path.cwd()).settings({}, {}).provider_version.get("aws") == kept


def test_no_answer_changes_a_file_of_the_team() -> None:
    answer = init({"main.tf": HOSTS + ZONE, "nightly-setup/main.tf": "# ours"})
    assert (kinds(answer), Path("nightly-setup/main.tf").read_text()) == (["lookups"], "# ours")


@pytest.mark.parametrize(
    ("command", "is_written"),
    [
        ("consul kv put shop/currency EUR", True),
        ("curl -X PUT -d EUR localhost:8500/v1/kv/shop/currency", True),
        ("consul kv put shop/currency-symbol E", False),
        ("consul kv put workshop/currency EUR", False),
    ],
)
def test_a_key_that_user_data_writes_needs_no_placeholder(command: str, is_written: bool) -> None:
    answer = init({"main.tf": BOOTS, "boot.sh": command, "a.nomad": READS_KEY})
    assert (answer["obstacles"], "placeholders" in Path("pytest.ini").read_text()) == ([], not is_written)


@pytest.mark.parametrize(
    ("files", "last_line"),
    [
        (terraform('resource "vault_token" "a" {}'), "next: remove the obstacles above"),
        ({**terraform(""), "a.nomad": 'variable "url" {}\njob "a" {\ngroup "a" {}\n}'}, "next: nomad-testkit nightly"),
    ],
)
def test_only_an_obstacle_to_the_night_changes_the_last_line(files: dict[str, str], last_line: str) -> None:
    assert init(files)["obstacles"]
    assert call("init").stdout.splitlines()[-1].startswith(last_line)


@pytest.mark.parametrize(
    ("more", "expected"),
    [("", ["no-agent"]), ('user_data = "#!/bin/sh"', []), ('provisioner "remote-exec" {}', ["outside"])],
)
def test_hosts_on_which_nothing_runs_have_no_agent(more: str, expected: list[str]) -> None:
    name = "debian-12-*"
    lookup = (
        f'data "aws_ami" "a" {{\nowners = ["136693071363"]\nfilter {{\nname = "name"\nvalues = ["{name}"]\n}}\n}}\n'
    )
    hosts = f'resource "aws_instance" "nomad" {{\nami = data.aws_ami.a.id\n{more}\n}}'
    assert kinds(init({"main.tf": lookup + hosts})) == expected


def test_a_missing_program_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(night, "missing_programs", missing_programs)
    monkeypatch.setattr(programs, "find", lambda name: None)
    (obstacle,) = init(terraform(""))["obstacles"]
    assert "- slirp4netns (egress)" in obstacle["what"]
    assert obstacle["remedies"][0]["lines"] == ["nomad-testkit doctor --fix"]


def test_a_check_that_crashes_hides_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(configuration, "of_configuration", lambda *_: 1 / 0)
    answer = init(terraform('resource "vault_token" "a" {}'))
    assert kinds(answer) == ["outside"]
    assert "not checked: the configuration's variables (ZeroDivisionError)" in answer["notes"]


def test_secrets_stay_out_of_files_and_output() -> None:
    source = "git::https://ci:hunter2hunter2@git.example/m.git?sshkey=c2VjcmV0"
    answer = init(terraform(f'variable "a" {{ sensitive = true }}\nmodule "m" {{ source = "{source}" }}'))
    assert [one["lines"] for one in answer["obstacles"][0]["remedies"]] == [["export TF_VAR_a=REPLACE_ME"]]
    assert answer["notes"][-1].endswith("not searched for obstacles: git::https://git.example/m.git")


@pytest.mark.parametrize("shell", ["sh", "bash"])
def test_the_lines_of_all_obstacles_work_together(shell: str, monkeypatch: pytest.MonkeyPatch) -> None:
    ini = "[pytest]\nnomad_builds =\n  server a.pkr.hcl\n  client b.pkr.hcl\nnomad_example = .\n"
    files = template("", DISCO, 'variable "a" {}\nvariable "api_token" {}', clean=False)
    files["b.pkr.hcl"] = template("", DISCO.replace("18.04", "18"), 'variable "b" {}')["a.pkr.hcl"]
    files["main.tf"] = SECRETS + STAGES + 'variable "server_ami" {}\nvariable "client_ami" {}\n'
    for role in ("server", "client"):
        files["main.tf"] += f'resource "aws_instance" "{role}" {{ ami = var.{role}_ami }}\n'
    answer = init(files | {"pytest.ini": ini})
    assert {*kinds(answer)} == {"packer-variables", "source-image", "ami-suite", "workspace", "terraform-variables"}
    for obstacle in answer["obstacles"]:
        paste(obstacle, monkeypatch, shell)
    again = init({})
    assert again["obstacles"] == []
    assert "these variables of this directory are still REPLACE_ME: admin_password, db-password" in again["notes"]


def test_a_build_in_an_account_needs_its_subnet() -> None:
    files = template(source=f"{DEBIAN}\nsubnet_id = var.a", head='variable "a" {}')
    assert kinds(init(files | {"pytest.ini": INI + "nomad_target = aws"})) == ["packer-variables"]


def test_a_value_has_the_required_attributes() -> None:
    type_ = "object({\n a = string\n b = optional(number)\n c = tuple([bool, number])\n d = map(any)\n})"
    (obstacle,) = init(terraform(f'variable "v" {{\n type = {type_}\n}}') | CONFIGURED)["obstacles"]
    assert obstacle["remedies"][0]["lines"] == ['v = {"a": "nightly", "c": [false, 1], "d": {}}']


def test_without_the_programs_it_says_what_was_not_validated() -> None:
    answer = init(template() | terraform(""))
    assert (answer["obstacles"], answer["validated"]) == ([], [])
    text = call("init").stdout
    assert "not validated: ./a.pkr.hcl: this machine has no Packer" in text
    assert "not validated: this directory: this machine has no OpenTofu or Terraform" in text
    assert "found no obstacle" not in text


WORKSPACES = {
    "index": (STAGES, "dev"),
    "through a local": ("locals {\n env = terraform.workspace\n a = { prod = 1, qa = 2 }[local.env]\n}", "qa"),
    "lookup": (
        'variable "n" { default = { prod = 5, test = 1 } }\nlocals { a = lookup(var.n, terraform.workspace) }',
        "test",
    ),
    "computed values": (
        "locals {\n a = { staging = aws_instance.nomad.id, dev = 1 }\n b = local.a[terraform.workspace]\n}",
        "dev",
    ),
    "all maps": (STAGES + "locals { a = { dev = 1, qa = 1 }[terraform.workspace] }", "dev"),
    "file": ('locals { a = yamldecode(file("${path.module}/env/${terraform.workspace}.yml")) }', "uat"),
    "comparison": ('locals { a = terraform.workspace == "dev" ? 1 : 5 }', "dev"),
    "only production": ('locals { a = terraform.workspace == "prod" ? 5 : 1 }', None),
    "default too": ("locals { a = { default = 1, dev = 2 }[terraform.workspace] }", None),
    "only in names": ('locals { a = "nomad-${terraform.workspace}" }', None),
    "other map": ('locals {\n a = { dev = 1 }["dev"]\n b = terraform.workspace\n}', None),
}


@pytest.mark.parametrize(("text", "name"), WORKSPACES.values(), ids=WORKSPACES)
def test_the_small_workspace_is_written(text: str, name: str | None) -> None:
    answer = init(terraform(text) | {"env/prod.yml": "", "env/uat.yml": ""})
    assert (answer["obstacles"], [note for note in answer["notes"] if "Error)" in note]) == ([], [])
    assert IniFiles.find(Path.cwd()).settings({}, {}).workspace == name


@pytest.mark.parametrize(("name", "region"), [("dev", "eu-west-1"), ("prod", "us-west-2")])
def test_the_region_is_that_of_the_workspace(root: Path, name: str, region: str) -> None:
    Path("main.tf").write_text(HOSTS + STAGES)
    assert with_region(Settings(example=str(root), workspace=name)).region == region
