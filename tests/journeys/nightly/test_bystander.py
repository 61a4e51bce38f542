"""Nights on the target `aws`, from the repository that describes production, in the account in which production runs.

An embedded EC2 is the account. The credentials may do everything, so only the kit's own guards protect production.
"""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import requests
from support.eventually import eventually
from support.labs.opentofu import cli_configuration, get_opentofu, get_provider_mirror
from support.labs.own_packer import get_packer
from support.labs.pytest_runs import Project, PytestRun, descendants, project_in
from support.resources import resources, tags

from nomad_testkit.amis.keep import NAME_TAG
from nomad_testkit.downloads.agents import get_agents
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.settings import Settings
from nomad_testkit.targets.base import snapshots_of
from nomad_testkit.targets.embedded import image_builder

SECONDS = 1800
TEAM, CLUSTER = Path(__file__).with_name("team"), Path(__file__).parents[2] / "hosts/terraform/colocated"
FOR_TESTS = ("--var=cluster_name=night", "--var=cluster_tag_value=night")
SETTINGS = "[pytest]\nnomad_template = image/node.pkr.hcl\nnomad_example = infra\n"
# One test is enough here; with -k the night would count as partial.
ONLY = 'def pytest_collection_modifyitems(items): items[:] = [i for i in items if "test_it_forms" in i.name]'


@dataclass
class Account:
    """The account, the team's repository, and what was there before any run."""

    cloud: EmbeddedEc2
    project: Project
    tofu: Path
    before: dict[str, dict[str, Any]] = field(default_factory=dict)
    ami: str = ""
    nights: int = 0
    """How many AMIs may be kept: that of the last good night, and those of killed nights since."""

    def everything(self) -> dict[str, dict[str, Any]]:
        client = self.cloud.client
        parameters = client("ssm").get_parameters_by_path(Path="/", Recursive=True)["Parameters"]
        return resources(client) | {
            "parameter": {one["Name"]: one for one in parameters if not one["Name"].startswith("/aws/")},
            "address": {one["AllocationId"]: one for one in client("ec2").describe_addresses()["Addresses"]},
            "bucket": {one["Name"]: one for one in client("s3").list_buckets()["Buckets"]},
        }

    def new_groups(self) -> list[dict[str, Any]]:
        groups = self.cloud.client("autoscaling").describe_auto_scaling_groups()["AutoScalingGroups"]
        return [one for one in groups if one["AutoScalingGroupName"] not in self.before["Auto Scaling group"]]

    def run(self, *command: object, folder: str) -> None:
        environment = {**os.environ, "AWS_ENDPOINT_URL": self.cloud.endpoint_url, "AWS_POLL_DELAY_SECONDS": "1"}
        words = list(map(str, command))
        done = subprocess.run(
            words, cwd=self.project.folder / folder, env=environment, capture_output=True, check=False
        )
        assert done.returncode == 0, (done.stdout + done.stderr).decode()

    def start(self, *words: str) -> PytestRun:
        """Start a command of the kit on a new runner."""
        shutil.rmtree(self.project.state, ignore_errors=True)
        where = ["--target=aws", "--region=us-east-1", "--aws-account=123456789012", f"--terraform={self.tofu}"]
        where += [f"--aws-source-cidr={self.cloud.machine_address}/32", f"--aws-endpoint-url={self.cloud.endpoint_url}"]
        return self.project.start_module("nomad_testkit", *words, *where)

    def sweep(self) -> str:
        shutil.rmtree(self.project.state, ignore_errors=True)
        where = ("--region=us-east-1", f"--endpoint-url={self.cloud.endpoint_url}", "--aws-account=123456789012")
        run = self.project.start_module("nomad_testkit", "sweep", "--older-than=1s", *where)
        assert run.await_end(SECONDS) == 0, run.text
        return run.text

    def health(self) -> object:
        """Return production's Raft peers, live members and ready nodes."""
        (server,) = (one for one in self.before["instance"].values() if tags(one)["Name"] == "prod-servers")
        with requests.Session() as session:
            session.trust_env = False

            def get(port: int, path: str) -> Any:
                return session.get(f"http://{server['PublicIpAddress']}:{port}/v1/{path}", timeout=30).json()

            with suppress(requests.RequestException):
                peers = [len(get(port, "status/peers")) for port in (8500, 4646)]
                alive = sum(member["Status"] == 1 for member in get(8500, "agent/members"))
                return peers, alive, sum(node["Status"] == "ready" for node in get(4646, "nodes"))
        return None

    def require_only_production(self) -> None:
        """Assert that production is unchanged and healthy, and that only the AMIs of nights are beside it."""
        now = self.everything()
        kept = [name for name, ami in now["AMI"].items() if NAME_TAG in tags(ami)]
        for ami in [now["AMI"].pop(name) for name in kept]:
            for snapshot in snapshots_of(ami):
                del now["snapshot"][snapshot]
        assert len(kept) <= self.nights
        assert {kind: sorted(these) for kind, these in now.items()} == {k: sorted(v) for k, v in self.before.items()}
        assert now == self.before
        eventually("production's health", self.health, lambda seen: seen == ([1, 1], 2, 1))
        self.run(self.tofu, "plan", "-detailed-exitcode", "-no-color", folder="infra")


