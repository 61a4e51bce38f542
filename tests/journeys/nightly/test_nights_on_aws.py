"""The target `aws`, with an embedded EC2 in place of the account and only the permissions of the bundled policies."""

import json
import re
import shutil
from typing import Any

from support.labs.aws_nights import ONLY_ONE_TEST, TEMPLATE
from support.labs.pytest_runs import Project

from nomad_testkit.ec2.handle import EmbeddedEc2

SECONDS = 1800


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
        account = ["--region=us-east-1", f"--endpoint-url={cloud.endpoint_url}", "--aws-account=123456789012"]
        for search in ([], ["--older-than=1s", *account]):
            assert "there is nothing to destroy" in command("sweep", *search)
        return result

    def kept() -> set[str]:
        images = cloud.client("ec2").describe_images(Filters=[{"Name": "name", "Values": ["testkit-nt-*"]}])["Images"]
        return {image["ImageId"] for image in images}

    first = night("true", 0)
    red = night("echo 'token = \"7d1f3c52-9a64-4be8-b0c7-52e6a1f4d903\"' | sudo tee /etc/app.conf >/dev/null", 1)
    assert (first["from_amis"].get("default"), red["from_amis"].get("default"), kept()) == (
        None,
        first["ami"],
        {first["ami"], red["ami"]},
    )
    found = command("ami", "diff", first["ami"], red["ami"], "--json", *where)
    assert [(one["path"], one["lines"]) for one in found["files"]] == [("/etc/app.conf", [])]
    assert [one["key"] for one in red["changes"]] == ["/etc/app.conf"]
    promote = ["promote", "--ssm-parameter=/amis/nomad", *(one for one in where if not re.search("timeout|cidr", one))]
    assert "did not pass a night" in command(*promote, red["ami"], exits=1)
    command(*promote, first["ami"])
    green = night("true", 0)
    assert (green["from_amis"].get("default"), kept()) == (first["ami"], {first["ami"], green["ami"]})
    assert cloud.client("ssm").get_parameter(Name="/amis/nomad")["Parameter"]["Value"] == first["ami"]
