"""The machines of a Terraform configuration."""

import json
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import DeployError, TeardownError, TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.examples.example import Example
from nomad_testkit.files.formats import numbered
from nomad_testkit.files.private import private_folder, write_private
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.base import Machines, Waiting
from nomad_testkit.provision.ec2 import Ec2Provisioner
from nomad_testkit.provision.tag_in_use import claim_tags, refuse_tags_in_use
from nomad_testkit.provision.terraform.account.setup import homes, release_setup, uses_setup, with_setup
from nomad_testkit.provision.terraform.config.roles import is_bastion
from nomad_testkit.provision.terraform.deploy import apply_terraform, destroy_terraform, made_by_terraform
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.adopted import adopted_names
from nomad_testkit.provision.terraform.guards.auto_join import terraform_tags
from nomad_testkit.provision.terraform.hosts.adoption import adopt, await_tags
from nomad_testkit.provision.terraform.hosts.credentials import await_credentials
from nomad_testkit.provision.terraform.hosts.groups import groups_in
from nomad_testkit.provision.terraform.hosts.login import with_login
from nomad_testkit.provision.terraform.hosts.role_discovery import await_roles
from nomad_testkit.provision.terraform.secrets import FOLDER, NOTE, remember_secrets
from nomad_testkit.provision.terraform.state import Applied, State
from nomad_testkit.provision.terraform.state_bucket import create_bucket, delete_state, has_bucket
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.sweep.tag_search import HOME, Scope, home_clients
from nomad_testkit.targets.aws.required_reads import TAG_INDEX, require_reads
from nomad_testkit.targets.base import is_real_account
from nomad_testkit.wait import Deadline

ENDS_WITH_ITS_CLOUD = "ends_with_its_cloud"
"""Marks a run whose embedded EC2 is shut down next, which takes all of its resources along."""
_SECONDS = 900.0
"""The AWS provider alone waits a minute for a load balancer."""
_PARTIAL_SECONDS = 10.0


