"""A real OpenTofu on the embedded target: set-up configurations, first stages, and services beside the cluster."""

import logging
import re
import textwrap
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from support.cases.configurations import write

from nomad_testkit import substitutions
from nomad_testkit.deployment.teardown import destroy
from nomad_testkit.errors import DeployError, ExampleError, SettingsError, TeardownError, TerraformError, full_message
from nomad_testkit.examples.login_key import public_line
from nomad_testkit.provision.base import Request
from nomad_testkit.provision.terraform.changes.second_plan import changes_in
from nomad_testkit.provision.terraform.deploy import running_again
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.provisioner import Terraform
from nomad_testkit.provision.terraform.workspace import Workspace, saved_plan
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.settings.root_lines import REMOTE_STATE
from nomad_testkit.targets.base import Target
from nomad_testkit.wait import Deadline

log = logging.getLogger(__name__)

HERE = Path(__file__).parent
NO_HOSTS = "aws_instance"
"""In the error of a configuration that was applied, but has no hosts; without the AWS provider, that takes a second."""


def logged(name: str, file: Path, value: str = '""', first: str = "true") -> str:
    """Return a resource that writes its creation and its destruction into a file."""
    return f"""
resource "terraform_data" "{name}" {{
  provisioner "local-exec" {{ command = "{first} && echo +{name}${{{value}}} >> {file}" }}
  provisioner "local-exec" {{
    when    = destroy
    command = "echo -{name} >> {file}"
  }}
}}
"""


@dataclass
class Cloud:
    target: Target
    tofu: Path
    runs: list[Run] = field(default_factory=list)

    def create(self, folder: Path, **settings: Any) -> Run:
        run = Run.new()
        self.runs.append(run)
        run.note({"target": dict(self.target.describe())})
        chosen = Settings(terraform=self.tofu, allow_outside=("local-exec",), **settings)
        request = Request(chosen, Deadline.after(1200), log.info, log.info, TerraformExample.of(folder))
        Terraform(run, self.target).create(request)
        return run

    def apply(self, folder: Path, **settings: Any) -> None:
        with pytest.raises(DeployError, match=NO_HOSTS):
            self.create(folder, **settings)

    def down(self, number: int = 0) -> list[str]:
        return destroy(self.runs.pop(number), target=self.target, progress=log.info)


@pytest.fixture
def cloud(nomad_target: Target, tofu: Path) -> Iterator[Cloud]:
    made = Cloud(nomad_target, tofu)
    yield made
    while made.runs:
        made.down()


def test_runs_share_a_setup_until_the_last_one_ends(cloud: Cloud, tmp_path: Path) -> None:
    file, output = tmp_path / "order", 'output "zone" { value = "=Z1" }\n'
    setup = write(tmp_path / "setup", main=logged("zone", file) + output)
    example = write(tmp_path / "mine", main='variable "zone" {}\n' + logged("host", file, "var.zone"))
    with ThreadPoolExecutor() as pool, substitutions.collected() as lines:
        list(pool.map(lambda _: cloud.apply(example, setup=setup), range(2)))
    assert file.read_text().split() == ["+zone", "+host=Z1", "+host=Z1"]
    assert lines == [f"the set-up configuration {setup} stands in for what the AWS account has: terraform_data.zone"]

    write(setup, more="resource {")
    with pytest.raises(ExampleError) as caught:
        cloud.create(example, setup=setup)
    assert "This is the set-up configuration" in full_message(caught.value)
    cloud.down(2)
    write(setup, more=logged("key", file))
    cloud.apply(example, setup=setup)
    cloud.down(2)
    cloud.down()
    assert file.read_text().split()[3:] == ["+key", "+host=Z1", "-host", "-host"]
    cloud.down()
    last = file.read_text().split()[7:]
    assert (last[0], sorted(last[1:])) == ("-host", ["-key", "-zone"])


