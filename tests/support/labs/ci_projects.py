"""A small project, and the files that `init` writes for it, without the checks of its night."""

from pathlib import Path

from nomad_testkit.onboarding.new_files import new_files
from nomad_testkit.onboarding.repository.settings import RepositorySettings
from nomad_testkit.onboarding.scaffolding import adopt

HOSTS = 'resource "aws_instance" "nomad" {}\n'


def set_up(folder: Path, ci: str) -> None:
    """Write the settings and the workflows."""
    found = RepositorySettings.find(folder)
    assert found
    with new_files(folder) as new:
        adopt(new, found, ci)
