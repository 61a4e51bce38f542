"""The machines of a Terraform configuration."""

from __future__ import annotations

from nomad_testkit.deployment.apply import Applied, Context
from nomad_testkit.deployment.provisioners.modules import Create, Modules
from nomad_testkit.deployment.tag_in_use import claim_tags, refuse_tags_in_use, terraform_tags
from nomad_testkit.deployment.terraform.deploy import apply_terraform, destroy_terraform
from nomad_testkit.events import Progress
from nomad_testkit.examples.example import Example
from nomad_testkit.examples.terraform import TerraformExample
from nomad_testkit.wait import Deadline


class Terraform(Modules):
    """Terraform or OpenTofu creates and destroys them; the run's key pair comes from the bundled modules."""

    def prepare(self, example: Example, context: Context) -> Create:
        """Check a configuration, and return the function that applies it."""
        assert isinstance(example, TerraformExample)
        self.target.check_capacity(None, progress=context.progress)
        tags = terraform_tags(example)
        refuse_tags_in_use(tags, self.target, self.run.run_id)

        def create(deadline: Deadline, report: Progress) -> Applied:
            claim_tags(tags, context, deadline)
            return apply_terraform(example, context, deadline=deadline, progress=report)

        return create

    def destroy(self, progress: Progress) -> list[str]:
        """Destroy what is in Terraform's state, then whatever else has the run's tag."""
        return [*destroy_terraform(self.run, target=self.target, progress=progress), *super().destroy(progress)]