def remote(name: str, backend: str, more: str = "") -> str:
    config = 'config = { address = "127.0.0.1:1" }'
    return (
        f'data "terraform_remote_state" "{name}" {{\n backend = "{backend}"\n workspace = "prod"\n {config}\n{more}}}\n'
    )


@pytest.mark.ci
def test_lower_roots_answer_any_backend(cloud: Cloud, tmp_path: Path) -> None:
    file, state = tmp_path / "order", "data.terraform_remote_state"
    write(tmp_path / "dns", main='variable "a" {}\noutput "zones" { value = [var.a] }' + logged("zone", file, "var.a"))
    passed_on = f'output "id" {{ value = join("", [for one in {state}.dns : one.outputs.zones[0]]) }}'
    write(
        tmp_path / "net", main=remote("dns", "http", 'for_each = toset(["x", "y"])\n') + passed_on + logged("net", file)
    )
    write(tmp_path / "mine/m", main=remote("net", "consul") + logged("host", file, f"{state}.net.outputs.id"))
    example = write(tmp_path / "mine", main='module "m" { source = "./m" }')
    lines = ["net net", "dns[x] dns var=a=1", "dns[y] dns var=a=2"]
    cloud.apply(example, remote_states=tuple(REMOTE_STATE(line, tmp_path) for line in lines))
    cloud.down()
    assert file.read_text().split() == ["+zone1", "+zone2", "+net", "+host12", "-host", "-net", "-zone", "-zone"]


@pytest.mark.ci
def test_the_copy_gets_a_version_and_a_key(cloud: Cloud, tmp_path: Path) -> None:
    file, pin = tmp_path / "order", 'terraform { required_version = "~> 0.13.0" }\n'
    key = 'trimspace(file(pathexpand("~/.ssh/${var.name}.pub")))'
    write(tmp_path / "elsewhere", main=pin + 'variable "name" {}' + logged("key", file, key))
    call = f'module "m" {{\n source = "{tmp_path}/elsewhere"\n name = "of-nobody"\n}}'
    example, before = write(tmp_path / "mine", main=pin + call), (tmp_path / "elsewhere/main.tf").read_text()
    with substitutions.collected() as lines:
        cloud.apply(example)
    assert file.read_text().strip() == f"+key{public_line(cloud.runs[0].key_path)}"
    replaced = ["the required_version ~> 0.13.0 in mine, module.m", "~/.ssh/of-nobody.pub"]
    assert [line.partition(" stands in for ")[2] for line in lines] == replaced
    assert [one.read_text() for one in (tmp_path / "elsewhere").iterdir()] == [before]


REFUSED = """
resource "aws_api_gateway_rest_api" "known" {
  count = 2
  name  = "hooks"
}
resource "aws_lightsail_static_ip" "learned" { name = "a" }
resource "aws_ssm_parameter" "stays" {
  name       = "stays"
  type       = "String"
  value      = "${join(",", aws_api_gateway_rest_api.known[*].id)} ${aws_lightsail_static_ip.learned.ip_address}"
  depends_on = [aws_api_gateway_rest_api.known, aws_lightsail_static_ip.learned]
}
"""


def test_refused_resources_are_left_out(cloud: Cloud, tmp_path: Path) -> None:
    with substitutions.collected() as lines:
        cloud.apply(write(tmp_path / "mine", main=REFUSED))
    assert [line.split()[-1] for line in lines] == ["aws_api_gateway_rest_api.known", "aws_lightsail_static_ip.learned"]
    assert '"left-out left-out"' in next(cloud.runs[0].folder.glob("terraform/source/terraform.tfstate")).read_text()


def test_a_half_applied_setup_is_destroyed(cloud: Cloud, tmp_path: Path) -> None:
    file = tmp_path / "order"
    setup = write(
        tmp_path / "setup", main=logged("zone", file) + logged("key", file, "terraform_data.zone.id", "false")
    )
    with pytest.raises(TerraformError, match=f"could not apply {setup}"):
        cloud.create(write(tmp_path / "mine", main=logged("host", file)), setup=setup)
    cloud.down()
    assert file.read_text().split() == ["+zone", "-zone"]


