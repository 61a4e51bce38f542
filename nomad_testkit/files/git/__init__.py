"""Read a user's git repository."""

from nomad_testkit.files.git.checkout import check_out
from nomad_testkit.files.git.command import git, repository_of
from nomad_testkit.files.git.secret_files import is_likely_secret

__all__ = ["check_out", "git", "is_likely_secret", "repository_of"]
