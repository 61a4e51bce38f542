"""The values that a run gives to a configuration, its var files, and what is refused before anything runs."""

import codecs
import json
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner
from support.cases.configurations import OUTPUTS, write

from nomad_testkit import Example, substitutions
from nomad_testkit.cli import main
from nomad_testkit.errors import ExampleError, SettingsError, TestkitError
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.deploy import prepare
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.redaction import redact
from nomad_testkit.settings import Settings
from nomad_testkit.substitutions import of_stand_in
from nomad_testkit.targets.network import Network, Subnet

OWN, IMPORTED, CHOSEN, FOREIGN = (f"ami-0000000{number}" for number in range(4))
RUN = "nt-20260314-abcdef"
KEY = f"nomad-testkit-{RUN}"
NETWORK = Network("vpc-1", (Subnet("subnet-a", "a", "172.31.0.0/20"), Subnet("subnet-b", "b", "172.31.16.0/20")))


def variable(name: str, *lines: str) -> str:
    return f'variable "{name}" {{\n' + "".join(f"  {line}\n" for line in lines) + "}\n"


def host(name: str, *lines: str) -> str:
    return f'resource "aws_instance" "{name}" {{\n' + "".join(f"  {line}\n" for line in lines) + "}\n"


class Ec2:
    """Has the images, and whatever is called "there"."""

    def describe_images(self, ImageIds: list[str]) -> dict[str, Any]:
        return {"Images": [{"ImageId": one} for one in ImageIds if one != FOREIGN]}

    def _describe(self, Filters: list[dict[str, Any]]) -> dict[str, Any]:
        found = [value for value in Filters[0]["Values"] if value.endswith("there")]
        return dict.fromkeys(("KeyPairs", "Vpcs", "Subnets"), found)

    describe_key_pairs = describe_vpcs = describe_subnets = _describe


@dataclass
class Preparing:
    folder: Path
    said: list[str] = field(default_factory=list)
    installs: dict[str, str] = field(default_factory=dict)
    """The files that `init` writes."""

    def __call__(self, main: str, tfvars: str = "", **options: Any) -> dict[str, Any]:
        """Return the values that beat all others."""
        folder = write(self.folder / "repository" / "mine", main=main, **{"terraform.tfvars": tfvars})
        options = {f"nomad_{name}": value for name, value in {"example": str(folder), **options}.items()}
        settings = Settings.load(options=options)
        target: Any = SimpleNamespace(
            own_image=OWN if settings.target == "embedded" else None,
            is_real_account=settings.target == "aws",
            region=settings.region,
            inbound_cidrs=("192.0.2.1/32",),
            network=lambda: NETWORK,
            client=lambda name: Ec2(),
            image=lambda example: CHOSEN,
        )
        run: Any = SimpleNamespace(run_id=RUN, folder=self.folder)
        example = chosen_example(settings, "")
        assert isinstance(example, TerraformExample)
        context, tool = Context(run, "", target, {}, settings, self.said.append), Tool(Path("tofu"), "OpenTofu", "1.9")
        self.workspace, self.needs_key_pair = prepare(example, tool, context, self._init)
        given: dict[str, Any] = json.loads((self.workspace.folder / "given.tfvars.json").read_text())
        return given

    def _init(self, workspace: Workspace) -> None:
        write(workspace.directory, **self.installs)


@pytest.fixture
def given(tmp_path: Path) -> Preparing:
    return Preparing(tmp_path)


HOSTS = "".join(variable(name) + host(name, f"ami = var.{name}") for name in ("server", "client", "bastion"))
ASSIGNED = f'server = "{FOREIGN}"\nclient = "{IMPORTED}"\nbastion = "{IMPORTED}"\n'


