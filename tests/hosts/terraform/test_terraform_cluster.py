"""Whole clusters that OpenTofu makes on the embedded EC2, from a configuration with the outputs of upstream's."""

import json
import logging
import os
import re
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
from support.cases.configurations import write
from support.labs.deploying import left_of
from support.labs.pytest_runs import Project, PytestRun

from nomad_testkit import Example
from nomad_testkit.deployment.lifecycle import deployed
from nomad_testkit.errors import TerraformError
from nomad_testkit.provision.terraform.environment import environment
from nomad_testkit.provision.terraform.guards.account import guard_account
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.targets import Target

log = logging.getLogger(__name__)

CONFIGURATION = Path(__file__).parent / "colocated"
SECRET = "nobody-is-to-see-this"
SUITE_SECONDS = 2400.0
SMALL = {"num_servers": 1, "num_clients": 1}
ROLLOUT = """
import pytest
from nomad_testkit import reapply
from nomad_testkit.errors import QuorumAtRisk
from nomad_testkit.provision.terraform.jobs import rendered_jobs

@pytest.mark.colocated
def test_the_instance_refresh_replaces_the_client(nomad_cluster):
    with pytest.raises(QuorumAtRisk, match="module.servers.aws_autoscaling_group.hosts has an instance refresh"):
        reapply(nomad_cluster, {"server_warmup": 0, "cluster_tag_key": "another"})
    result = reapply(nomad_cluster, {"node_class": "second"}, progress=print)
    names = [[host.name for host in hosts] for hosts in (result.replaced, result.launched, result.kept)]
    assert names == [["clients-0"], ["clients-1"], ["servers-0"]]
    assert [node["NodeClass"] for node in nomad_cluster.nomad.nodes() if node["Status"] == "ready"] == ["second"]
    (job,) = rendered_jobs(nomad_cluster)
    spec = nomad_cluster.nomad.parse(job.text)
    assert (spec["Constraints"][0]["RTarget"], spec["Meta"]["group"][:3]) == ("second", "sg-")
"""
IN_A_PROCESS = """
import json, logging, sys
from pathlib import Path
from nomad_testkit import Example
from nomad_testkit.deployment.lifecycle import deployed
from nomad_testkit.settings import Settings
from nomad_testkit.targets import attach_target

told = json.loads(Path(sys.argv[1]).read_text())
settings = Settings.load(options={"nomad_terraform": told["tofu"]})
example = Example.load(told["example"]).replace(**told["variables"])
with attach_target(told["target"]) as target, deployed(settings, example, target=target, progress=print):
    raise AssertionError("it was to wait for ever")
"""


@pytest.fixture(name="example")
def _example() -> Example:
    return Example.load(CONFIGURATION).replace(**SMALL)


def test_the_suite_passes_and_the_teardown_leaves_nothing(project: Project, tool: Tool) -> None:
    (project.folder / "conftest.py").unlink()  # its nomad_example would take the place of the setting's
    (project.folder / "test_rollout.py").write_text(ROLLOUT)
    folder = shutil.copytree(CONFIGURATION, project.folder / "colocated")
    shutil.copytree(CONFIGURATION.with_name("with_job"), folder, dirs_exist_ok=True)
    run = project.start(
        # The policy for what Terraform made is in force in the other tests of this folder.
        *("-p", "no:support.running.least_policy", "-rP"),
        *("--pyargs", "nomad_testkit.suite.test_cluster", "test_rollout.py", "nomad_testkit.suite.test_terraform"),
        *("-m", "colocated", "--nomad-example", str(folder)),
        *("--nomad-servers", "1", "--nomad-clients", "1", "--nomad-terraform", str(tool.path)),
        *("--nomad-var", "license=hidden-all-the-way"),
    )
    status = run.process.wait(SUITE_SECONDS)
    text = run.text
    assert status == 0, text
    found = re.search(r"=+ (\d+) passed(.*) in ", text)
    assert found is not None, text
    assert int(found[1]) >= 8
    assert "2 skipped" in found[2]
    assert re.search(r"clients-0 .* is gone", text)
    assert f"applying {folder} with {tool}" in text
    (run_id,) = run.deployed
    assert f"destroyed {run_id} in" in text
    assert project.remembered == []
    assert "var license=(hidden) (option --nomad-var)" in text
    assert "hidden-all-the-way" not in text
    assert SECRET not in text
    assert "terraform_data stands in for nomad_job.idle" in text


