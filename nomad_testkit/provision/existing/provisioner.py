"""The machines of an existing cluster, which `connect` has found."""

from __future__ import annotations

from contextlib import closing, suppress

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.errors import FaultError, TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.faults.recovery import has_faults, recover
from nomad_testkit.provision.base import Provisioner
from nomad_testkit.provision.existing.left_jobs import left_jobs


class Existing(Provisioner):
    """Its agents list the machines, and none is ever destroyed."""

    def destroy(self, progress: Progress) -> list[str]:
        """Undo the faults that killed tests have left, and report their jobs. Raise FaultError if a fault remains."""
        record = self.run.description()
        # The cluster may be gone, or the token.
        with suppress(TestkitError), closing(Cluster.from_description(record, target=self.target)) as cluster:
            for line in (*map(str, recover(cluster)), *left_jobs(cluster)):
                progress(line)
        if has_faults(self.run.run_id):  # their journal would be forgotten with the run
            raise FaultError(
                f"{self.run} has faults that could not be undone; try again, or add --force to forget them"
            )
        return []