class Terraform(Ec2Provisioner):
    """Terraform or OpenTofu creates and destroys them; their roles and credentials are found on the hosts."""

    runs_users_scripts = True
    _applied: Applied
    _context: Context
    _partial: Machines | None = None

    @classmethod
    def accepts(cls, example: Example) -> bool:
        """Return whether the example is a folder with ``*.tf``."""
        return isinstance(example, TerraformExample)

    @classmethod
    def owns(cls, run: Run) -> bool:
        """Return whether the run has a copy of a configuration, or a bucket for one."""
        return (run.folder / FOLDER / NOTE).exists() or uses_setup(run) or has_bucket(run)

    @classmethod
    def seconds(cls, settings: Settings) -> float:
        """Return a longer time limit, unless the user has set one."""
        is_default = settings.source("timeout") == "default" and settings.timeout == Settings.timeout
        return _SECONDS if is_default else settings.timeout

    def deploy(self, example: Example, context: Context, deadline: Deadline, step: Progress) -> Machines:
        """Check a configuration, and apply it; raise as `apply_terraform`."""
        assert isinstance(example, TerraformExample)
        self.target.check_capacity(None, progress=context.progress)
        if is_real_account(self.target):
            if home := home_clients(self.target.region, self.target.endpoint_url):
                require_reads(home, HOME, [TAG_INDEX])
            create_bucket(context)
        example = with_setup(example, context, deadline, step)
        tags = terraform_tags(example)
        if not is_real_account(self.target):  # on AWS the plan tells more, and all refusals are reported together
            refuse_tags_in_use(tags, self.target, self.run.run_id)
        claim_tags(tags, context, deadline)
        failed = partial(self._adopt_partial, example, context)
        applied = apply_terraform(example, context, deadline=deadline, progress=step, on_failure=failed)
        self._applied, self._context = applied, context
        secrets = with_login(applied, context)
        return Machines(example.roles, applied.hosts, example, ssh_ports=applied.ssh_ports, secrets=secrets)

    def _adopt_partial(self, example: Example, context: Context, state: State) -> None:
        """Make the hosts of a failed apply reachable. Only the state counts: outputs may name others' hosts."""
        deadline = Deadline.after(_PARTIAL_SECONDS)  # the deployment's own may have passed
        groups = groups_in(state)
        how: dict[str, Any] = {"run_id": self.run.run_id, "target": self.target, "deadline": deadline}
        for group in groups:
            with suppress(DeployError):  # an auto scaling group may never reach its size
                adopt([group], tags=context.tags, **how)
        with suppress(DeployError):
            await_tags(groups, **how)
        if groups:
            bastions = tuple(group.name for group in groups if is_bastion(group.name))
            secrets = with_login(Applied(example, {}, {}, others=bastions, state=state), context)
            key_path = (example.ssh_private_key_file or self.run.key_path).absolute()
            self._partial = Machines(example.roles, {}, example, key_path=key_path, secrets=secrets)

    def created_so_far(self) -> Machines | None:
        """Return the hosts in the state of a failed apply: a provisioner or a provider may have waited for them."""
        return self._partial

    def await_hosts(self, machines: Machines, wait: Waiting) -> tuple[Machines, list[Host]]:
        """Wait until the hosts have started their agents, which show their roles."""
        found, hosts = await_roles(self._applied, wait, self._context)
        machines = replace(machines, example=found.example, outputs=found.outputs, others=found.others)
        return replace(machines, roles=found.example.roles, sizes=found.hosts), hosts

    def await_credentials(self, cluster: Cluster, wait: Waiting) -> None:
        """Find the credentials in the state, in the account or on the hosts."""
        await_credentials(cluster, self._applied, wait, self._context)

    def destroy(self, progress: Progress) -> list[str]:
        """Destroy what is in Terraform's state, then whatever else has the run's tag, also if the first step fails."""
        Workspace.load(self.run.folder)  # raises, before anything is deleted, if a later release wrote it
        if self.run.description().get(ENDS_WITH_ITS_CLOUD) and not is_real_account(self.target):
            with suppress(TeardownError):
                self.require_nothing_outside(self.run)
                return []
        if self.run.description().get("state_is_behind"):
            # For minutes, `destroy` would retry the deletion of a network that holds something unknown to it.
            with suppress(TeardownError):
                self._sweep(progress)
        try:
            gone = destroy_terraform(self.run, target=self.target, progress=progress)
        except TestkitError as error:
            try:
                swept = self._sweep(progress)
                error.add_note(f"What has the run's tag is destroyed nevertheless: {', '.join(swept) or 'nothing'}.")
            except TeardownError as left:
                error.add_note(f"Then what has the run's tag was swept: {left}")
            raise
        gone += delete_state(self.run, self.target)  # a run that ended before its copy was made has only the bucket
        return [*gone, *self._sweep(progress), *release_setup(self.run, self.target, progress)]

    def _sweep(self, progress: Progress) -> list[str]:
        if not is_real_account(self.target):
            return self.sweep(progress)
        home = home_clients(self.target.region, self.target.endpoint_url)
        return self.sweep(progress, Scope.SERVICES, home=home, spare=adopted_names(self.run))

    @classmethod
    def save_evidence(cls, run: Run, folder: Path) -> None:
        """Copy the program's log, without secrets."""
        places = {"terraform.log": run.folder} | {f"terraform-{home.name}.log": home for home in homes(run)}
        for name, place in places.items():
            with suppress(OSError, ValueError, KeyError):  # must never hide the failure that it explains
                if (workspace := Workspace.load(place)) is not None and workspace.log.exists():
                    private_folder(folder)
                    write_private(folder / name, workspace.log_text(), errors="replace")

    @classmethod
    def add_to_grant(cls, run: Run, folder: Path) -> None:
        """Write only the values that have to be masked: root would run whatever is in a workspace."""
        note = {"directory": ".", "secrets": remember_secrets(run.folder)}
        write_private(private_folder(folder / FOLDER) / NOTE, json.dumps(numbered(note)))

    @classmethod
    def announce_teardown(cls, run: Run, progress: Progress) -> None:
        """Say so if something was applied."""
        if made_by_terraform(run.folder) and not run.description().get(ENDS_WITH_ITS_CLOUD):
            progress(f"Terraform is destroying the resources of {run.run_id}, which may take minutes")

    @classmethod
    def require_nothing_outside(cls, run: Run) -> None:
        """Raise TeardownError if the state has resources of other providers."""
        left = []
        for place in (run.folder, *homes(run)):
            if workspace := Workspace.load(place):
                left += workspace.elsewhere(place / FOLDER)
        if left:
            raise TeardownError(
                f"{run.run_id}: the embedded EC2 has ended, but Terraform's state lists resources outside it: "
                f"{', '.join(left)}. Its state is below {run.folder}: destroy them, then remove that folder"
            )