def test_what_fails_half_way_is_destroyed_and_the_programs_log_is_evidence(
    nomad_settings: Settings, nomad_target: Target, tofu: Path, tmp_path: Path, example: Example
) -> None:
    settings = replace(nomad_settings, artifacts=tmp_path / "artifacts", terraform=tofu)
    failing = example.replace(client_command='{ echo "no room for $LICENSE" >&2; false; }')
    said: list[str] = []
    with (
        pytest.raises(TerraformError) as caught,
        deployed(settings, failing, target=nomad_target, progress=said.append),
    ):
        raise AssertionError("it was not to get ready")
    text = str(caught.value)
    assert "Error: local-exec provisioner error" in text
    assert "in terraform_data.half_way" in text
    assert "no room for (hidden)" in text
    (run_id,) = {found for line in said for found in re.findall(r"nt-\d{8}-[0-9a-f]{6}", line)}
    (log_file,) = (tmp_path / "artifacts" / run_id).glob("terraform.log")
    told = log_file.read_text()
    assert "module.servers.aws_autoscaling_group.hosts: Creation complete" in told
    assert "no room for (hidden)" in told
    assert log_file.stat().st_mode & 0o777 == 0o600
    assert any(re.search(r"^servers-0 \(i-", note, re.MULTILINE) for note in caught.value.__notes__), "no host's log"
    assert list((tmp_path / "artifacts" / run_id).glob("servers-0-i-*/console.log"))
    written = [path.read_text(errors="replace") for path in (tmp_path / "artifacts").rglob("*") if path.is_file()]
    assert SECRET not in "\n".join([text, *caught.value.__notes__, *said, *written])
    assert run_id not in [run.run_id for run in Run.every()]
    assert left_of(run_id, nomad_target) == []


def test_the_provider_refuses_an_account_that_nobody_confirmed(
    nomad_target: Target, tool: Tool, tmp_path: Path
) -> None:
    aliased = 'provider "aws" {\n  alias = "other"\n}\ndata "aws_vpc" "default" {\n  provider = aws.other\n}\n'
    write(tmp_path, main=aliased)
    environ = environment(
        os.environ,
        variables={},
        tags={},
        plugins=tmp_path,
        region=nomad_target.region,
        endpoint_url=nomad_target.endpoint_url,
        credentials=nomad_target.credentials,
    )

    def run(command: str) -> subprocess.CompletedProcess[str]:
        words = [str(tool.path), command, "-no-color"]
        return subprocess.run(words, cwd=tmp_path, env=environ, capture_output=True, text=True, check=False)

    assert run("init").returncode == 0
    account = nomad_target.client("sts").get_caller_identity()["Account"]
    guard_account(tmp_path, account)
    assert "default" in run("plan").stdout
    guard_account(tmp_path, "000000000000")
    refused = run("plan")
    assert refused.returncode == 1
    assert f"AWS account ID not allowed: {account}" in refused.stderr


def started(project: Project, target: Target, tofu: Path, example: Example) -> tuple[PytestRun, str]:
    """Start a process that deploys, and wait until its servers are made and its clients are not."""
    sign = project.folder / "sign"
    waiting = f"while true; do touch {sign}; sleep 0.1; done"
    told = {
        "tofu": str(tofu),
        "example": str(CONFIGURATION),
        "variables": {**SMALL, "client_command": waiting},
        "target": dict(target.describe()),
    }
    (project.folder / "told.json").write_text(json.dumps(told))
    (project.folder / "deploying.py").write_text(IN_A_PROCESS)
    run = project.start_module("deploying", "told.json")
    run.await_value("the sign of the clients", lambda: True if sign.exists() else None)
    (run_id,) = project.remembered
    assert left_of(run_id, target) != []
    return run, run_id


def test_an_interrupt_while_it_applies_destroys_what_was_made(
    project: Project, nomad_target: Target, tofu: Path, example: Example
) -> None:
    run, run_id = started(project, nomad_target, tofu, example)
    run.interrupt()
    assert run.await_end() != 0
    assert f"destroyed {run_id} in" in run.text, run.text
    assert "KeyboardInterrupt" in run.text
    assert project.remembered == []
    assert left_of(run_id, nomad_target) == []


@pytest.mark.parametrize("command", ["down", "sweep"])
def test_what_a_killed_process_left_is_destroyed_from_the_kept_state(
    command: str, project: Project, nomad_target: Target, tofu: Path, example: Example
) -> None:
    run, run_id = started(project, nomad_target, tofu, example)
    run.kill()
    assert project.remembered == [run_id]
    listing = project.start_module("nomad_testkit", "sweep", "--dry-run")
    assert listing.await_end() == 0
    assert f"{run_id} would be destroyed" in listing.text
    assert "Terraform state" in listing.text
    destroying = project.start_module("nomad_testkit", command, *([run_id] if command == "down" else []))
    assert destroying.await_end() == 0, destroying.text
    assert f"{run_id} is destroyed" in destroying.text
    assert project.remembered == []
    assert left_of(run_id, nomad_target) == []
