"""The values that `init` writes for required variables, what it asks for, and what it lists for jobs."""

import json
import os
import shutil
from ipaddress import IPv4Address, IPv4Network
from itertools import combinations
from pathlib import Path

import pytest
from support.cases.configurations import write
from support.command_line import json_answer
from support.pasting import paste

from nomad_testkit.ec2.vpc.network import VPC, CloudAddresses
from nomad_testkit.files.git import git
from nomad_testkit.hcl.var_files import in_file
from nomad_testkit.onboarding.obstacles import night
from nomad_testkit.provision.terraform.variables.tfvars import in_environment
from nomad_testkit.settings import Settings

pytestmark = pytest.mark.ci


HOSTS = 'variable "ami" {}\nresource "aws_instance" "nomad" { ami = var.ami }\n'
INI = "[pytest]\nnomad_infrastructure = .\n"
SMALL = "t4g.small" if os.uname().machine == "aarch64" else "t3.small"


@pytest.fixture(autouse=True)
def root(tmp_path, monkeypatch):
    monkeypatch.setattr(night, "missing_programs", lambda *_: [])
    (folder := tmp_path / "repository").mkdir()
    monkeypatch.chdir(folder)
    return folder


def init(files):
    write(Path(), **files)
    answer = json_answer("init")
    assert [note for note in answer["notes"] if "Error)" in note] == []
    return answer


def written(name="nightly.tfvars"):
    return {one.name: one.value for one in in_file(Path(name), ())}


def block(header, *lines):
    return f"{header} {{\n" + "".join(f"  {line}\n" for line in lines) + "}\n"


def resource(type_, *lines, name="a"):
    return block(f'resource "aws_{type_}" "{name}"', *lines)


def variable(*lines, condition=""):
    checks = [block("validation", f"condition = {condition}", 'error_message = "No."')] if condition else []
    return block('variable "v"', *lines, *checks)


def test_the_values_of_a_whole_configuration_fit_each_other():
    shutil.copytree(Path(__file__).parents[2] / "hosts/terraform/required", ".", dirs_exist_ok=True)
    assert init({})["obstacles"] == []
    values = written()
    vpc, subnets = IPv4Network(values["d"]), list(map(IPv4Network, values["c"]))
    assert len(subnets) == len(set(values["p"])) == 3
    assert all(one.subnet_of(vpc) for one in subnets)
    assert not any(one.overlaps(other) for one, other in combinations(subnets, 2))
    for allowed in (values["b"], values["g"][0]["who"]):
        assert any(vpc.subnet_of(IPv4Network(one)) for one in allowed)
    assert (values["n"], values["o"], values["f"]) == (3, 3, {"kind": SMALL, "disk": 20, "hosts": 1})
    assert values["q"] == "nightly.example.com"
    assert (values["h"], values["m"], values["r"], values["k"]) == ("staging", "small", "cc-1111", {})


def test_allowed_blocks_admit_the_hosts_and_this_machine_but_not_the_internet():
    init({"main": HOSTS + variable() + resource("security_group", block("ingress", "cidr_blocks = var.v"))})
    blocks = list(map(IPv4Network, written()["v"]))
    for address in (VPC[5], *(IPv4Address(CloudAddresses(index).machine_address) for index in (0, 31))):
        assert any(address in one for one in blocks)
    assert all(one.is_private for one in blocks)


