"""Answer a configuration's lookups of AMIs with the vendors' images, on the embedded target."""

from __future__ import annotations

import json
import re
import shlex
from contextlib import suppress
from typing import TYPE_CHECKING

from nomad_testkit import substitutions
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.source_images import catalogue
from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.downloads.source_images.transfer import SourceUnavailable
from nomad_testkit.ec2.stand_in import StandIn
from nomad_testkit.errors import DeployError, ExampleError, TerraformError
from nomad_testkit.provision.terraform.config.module_tree import source_files
from nomad_testkit.provision.terraform.config.providers import aws_providers
from nomad_testkit.provision.terraform.stand_in import stand_in_of
from nomad_testkit.provision.terraform.variables.values import NO_AGENT
from nomad_testkit.provision.terraform.workspace import Workspace, saved_plan
from nomad_testkit.settings import NO_DOWNLOADS

if TYPE_CHECKING:
    from nomad_testkit.ec2.handle import EmbeddedEc2
    from nomad_testkit.examples.example import Example
    from nomad_testkit.provision.apply import Context
    from nomad_testkit.provision.terraform.process import Runner
    from nomad_testkit.wait import Deadline

_MAY_LOOK_UP = re.compile(r'"aws_(ami|ami_ids|ssm_parameter)"|resolve:ssm:')
_RESOLVED = re.compile(r'"resolve:ssm:(/aws/service/[^"]+)"')


def fetch_looked_up_images(
    workspace: Workspace, runner: Runner, example: Example, context: Context, deadline: Deadline
) -> None:
    """Answer a configuration's lookups with the vendors' images, unless an image under test was chosen.

    A plan shows what it looks up. The stand-in still answers for an image that cannot be had, unless the setting
    `source_required` forbids that. Raise SourceRefused and DeployError.
    """
    from nomad_testkit.targets.embedded.target import EmbeddedTarget

    target, settings = context.target, context.settings
    if settings.ami or example.ami_id or not stand_in_of(workspace):
        return
    if settings.source_mirror == NO_DOWNLOADS and not settings.source_required:
        return
    if not (isinstance(target, EmbeddedTarget) and target.ec2.records_lookups and _may_look_up(workspace)):
        return
    client = StandIn(stand_in_of(workspace), context.run.run_id).product
    plan, file = None, workspace.folder / "lookups.tfplan"
    with suppress(ExampleError, TerraformError):  # the apply reports it, and may get further in stages
        plan = saved_plan(workspace, runner, file, deadline)
    file.unlink(missing_ok=True)
    at_launch = {Lookup(parameter=name): "" for name in _RESOLVED.findall(json.dumps(plan))}
    for lookup, imitation in {**at_launch, **dict(target.ec2.take_lookups(client))}.items():
        why_not = _answer(target.ec2, client, lookup, context)
        # The imitation is a Debian 12 without agents, which is what was asked for.
        is_for_agents = lookup.is_of_vendor and not NO_AGENT.search(str(lookup))
        if why_not and settings.source_required and is_for_agents and not imitation:
            _do_without(target.ec2, client, lookup, why_not, context)


def _answer(cloud: EmbeddedEc2, client: str, lookup: Lookup, context: Context) -> str:
    """Answer a lookup with its vendor's image, or return why that cannot be had."""
    from nomad_testkit.targets.embedded.vendor_images import vendor_image

    if (wanted := catalogue.find(lookup)) is None:
        return f"the embedded EC2 downloads only the vendors' AMIs of {catalogue.SUMMARY}"
    try:
        found = vendor_image(wanted, context.settings.source_mirror, context.progress)
    except SourceUnavailable as error:
        context.progress(f"{wanted.release.title} cannot be had for {wanted.lookup}: {error}")
        return str(error)
    cloud.add_image(found.image.local())
    cloud.answer_lookup(client, wanted.lookup, found.image.ami_id, found.name)
    context.progress(f"{found.name} answers {wanted.lookup}")
    for line in found.substitutions:
        substitutions.state(line, context.progress)
    return ""


def _do_without(cloud: EmbeddedEc2, client: str, lookup: Lookup, why: str, context: Context) -> None:
    """Answer with a Debian 12 without agents if the user allows it, as in a build. Raise DeployError if not."""
    from nomad_testkit.targets.embedded import image_builder
    from nomad_testkit.targets.embedded.stand_in_image import stand_in_image

    login, name = catalogue.usual_login(lookup) or "admin", catalogue.example_name(lookup) or "stand-in"
    owner = catalogue.example_owner(lookup)
    if not context.settings.source_stand_in:
        remedy = "name a mirror of the vendor's site in nomad_source_mirror"
        if lookup.is_by_name:
            options = shlex.join(["--name", name, "--owner", owner, "--user", login])
            remedy += f", or import its disk with `nomad-testkit ami import FILE {options}`"
        error = DeployError(f"the embedded EC2 has no image for {lookup}: {why}")
        error.add_note(f"{remedy}; with nomad_source_stand_in = true, Debian 12 stands in for your distribution")
        raise error
    cache = Cache()
    below = image_builder.base(cache, context.progress)
    image = stand_in_image(cache, below, lookup, name=name, login=login)
    cloud.add_image(image)
    cloud.answer_lookup(client, lookup, image.image_id, "")
    substitutions.state(f"Debian 12, with the login {login}, stands in for {lookup}: {why}", context.progress)


def _may_look_up(workspace: Workspace) -> bool:
    """Whether the extra plan can show anything; most configurations are spared its seconds."""
    texts = (
        file.read_text(errors="replace")
        for folder, _, _ in aws_providers(workspace.directory)
        for file in source_files(folder)
    )
    return any(map(_MAY_LOOK_UP.search, texts))
