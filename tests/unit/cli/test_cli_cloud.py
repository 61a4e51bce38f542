"""What `nomad-testkit cloud` says of an embedded EC2, whose API runs on fake machines."""

import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from botocore.exceptions import EndpointConnectionError
from support.command_line import call, json_answer
from support.eventually import eventually
from support.labs.api_lab import CREDENTIALS, cloud_lab

from nomad_testkit.cli import cloud
from nomad_testkit.cli.cloud import contents
from nomad_testkit.ec2.access_key import SECRET_KEY, AccessKey
from nomad_testkit.runs.run import ENVIRONMENT_VARIABLE, Run


def test_it_names_everything_that_ends_with_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(tmp_path))
    with cloud_lab() as lab:
        given = [image["ImageId"] for image in lab.ec2.describe_images()["Images"]]
        facts = {
            "given_images": lambda: given,
            "state_dir": tmp_path / "cloud-0",
            "endpoint_url": "http://127.31.255.1",
            "warden_pid": 1,
        }
        ec2: Any = SimpleNamespace(
            client=lab.client,
            is_outdated=False,
            region=lab.region,
            credentials=AccessKey("AKIAIOSFODNN7EXAMPLE", "nobodys"),
            **facts,
        )
        assert contents(ec2) == "nothing"
        instance = lab.running()
        image = lab.ec2.create_image(InstanceId=instance, Name="mine", NoReboot=True)["ImageId"]
        eventually(
            "the image", lambda: lab.ec2.describe_images(ImageIds=[image])["Images"][0]["State"], "available".__eq__
        )
        copy = lab.ec2.copy_image(SourceImageId=given[0], SourceRegion=lab.region, Name="copy")["ImageId"]
        volume = lab.ec2.create_volume(Size=1, AvailabilityZone=f"{lab.region}a")["VolumeId"]
        lab.group(lab.template(), 0)
        assert contents(ec2) == (
            f"instance {instance}, auto scaling group group, image {image}, image {copy}, volume {volume}"
        )


def test_a_cloud_that_ends_while_all_are_listed_is_none(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(tmp_path))
    listed = iter([["cloud-253"]])
    monkeypatch.setattr(cloud, "_names", lambda: next(listed, []))
    assert json_answer("cloud", "list") == {"clouds": []}


def test_down_refuses_while_a_cluster_is_in_use(monkeypatch: pytest.MonkeyPatch) -> None:
    run, ec2 = Run.new(), Mock()
    monkeypatch.setattr(cloud, "_attached", lambda name, **_: nullcontext(ec2))
    monkeypatch.setattr(cloud, "_describe", lambda _: {"cloud": "cloud-253", "runs": [run.run_id]})
    monkeypatch.setattr(cloud, "_content", lambda *_, **__: "a run")
    lock = run.lock
    assert lock.try_acquire(shared=True)
    result = call("cloud", "down")
    lock.release()
    assert (result.exit_code, ec2.shutdown.called, Run.every()) == (1, False, [run])
    assert f"cloud-253 is in use by {run.run_id}" in result.stderr


def test_a_cloud_that_stops_answering_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def client(service: str) -> None:
        raise EndpointConnectionError(endpoint_url="http://127.31.255.1/")

    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(tmp_path))
    monkeypatch.setattr(cloud, "_names", lambda: ["cloud-253"])
    monkeypatch.setattr(cloud, "_attached", lambda name, **_: nullcontext(SimpleNamespace(client=client)))
    result = call("cloud", "list")
    assert result.exit_code == 0
    assert "cloud-253 cannot be described: Could not connect" in result.stderr


def test_its_variables_beat_the_endpoints_of_a_users_shell(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "config").write_text("[default]\nignore_configured_endpoint_urls = true\n")
    (tmp_path / SECRET_KEY).write_text(CREDENTIALS.secret_access_key)
    endpoint = "http://127.31.255.1"
    ec2 = SimpleNamespace(endpoint_url=endpoint, credentials=CREDENTIALS, state_dir=tmp_path, region="us-east-1")
    monkeypatch.setattr(cloud, "_attached", lambda name, **_: nullcontext(ec2))
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    monkeypatch.setenv("AWS_ENDPOINT_URL_EC2", "http://127.0.0.1:1")
    monkeypatch.setenv("AWS_USE_FIPS_ENDPOINT", "true")
    shell = ["sh", "-c", f'{call("cloud", "env").stdout}\nexec "$@"', "sh"]
    program = 'import boto3; print(boto3.client("ec2").meta.endpoint_url)'
    assert subprocess.check_output([*shell, sys.executable, "-c", program], text=True) == f"{endpoint}\n"