TAG = resource("eip", "tags = { A = var.v }")
SCRIPT = resource("launch_template", 'user_data = templatefile("a.sh", { x = var.v })')
SERVERS = resource("instance", "count = 3", name="servers")
CHOSEN = {
    "unused": (variable(), "nightly"),
    "tag": (variable() + TAG, "nightly"),
    "all tags": (variable() + resource("eip", "tags = var.v"), {}),
    "below a default": (variable() + resource("autoscaling_group", "min_size = 2", "max_size = var.v"), 2),
    "above a default": (variable() + resource("autoscaling_group", "min_size = var.v", "max_size = 0"), 0),
    "computed size": (variable() + resource("instance", "count = var.v * 2"), 1),
    "subnet of a default": (
        variable() + resource("vpc", 'cidr_block = "10.9.0.0/16"') + resource("subnet", "cidr_block = var.v"),
        "10.9.0.0/24",
    ),
    "VPC around a default": (
        variable() + resource("vpc", "cidr_block = var.v") + resource("subnet", 'cidr_block = "10.7.3.0/24"'),
        "10.7.0.0/16",
    ),
    "subnet of the default VPC": (variable() + resource("subnet", "cidr_block = var.v"), "172.31.128.0/24"),
    "function": (variable() + "locals { a = cidrsubnet(var.v, 8, 1) }", "10.0.0.0/16"),
    "part of a block": (variable() + resource("vpc", 'cidr_block = "${var.v}.0.0/16"'), "10.0"),
    "zone's letter": (variable() + resource("subnet", 'availability_zone = "us-east-1${var.v}"'), "a"),
    "each item": (
        variable("type = map(object({ x = string }))")
        + resource("instance", "for_each = var.v", "instance_type = each.value.x"),
        {"nightly": {"x": SMALL}},
    ),
    "map by a key": (
        variable("type = map(string)") + resource("instance", 'instance_type = var.v["web"]'),
        {"web": SMALL},
    ),
    "optional items": (
        variable("type = list(string)") + resource("autoscaling_group", "target_group_arns = var.v"),
        [],
    ),
    "zones as keys": (
        variable() + resource("subnet", "for_each = var.v", "availability_zone = each.key", "cidr_block = each.value"),
        {f"us-east-1{letter}": f"172.31.{128 + number}.0/24" for number, letter in enumerate("abc")},
    ),
    "keys of a set": (
        variable("type = set(string)") + resource("subnet", "for_each = var.v", "availability_zone = each.key"),
        ["us-east-1a", "us-east-1b", "us-east-1c"],
    ),
    "egress": (variable() + resource("security_group", block("egress", "cidr_blocks = var.v")), ["0.0.0.0/0"]),
    "formatted address": (
        variable() + resource("security_group_rule", 'cidr_blocks = [format("%s/32", var.v)]'),
        "169.254.253.1",
    ),
    "open ports": (
        variable()
        + resource("security_group_rule", "for_each = toset(var.v)", "from_port = each.key", "to_port = each.key"),
        ["4646", "4647", "4648", "22", "8300", "8301", "8500"],
    ),
    "required tag": (
        variable("type = map(string)", condition='contains(keys(var.v), "Owner")') + resource("eip", "tags = var.v"),
        {"Owner": "nightly"},
    ),
    "compared": (variable() + resource("eip", "count = var.v > 2 ? 1 : 0"), 1),
    "zone id": (variable() + block('data "aws_route53_zone" "a"', "zone_id = var.v"), "Z0NIGHTLY"),
    "switch in a template": (variable() + SCRIPT.replace("x =", "y ="), False),
    "switch": (variable() + resource("eip", "count = var.v ? 1 : 0"), False),
    "switch of the clients": (
        variable("type = bool") + resource("instance", "count = var.v ? 1 : 0", name="client"),
        True,
    ),
    "servers in a template": (variable() + SCRIPT + SERVERS, 3),
    "version in a script": (
        variable() + resource("instance", "user_data = <<E\nNOMAD_VERSION=${var.v}\nE"),
        Settings().nomad_version,
    ),
    "downloaded module": (variable() + block('module "a"', 'source = "a/b/aws"', "instance_type = var.v"), SMALL),
    "length": (variable(condition="length(var.v) <= 4") + TAG, "dev"),
    "choice in a pattern": (variable(condition='can(regex("^(prod|qa)$", var.v))') + TAG, "qa"),
    "family": (
        variable(condition='startswith(var.v, "m6i.")') + resource("instance", "instance_type = var.v"),
        "m6i.small",
    ),
    "range": (variable("type = number", condition="var.v > 40 && var.v < 50"), 41),
    "listed for any argument": (
        variable(condition='contains(["ECDSA", "RSA"], var.v)') + resource("other", "algorithm = var.v"),
        "ECDSA",
    ),
}