@pytest.fixture(scope="module")
def account(nomad_settings: Settings, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Account]:
    """The team builds its AMI and applies production with Packer and OpenTofu alone."""
    base = image_builder.base(Cache(), print)
    agents = get_agents(nomad_settings, progress=print)
    own = image_builder.agents_image(Cache(), base, agents, region="us-east-1", progress=print)
    outside = tmp_path_factory.mktemp("outside")
    with (
        EmbeddedEc2.start(region="us-east-1", images=[own, base]) as cloud,
        project_in(tmp_path_factory.mktemp("team")) as project,
        pytest.MonkeyPatch.context() as patch,
    ):
        made = Account(cloud, project, get_opentofu(Cache(), print))
        environment = {
            **cloud.credentials.environment(),
            **dict.fromkeys(("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"), os.devnull),
            "AWS_EC2_METADATA_DISABLED": "true",
            "PATH": f"{made.tofu.parent}:{os.environ['PATH']}",
            "TF_CLI_CONFIG_FILE": str(cli_configuration(get_provider_mirror(Cache(), print), outside)),
        }
        for name, value in environment.items():
            patch.setenv(name, value)
        project.write(SETTINGS, "pytest.ini")
        project.write(ONLY, "conftest.py")
        project.write((TEAM / "node.pkr.hcl").read_text().replace("SOURCE", own.image_id), "image/node.pkr.hcl")
        made.run(str(get_packer()), "build", f"-var=ec2_endpoint={cloud.endpoint_url}", "node.pkr.hcl", folder="image")
        named = [{"Name": "name", "Values": ["nomad-prod"]}]
        made.ami = cloud.client("ec2").describe_images(Filters=named)["Images"][0]["ImageId"]
        write_configuration(made, outside / "production.tfstate")
        made.run(made.tofu, "init", folder="infra")
        made.run(made.tofu, "apply", "-auto-approve", "-no-color", folder="infra")
        made.before = made.everything()
        eventually("production's health", made.health, lambda seen: seen == ([1, 1], 2, 1))
        made.before = made.everything()
        yield made


def write_configuration(account: Account, state: Path) -> None:
    infra = Path(shutil.copytree(CLUSTER, account.project.folder / "infra"))
    shutil.copy(TEAM / "team.tf", infra)
    # Without its provisioner, and with agents that admit the whole VPC.
    text = (CLUSTER / "main.tf").read_text().replace("self        = true", 'cidr_blocks = ["172.31.0.0/16"]')
    start, end = text.index('  provisioner "local-exec"'), text.index('}\n\nmodule "clients"')
    (infra / "main.tf").write_text(text[:start] + text[end:])
    (infra / "zzzz_override.tf").write_text(f'terraform {{\n  backend "local" {{ path = "{state}" }}\n}}\n')
    values = {"cluster_name": "prod", "cluster_tag_value": "prod", "num_servers": 1, "num_clients": 1}
    values |= {"ami_id": account.ami, "aws_region": "us-east-1"}
    values |= {"allowed_inbound_cidr_blocks": [f"{account.cloud.machine_address}/32", "172.31.0.0/16"]}
    (infra / "terraform.tfvars").write_text("".join(f"{key} = {json.dumps(one)}\n" for key, one in values.items()))


def lose_runner(run: PytestRun) -> None:
    """Kill a command and all that it has started, so that none of them can clean up."""
    assert run.process.poll() is None, run.text
    for number in (signal.SIGSTOP, signal.SIGSTOP, signal.SIGKILL):  # the second for what started meanwhile
        for pid in descendants(run.process.pid):
            with suppress(ProcessLookupError):
                os.kill(pid, number)
    run.await_end()


def test_productions_own_values_are_refused(account: Account) -> None:
    run = account.start("up", "infra", f"--ami={account.ami}")
    assert run.await_end(SECONDS) == 2, run.text
    for what in ("aws_ssm_parameter.gossip", "module.servers.aws_iam_role.hosts", "auto-join by nomad-servers=prod"):
        assert f"- {what}: " in run.text
    account.require_only_production()


def test_a_night_leaves_production_alone(account: Account) -> None:
    run = account.start("nightly", *FOR_TESTS)
    assert run.await_end(SECONDS) == 0, run.text
    assert "there is nothing to destroy" in account.sweep()
    account.nights = 1
    account.require_only_production()


@pytest.mark.parametrize("moment", ["build", "apply", "teardown"])
def test_a_sweep_removes_all_that_a_lost_runner_left(account: Account, moment: str) -> None:
    run = account.start("nightly", "--verbose", *FOR_TESTS)
    if moment == "build":
        run.await_line("packer: Connected")
    else:
        eventually("a group of the night", account.new_groups, seconds=SECONDS)
    if moment == "teardown":
        eventually("both groups", account.new_groups, lambda groups: len(groups) == 2, seconds=SECONDS)
        eventually("the end of the clients", account.new_groups, lambda groups: len(groups) < 2, seconds=SECONDS)
    lose_runner(run)
    account.nights += moment != "build"
    assert "is destroyed" in account.sweep()
    account.require_only_production()


def test_a_run_stops_if_its_agents_join_production(account: Account) -> None:
    # Only the hosts learn which tag they join.
    hidden = 'locals {\n  join = "--cluster-tag-key ${var.cluster_tag_key} --cluster-tag-value $(echo dorp | rev)"\n}\n'
    shutil.copytree(
        account.project.folder / "infra", account.project.folder / "hidden", ignore=shutil.ignore_patterns(".*")
    )
    account.project.write(hidden, "hidden/join_override.tf")
    run = account.start("up", "hidden", f"--ami={account.ami}", *FOR_TESTS)
    assert run.await_end(SECONDS) != 0, run.text
    assert "its agents have joined hosts that are not this run's" in run.text
    assert any(name in run.text for name in account.before["instance"]), run.text
    account.require_only_production()
