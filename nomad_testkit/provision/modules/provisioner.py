"""The machines of an example.toml: the bundled modules create them with boto3."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.examples.example import Example
from nomad_testkit.provision.apply import Applied, Context, apply
from nomad_testkit.provision.base import Provisioner
from nomad_testkit.provision.modules.plan import plan
from nomad_testkit.provision.modules.survey import survey
from nomad_testkit.provision.tag_in_use import claim_tags, refuse_tags_in_use
from nomad_testkit.provision.terraform.deploy import KIND
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.sweep.destroy import sweep
from nomad_testkit.sweep.other_regions import destroy_copies
from nomad_testkit.sweep.tag_search import Scope, home_clients
from nomad_testkit.targets.base import LaunchRequest
from nomad_testkit.wait import Deadline

Create = Callable[[Deadline, Progress], Applied]
"""Creates a run's resources before the deadline, and reports each step; raises as `apply` and `apply_terraform`."""


class Modules(Provisioner):
    """A plan creates the resources, and the sweep destroys whatever has the run's tag or is in its journal."""

    def prepare(self, example: Example, context: Context) -> Create:
        """Check that an example can be deployed, and return the function that creates its resources.

        Raise ExampleError if the target lacks something, UsageError if the budget cannot be checked or another run uses
        the discovery tag, and as `Target.check_capacity`.
        """
        target, run = self.target, self.run
        planned = plan(
            example,
            run_id=run.run_id,
            region=target.region,
            placements=survey(example, target),
            public_key=context.public_key,
            inbound_cidrs=target.inbound_cidrs,
            tags=context.tags,
        )
        refuse_tags_in_use(planned.discovery_tags, target, run.run_id)
        target.check_capacity(planned.launches, progress=context.progress)

        def create(deadline: Deadline, report: Progress) -> Applied:
            claim_tags(planned.discovery_tags, context, deadline)
            outputs = apply(planned, target.client, run.journal, deadline=deadline, progress=report)
            return Applied(
                example,
                outputs,
                hosts={launch.group: launch.count for launch in planned.launches},
                ssh_ports={launch.group: launch.ssh_port for launch in planned.launches},
                capacity_seconds=capacity_seconds(planned.launches, context.settings),
            )

        return create

    def destroy(self, progress: Progress) -> list[str]:
        """Sweep the run's resources. Raise TeardownError if something is left."""
        run, target = self.run, self.target
        deadline = Deadline.after(target.teardown_seconds)
        destroy = partial(sweep, target.client, run.run_id, run.journal, deadline=deadline, progress=progress)
        if target.describe()["name"] != "aws":  # nothing there costs money, and all of it ends with the cloud
            return destroy(scope=Scope.MODULES)
        if Workspace.load(run.folder) is None:
            try:
                copies = destroy_copies(run, target, progress)
            finally:
                gone = destroy(scope=Scope.INDEX)
            return [*gone, *copies]
        home = home_clients(target.region, target.endpoint_url)
        return destroy(scope=Scope.SERVICES, home=home, strict=_may_have_strays(run))


def _may_have_strays(run: Run) -> bool:
    """Return whether an apply has begun but not finished, so that its state may lack resources."""
    try:
        return any(entry.kind == KIND for entry in run.journal.entries()) and "hosts" not in run.description()
    except TestkitError:
        return True


def capacity_seconds(launches: Iterable[LaunchRequest], settings: Settings) -> dict[str, float | None]:
    """Return the time limits of groups, as the example sets them; a limit that the user has set is the only one.

    >>> capacity_seconds([], Settings.load(options={"nomad_timeout": "3000"}))
    {}
    """
    if settings.source("timeout") != "default":
        return {}
    return {launch.group: launch.capacity_seconds for launch in launches}