@pytest.mark.parametrize(("text", "value"), CHOSEN.values(), ids=CHOSEN)
def test_a_value_is_chosen_by_where_it_goes(text, value):
    answer = init({"main": HOSTS + text, "a.sh": "bootstrap_expect = ${x} %{ if y }%{ endif }"})
    assert (written(), answer["obstacles"]) == ({"v": value}, [])


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        (variable() + SCRIPT, ['v = "REPLACE_ME"']),
        (variable(condition='can(regex("^https://", var.v))') + SCRIPT, []),
        (variable() + resource("instance", "placement_group = var.v"), []),
        (variable() + resource("key_pair", "public_key = file(var.v)"), []),
        (variable("sensitive = true") + TAG, ["export TF_VAR_v=REPLACE_ME"]),
    ],
    ids=["script", "validated", "unknown argument", "file", "secret"],
)
def test_it_asks_for_the_rest_and_has_no_line_that_would_fail(text, lines):
    (obstacle,) = init({"main": HOSTS + text, "a.sh": "curl ${x}"})["obstacles"]
    assert (list(obstacle["remedies"][0]["lines"]), Path("nightly.tfvars").exists()) == (lines, False)


def test_a_gossip_key_is_made_up_in_the_shell(monkeypatch):
    (obstacle,) = init({"main": HOSTS + 'variable "gossip_key" {}'})["obstacles"]
    paste(obstacle, monkeypatch)
    assert len(in_environment(os.environ)["gossip_key"]) == 44


def test_no_file_of_the_user_changes_and_ci_gets_the_new_one():
    git(Path(), "init", "-q")
    own = {"nightly-values.hcl": "# mine", ".gitignore": "*.tfvars\n"}
    for name, text in own.items():
        Path(name).write_text(text)
    assert init({"main": HOSTS + variable()})["obstacles"] == []
    assert {name: Path(name).read_text() for name in own} == own
    assert written("nightly-values-2.hcl") == {"v": "nightly"}


def test_existing_settings_get_lines_to_paste(monkeypatch):
    (obstacle,) = init({"main": HOSTS + variable() + resource("eip", "count = var.v"), "pytest.ini": INI})["obstacles"]
    assert Path("pytest.ini").read_text() == INI
    paste(obstacle, monkeypatch)
    assert (written(), init({})["obstacles"]) == ({"v": 1}, [])


def test_in_an_account_it_opens_no_port():
    main = HOSTS + variable() + resource("security_group_rule", "cidr_blocks = var.v")
    (obstacle,) = init({"main": main, "pytest.ini": INI + "nomad_target = aws"})["obstacles"]
    assert "it goes into aws_security_group_rule.a.cidr_blocks" in obstacle["remedies"][0]["action"]


def test_a_lower_root_gets_its_own_file():
    state = block(
        'data "terraform_remote_state" "net"', 'backend = "local"', 'config = { path = "../net/terraform.tfstate" }'
    )
    network = variable() + resource("vpc", "cidr_block = var.v") + 'output "id" { value = aws_vpc.a.id }'
    reader = HOSTS + state + "locals { a = data.terraform_remote_state.net.outputs.id }"
    answer = init({"app/main.tf": reader, "net/main.tf": network})
    assert (written("net/nightly.tfvars"), answer["obstacles"]) == ({"v": "10.0.0.0/16"}, [])


@pytest.mark.parametrize("syntax", ["hcl", "json"])
def test_a_template_gets_values_too(syntax):
    source = block('source "amazon-ebs" "a"', "instance_type = var.v") + 'build { sources = ["amazon-ebs.a"] }\n'
    legacy = {"variables": {"v": None}, "builders": [{"type": "amazon-ebs", "instance_type": "{{user `v`}}"}]}
    answer = init({"a.pkr.hcl": variable() + source} if syntax == "hcl" else {"a.json": json.dumps(legacy)})
    assert written(f"nightly.pkrvars.{syntax}") == {"v": SMALL}
    assert "packer-variables" not in [one["kind"] for one in answer["obstacles"]]


