"""A real backup that is damaged is refused, and the cluster is untouched; a sound one takes a job back.

The bundled test is imported, so that it and these share their clusters.
"""

from dataclasses import replace
from typing import Any

import pytest
from support.eventually import SECONDS

from nomad_testkit import Cluster
from nomad_testkit.checks import AllocationsRunning, DeploymentSucceeds
from nomad_testkit.errors import UsageError
from nomad_testkit.jobs.probes import probe_job
from nomad_testkit.operations import restore, save
from nomad_testkit.suite.own_clusters import read_values, write_value
from nomad_testkit.suite.test_backups import *  # noqa: F403
from nomad_testkit.suite.test_backups import Lost
from nomad_testkit.suite.test_backups import pytestmark as bundled_marks

pytestmark = [*bundled_marks]


def test_a_damaged_snapshot_and_one_of_the_other_agent_are_refused(nomad_cluster: Cluster, lost: Lost) -> None:
    consul, nomad = lost.backup.consul, lost.backup.nomad
    wrong: dict[str, dict[str, Any]] = {
        "is damaged.*of a consul client": {"consul": consul[: len(consul) // 2]},
        "is damaged.*of a nomad client": {"nomad": nomad[:-20]},
        "is one of nomad": {"consul": nomad},
        "is one of consul": {"nomad": consul},
    }
    write_value(nomad_cluster, "backups/value", "newer")
    for message, snapshots in wrong.items():
        with pytest.raises(UsageError, match=message):
            restore(nomad_cluster, replace(lost.backup, **snapshots))
    assert read_values(nomad_cluster, "backups/value") == {"consul": "newer", "nomad": "newer"}


def test_a_job_passes_its_checks_on_the_version_of_a_restored_backup(nomad_cluster: Cluster) -> None:
    with probe_job(nomad_cluster, "http", count=1) as job:
        nomad_cluster.require(DeploymentSucceeds(job), within=SECONDS)
        backup = save(nomad_cluster)
        job.nomad.register(job.spec | {"Priority": 60})
        later = nomad_cluster.job(job.id)
        restore(nomad_cluster, backup)
        assert (job.nomad.job(job.id)["Version"], later.version) == (0, 1)
        nomad_cluster.require(AllocationsRunning(later), DeploymentSucceeds(later), within=SECONDS)