@pytest.mark.parametrize(
    ("tfvars", "options", "expected"),
    [
        ("", {}, {"server": OWN, "client": OWN, "bastion": OWN}),
        (ASSIGNED, {}, {"server": OWN}),
        (ASSIGNED, {"ami": CHOSEN}, {"server": CHOSEN, "client": CHOSEN}),
        (ASSIGNED, {"ami": CHOSEN, "var": f"client={OWN}"}, {"server": CHOSEN, "client": OWN}),
        (ASSIGNED, {"target": "aws"}, {}),
        (f'bastion = "{FOREIGN}"', {"target": "aws", "ami": CHOSEN}, {"server": CHOSEN, "client": CHOSEN}),
    ],
)
def test_hosts_get_the_image_under_test(
    tfvars: str, options: dict[str, str], expected: dict[str, str], given: Preparing
) -> None:
    assert given(HOSTS, tfvars, **options) == expected


def test_images_in_maps_are_replaced_and_reported(given: Preparing) -> None:
    main = variable("amis", f'default = {{ eu-west-1 = "{FOREIGN}" }}') + host("a", "ami = var.amis[local.region]")
    main += variable("pools") + host("b", "for_each = var.pools", "ami = each.value.ami")
    main += variable("gpu", 'default = ""') + host("c", 'count = var.gpu == "" ? 0 : 1', "ami = var.gpu")
    assert given(main, f'pools = {{ a = {{ ami = "{FOREIGN}", size = 2 }} }}') == {
        "amis": {"eu-west-1": OWN, "us-east-1": OWN},
        "pools": {"a": {"ami": OWN, "size": 2}},
    }
    assert given.said == [f"the image under test, {OWN}, goes into the variables amis, pools (instead of your value)"]


def test_an_image_is_given_where_the_configuration_would_otherwise_make_one(given: Preparing) -> None:
    main = variable("base", 'default = ""') + host("a", "ami = coalesce(var.base, aws_ami_copy.a[0].id)")
    assert given(main + 'resource "aws_ami_copy" "a" { count = var.base == "" ? 1 : 0 }\n') == {"base": OWN}


def test_the_kits_image_does_not_bypass_the_lookup_of_a_required_source(given: Preparing) -> None:
    main = variable("ami_id", 'default = ""') + host("a", "ami = coalesce(var.ami_id, data.aws_ami.ubuntu.id)")
    main += variable("fixed", f'default = "{FOREIGN}"') + host("b", "ami = var.fixed")
    with substitutions.collected() as lines:
        assert given(main, source_required="true") == {"fixed": OWN}
    assert lines == [of_stand_in("the kit's Debian 12 with Consul and Nomad stands in for the AMI in fixed")]


def test_an_id_of_nomad_sources_stays_in_its_variable(given: Preparing) -> None:
    main = 'variable "a" { default = "ami-0123abcd" }\nresource "aws_instance" "a" { ami = var.a }\n'
    assert given(main, sources="ami-*=debian-12") == {}


def test_a_chosen_image_replaces_a_lookup_but_not_a_bastions(given: Preparing) -> None:
    given(host("a", "ami = data.aws_ami.a.id") + host("bastion", f'ami = "{FOREIGN}"'), target="aws", ami=CHOSEN)
    (override,) = given.workspace.directory.glob("*image_override.tf.json")
    assert json.loads(override.read_text()) == {"resource": {"aws_instance": {"a": {"ami": CHOSEN}}}}


@pytest.mark.parametrize(
    ("more", "tfvars", "expected"),
    [
        ("", "", {"key": KEY, "vpc": "vpc-1", "nets": ["subnet-a", "subnet-b"]}),
        ("", 'key = "a"\nvpc = "vpc-9"\nnets = ["subnet-9"]', {"key": KEY, "vpc": "vpc-1", "nets": ["subnet-a"]}),
        ("", 'key = "there"\nvpc = "vpc-there"\nnets = ["subnet-there"]', {}),
        ('resource "aws_key_pair" "a" { key_name = var.key }\n', 'key = "a"\nvpc = "vpc-there"\nnets = []', {}),
    ],
)
def test_key_pairs_and_networks_that_do_not_exist_become_the_runs(
    more: str, tfvars: str, expected: dict[str, Any], given: Preparing
) -> None:
    main = "".join(map(variable, ("key", "vpc", "nets"))) + host("a", "key_name = var.key", "subnet_id = var.nets[0]")
    main += 'data "aws_vpc" "a" { id = var.vpc }\nresource "aws_security_group" "a" { vpc_id = data.aws_vpc.a.id }\n'
    assert given(main + more, tfvars) == expected
    assert given.needs_key_pair == ("key" in expected)


