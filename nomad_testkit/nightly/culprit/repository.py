"""What has changed in the project's repository since the last good night."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

from nomad_testkit.amis.inspection.difference import printable
from nomad_testkit.errors import TestkitError
from nomad_testkit.programs import run
from nomad_testkit.redaction import redact

_GIT_SECONDS = 20.0
_MOST = 30


def changes_since(commit: str, folder: Path, *, artifacts: Path) -> list[str]:
    """Return lines with the commits and files since a commit, including uncommitted ones, or why they are unknown."""
    found = re.match(r"[0-9a-f]{7,64}", commit)
    if not found:
        return ["The commit of the last good night is unknown."]
    since = found[0]

    def git(*arguments: str) -> list[str]:
        options = ("--no-optional-locks", "-c", "core.quotePath=false")
        return run("git", *options, *arguments, cwd=folder, seconds=_GIT_SECONDS).splitlines()

    try:
        (top,) = git("rev-parse", "--show-toplevel")
        commits = git("log", "--format=%h %s", f"{since}..HEAD", "--")
        changed = git("diff", "--name-only", "--no-relative", since, "--")
        untracked = git("ls-files", "--others", "--exclude-standard", "--full-name", "--", ":/")
        uncommitted = {*git("diff", "--name-only", "--no-relative", "HEAD", "--"), *untracked}
    except TestkitError:
        remedy = "a shallow clone needs more history, such as fetch-depth: 0"
        return [f"The last good night had the commit {since[:12]}, which git does not find here; {remedy}."]
    files = [
        f"{file} (uncommitted)" if file in uncommitted else file
        for file in sorted({*changed, *untracked})
        if not Path(top, file).is_relative_to(artifacts.resolve())
    ]
    if not (commits or files):
        return [f"The repository has not changed since the last good night ({since[:12]})."]
    return [
        *_listed(f"Commits since the last good night ({since[:12]}):", commits),
        *_listed("Files changed since the last good night:", files),
    ]


def _listed(title: str, lines: Sequence[str]) -> list[str]:
    more = [f"  and {len(lines) - _MOST} more"] if len(lines) > _MOST else []
    return [title, *(f"  {printable(redact(line))}" for line in lines[:_MOST]), *more] if lines else []
