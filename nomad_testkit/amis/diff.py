"""Compare two AMIs: launch an instance of each, and terminate both afterwards."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from nomad_testkit.amis.build import launched
from nomad_testkit.amis.inspection.comparison import Booted, compare
from nomad_testkit.amis.inspection.difference import AmiDiff
from nomad_testkit.errors import DeployError, UsageError
from nomad_testkit.events import Progress
from nomad_testkit.settings import Settings
from nomad_testkit.targets import remedy_for_ami
from nomad_testkit.targets.aws.errors import aws_errors_as
from nomad_testkit.targets.base import Target, find_image


def diff_amis(
    settings: Settings,
    old: str,
    new: str,
    *,
    target: Target,
    progress: Progress,
    ssh_user: str = "admin",
    old_ssh_user: str | None = None,
) -> AmiDiff:
    """Return the agents, packages, enabled units and files in which two AMIs differ.

    Content is included only where it is known to be safe.
    `ssh_user` is the login to an AMI that was not imported with its own; `old_ssh_user` if that of `old` is another.

    Raise UsageError if an AMI does not exist, DeployError, BrokenError, WaitTimeout or HostError if an instance cannot
    be read, and TeardownError if something is left.

    >>> print(diff_amis(settings, "ami-0a", "ami-0b", target=target, progress=print))  # doctest: +SKIP
    """
    settings = replace(settings, keep=False)
    with aws_errors_as(DeployError, f"{old} and {new} cannot be compared"):
        for ami in (old, new):
            if find_image(target.client("ec2"), ami) is None:
                raise UsageError(f"found no AMI {ami} in {target.region}{remedy_for_ami(target, ami)}")
        with (
            _booted(settings, old, old_ssh_user or ssh_user, target, progress) as before,
            _booted(settings, new, ssh_user, target, progress) as after,
        ):
            progress(f"comparing {old} and {new}")
            return compare(before, after)


@contextmanager
def _booted(settings: Settings, ami: str, user: str, target: Target, progress: Progress) -> Iterator[Booted]:
    with launched(settings, ami, ssh_user=target.login_user(ami) or user, target=target, progress=progress) as host:
        (reservation,) = target.client("ec2").describe_instances(InstanceIds=[host.instance_id])["Reservations"]
        yield Booted(ami, host, reservation["Instances"][0]["LaunchTime"].timestamp())
