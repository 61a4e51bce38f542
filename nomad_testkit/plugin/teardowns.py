"""Spare a night all of Terraform's teardowns but one."""

import pytest

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.plugin.night_request import request_of
from nomad_testkit.provision.terraform.provisioner import ENDS_WITH_ITS_CLOUD
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded.imported import home_of


def spare_teardown(cluster: Cluster, settings: Settings, config: pytest.Config) -> None:
    """Let a cluster end with its embedded EC2, if another worker proves that Terraform can destroy the same."""
    has_own_cloud = request_of(config).workers > 1 and not (settings.ami and home_of(settings.ami))
    if has_own_cloud and not settings.allow_outside and (run := Run.by_id(cluster.run_id)):
        run.amend({ENDS_WITH_ITS_CLOUD: True})