VALIDATION = 'validation {\n    condition = true\n    error_message = "No."\n  }'


@pytest.mark.parametrize(
    ("name", "lines", "expected"),
    [
        ("cluster_name", ['default = "a"'], "nomad-abcdef"),
        ("cluster_name", ['default = "a"', VALIDATION], None),
        ("region", ['default = "global"'], None),
        ("allowed_ssh_cidr_blocks", ["type = set(string)"], '["192.0.2.1/32"]'),
        ("allowed_ssh_cidr_blocks", ['default = "0.0.0.0/0"'], None),
        ("allowed_ssh_cidr_blocks", ["type = list(object({ cidr = string }))", "default = []"], None),
        ("ssh_key_name", ["default = null"], None),
    ],
)
def test_a_well_known_name_alone_does_not_get_a_value(
    name: str, lines: list[str], expected: str | None, given: Preparing
) -> None:
    assert given(variable(name, *lines)) == {}
    assert (given.workspace.variables.get(name), given.needs_key_pair) == (expected, False)


def test_a_list_for_a_variable_without_a_type_is_no_text(given: Preparing) -> None:
    assert given(variable("allowed_ssh_cidr_blocks", "default = []")) == {"allowed_ssh_cidr_blocks": ["192.0.2.1/32"]}


PROVIDER = variable("where") + 'provider "aws" { region = var.where }\n'


def test_the_region_of_the_target_beats_that_of_a_file(given: Preparing) -> None:
    assert given(PROVIDER, 'where = "eu-west-1"', region="us-west-2") == {"where": "us-west-2"}


@pytest.mark.parametrize(
    ("main", "options", "found"),
    [
        (PROVIDER, {"target": "aws"}, "region = 'eu-west-1' (variable where) in provider.aws"),
        ('provider "aws" { region = "eu-west-1" }\n', {}, "region = 'eu-west-1' in provider.aws"),
        (host("a", 'availability_zone = "eu-west-1b"'), {}, "availability_zone = 'eu-west-1b' in aws_instance.a"),
    ],
)
def test_another_region_is_refused(main: str, options: dict[str, str], found: str, given: Preparing) -> None:
    with pytest.raises(ExampleError) as caught:
        given(main, 'where = "eu-west-1"', **options)
    assert f"found {found}; expected us-east-1, the region of the target. --nomad-region eu-west-1" in str(caught.value)


EXEC = 'resource "terraform_data" "a" {\n  provisioner "local-exec" {}\n}\n'


