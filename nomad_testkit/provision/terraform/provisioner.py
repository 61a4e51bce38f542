"""The machines of a Terraform configuration."""

from __future__ import annotations

from contextlib import suppress

from nomad_testkit.errors import TeardownError, TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.examples.example import Example
from nomad_testkit.provision.apply import Applied, Context
from nomad_testkit.provision.modules.provisioner import Create, Modules
from nomad_testkit.provision.tag_in_use import claim_tags, refuse_tags_in_use
from nomad_testkit.provision.terraform.deploy import apply_terraform, destroy_terraform
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.auto_join import terraform_tags
from nomad_testkit.wait import Deadline


class Terraform(Modules):
    """Terraform or OpenTofu creates and destroys them; the run's key pair comes from the bundled modules."""

    def prepare(self, example: Example, context: Context) -> Create:
        """Check a configuration, and return the function that applies it."""
        assert isinstance(example, TerraformExample)
        self.target.check_capacity(None, progress=context.progress)
        tags = terraform_tags(example)
        if self.target.time_limit is None:  # on AWS the plan tells more, and all refusals are reported together
            refuse_tags_in_use(tags, self.target, self.run.run_id)

        def create(deadline: Deadline, report: Progress) -> Applied:
            claim_tags(tags, context, deadline)
            return apply_terraform(example, context, deadline=deadline, progress=report)

        return create

    def destroy(self, progress: Progress) -> list[str]:
        """Destroy what is in Terraform's state, then whatever else has the run's tag, also if the first step fails."""
        if self.run.description().get("state_is_behind"):
            # For minutes, `destroy` would retry the deletion of a network that holds something unknown to it.
            with suppress(TeardownError):
                super().destroy(progress)
        try:
            gone = destroy_terraform(self.run, target=self.target, progress=progress)
        except TestkitError as error:
            try:
                swept = super().destroy(progress)
                error.add_note(f"What has the run's tag is destroyed nevertheless: {', '.join(swept) or 'nothing'}.")
            except TeardownError as left:
                error.add_note(f"Then what has the run's tag was swept: {left}")
            raise
        return [*gone, *super().destroy(progress)]
