"""Commits in a test's own repository."""

from collections.abc import Mapping
from pathlib import Path

from nomad_testkit.files.git import git


def commit_all(folder: Path, *, then_branch: str = "") -> None:
    """Commit every file, in a repository with the branch main that is created if need be."""
    git(folder, "init", "-q", "-b", "main")
    git(folder, "add", "--all")
    git(folder, "-c", "user.name=a", "-c", "user.email=a@example.com", "commit", "--allow-empty", "-qm", "a")
    if then_branch:
        git(folder, "switch", "-qC", then_branch)


def encrypt_in_git(folder: Path, *patterns: str) -> None:
    """Let a filter that only encodes stand for git-crypt."""
    git(folder, "init", "-q", "-b", "main")
    git(folder, "config", "filter.crypt.clean", "base64")
    git(folder, "config", "filter.crypt.smudge", "base64 -d")
    (folder / ".gitattributes").write_text("".join(f"{pattern} filter=crypt\n" for pattern in patterns))


def save(files: Mapping[str, str | None]) -> None:
    """Write files below the working directory, and delete those without a text."""
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        if text is None:
            Path(name).unlink()
        else:
            Path(name).write_text(text)