def test_a_size_that_cannot_be_given_hides_nothing_and_makes_no_false_note():
    lookup = block('data "aws_ami" "a"', 'owners = ["111122223333"]', 'name_regex = "corp-base"')
    main = lookup + variable() + resource("instance", 'ami = "ami-0123456789abcdef0"', name="server")
    ini = INI + "nomad_servers = 3\nnomad_sources =\n  ami-0123456789abcdef0 = debian-12\n"
    answer = init({"main": main, "pytest.ini": ini})
    assert [one["kind"] for one in answer["obstacles"]] == ["size", "terraform-variables"]
    assert "matches no AMI" not in str(answer["notes"])


@pytest.mark.parametrize(("expected", "is_listed"), [(3, True), (1, False)])
def test_a_number_of_servers_in_the_ami_cannot_follow(expected, is_listed):
    upload = block('provisioner "file"', 'source = "nomad.hcl"', 'destination = "/etc/nomad.d/"')
    template = block('source "amazon-ebs" "a"') + block("build", 'sources = ["amazon-ebs.a"]', upload)
    ini = INI + "nomad_template = a.pkr.hcl\nnomad_servers = 1\n"
    files = {"a.pkr.hcl": template, "nomad.hcl": block("server", f"bootstrap_expect = {expected}"), "pytest.ini": ini}
    assert ("wait for 3 (./nomad.hcl:2)" in str(init(files | {"main": HOSTS})["obstacles"])) == is_listed


def job(head="", data=""):
    template = block("template", f"data = <<E\n{data}\nE") if data else ""
    return {"jobs/web.nomad.hcl": head + block('job "web"', block('group "a"', block('task "a"', template)))}


ACLS = {"main": HOSTS + 'locals { a = file("server.hcl") }', "server.hcl": "acl {\n  enabled = true\n}\n"}
READS = '{{ with nomadVar "nomad/jobs/web" }}{{ .user }}{{ end }}'
NEEDS = {
    "variables": (job(variable() + 'variable "api_token" {}\n'), "job-variables", "web.nomad.hcl: v, api_token"),
    # A first `init` would apply these two itself.
    "data": (
        job(data=READS) | {"pytest.ini": INI + "nomad_jobs = ./jobs\n"},
        "job-data",
        "the variable nomad/jobs/web (./jobs/web.nomad.hcl)",
    ),
    "ACLs": (ACLS | {"pytest.ini": INI}, "acls", "./server.hcl enables Nomad's ACLs"),
}
MET = {
    "default": job(variable("default = 1")),
    "specification": job(data=READS) | {"jobs/web.nv.hcl": 'path = "nomad/jobs/web"\nitems {\n user = "a"\n}'},
    "optional key": job(data='{{ keyOrDefault "a" "b" }}'),
    "bootstrapped": ACLS | {"server.hcl": ACLS["server.hcl"] + "nomad acl bootstrap > /root/token"},
    "Consul's ACLs": ACLS | {"server.hcl": 'acl {\n enabled = true\n %{ if a }default_policy = "allow"%{ endif }\n}'},
    "commented out": ACLS | {"server.hcl": "# acl { enabled = true }"},
}


@pytest.mark.parametrize(("files", "kind", "named"), NEEDS.values(), ids=NEEDS)
def test_what_jobs_need_is_listed_with_lines_that_provide_it(files, kind, named, monkeypatch):
    (obstacle,) = init({"main": HOSTS} | files)["obstacles"]
    assert (obstacle["kind"], named in obstacle["what"]) == (kind, True), obstacle
    paste(obstacle, monkeypatch)
    assert init({})["obstacles"] == []


@pytest.mark.parametrize("files", MET.values(), ids=MET)
def test_what_jobs_have_is_not_listed(files):
    assert init({"main": HOSTS} | files)["obstacles"] == []