def test_only_what_the_cloud_cannot_delete_is_left_to_it(cloud: Cloud, tmp_path: Path) -> None:
    file, answer = tmp_path / "order", tmp_path / "answer"
    stuck = logged("stuck", file, "substr(terraform_data.base.id, 0, 0)")
    stuck = stuck.replace(f"echo -stuck >> {file}", f"cat {answer}; false")
    cloud.apply(write(tmp_path / "mine", main=logged("base", file) + stuck))
    answer.write_text("BucketNotEmpty")
    with pytest.raises(TeardownError, match="BucketNotEmpty"):
        destroy(cloud.runs[0], target=cloud.target, progress=log.info)
    answer.write_text("api error NotImplemented")
    assert cloud.down() == ["terraform_data.base of OpenTofu"]
    assert file.read_text().split() == ["+base", "+stuck", "-base"]


def test_the_first_stage_comes_first_and_has_to_select_something(cloud: Cloud, tmp_path: Path) -> None:
    file = tmp_path / "order"
    # Terraform alone refuses a count that is known only after the apply.
    later = 'resource "terraform_data" "later" { count = length(terraform_data.bucket.id) > 0 ? 1 : 0 }\n'
    example = write(tmp_path / "mine", main=logged("host", file) + logged("bucket", file) + later)
    with pytest.raises(SettingsError, match=r"found terraform_data.host\[1\], which selects no resource"):
        cloud.create(example, apply_first=("terraform_data.bucket", "terraform_data.host[1]"))
    assert not file.exists()
    cloud.apply(example, apply_first=("terraform_data.bucket",))
    assert file.read_text().split() == ["+bucket", "+host"]


def test_what_a_failed_lookup_prints_repairs_it(cloud: Cloud, tmp_path: Path) -> None:
    with pytest.raises(TerraformError) as caught:
        cloud.create(HERE / "lookups")
    cloud.down()
    found = re.search(r"never on AWS:\n(.*?)\nThe conf.*nomad_apply_first =(.*)", full_message(caught.value), re.DOTALL)
    assert found, full_message(caught.value)
    setup = write(tmp_path / "setup", main=textwrap.dedent(found[1]))
    cloud.create(HERE / "lookups", setup=setup, apply_first=tuple(found[2].split()))
    assert {"aws_route53_zone.public of OpenTofu", "aws_vpc.main of OpenTofu"} <= set(cloud.down())


def test_a_first_stage_is_destroyed_though_a_lookup_fails(cloud: Cloud, tmp_path: Path) -> None:
    main = 'resource "aws_iam_group" "own" { name = "own" }\n'
    main += 'data "aws_iam_role" "other" { name = substr("nomad-servers", 0, 5) }\n'
    with pytest.raises(TerraformError) as caught:
        cloud.create(write(tmp_path / "mine", main=main), apply_first=("aws_iam_group.own",))
    assert 'resource "aws_iam_role" "other" {\n      name = "nomad"\n' in full_message(caught.value)
    assert cloud.down() == ["aws_iam_group.own of OpenTofu"]


def test_side_services_are_created_and_destroyed(cloud: Cloud, caplog: pytest.LogCaptureFixture) -> None:
    run = cloud.create(HERE / "side_services")
    workspace = Workspace.load(run.folder)
    assert workspace is not None
    with running_again(workspace, run.run_id, cloud.target, {}) as runner:
        plan = saved_plan(workspace, runner, workspace.folder / "second", Deadline.after(600))
    assert changes_in(plan or {}, str) == []
    gone = set(cloud.down())
    assert {"aws_glue_catalog_database.logs of OpenTofu", "aws_elasticache_subnet_group.cache of OpenTofu"} <= gone
    assert "cannot delete aws_athena_named_query.errors; that ends with the cloud" in caplog.text
