"""The machines of an existing cluster, which `connect` has found."""

from __future__ import annotations

from contextlib import closing, suppress

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.errors import FaultError, TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.examples.example import Example
from nomad_testkit.examples.roles import Roles
from nomad_testkit.faults.recovery import has_faults, recover
from nomad_testkit.provision.base import Machines, Provisioner, Request
from nomad_testkit.provision.existing.left_jobs import left_jobs
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.connected.members import ROLES, sizes
from nomad_testkit.targets.connected.source import ConnectedSource
from nomad_testkit.targets.source import is_connected


class Existing(Provisioner):
    """Its agents list the machines, and none is ever destroyed."""

    @classmethod
    def accepts(cls, example: Example) -> bool:
        """Return False: it deploys nothing."""
        return False

    @classmethod
    def owns(cls, run: Run) -> bool:
        """Return whether `connect` has recorded the run."""
        with suppress(TestkitError):
            return is_connected(run.description())
        return False

    def create(self, request: Request) -> Machines:
        """Find the machines; there should be as many as the settings say, by default as many as there are."""
        source, settings = self.source, request.settings
        assert isinstance(source, ConnectedSource)
        consul = tuple(ROLES["consul_servers"]) if source.connection.consul_url else ()
        roles = Roles(consul, tuple(ROLES["nomad_servers"]), tuple(ROLES["nomad_clients"]))
        return Machines(roles, sizes(source.look_once().values(), servers=settings.servers, clients=settings.clients))

    def destroy(self, progress: Progress) -> list[str]:
        """Undo the faults that killed tests have left, and report their jobs. Raise FaultError if a fault remains."""
        record = self.run.description()
        # The cluster may be gone, or the token.
        with suppress(TestkitError), closing(Cluster.from_description(record, target=self.source)) as cluster:
            for line in (*map(str, recover(cluster)), *left_jobs(cluster)):
                progress(line)
        if has_faults(self.run.run_id):  # their journal would be forgotten with the run
            raise FaultError(
                f"{self.run} has faults that could not be undone; try again, or add --force to forget them"
            )
        return []
