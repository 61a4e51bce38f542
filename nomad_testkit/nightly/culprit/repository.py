"""What has changed in the project's repository since the last good night."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

from nomad_testkit.amis.inspection.difference import printable
from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git import git
from nomad_testkit.nightly.culprit.hunks import Edit
from nomad_testkit.nightly.untracked import is_by_product
from nomad_testkit.redaction import redact

_MOST = 30


def changes_since(commit: str, folder: Path, *, artifacts: Path) -> list[str]:
    """Return lines with the commits and files since a commit, including uncommitted ones, or why they are unknown."""
    found = re.match(r"[0-9a-f]{7,64}", commit)
    if not found:
        return ["The commit of the last good night is unknown."]
    since = found[0]

    def entries(command: str, *arguments: str) -> list[str]:
        return [entry for entry in git(folder, command, "-z", *arguments).split("\0") if entry]

    try:
        top = git(folder, "rev-parse", "--show-toplevel").removesuffix("\n")
        commits = entries("log", "--format=%h %s", f"{since}..HEAD", "--")
        committed = entries("diff", "--name-only", "--no-relative", since, "HEAD", "--")
        # Not `git diff`, which would rewrite the index, under sudo as root's.
        status = entries("status", "--porcelain", "--no-renames", "--untracked-files=all")
    except TestkitError:
        remedy = "a shallow clone needs more history, such as fetch-depth: 0"
        return [f"The last good night had the commit {since[:12]}, which git does not find here; {remedy}."]
    edited = {line[3:] for line in status if not line.startswith("??")}
    untracked = [line[3:] for line in status if line.startswith("??") and not is_by_product(Path(top), line[3:])]
    uncommitted = {*edited, *untracked}
    files = [
        f"{file} (uncommitted)" if file in uncommitted else file
        for file in dict.fromkeys([*sorted({*committed, *edited}), *untracked])
        if not Path(top, file).is_relative_to(artifacts.resolve())
    ]
    if not (commits or files):
        return [f"The repository has not changed since the last good night ({since[:12]})."]
    return [
        *_listed(f"Commits since the last good night ({since[:12]}):", commits),
        *_listed("Files changed since the last good night:", files),
    ]


def commit_of_edit(edit: Edit, top: Path, since: str) -> str:
    """Return the last commit since another that has added or removed a line of an edit; empty if git cannot tell."""
    found = re.match(r"[0-9a-f]{7,64}", since)
    signed = {f"+{line.rstrip()}" for line in edit.added if line not in edit.removed}
    signed |= {f"-{line.rstrip()}" for line in edit.removed if line not in edit.added}
    wanted = max(
        sorted(signed), key=lambda line: (line.startswith("+") and len(line.split()) > 2, len(line)), default=""
    )
    options = ["--patch", "--unified=0", "--no-color", "--no-ext-diff", "--format=%x00%h %s"]
    try:
        log = git(top, "log", *options, f"{found[0]}..HEAD", "--", f":(literal){edit.path}") if found else None
    except TestkitError:
        log = None
    if log is None or not wanted:
        return ""
    for entry in log.split("\0")[1:]:
        title, *patch = map(str.rstrip, entry.split("\n"))
        if wanted in patch:
            return redact(f"commit {title}")
    return "uncommitted"


def _listed(title: str, lines: Sequence[str]) -> list[str]:
    more = [f"  and {len(lines) - _MOST} more"] if len(lines) > _MOST else []
    return [title, *(f"  {printable(redact(line))}" for line in lines[:_MOST]), *more] if lines else []
