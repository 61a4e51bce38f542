"""What the embedded target substitutes: an image for the AMIs that only AWS has, and resources that it only records."""

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

lazy from botocore.exceptions import BotoCoreError, ClientError

from nomad_testkit import substitutions
from nomad_testkit.ec2.aws_services import only_recorded
from nomad_testkit.ec2.stand_in import NAME_REGEX, REPLACED, StandIn
from nomad_testkit.errors import DeployError, TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.files.private import write_private
from nomad_testkit.hcl.syntax import expression
from nomad_testkit.provision.terraform.config.module_tree import GENERATED, Module
from nomad_testkit.provision.terraform.config.providers import aws_providers
from nomad_testkit.provision.terraform.planned import without_indices
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.provision.terraform.workspace import STATE, Workspace
from nomad_testkit.targets.base import Target, is_real_account
lazy from nomad_testkit.examples.example import Example
lazy from nomad_testkit.provision.apply import Context
lazy from nomad_testkit.targets.embedded.target import EmbeddedTarget

OVERRIDE = f"{GENERATED}ami_override.tf"
_IMAGE = "stand-in"
"""The file with the image's id, in the workspace's folder: later commands need the same answers as the apply."""
_VARIABLE = "TF_APPEND_USER_AGENT"
"""Only the AWS provider reads it, so the commands of `local-exec` see the cloud as it is."""
_LOOKUPS = ("aws_ami", "aws_ami_ids")


def choose_stand_in(workspace: Workspace, example: Example, target: Target, run_id: str, image: str = "") -> None:
    """Make the image under test, or `image`, the stand-in of a workspace whose modules are installed; not on AWS."""
    modules = [folder for folder, _, _ in aws_providers(workspace.directory)] if target.own_image else []
    if not modules or _replaced(target, run_id) is None:
        return
    try:
        image_id = image or target.image(example)
    except DeployError:  # the configuration's own choice
        image_id = str(target.own_image)
    if isinstance(target, EmbeddedTarget) and target.stand_in_for(image_id):  # another run has launched that choice
        image_id = target.own_image
    write_private(workspace.folder / _IMAGE, image_id)
    for folder in modules:
        if workspace.contains(folder) and (text := regex_override(folder)):
            write_private(folder / OVERRIDE, text)


def stand_in_of(workspace: Workspace) -> str:
    """Return the id of a workspace's stand-in; empty if it has none."""
    try:
        return (workspace.folder / _IMAGE).read_text()
    except FileNotFoundError:
        return ""


def stand_in_variables(workspace: Workspace, run_id: str, environ: Mapping[str, str]) -> dict[str, str]:
    """Return the environment variables by which the AWS provider asks for the workspace's stand-in, if it has one."""
    if not (image_id := stand_in_of(workspace)):
        return {}
    return {_VARIABLE: f"{environ.get(_VARIABLE, '')} {StandIn(image_id, run_id).product}".strip()}


def report_stand_in(workspace: Workspace, target: Target, run_id: str, progress: Progress) -> None:
    """Report what the image under test has stood in for."""
    for image in ((workspace.folder / _IMAGE).exists() and _replaced(target, run_id)) or ():
        what, image_id = image["Description"], image["ImageId"]
        rest = f"{image_id}, stands in for {what}, which is not in the embedded EC2"
        if image.get("Public"):
            line = substitutions.of_stand_in(f"the kit's minimal Debian 12, {rest}")
        elif image_id == target.own_image:
            line = substitutions.of_stand_in(f"the kit's minimal Debian 12 with Consul and Nomad, {rest}")
        else:
            line = f"the image under test, {rest}"
        substitutions.state(line, progress)


def refuse_unused_image(state: State, context: Context) -> None:
    """Raise DeployError if no resource uses an AMI under test, as when a lookup finds the image it was built from."""
    settings, target = context.settings, context.target
    if settings.from_example and str(settings.from_example) == settings.example:
        return  # a rollout starts from this configuration, which may be older than one of its roles
    used = [str(resource.values) for resource in state.resources]
    if settings.ami and target.own_image:
        used += [image["ImageId"] for image in _replaced(target, context.run.run_id) or ()]
    given = filter(None, dict.fromkeys((settings.ami, *settings.amis.values())))
    if unused := [ami for ami in given if not any(ami in text for text in used)]:
        raise DeployError(
            f"no host of the cluster has {' or '.join(unused)}, since the configuration chose other AMIs; "
            "give the hosts their AMI from a variable"
        )


def _replaced(target: Target, run_id: str) -> list[dict[str, str]] | None:
    """List what a run's stand-in has replaced; None if the cloud has ended, or is of a release without stand-ins."""
    with suppress(BotoCoreError, ClientError):
        return list(target.client("ec2").describe_images(Filters=[{"Name": REPLACED, "Values": [run_id]}])["Images"])
    return None


def regex_override(folder: Path) -> str:
    """Return an override file that sends each `name_regex` of a module to the cloud; empty if it has none.

    The provider would apply the pattern itself: the cloud could not tell that a lookup finds nothing, and the provider
    would drop the stand-in.
    """
    lookups: dict[tuple[str, ...], dict[str, str]] = {}
    for block in Module.alone(folder).of_kind("data"):
        given = {key: expression(block.body[key]) for key in ("name_regex", "executable_users") if block.body.get(key)}
        lookups.setdefault(block.labels, {}).update(given)
    return "".join(
        f'data "{kind}" "{name}" {{\n'
        "  name_regex = null\n"
        f"  executable_users = concat([for user in flatten([{arguments.get('executable_users', '')}]) : user"
        f' if user != null], [for regex in [{arguments["name_regex"]}] : "{NAME_REGEX}${{regex}}" if regex != null])\n'
        "}\n"
        for (kind, name), arguments in lookups.items()
        if kind in _LOOKUPS and "name_regex" in arguments
    )


def recorded(state: State) -> list[str]:
    """List the addresses of the resources that have no effect in the embedded cloud."""
    return [resource.address for resource in state.resources if only_recorded(resource.type)]


def recorded_in(run_folder: Path) -> list[str]:
    """Return `recorded` for a run on the embedded target; empty if it has no state, or an encrypted one."""
    try:
        workspace = Workspace.load(run_folder)
        return recorded(State.parse((workspace.directory / STATE).read_text())) if workspace else []
    except OSError, ValueError, KeyError, TestkitError:
        return []


def summary(addresses: Sequence[str]) -> str:
    """Describe such resources in one line; those of one `count` or `for_each` are counted.

    >>> summary(["aws_efs_file_system.data", "aws_efs_mount_target.data[0]", "aws_efs_mount_target.data[1]"])
    'only recorded, not tested: aws_efs_file_system.data, aws_efs_mount_target.data (2)'
    """
    counts = Counter(map(without_indices, addresses))
    names = (name if count == 1 else f"{name} ({count})" for name, count in counts.items())
    return f"only recorded, not tested: {', '.join(names)}"


def report_recorded(state: State, target: Target, progress: Progress) -> None:
    """Report the resources of an applied state that were only recorded; on AWS, all are real."""
    if not is_real_account(target) and (addresses := recorded(state)):
        substitutions.state(summary(addresses), progress)
