"""Whether anything can install Nomad on hosts that boot a plain system."""

from nomad_testkit.hcl.evaluation import UnknownError
from nomad_testkit.onboarding.obstacles.review import Remedy, Review
from nomad_testkit.onboarding.repository.sources import find_sources
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Instance, Scope
from nomad_testkit.provision.terraform.variables.values import Values

_LAUNCHING = ("aws_instance", "aws_spot_instance_request", "aws_launch_template", "aws_launch_configuration")
_RUNNING_COMMANDS = ("aws_ssm_association", "ansible_playbook")


def check_agents(review: Review, values: Values) -> None:
    """List a configuration whose hosts all boot a vendor's image, and run nothing."""
    modules = list(values.root.walk())
    if any(module.unread or module.absent_calls() for module in modules):
        return
    blocks = [block for module in modules for block in module.blocks if block.kind == "resource"]
    if any("provisioner" in block.body or block.labels[0] in _RUNNING_COMMANDS for block in blocks):
        return
    instances = Scope(values.root, Inputs(values.example.variables, {})).walk()
    hosts = [one for one in instances if one.block.kind == "resource" and one.block.labels[0] in _LAUNCHING]
    if not hosts or any(map(_may_have_user_data, hosts)):
        return
    sources = find_sources(review.root, review.ini, values.settings)
    if sources and all(one.is_booted and one.lookup.is_of_vendor and not one.template for one in sources):
        names = ", ".join(dict.fromkeys(one.address for one in hosts))
        what = f"nothing installs Nomad on {names}: the image is a vendor's, and there is no user data or provisioner"
        remedies = [
            Remedy("install the agents from user data, or build an AMI with them and name it in nomad_template"),
            Remedy(
                "or, to test only your jobs, run `nomad-testkit init` in a directory that has them and no Terraform"
            ),
        ]
        review.add("no-agent", what, *remedies)


def _may_have_user_data(host: Instance) -> bool:
    try:
        return bool(host.get("user_data") or host.get("user_data_base64"))
    except UnknownError:
        return True
