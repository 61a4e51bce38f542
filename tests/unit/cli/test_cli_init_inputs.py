"""`init` uses what a repository has: files of values, lower roots and further examples."""

from pathlib import Path

import pytest
from support.cases.configurations import write
from support.command_line import json_answer
from support.pasting import paste

from nomad_testkit.files.git import git
from nomad_testkit.onboarding.obstacles import night
from nomad_testkit.settings.ini_files import IniFiles

pytestmark = pytest.mark.ci


HOSTS = 'variable "ami" {}\nresource "aws_instance" "nomad" { ami = var.ami }\n'
VARIABLES = 'variable "team" {}\nvariable "size" { default = 1 }\n'
PACKER = 'source "amazon-ebs" "node" { ami_name = "${var.team}-1" }\nbuild { sources = ["amazon-ebs.node"] }\n'
NETWORK = 'resource "aws_vpc" "a" {}\noutput "subnet" { value = 1 }\n'


@pytest.fixture(autouse=True)
def root(tmp_path, monkeypatch):
    monkeypatch.setattr(night, "missing_programs", lambda *_: [])
    monkeypatch.chdir(write(tmp_path / "repository"))


def init(files):
    write(Path(), **files)
    return json_answer("init")


def setting(name):
    return IniFiles.find(Path.cwd()).get(f"nomad_{name}")[0]


@pytest.mark.parametrize(
    ("key", "code"),
    [("var_file", {"i/main.tf": HOSTS + VARIABLES}), ("template_var_file", {"i/a.pkr.hcl": PACKER + VARIABLES})],
)
@pytest.mark.parametrize(
    ("files", "chosen"),
    [
        ({"i/variables.hcl": 'team = "a"\nof_the_other_tool = 1'}, ["i/variables.hcl"]),
        ({"i/ours.json": '\ufeff{"team": "a"}'}, ["i/ours.json"]),
        ({"settings.conf": 'team = "a"\r\n'}, ["settings.conf"]),
        ({f"vars/{name}.hcl": "size = 2" for name in ("common", "dev", "prod")}, ["vars/common.hcl", "vars/dev.hcl"]),
        ({"i/east.hcl": "size = 2", "i/west.hcl": "size = 3"}, []),
        ({"i/prod.hcl": "size = 2"}, []),
        ({"i/variables.hcl.example": "size = 2"}, []),
        ({"i/agent.hcl": 'size = 2\ndata_dir = "/a"\nserver = true'}, []),
        ({"i/agent.hcl": "size = 2\nclient {}"}, []),
        ({"i/agent.hcl": 'team = "${team}"'}, []),
        ({"i/mine.hcl": "size = 2", ".gitignore": "mine.hcl"}, []),
    ],
)
def test_a_file_of_values_is_known_by_its_keys(key, code, files, chosen):
    git(Path(), "init", "-q")
    init(code | files)
    assert [one for one in setting(key) if "nightly" not in one] == [f"./{name}" for name in chosen]


@pytest.mark.parametrize(
    ("default", "note"), [("", "builds the bundled template"), ('default = "a"', "nothing is built")]
)
def test_it_says_whether_a_night_builds(default, note):
    assert note in init({"main": HOSTS.replace("{}", f"{{ {default} }}")})["notes"][0]


def test_values_may_be_named_like_a_template():
    init({"p/a.pkr.hcl": PACKER + VARIABLES, "p/variables.pkr.hcl": 'team = "a"'})
    assert setting("template") + setting("template_var_file") == ["./p/a.pkr.hcl", "./p/variables.pkr.hcl"]


def test_an_example_file_fills_the_lines_but_no_secret():
    main = HOSTS + VARIABLES + 'variable "watched" {}\nvariable "db-password" {}\n'
    example = 'watched = false\nteam = "$${a}"\ndb-password = "hunter2hunter2"'
    (obstacle,) = init({"main": main, "terraform.tfvars.example": example})["obstacles"]
    assert Path("nightly.tfvars").read_text().splitlines()[1:] == ['team = "$${a}"', "watched = false"]
    assert obstacle["remedies"][0]["lines"] == ['db-password = "REPLACE_ME"']


