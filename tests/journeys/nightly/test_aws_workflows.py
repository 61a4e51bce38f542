"""The bundled jobs for AWS with their own variables and options, against servers in place of the account."""

import os
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import boto3
import pytest
from moto.sts.models import sts_backends
from support.cases.configurations import write
from support.fakes.aws_user import ACCOUNT, REGION
from support.fakes.moto_account import OTHER, RUN, launch, moto_server, of_run
from support.labs.aws_nights import ONLY_ONE_TEST, TEMPLATE
from support.labs.ci_jobs import Job
from support.labs.workflows import load

from nomad_testkit.amis.keep import ID_TAG, NAME_TAG, PASSED_TAG
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.runs.tags import expiry_of, expiry_tags, tag_list, tag_value

pytestmark = pytest.mark.ci

FOLDER = examples_dir() / "nightly"
NIGHT_ROLE, PROMOTE_ROLE = (f"arn:aws:iam::{ACCOUNT}:role/{name}" for name in ("nightly", "promote"))
OWN_RUN = ("unshare", "--mount", "--propagation=private", "sh", "-c", 'mount -t tmpfs tmpfs /run && exec "$@"', "sh")
"""GitLab's jobs write their token to /run."""


def test_githubs_night_is_limited_kept_and_promoted(account: tuple[EmbeddedEc2, str], tmp_path: Path) -> None:
    cloud, source = account
    files = {"node.pkr.hcl": TEMPLATE.replace("SOURCE", source), "install.sh": "cloud-init status --wait\n"}
    files |= {"pytest.ini": "[pytest]\nnomad_template = node.pkr.hcl\n", "conftest.py": ONLY_ONE_TEST}
    checkout = write(tmp_path / "checkout", **files)
    environment = {
        **os.environ,
        "GITHUB_ACTIONS": "true",
        "GITHUB_REPOSITORY": "acme/platform",
        "GITHUB_STEP_SUMMARY": str(tmp_path / "summary"),
        "GITHUB_WORKSPACE": str(checkout),
        "NOMAD_TESTKIT_AWS_ENDPOINT_URL": cloud.endpoint_url,
        "NOMAD_TESTKIT_AWS_SOURCE_CIDR": f"{cloud.machine_address}/32",
        "NOMAD_TESTKIT_STATE": str(tmp_path / "state"),
    }
    job, ec2 = Job(checkout, environment), cloud.client("ec2")
    context = {"vars.NOMAD_TESTKIT_REGION": REGION, "vars.NOMAD_NIGHTLY_ROLE_ARN": NIGHT_ROLE}
    began = datetime.now(UTC).replace(microsecond=0)
    night = job.on_github(FOLDER / "aws-github-actions.yml", "aws", context)

    (image,) = ec2.describe_images(ImageIds=[night["amis"]])["Images"]
    assert tag_value(image["Tags"], NAME_TAG) == "acme/platform"
    assert "timeout=900" in (checkout / "nomad-artifacts/pytest.log").read_text()
    tested = ec2.describe_instances(Filters=[{"Name": "image-id", "Values": [night["amis"]]}])["Reservations"]
    expiry = expiry_of(tested[0]["Instances"][0]["Tags"])
    assert expiry
    assert began <= expiry - timedelta(seconds=int(night["NOMAD_TESTKIT_AWS_MAX_TIME"])) <= datetime.now(UTC)
    too_large = f".venv/bin/nomad-testkit up nomad-consul-colocated-cluster --ami {night['amis']}"
    too_large += " --servers 1 --clients 5 --var instance_type=r5.2xlarge"
    assert "NOMAD_TESTKIT_AWS_BUDGET: found a budget" in job.shell(too_large, night, status=2)

    context |= {"vars.NOMAD_PROMOTE_ROLE_ARN": PROMOTE_ROLE, "needs.aws.outputs.amis": night["amis"]}
    job.on_github(FOLDER / "release-github-actions.yml", "promote", context)
    assert cloud.client("ssm").get_parameter(Name="/amis/nomad")["Parameter"]["Value"] == night["amis"]


def test_gitlabs_jobs_take_their_roles_to_sweep_and_promote(tmp_path: Path) -> None:
    """The embedded EC2 refuses web identities, so this account is moto's."""
    with moto_server() as url:

        def client(service: str, region: str = REGION) -> Any:
            session = boto3.Session("testing", "testing", region_name=region)
            return session.client(service, endpoint_url=url)  # type: ignore[call-overload]

        (lost,) = launch(client, of_run(RUN) | expiry_tags(-3600))
        (in_use,) = launch(client, of_run(OTHER) | expiry_tags(3600))
        environment = {
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ENDPOINT_URL": url,
            "AWS_ID_TOKEN": "made-up",
            "AWS_ROLE_ARN": NIGHT_ROLE,
            "CI_PIPELINE_ID": "7",
            "HOME": str(tmp_path),
            "NOMAD_PROMOTE_ROLE_ARN": PROMOTE_ROLE,
            "NOMAD_TESTKIT_REGION": REGION,
            "PATH": os.environ["PATH"],
        }
        workflow = load(FOLDER / "aws-gitlab-ci.yml")
        output = Job(tmp_path, environment, OWN_RUN).on_gitlab(workflow, "nomad-sweep")
        assert f"as arn:aws:sts::{ACCOUNT}:assumed-role/nightly/nomad-nightly-7" in output
        assert "warning" not in output
        ec2 = client("ec2")
        instances = [one for group in ec2.describe_instances()["Reservations"] for one in group["Instances"]]
        states = {one["InstanceId"]: one["State"]["Name"] for one in instances}
        assert states == {lost: "terminated", in_use: "running"}

        ami = ec2.create_image(InstanceId=in_use, Name="tonight")["ImageId"]
        tags = {NAME_TAG: "acme/platform", ID_TAG: ami, PASSED_TAG: datetime.now(UTC).isoformat()}
        ec2.create_tags(Resources=[ami], Tags=tag_list(tags))
        workflow |= load(FOLDER / "release-gitlab-ci.yml")
        Job(tmp_path, environment | {"NIGHTLY_AMIS": ami}, OWN_RUN).on_gitlab(workflow, "nomad-promote")
        assert sts_backends[ACCOUNT]["aws"].assumed_roles[-1].role_arn == PROMOTE_ROLE
        assert client("ssm").get_parameter(Name="/amis/nomad")["Parameter"]["Value"] == ami
