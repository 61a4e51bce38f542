"""Version 4 of the AWS provider, which ignores AWS_ENDPOINT_URL, reaches the embedded EC2 and never AWS.

The test, the cloud's API and OpenTofu share a network namespace with no way out, in case that is not true.
"""

import ctypes
import io
import json
import logging
import os
import subprocess
import sys
import threading
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cases.configurations import write
from support.fakes.user_proxy import UserProxy, user_proxy
from support.labs.api_lab import AMI, CREDENTIALS, PUBLIC_KEY, REGION, Lab, cloud_lab
from support.labs.opentofu import OLD_PROVIDER, cli_configuration, get_provider_mirror

from nomad_testkit import Example
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.vpc.certificates import CertificateAuthority
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.deploy import apply_terraform, destroy_terraform
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.wait import Deadline

log = logging.getLogger(__name__)

CLONE_NEWNET = 0x40000000
API = "127.31.255.254"
MODULES = "modules.s3.eu-west-1.amazonaws.com"
SCRIPT = "import boto3; boto3.client('iam', use_ssl=False).create_user(UserName='by-script')"
IMAGES = r"""
locals { release = "22" }
data "aws_ami" "ubuntu" {
  owners      = ["099720109477"]
  most_recent = true
}
data "aws_ami" "by_regex" {
  owners     = ["self"]
  name_regex = "^ubuntu-${local.release}\\.\\d+"
}
data "aws_ami_ids" "by_expression" {
  owners     = ["self"]
  name_regex = format("^%s$", local.release)
}
output "found" {
  value = concat([data.aws_ami.ubuntu.id, data.aws_ami.by_regex.id], data.aws_ami_ids.by_expression.ids)
}
"""
CONFIGURATION = f"""
terraform {{
  required_providers {{
    aws = {{ source = "hashicorp/aws", version = "{OLD_PROVIDER}" }}
  }}
  backend "s3" {{ bucket = "production" }}
}}
provider "aws" {{
  http_proxy  = "http://127.0.0.1:1"
  max_retries = 3
}}
module "downloaded" {{ source = "https://{MODULES}/empty.zip" }}
data "terraform_remote_state" "other" {{
  backend = "s3"
  config  = {{ bucket = "states", key = "other", max_retries = 3, endpoints = {{ s3 = "https://s3.amazonaws.com" }} }}
}}
resource "aws_security_group" "hosts" {{
  name = data.terraform_remote_state.other.outputs.name
}}
module "images" {{ source = "./images" }}
output "images" {{ value = module.images.found }}
resource "aws_iam_user" "mine" {{
  name = "by-provider"
  provisioner "local-exec" {{ command = "env -u AWS_ENDPOINT_URL {sys.executable} script.py" }}
}}
""" + "".join(
    f'output "{group}_cluster_tag_key" {{ value = "group" }}\n'
    f'output "{group}_cluster_tag_value" {{ value = "{group}" }}\n'
    f'output "num_{group}" {{ value = 0 }}\n'
    for group in ("servers", "clients")
)


class LabEc2(EmbeddedEc2):
    """The handle of a cloud that is only an API."""

    def __init__(self, lab: Lab, folder: Path) -> None:
        self.lab, self.state_dir = lab, folder
        self.region, self.endpoint_url, self.credentials = REGION, f"http://{API}", CREDENTIALS
        self._clients, self._making = {}, threading.Lock()
        self._operations = ()

    def certificate(self) -> str:
        return self.lab.ca.cert_pem


@pytest.fixture(scope="module")
def mirror() -> Path:
    return get_provider_mirror(Cache(), log.info, OLD_PROVIDER)


@pytest.fixture
def closed_network() -> Iterator[None]:
    """Move this thread, and so the threads and processes that it starts, into a network with only a loopback."""
    libc = ctypes.CDLL(None, use_errno=True)
    with Path("/proc/thread-self/ns/net").open() as outside:
        assert libc.unshare(CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
        try:
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            yield
        finally:
            assert libc.setns(outside.fileno(), CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())


@pytest.fixture
def lab(closed_network: None) -> Iterator[Lab]:
    with cloud_lab() as made:
        made.api.serve(API, ca=made.ca)
        yield made


@pytest.fixture
def proxy(lab: Lab, mirror: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[UserProxy]:
    """A user's proxy with its own CA, in a shell that is set up for a real account."""
    module = io.BytesIO()
    with zipfile.ZipFile(module, "w") as archive:
        archive.writestr("main.tf", "")
    ca = CertificateAuthority("company")
    (tmp_path / "company.pem").write_text(ca.cert_pem)
    with user_proxy(module.getvalue(), hosts=ca.server_context([MODULES])) as made:
        shell = {
            "HTTPS_PROXY": f"127.0.0.1:{made.port}",
            "NO_PROXY": ".us-east-1.amazonaws.com,s3.amazonaws.com,iam.amazonaws.com",
            "SSL_CERT_FILE": str(tmp_path / "company.pem"),
            "TF_AWS_STS_ENDPOINT": "http://127.0.0.1:1",
            "TF_CLI_CONFIG_FILE": str(cli_configuration(mirror, tmp_path)),
            "NOMAD_TESTKIT_STATE": str(tmp_path / "state"),
        }
        for name, value in shell.items():
            monkeypatch.setenv(name, value)
        yield made


def test_apply_and_destroy_reach_only_the_embedded_ec2(lab: Lab, proxy: UserProxy, tofu: Path, tmp_path: Path) -> None:
    run, target = Run.new(), EmbeddedTarget(LabEc2(lab, tmp_path), own_image=AMI)
    ec2, iam, s3 = map(target.ec2.client, ("ec2", "iam", "s3"))
    state = {"version": 4, "lineage": "x", "outputs": {"name": {"value": "from-s3", "type": "string"}}}
    s3.create_bucket(Bucket="states")
    s3.put_object(Bucket="states", Key="other", Body=json.dumps(state))
    write(tmp_path / "mine/images", main=IMAGES)
    example = Example.load(write(tmp_path / "mine", main=CONFIGURATION, **{"script.py": SCRIPT}))
    assert isinstance(example, TerraformExample)

    def created() -> set[str]:
        groups = ec2.describe_security_groups()["SecurityGroups"]
        return {group["GroupName"] for group in groups} | {user["UserName"] for user in iam.list_users()["Users"]}

    target.client("ec2")  # with the least policy in force, the first client creates a user
    before = created()
    said: list[str] = []
    context = Context(run, PUBLIC_KEY, target, {}, Settings(source_mirror="off", terraform=tofu), said.append)
    applied = apply_terraform(example, context, deadline=Deadline.after(300), progress=log.info)
    assert applied.outputs["images"] == [AMI] * 3
    assert sum(f"{AMI}, stands in for the lookup" in line for line in said) == 3
    assert r"name_regex ^ubuntu-22\.\d+; owners self" in "".join(said)
    assert created() - before == {"from-s3", "by-provider", "by-script"}
    destroy_terraform(run, target=target, progress=log.info)
    assert created() - before == {"by-script"}
    assert {request for request, _ in proxy.requests} == {f"CONNECT {MODULES}:443", "GET /empty.zip"}