def test_up_names_all_that_is_missing_before_it_opens_a_target(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr("nomad_testkit.targets.embedded.target.EmbeddedTarget.open")
    monkeypatch.setenv("TF_VAR_in_shell", "a")
    declared = variable("owner", "type = string", 'description = "Who pays."') + variable("token", "sensitive = true")
    write(tmp_path, main=HOSTS + declared + variable("in_shell") + variable("null") + EXEC)
    file = write(tmp_path, **{"a.tfvars": 'onwer = "me"\nnull = null\n'}) / "a.tfvars"
    result = CliRunner().invoke(main, ["up", str(tmp_path), "--var-file", str(file)])
    assert result.exit_code == 2, result.output
    assert (
        "found no value for 2 required variables:\n  - owner (string): Who pays.\n  - token (sensitive)\n"
        "Expected a file with their values in --var-file FILE, or --var NAME=VALUE for each\n"
        "There is a value for onwer, which is not declared; did you mean owner?\n"
    ) in result.output
    assert "\n  - local-exec (terraform_data.a)\nNothing has been planned or applied." in result.output
    assert "give --allow-outside local-exec\n" in result.output


def test_consent_is_needed_for_installed_modules_too(given: Preparing) -> None:
    given.installs = {
        ".terraform/modules/modules.json": json.dumps({"Modules": [{"Key": "dns", "Dir": ".terraform/modules/dns"}]}),
        ".terraform/modules/dns/main.tf": 'resource "cloudflare_record" "a" {}\n',
    }
    with pytest.raises(ExampleError, match=r"(?s)cloudflare \(module\.dns\.cl.*-allow-outside cloudflare,local-exec$"):
        given(EXEC + 'module "dns" { source = "example/dns/cloudflare" }\n', allow_outside="local-exec")


def test_what_may_act_outside_is_named(given: Preparing) -> None:
    given(EXEC, allow_outside="local-exec")
    assert given.said == ["local-exec (terraform_data.a) can act outside the target"]


@pytest.mark.parametrize("target", ["embedded", "aws"])
@pytest.mark.parametrize(
    ("main", "found"),
    [
        (EXEC, "--nomad-allow-outside local-exec"),
        ('resource "vault_policy" "a" {}\n', "--nomad-allow-outside vault"),
        ('resource "local_file" "a" { filename = "/etc/hosts" }\n', "--nomad-allow-outside local_file"),
        ('import {\n  to = aws_vpc.a\n  id = "vpc-1"\n}\n', "--nomad-allow-outside import"),
        ('data "terraform_remote_state" "a" { backend = "consul" }\n', "whose state is outside the target"),
        ('provider "aws" { region = "eu-west-1" }\n', "--nomad-region eu-west-1"),
    ],
)
def test_upstreams_outputs_lift_no_refusal(main: str, found: str, target: str, given: Preparing) -> None:
    with pytest.raises(ExampleError, match=found):
        given(main + OUTPUTS, target=target)


def test_a_var_file_in_utf_16_is_refused_by_its_name(given: Preparing) -> None:
    (file := given.folder / "wide.tfvars").write_text('a = "plum"', encoding="utf-16")
    with pytest.raises(TestkitError, match=r"wide\.tfvars: expected text in UTF-8"):
        given(variable("a"), var_file=[str(file)])


def test_var_files_are_read_as_people_save_them_and_kept(given: Preparing, monkeypatch: pytest.MonkeyPatch) -> None:
    contents = {
        "z.tfvars": codecs.BOM_UTF8 + b'a = "z"\r\nb = "z"\r\nphrase = "plum-in-a-file"\r\nextra = 1\r\n',
        "wide.txt": b'b = "wide"\r\nc = "wide"\r\n',
        "plain.tfvars": codecs.BOM_UTF8 + b'{"c": "json", "d": "json"}',
    }
    for name, content in contents.items():
        (given.folder / name).write_bytes(content)
    monkeypatch.chdir(given.folder)
    main = "".join(map(variable, "abcd")) + variable("phrase", "sensitive = true")
    assert given(main, 'a = "own"', var_file=list(contents), var="d=option") == {"d": "option"}
    assert given.said == [f"warning: {given.folder / 'z.tfvars'} sets extra, which the configuration does not declare"]
    example = Example.load(given.workspace.origin).with_settings(Settings(var_file=tuple(map(Path, contents))))
    for name in contents:
        (given.folder / name).unlink()
    assert example.describe()["variables"] == {"a": "z", "b": "wide", "c": "json", "d": "json"}
    later = Workspace.load(given.folder)
    assert later is not None
    files = [Path(option.removeprefix("-var-file=")) for option in later.var_files()]
    names = ["001-z.tfvars", "002-wide.txt.tfvars", "003-plain.tfvars.json", "given.tfvars.json"]
    assert [file.name for file in files] == names
    assert [file.read_bytes()[:4] for file in files[:3]] == [b"a = ", b"b = ", b'{"c"']
    assert "plum-in-a-file" in later.secrets
    assert redact("it is plum-in-a-file") == "it is (hidden)"


def test_var_files_of_all_sources_count_and_options_win(tmp_path: Path) -> None:
    ini, one, two, three = files = [write(tmp_path, **{f"{n}.tfvars": ""}) / f"{n}.tfvars" for n in range(4)]
    settings = Settings.load(
        options={"nomad_var_file": [str(three)]},
        environ={"NOMAD_TESTKIT_VAR_FILE": f"{one};{two}"},
        ini={"nomad_var_file": [ini.name]},
        ini_file=tmp_path / "pytest.ini",
    )
    assert (settings.var_file, settings.source("var_file")) == (tuple(files), "option --nomad-var-file")
    with pytest.raises(SettingsError, match=r"--nomad-var-file: found 'no\.tfvars', expected the path of an existing"):
        Settings.load(options={"nomad_var_file": ["no.tfvars"]})
    result = CliRunner().invoke(main, ["up", "nomad-consul-colocated-cluster", "--var-file", str(one)])
    assert "example.toml; expected a Terraform configuration for a tfvars file" in result.output


def test_a_provider_version_replaces_the_constraint_and_the_lock(given: Preparing) -> None:
    write(given.folder / "repository" / "mine", **{".terraform.lock.hcl": ""})
    given(host("a"), provider_version="aws=~> 4.0")
    (override,) = given.workspace.directory.glob("*versions_override.tf.json")
    required = {"aws": {"source": "hashicorp/aws", "version": "~> 4.0"}}
    assert json.loads(override.read_text()) == {"terraform": {"required_providers": required}}
    assert not (given.workspace.directory / ".terraform.lock.hcl").exists()


def test_a_version_of_an_unused_provider_is_refused(given: Preparing) -> None:
    with pytest.raises(SettingsError, match="found awss, which the configuration does not use; did you mean aws"):
        given(host("a"), provider_version="awss=4.0.0")


def test_written_files_stay_in_the_run_and_environments_are_not_copied(given: Preparing) -> None:
    write(given.folder / "repository" / "mine", **{"env/pyvenv.cfg": ""})
    given('resource "local_file" "a" { filename = "../../a.pem" }\n')
    directory = given.workspace.directory
    assert (directory / "../../a.pem").resolve() == given.workspace.folder / "source" / "a.pem"
    assert not (directory / "env").exists()
    resources = [
        {"mode": "managed", "type": "local_file", "name": name, "instances": [{"attributes": {"filename": file}}]}
        for name, file in (("here", "../../a.pem"), ("away", "/etc/a.pem"))
    ]
    (directory / "terraform.tfstate").write_text(json.dumps({"resources": resources}))
    assert given.workspace.elsewhere() == ["local_file.away"]
    backup = (directory / "terraform.tfstate").rename(directory / "terraform.tfstate.backup")
    (directory / "terraform.tfstate").touch()  # as after a kill
    assert given.workspace.elsewhere() == ["local_file.away"]
    backup.unlink()
    assert given.workspace.elsewhere() == []


@pytest.mark.parametrize("target", ["embedded", "aws"])
def test_literal_networks_are_replaced_in_the_copy_and_substitutions_are_stated(given: Preparing, target: str) -> None:
    main = host("a", 'subnet_id = "subnet-77"') + host("b", 'subnet_id = "subnet-there"') + variable("vpc")
    main += 'data "aws_vpc" "main" { id = var.vpc }\n'
    with substitutions.collected() as lines:
        given(main, 'vpc = "vpc-77"', target=target, provider_version="aws=4.67.0")
    embedded = target == "embedded"
    assert (given.workspace.directory / "main.tf").read_text() == main.replace("-77", "-a" if embedded else "-77")
    assert (given.workspace.origin / "main.tf").read_text() == main
    assert lines == [
        "version 4.67.0 of the provider aws stands in for what mine requires",
        *["the target's network stands in for the value of vpc in mine"] * embedded,
        *["the target's network stands in for ids in mine: subnet-a for subnet-77"] * embedded,
    ]


def test_a_second_region_gets_a_warning(given: Preparing) -> None:
    write(given.folder / "repository/mine/edge", main='provider "aws" { region = "us-west-1" }\n')
    given('provider "aws" { region = "us-east-1" }\nmodule "edge" { source = "./edge" }\n')
    (said,) = given.said
    assert said.startswith("warning: found region = 'us-west-1' in module.edge.provider.aws; an embedded EC2 has one")
