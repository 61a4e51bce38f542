"""Refuse an embedded EC2 that a release before 0.10 started. Only `status` and `down` work with such a process."""

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.errors import UsageError
from nomad_testkit.targets.embedded.imported import built_amis


def refuse_outdated(ec2: EmbeddedEc2) -> None:
    """Raise UsageError for such a cloud, unless it holds the only copy of an AMI, as in releases up to 0.3."""
    if not ec2.is_outdated:
        return
    homes = [run.description()["target"].get("warden_pid") for run in built_amis().values()]
    if ec2.warden_pid not in homes:
        raise UsageError(
            f"a release before 0.10 started the embedded EC2 {ec2.state_dir.name}, so only `status` and `down` work "
            f"with it; take it down with `nomad-testkit cloud down {ec2.state_dir.name}`, and deploy again. "
            "The AMIs of `nomad-testkit ami list` stay"
        )
