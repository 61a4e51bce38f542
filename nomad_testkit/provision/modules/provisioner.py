"""The machines of an example.toml: the bundled modules create them with boto3."""

from collections.abc import Iterable

from nomad_testkit.cluster.secrets import RunSecrets
from nomad_testkit.events import Progress
from nomad_testkit.examples.example import Example
from nomad_testkit.provision.apply import Context, apply
from nomad_testkit.provision.base import Machines
from nomad_testkit.provision.ec2 import Ec2Provisioner, jump_host, store_login
from nomad_testkit.provision.modules.inbound import ExampleInbound
from nomad_testkit.provision.modules.plan import plan
from nomad_testkit.provision.modules.survey import survey
from nomad_testkit.provision.tag_in_use import claim_tags, refuse_tags_in_use
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.sweep.other_regions import destroy_copies
from nomad_testkit.sweep.tag_search import Scope
from nomad_testkit.targets.base import LaunchRequest, is_real_account
from nomad_testkit.wait import Deadline


class Modules(Ec2Provisioner):
    """A plan creates the resources, and the sweep destroys whatever has the run's tag or is in its journal."""

    @classmethod
    def accepts(cls, example: Example) -> bool:
        """Return True: it comes last."""
        return True

    @classmethod
    def owns(cls, run: Run) -> bool:
        """Return True: it also sweeps the runs that build and launch AMIs."""
        return True

    def deploy(self, example: Example, context: Context, deadline: Deadline, step: Progress) -> Machines:
        """Plan an example, and apply the plan.

        Raise ExampleError if the target lacks something, UsageError if the budget cannot be checked or another run uses
        the discovery tag, and as `Target.check_capacity` and `apply`.
        """
        target, run, settings = self.target, self.run, context.settings
        planned = plan(
            example,
            run_id=run.run_id,
            region=target.region,
            placements=survey(example, target, settings.ami),
            public_key=context.public_key,
            inbound_cidrs=target.inbound_cidrs,
            tags=context.tags,
            has_jump_host=bool(jump_host(context)),
        )
        inbound = ExampleInbound(example, context)
        if is_real_account(target):
            planned = inbound.narrowed(planned)
        refuse_tags_in_use(planned.discovery_tags, target, run.run_id)
        target.check_capacity(planned.launches, progress=context.progress)
        given = [settings.source(f"credential {name}") for name in settings.credential]
        if settings.bootstrap_acls:
            given.append(settings.source("bootstrap_acls"))
        if given:
            context.progress(f"no effect: {', '.join(dict.fromkeys(given))}, which only Terraform's clusters use")
        secrets = None
        if example.security.wanted:
            secrets = RunSecrets.create(run.secrets_path, example.security, region=target.region)
        claim_tags(planned.discovery_tags, context, deadline)
        outputs = apply(planned, target.client, run.journal, deadline=deadline, progress=step)
        inbound.record(outputs)
        if jump_host(context):
            secrets = store_login(secrets or RunSecrets.empty(run.secrets_path), example, context)
        return Machines(
            example.roles,
            {launch.group: launch.count for launch in planned.launches},
            example,
            outputs,
            capacity_seconds=capacity_seconds(planned.launches, settings),
            ssh_ports={launch.group: launch.ssh_port for launch in planned.launches},
            secrets=secrets,
        )

    def destroy(self, progress: Progress) -> list[str]:
        """Sweep the run's resources. Raise TeardownError if something is left."""
        if not is_real_account(self.target):
            return self.sweep(progress)
        try:
            copies = destroy_copies(self.run, self.target, progress)
        finally:
            gone = self.sweep(progress, Scope.INDEX)
        return [*gone, *copies]


def capacity_seconds(launches: Iterable[LaunchRequest], settings: Settings) -> dict[str, float | None]:
    """Return the time limits of groups, as the example sets them; a limit that the user has set is the only one.

    >>> capacity_seconds([], Settings.load(options={"nomad_timeout": "3000"}))
    {}
    """
    if settings.source("timeout") != "default":
        return {}
    return {launch.group: launch.capacity_seconds for launch in launches}
