"""The target `aws`, with an embedded EC2 in place of the account and only the permissions of the bundled policies."""

import json
import re
import shutil
from collections.abc import Iterator
from typing import Any

import pytest
from pytest_runs import Project

from nomad_testkit.downloads.agents import get_agents
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.settings import Settings
from nomad_testkit.targets.aws.policy import policy_file
from nomad_testkit.targets.embedded import image_builder

SECONDS = 1800
TEMPLATE = """
source "amazon-ebs" "node" {
  region                  = "us-east-1"
  source_ami              = "SOURCE"
  instance_type           = "t3.micro"
  ami_name                = "node"
  ssh_username            = "admin"
  skip_region_validation  = true
  skip_metadata_api_check = true
}

build {
  sources = ["source.amazon-ebs.node"]
  provisioner "shell" {
    script = "install.sh"
  }
}
"""


ONLY_ONE_TEST = """
def pytest_collection_modifyitems(items):
    for item in (item for item in items if "credential_is_left" not in item.name):
        item.add_marker("skip")
"""


@pytest.fixture
def account(nomad_settings: Settings, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[EmbeddedEc2, str]]:
    """A cloud and its AMI with the agents; the environment has the key of a user with the bundled policies."""
    base = image_builder.base(Cache(), print)
    agents = get_agents(nomad_settings, progress=print)
    own = image_builder.agents_image(Cache(), base, agents, region="us-east-1", progress=print)
    with EmbeddedEc2.start(region="us-east-1", images=[own, base]) as cloud:
        iam = cloud.client("iam")
        iam.create_user(UserName="nightly")
        # One user stands in for both roles; tests/unit/cli/test_cli_promote.py keeps them apart.
        for policy in (policy_file(), policy_file("packer"), policy_file("promote")):
            iam.put_user_policy(UserName="nightly", PolicyName=policy.stem, PolicyDocument=policy.read_text())
        key = iam.create_access_key(UserName="nightly")["AccessKey"]
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", key["AccessKeyId"])
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", key["SecretAccessKey"])
        monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        for name in ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"):
            monkeypatch.setenv(name, "/dev/null")
        yield cloud, own.image_id


@pytest.mark.extensive
def test_the_account_keeps_the_last_good_ami(account: tuple[EmbeddedEc2, str], project: Project) -> None:
    cloud, source = account
    where = ["--target=aws", "--region=us-east-1", "--aws-account=123456789012", "--timeout=900"]
    where += [f"--aws-source-cidr={cloud.machine_address}/32", f"--aws-endpoint-url={cloud.endpoint_url}"]
    project.write("[pytest]\nnomad_template = image/node.pkr.hcl\nnomad_template_cwd = image\n", "pytest.ini")
    # One test is enough here; with -k the night would count as partial.
    project.write(ONLY_ONE_TEST, "conftest.py")

    def command(*words: str, exits: int = 0) -> Any:
        run = project.start_module("nomad_testkit", *words)
        assert run.await_end(SECONDS) == exits, run.text
        return json.loads(run.text[run.text.rindex("\n{\n") :]) if "--json" in words else run.text

    def night(script: str, exits: int) -> Any:
        shutil.rmtree(project.state, ignore_errors=True)  # a new runner
        project.write(TEMPLATE.replace("SOURCE", source), "image/node.pkr.hcl")
        project.write(f"#!/bin/sh\ncloud-init status --wait\n{script}\n", "image/install.sh")
        result = command("nightly", "--json", *where, exits=exits)
        for search in ([], ["--older-than=1s", "--region=us-east-1", f"--endpoint-url={cloud.endpoint_url}"]):
            assert "there is nothing to destroy" in command("sweep", *search)
        return result

    def kept() -> set[str]:
        images = cloud.client("ec2").describe_images(Filters=[{"Name": "name", "Values": ["testkit-nt-*"]}])["Images"]
        return {image["ImageId"] for image in images}

    first = night("true", 0)
    red = night("echo 'token = \"7d1f3c52-9a64-4be8-b0c7-52e6a1f4d903\"' | sudo tee /etc/app.conf >/dev/null", 1)
    assert (first["from_ami"], red["from_ami"], kept()) == (None, first["ami"], {first["ami"], red["ami"]})
    found = command("ami", "diff", first["ami"], red["ami"], "--json", *where)
    assert [(one["path"], one["lines"]) for one in found["files"]] == [("/etc/app.conf", [])]
    assert [one["key"] for one in red["changes"]] == ["/etc/app.conf"]
    promote = ["promote", "--ssm-parameter=/amis/nomad", *(one for one in where if not re.search("timeout|cidr", one))]
    assert "did not pass a night" in command(*promote, red["ami"], exits=1)
    command(*promote, first["ami"])
    green = night("true", 0)
    assert (green["from_ami"], kept()) == (first["ami"], {first["ami"], green["ami"]})
    assert cloud.client("ssm").get_parameter(Name="/amis/nomad")["Parameter"]["Value"] == first["ami"]
