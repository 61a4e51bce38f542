"""The upgrade from one version of a configuration to the next, as a review judges it."""

import logging
import shutil
from dataclasses import replace
from pathlib import Path

from support.labs.pytest_runs import Project

from nomad_testkit import Example, Settings, deployed
from nomad_testkit.provision.terraform.changes.next_apply import NextInputs
from nomad_testkit.scenarios.rollout.upgrade import Upgrade
from nomad_testkit.targets import Target

log = logging.getLogger(__name__)


CONFIGURATION = Path(__file__).parent / "colocated"
SUITE_SECONDS = 1200.0


def edit(file: Path, old: str, new: str) -> None:
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


def test_only_a_lost_grant_calls_for_a_rollout(
    nomad_settings: Settings, nomad_target: Target, tofu: Path, tmp_path: Path
) -> None:
    first = shutil.copytree(CONFIGURATION, tmp_path / "first")
    # With this, any change of the servers' module defers the clients' data sources, and so changes their group.
    edit(first / "main.tf", "depends_on = [terraform_data.half_way]", "")
    wider = shutil.copytree(first, tmp_path / "wider")
    edit(wider / "main.tf", "SSH = 22", "SSH = 22, Vault = 8200")
    edit(wider / "group/main.tf", '"ec2:DescribeTags"', '"ec2:DescribeTags", "ec2:DescribeVolumes"')
    settings, example = replace(nomad_settings, terraform=tofu), Example.load(first)
    with deployed(
        settings, example.replace(num_servers=1, num_clients=1), target=nomad_target, progress=log.info
    ) as up:
        for folder, is_left in ((wider, True), (first, False)):
            upgrade = Upgrade(up, NextInputs({}, None, None, folder))
            assert upgrade.apply_around_hosts(lambda _: False, start_over=lambda: None) == is_left
            assert list(upgrade.next_hosts()) == []


def test_the_plan_is_judged_although_the_earlier_cluster_does_not_form(project: Project, tofu: Path) -> None:
    (project.folder / "conftest.py").unlink()  # its nomad_example would take the place of the setting's
    old = shutil.copytree(CONFIGURATION, project.folder / "old")
    edit(old / "main.tf", "set -e", "exit 1")
    (old / "bucket.tf").write_text('resource "aws_s3_bucket" "uploads" {}\n')
    run = project.start(
        *("-p", "no:support.running.least_policy", "--pyargs", "nomad_testkit.suite.test_rollout", "-m", "rollout"),
        *(f"--nomad-from-infrastructure={old}", f"--nomad-infrastructure={CONFIGURATION}"),
        *("--nomad-servers=1", "--nomad-clients=1", f"--nomad-terraform={tofu}"),
    )
    assert run.process.wait(SUITE_SECONDS) == 1, run.text
    for text in ("can no longer be applied", "aws_s3_bucket.uploads is destroyed", "1 skipped", "1 error"):
        assert text in run.text
    assert project.remembered == []
