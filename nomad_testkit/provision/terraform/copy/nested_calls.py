"""Give the modules that downloaded modules call the versions that a stored copy had."""

from nomad_testkit.provision.terraform.job_stand_ins import own_modules
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.stored import Inputs
from nomad_testkit.provision.terraform.versions import MODULE, pin_calls
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.wait import Deadline


def pin_nested_calls(workspace: Workspace, runner: Runner, deadline: Deadline) -> None:
    """Download the modules before `init`, one level after the other. Raise TerraformError if that does not end."""
    stored = Inputs.read(workspace.directory)
    if stored is None or not any(name.startswith(MODULE) and "." in name for name in stored.versions):
        return
    # A module with another version is downloaded anew, and may call others. `init` reports a failed download.
    while workspace.get_modules(runner, deadline):
        if not pin_calls(own_modules(workspace), stored.versions):
            return
