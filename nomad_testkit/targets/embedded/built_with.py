"""What the builds of the AMIs on this machine substituted; it holds for every run that boots them."""

from nomad_testkit.runs.substituted import stored_substitutions
from nomad_testkit.substitutions import record
from nomad_testkit.targets.embedded.imported import images_path


def record_builds(*ami_ids: str | None) -> None:
    """Record the substitutions of some AMIs for the verdict."""
    record(line for ami in ami_ids if ami for line in stored_substitutions(images_path() / ami))
