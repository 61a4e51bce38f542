"""What has changed in the project's repository since the last good night."""

import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from nomad_testkit.amis.inspection.difference import printable
from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git import git
from nomad_testkit.files.git.edited_lines import EditedLine, edited_lines
from nomad_testkit.nightly.culprit.hunks import Edit
from nomad_testkit.nightly.culprit.investigation import Investigation
from nomad_testkit.nightly.revisions.untracked import is_by_product
from nomad_testkit.redaction import redact
from nomad_testkit.report.closing import Culprit
from nomad_testkit.words import limited

_MOST = 30
_SHORTEST_CLUE = 10
"""A shorter line, such as a brace or ``[Service]``, may be in any file."""


def changes_since(commit: str, folder: Path, *, artifacts: Path, start: str = "the last good night") -> list[str]:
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
        return [f"The repository has not changed since {start} ({since[:12]})."]
    return [
        *_listed(f"Commits since {start} ({since[:12]}):", commits),
        *_listed(f"Files changed since {start}:", files),
    ]


def commit_of_edit(edit: Edit, top: Path, since: str) -> str:
    """Return the last commit since another that has added or removed a line of an edit; empty if git cannot tell."""
    found = re.match(r"[0-9a-f]{7,64}", since)
    signed = {f"+{line.rstrip()}" for line in edit.added if line not in edit.removed}
    signed |= {f"-{line.rstrip()}" for line in edit.removed if line not in edit.added}
    wanted = max(
        sorted(signed), key=lambda line: (line.startswith("+") and len(line.split()) > 2, len(line)), default=""
    )
    if not (found and wanted):
        return ""
    options = ["--patch", "--unified=0", "--no-color", "--no-ext-diff", "--format=%x00%h %s"]
    try:
        log = git(top, "log", *options, f"{found[0]}..HEAD", "--", f":(literal){edit.path}")
    except TestkitError:
        return ""
    for entry in log.split("\0")[1:]:
        title, *patch = map(str.rstrip, entry.split("\n"))
        if wanted in patch:
            return redact(f"commit {title}")
    return "uncommitted"


def traced(found: Investigation, commit: str, folder: Path) -> Investigation:
    """Give each culprit in an AMI the line of the repository that has brought it since a commit, if only one fits."""
    if all(one.file for one in found.proven):
        return found
    changed = list(edited_lines(folder, commit))
    return replace(found, proven=tuple(one if one.file else _located(one, changed) for one in found.proven))


def _located(culprit: Culprit, changed: Sequence[EditedLine]) -> Culprit:
    """Look for one of its changed lines, then for its name, and then for a file of that name."""
    namesakes = [one for one in changed if Path(one.file).name == Path(culprit.name).name]
    own = [line.strip().partition(" ") for line in culprit.lines[1:]]
    candidates = [
        [one for one in namesakes or changed if one.signed[0] == sign and text.strip() in one.signed]
        for sign, _, text in sorted(own, key=lambda parts: parts[0] != "+")
        if len(text.strip()) >= _SHORTEST_CLUE
    ]
    name = re.compile(rf"(?<![\w./-]){re.escape(culprit.name)}(?![\w./-])")
    candidates.append([one for one in changed if name.search(one.signed[1:])])
    candidates.append(list({one.file: one for one in reversed(namesakes)}.values()))
    for lines in candidates:
        if len({(one.file, one.number) for one in lines}) == 1:
            return replace(culprit, file=printable(lines[0].file), line=lines[0].number)
    return culprit


def _listed(title: str, lines: Sequence[str]) -> list[str]:
    return [title, *(f"  {printable(redact(line))}" for line in limited(lines, _MOST))] if lines else []
