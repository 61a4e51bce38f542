"""Choose the provisioner of an example or a run."""

from __future__ import annotations

from nomad_testkit.examples.example import Example
from nomad_testkit.provision.base import Provisioner
from nomad_testkit.provision.existing.provisioner import Existing
from nomad_testkit.provision.modules.provisioner import Modules
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.provisioner import Terraform
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.targets.base import Target
from nomad_testkit.targets.source import is_connected

__all__ = ["Existing", "Modules", "Provisioner", "Terraform", "provisioner_for", "provisioner_of", "seconds_for"]

_TERRAFORM_SECONDS = 900.0
"""The AWS provider alone waits a minute for a load balancer."""


def seconds_for(example: Example, settings: Settings) -> float:
    """Return the time limit of a deployment."""
    is_default = settings.source("timeout") == "default" and settings.timeout == Settings.timeout
    return _TERRAFORM_SECONDS if is_default and isinstance(example, TerraformExample) else settings.timeout


def provisioner_for(example: Example, run: Run, target: Target) -> Modules:
    """Return the provisioner that deploys an example."""
    return (Terraform if isinstance(example, TerraformExample) else Modules)(run, target)


def provisioner_of(run: Run, target: Target) -> Provisioner:
    """Return the provisioner of a run that any process, or any release, has recorded."""
    if is_connected({"target": target.describe()}):
        return Existing(run, target)
    return (Modules if Workspace.load(run.folder) is None else Terraform)(run, target)
