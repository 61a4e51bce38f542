"""What `init` reports with a real OpenTofu and a real Packer, and that its lines work in a real shell."""

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
from support.cases.configurations import write
from support.command_line import call, json_answer
from support.commits import commit_all
from support.labs.own_packer import get_packer
from support.pasting import paste

from nomad_testkit.onboarding.obstacles import night

CLUSTER = "[pytest]\nnomad_example = .\n"
IMAGE = "[pytest]\nnomad_template = a.pkr.hcl\n"
TEMPLATE = """
variable "subnet" { type = string }
source "amazon-ebs" "a" {
  region        = "us-east-1"
  instance_type = "t3.micro"
  ssh_username  = "admin"
  ami_name      = "nomad"
  subnet_id     = var.subnet
  source_ami    = "ami-0123456789abcdef0"
  # SOURCE
}
build {
  sources = ["amazon-ebs.a"]
  # BUILD
}
"""


@pytest.fixture(autouse=True)
def root(tofu: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    get_packer()
    monkeypatch.setattr(night, "missing_programs", lambda *_: [])
    monkeypatch.setenv("NOMAD_TESTKIT_TERRAFORM", str(tofu))
    monkeypatch.chdir(write(tmp_path / "repository", **{"aws/main.tf": 'resource "aws_instance" "nomad" {}'}))
    return tmp_path / "repository"


def init(ini: str, files: dict[str, str]) -> Any:
    write(Path(), **{"pytest.ini": ini, "requirements.txt": "nomad-testkit"}, **files)
    before = sorted(Path().rglob("*"))
    answer = json_answer("init")
    assert sorted(Path().rglob("*")) == before
    return answer


def of_kind(answer: Any, kind: str) -> list[str]:
    return [one["what"] for one in answer["obstacles"] if one["kind"] == kind]


@pytest.mark.parametrize(
    ("files", "kind", "named"),
    [
        ({"main": 'output "a" {\n value = var.gone\n}'}, "terraform-syntax", "on main.tf line 2"),
        ({"main.tf.json": "{,"}, "terraform-syntax", "on main.tf.json line 1"),
        ({"main": 'module "a" { source = "./gone" }'}, "terraform-modules", "gone"),
    ],
    ids=["reference", "JSON", "module"],
)
def test_terraforms_errors_are_obstacles(files: dict[str, str], kind: str, named: str) -> None:
    (what,) = of_kind(init(CLUSTER, files), kind)
    assert named in what


HOSTS = 'variable "ami" {}\nresource "aws_instance" "nomad" {\n ami = var.ami\n instance_type = "t3.small"\n}\n'
REQUIRES = 'terraform {{\n required_providers {{\n aws = {{ version = "{}" }}\n}}\n}}\n'.format
ONLY_IN_A_PLAN = """
variable "file" { default = "gone" }
variable "zones" { default = [] }
output "a" { value = file(var.file) }
output "b" { value = filemd5(var.file) }
output "c" { value = element(var.zones, 0) }
output "d" { value = element(var.zones, 0) }
data "aws_iam_role" "a" { name = md5("a") }
"""
UPLOAD = 'resource "aws_s3_object" "a" {\n bucket = aws_instance.nomad.id\n key = "a"\n source = "gone"\n}'


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (
            {"a": ONLY_IN_A_PLAN},
            {"terraform-paths": "1 missing path", "terraform-plan": "also on a.tf line", "lookups": "0cc175b9c0f1"},
        ),
        ({"a": UPLOAD}, {"terraform-paths": "./gone (aws_s3_object.a)"}),
        ({"a": 'terraform { required_version = ">= 1.99" }'}, {"terraform-syntax": ">= 1.99"}),
        (
            {"a": REQUIRES("~> 4.0") + 'module "m" { source = "./m" }', "m/a.tf": REQUIRES(">= 6.0")},
            {"provider-conflict": "~> 4.0 (the root module)\n- >= 6.0 (module.m)"},
        ),
    ],
    ids=["plan", "upload", "newer version", "conflict"],
)
def test_each_obstacle_is_listed_once(files: dict[str, str], expected: dict[str, str]) -> None:
    obstacles = init(CLUSTER, {"main": HOSTS, **files})["obstacles"]
    assert [one["kind"] for one in obstacles] == list(expected), obstacles
    assert all(expected[one["kind"]] in one["what"] for one in obstacles), obstacles


@pytest.mark.parametrize(("place", "is_planned"), [("a", True), ("low/a.tf", False)])
def test_a_plan_backs_the_claim_and_runs_no_command(root: Path, place: str, is_planned: bool) -> None:
    command = f'resource "terraform_data" "a" {{\n provisioner "local-exec" {{ command = "touch {root}/ran" }}\n}}'
    main = HOSTS + 'data "terraform_remote_state" "low" { backend = "remote" }'
    ini = CLUSTER + "nomad_remote_states = low low\nnomad_allow_outside = local-exec\n"
    answer = init(ini, {"main": main, "low/main.tf": 'output "a" { value = 1 }', place: command})
    assert (answer["obstacles"], "plan` succeeds" in answer["validated"][-1]) == ([], is_planned)
    assert ("does not run local-exec" in str(answer["not_validated"])) != is_planned