@pytest.mark.parametrize(
    ("names", "builds"),
    [(["server", "worker"], ["server", "client"]), (["core", "edge"], ["core", "edge"]), (["dev", "prod"], [])],
)
def test_a_var_file_for_each_role_is_a_build_for_each(names, builds):
    lookup = 'data "aws_ami" "{0}" {{ name_regex = "^{0}-" }}\n'
    lookup += 'resource "aws_instance" "{0}" {{ ami = data.aws_ami.{0}.id }}\n'
    files = {f"p/{name}.pkrvars.hcl": f'team = "{name}"' for name in names} | {"p/common.pkrvars.hcl": "size = 2"}
    init(files | {"p/a.pkr.hcl": PACKER + VARIABLES, "t/main.tf": "".join(map(lookup.format, names))})
    line = "{} ./p/a.pkr.hcl var_file=./p/common.pkrvars.hcl var_file=./p/{}.pkrvars.hcl"
    assert setting("builds") == list(map(line.format, builds, names, strict=False))


def reads(backend, config, name="below", output="subnet"):
    data = f'data "terraform_remote_state" "{name}" {{\n backend = "{backend}"\n config = {{ {config} }}\n}}\n'
    return data + f"locals {{ {name} = data.terraform_remote_state.{name}.outputs.{output} }}\n"


@pytest.mark.parametrize(
    ("reader", "writer"),
    [
        (reads("local", 'path = "${path.module}/../b/terraform.tfstate"'), ""),
        (reads("s3", 'bucket = "x", key = "one"'), 'terraform {\n backend "s3" { key = "one" }\n}'),
        (reads("remote", 'workspaces = { name = "one" }'), 'terraform {\n cloud {\n workspaces { name = "one" }\n}\n}'),
        (reads("consul", 'path = "states/b"'), ""),
        (reads("http", "", output="zone"), 'output "zone" { value = 1 }'),
    ],
    ids=["path", "key", "workspace", "name", "outputs"],
)
def test_the_root_of_a_state_is_found(reader, writer):
    answer = init({"nomad/main.tf": HOSTS + reader, "a/main.tf": NETWORK, "b/main.tf": NETWORK + writer})
    assert (setting("remote_states"), answer["obstacles"]) == (["below ./b"], [])


def test_a_lower_root_has_its_own_values_and_states():
    files = {
        "nomad/main.tf": HOSTS + reads("gcs", ""),
        "dns/main.tf": 'variable "a-token" {}\noutput "zone" { value = 1 }',
    }
    files |= {"net/main.tf": NETWORK + VARIABLES + reads("gcs", "", "base", "zone"), "net/dev.tfvars": 'team = "a"'}
    (obstacle,) = init(files)["obstacles"]
    assert setting("remote_states") == ["below ./net var_file=./net/dev.tfvars", "base ./dns"]
    action = "and append to the line base of nomad_remote_states"
    assert obstacle["remedies"][1] == {"action": action, "lines": ["var_file=./dns/nightly.tfvars"]}


@pytest.mark.parametrize("backend", ["local", "s3", "remote"])
def test_a_state_of_another_repository_gets_a_root_and_no_consent(backend, monkeypatch):
    (obstacle,) = init({"main": HOSTS + reads(backend, 'bucket = "a", key = "b"')})["obstacles"]
    assert (obstacle["kind"], "allow" in str(obstacle)) == ("remote-state", False)
    paste(obstacle, monkeypatch)
    assert init({})["obstacles"] == []


def test_the_other_examples_are_offered_and_then_checked():
    files = {"main": HOSTS + VARIABLES, "dev.tfvars": 'team = "a"', "prod.tfvars": 'team = "b"'}
    files |= {"examples/apart/main.tf": HOSTS + VARIABLES, "net/main.tf": NETWORK, "modules/a/main.tf": HOSTS}
    assert (init(files)["obstacles"], setting("more_examples")) == ([], [])
    text = Path("pytest.ini").read_text().replace("# nomad_more", "nomad_more").replace("#     ", "    ")
    (obstacle,) = init({"pytest.ini": text})["obstacles"]
    assert setting("more_examples") == ["apart ./examples/apart", "prod . var_file=./prod.tfvars"]
    assert obstacle["what"] == "./examples/apart has no value for 1 variable: team"


@pytest.mark.parametrize(("value", "is_private"), [('"false"', False), ('"true"', True)])
def test_a_quoted_switch_is_converted(value, is_private):
    main = HOSTS + f'data "aws_route53_zone" "a" {{\n name = "a.example"\n private_zone = {value}\n}}'
    init({"main": main})
    assert ("vpc_id" in Path("nightly-setup/main.tf").read_text()) == is_private
