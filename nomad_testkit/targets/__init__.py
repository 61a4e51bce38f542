"""Where clusters come from: two targets to deploy to, which speak the EC2 API, and clusters that were there before.

Only this package knows how they differ.
"""

from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from nomad_testkit.errors import Requirement, UsageError
from nomad_testkit.settings import EC2_OPTIONS, Settings
from nomad_testkit.targets.base import Target, as_target, has_ec2
from nomad_testkit.targets.source import CONNECTED, Source
lazy from nomad_testkit.ec2.machines.isolation import untrusted
lazy from nomad_testkit.events import Progress
lazy from nomad_testkit.examples.example import Example
lazy from nomad_testkit.targets.aws.target import AwsTarget
lazy from nomad_testkit.targets.connected.source import ConnectedSource
lazy from nomad_testkit.targets.embedded.docker_image import docker_image_id
lazy from nomad_testkit.targets.embedded.imported import home_of
lazy from nomad_testkit.targets.embedded.target import EmbeddedTarget

__all__ = [
    "Source",
    "Target",
    "as_target",
    "attach_target",
    "has_ec2",
    "open_target",
    "remedy_for_ami",
    "requirements",
    "seconds_to_end",
    "without_stored_ami",
]

_EMBEDDED_TEARDOWN_SECONDS = 120.0
"""Its hosts end with a killed process, but the run's directory, with its key and Terraform's state, would stay."""


def requirements(settings: Settings, *, progress: Progress) -> list[Requirement]:
    """Check everything that the target of the settings needs of this machine or account."""
    if settings.target == "aws":
        from nomad_testkit.targets.aws.target import requirements as check
    else:
        from nomad_testkit.targets.embedded.requirements import requirements as check
    return check(settings, progress)


def seconds_to_end(settings: Settings) -> float:
    """Return how long an interrupted process may take to end."""
    if settings.target != "aws":
        return _EMBEDDED_TEARDOWN_SECONDS

    return AwsTarget.teardown_seconds


def open_target(settings: Settings, *, progress: Progress) -> AbstractContextManager[Target]:
    """Open the target that the settings name; leaving the context releases it and proves that nothing is left.

    For an AMI that a release up to 0.3 built, this is the embedded EC2 that holds it, which outlasts the context.

    Raise PreflightError with everything that this machine or the account lacks, UsageError if a setting cannot be used,
    and Ec2Error if the embedded EC2 cannot be opened.
    """
    if settings.target == "aws":
        return AwsTarget.open(settings, progress=progress)

    if settings.ami and (home := home_of(settings.ami)) is not None:
        if given := [settings.sources[name] for name in ("region", *EC2_OPTIONS) if name in settings.sources]:
            progress(
                f"no effect: {', '.join(given)}. An earlier release built {settings.ami} in an embedded EC2 that is "
                "running already; build the AMI again to use it with other settings"
            )
        return EmbeddedTarget.attach(home)
    return EmbeddedTarget.open(settings, progress=progress)


def remedy_for_ami(target: Target, image_id: str) -> str:
    """Return the end of an error about an AMI that a target does not have: what to do, if there is more to say."""
    return f"; {target.remedy_for(image_id)}" if isinstance(target, EmbeddedTarget) else ""


def require_trusted_builds(target: Target) -> None:
    """Raise UsageError if the provisioners of a build could take over this machine, and its user has not consented."""
    if isinstance(target, EmbeddedTarget) and not target.boots_any_image:
        raise UsageError(untrusted("a build"))


def prepare_image(target: Target, example: Example) -> None:
    """Let a target build its own image for an example, if it has one. Raise as `Target.image`."""
    if target.own_image:
        target.image(example)


def own_image_for(target: Target, example: Example) -> str | None:
    """Return the target's own AMI that fits an example, such as one with Docker; None if it has none."""
    return target.own_image_for(example) if isinstance(target, EmbeddedTarget) else target.own_image


def is_own_image(target: Target, image_id: str) -> bool:
    """Whether the target has built this AMI for itself, with or without Docker."""
    if not target.own_image:
        return False

    return image_id in (target.own_image, docker_image_id(target.own_image))


def without_stored_ami(target: Target, image_id: str) -> AbstractContextManager[bool]:
    """Take an AMI that `ami build` stored on this machine out of a target for a block; yield whether it was one."""
    return target.without_built(image_id) if isinstance(target, EmbeddedTarget) else nullcontext(False)


def attach_target(description: Mapping[str, Any], *, any_release: bool = False) -> AbstractContextManager[Source]:
    """Attach to a target that another process opened, by its `describe`; leaving the context only detaches.

    For a cluster that `connect` found, this is only a `Source`. Raise Ec2Error if the target has ended. Without
    `any_release`, raise UsageError for an embedded EC2 that a release before 0.10 started.
    """
    name = description.get("name")
    if name == "aws":
        return AwsTarget.attach(description)
    if name == CONNECTED:
        return ConnectedSource.attach(description)

    if name != EmbeddedTarget.name:
        expected = ", ".join((EmbeddedTarget.name, "aws", CONNECTED))
        raise UsageError(f"there is no target {name!r} in this version; there are: {expected}")
    return EmbeddedTarget.attach(description, any_release=any_release)