@pytest.mark.parametrize("shell", ["sh", "bash"])
def test_pasted_lines_make_a_configuration_valid(shell: str, monkeypatch: pytest.MonkeyPatch) -> None:
    main = 'locals {\n key = file("team\'s keys/a.pub")\n size = { blue = 1 }[terraform.workspace]\n}\n'
    answer = init(CLUSTER, {"main": main + 'variable "admin_password" {}\n'})
    expected = ["workspace", "terraform-paths", "terraform-variables", "ami-unused"]
    assert ([one["kind"] for one in answer["obstacles"]], answer["validated"]) == (expected, [])
    for obstacle in answer["obstacles"]:
        paste(obstacle, monkeypatch, shell)
    again = json_answer("init")
    assert [one["kind"] for one in again["obstacles"]] == ["ami-unused"]
    assert again["validated"][0].endswith("validate` accepts this directory")


@pytest.mark.parametrize(
    ("text", "named"),
    [(TEMPLATE.replace("# SOURCE", "ssh_usernme = 1"), "a.pkr.hcl line 10"), (TEMPLATE + "{{{", "a.pkr.hcl line 16")],
    ids=["argument", "syntax"],
)
def test_packers_errors_are_obstacles(text: str, named: str) -> None:
    (what,) = of_kind(init(IMAGE, {"a.pkr.hcl": text}), "packer-syntax")
    assert f"on {named}" in what


@pytest.mark.parametrize("values", ['team = "a"', '{"team": "a"}'])
def test_packer_takes_a_var_file_of_any_name(values: str) -> None:
    files = {"a.pkr.hcl": TEMPLATE + 'variable "team" {}', "ours.conf": values}
    assert init(IMAGE + "nomad_template_var_file = ours.conf", files)["validated"]


def test_what_a_build_replaces_is_not_judged() -> None:
    own = 'ssh_keypair_name = "team"\nssh_private_key_file = "gone.pem"'
    plugins = (
        'packer {\n required_plugins {\n amazon = { source = "github.com/hashicorp/amazon", version = ">= 1" }\n}\n}'
    )
    answer = init(IMAGE, {"a.pkr.hcl": TEMPLATE.replace("# SOURCE", own) + plugins})
    assert answer["validated"] == ["`packer validate` accepts ./a.pkr.hcl"], (
        answer["not_validated"],
        of_kind(answer, "packer-syntax"),
    )


@pytest.fixture
def service() -> Iterator[tuple[str, list[str]]]:
    asked: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            asked.append(self.path)
            self.send_error(403)

        do_POST = do_GET

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}", asked
        server.shutdown()


def test_packer_asks_no_service_and_runs_no_script(
    service: tuple[str, list[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    url, asked = service
    monkeypatch.setenv("CONSUL_HTTP_ADDR", url)
    access = f'custom_endpoint_ec2 = "{url}"\n region = "us-east-1"\n access_key = "a"\n secret_key = "b"'
    data = f'data "http" "a" {{ url = "{url}" }}\ndata "amazon-ami" "a" {{\n owners = ["self"]\n {access}\n}}\n'
    assert init(IMAGE, {"a.pkr.hcl": TEMPLATE + data})["validated"]
    (line,) = init(IMAGE, {"a.pkr.hcl": TEMPLATE + 'locals { a = consul_key("a") }'})["not_validated"]
    assert line == "./a.pkr.hcl, except for its syntax: a.pkr.hcl reads from a service (consul_key)"
    (write(Path(), **{"run.sh": "#!/bin/sh\ntouch ran\n", "play.yml": ""}) / "run.sh").chmod(0o755)
    step = 'provisioner "ansible" {\n command = "./run.sh"\n playbook_file = "play.yml"\n}'
    assert init(IMAGE, {"a.pkr.hcl": TEMPLATE.replace("# BUILD", step)})["not_validated"]
    assert (asked, "found no obstacle" in call("init").stdout) == ([], False)


def test_a_missing_subdirectory_of_a_module_is_an_obstacle(tmp_path: Path) -> None:
    commit_all(write(tmp_path / "library", main=""))
    main = f'\nmodule "a" {{\n source = "git::file://{tmp_path}/library//servers?ref=main"\n}}'
    (what,) = of_kind(init(CLUSTER, {"main": main}), "terraform-syntax")
    assert ('subdir "servers" not found' in what, "on main.tf line 3" in what) == (True, True), what


def test_a_variable_named_ami_id_may_have_an_ami_of_aws() -> None:
    main = HOSTS.replace('"ami" {}', '"ami_id" { default = "ami-0123456789abcdef0" }').replace("var.ami", "var.ami_id")
    answer = init(CLUSTER, {"main": main})
    assert (answer["obstacles"], "plan` succeeds" in answer["validated"][-1]) == ([], True)
