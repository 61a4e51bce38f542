"""Describe a change with all its changed lines, masked as `ami diff` masks them."""

import hashlib
import re
import stat
from dataclasses import replace

from nomad_testkit.amis.inspection import difference as described
from nomad_testkit.amis.inspection.comparison import LARGEST, file_change
from nomad_testkit.amis.inspection.contents import File
from nomad_testkit.amis.mix.changes import STORAGE, Change, Difference
from nomad_testkit.amis.mix.tree import Tree, parents
from nomad_testkit.redaction import redact

_OF_AGENT = re.compile(r".*/(nomad|consul)(\.d)?/.*")
"""Without a host, nobody can ask an agent which files it reads."""


def safe_name(change: Change) -> str:
    """Return the path or the package's name as it may be printed."""
    return described.printable(redact(change.name))


def shown_name(change: Change) -> str:
    """Return what a sentence calls a change."""
    name = f"the package {safe_name(change)}" if change.is_package else safe_name(change)
    return f"{name} in the AMI {change.role}" if change.role else name


def described_change(change: Change, difference: Difference) -> list[described.Change | described.FileChange]:
    """Describe a change; a package is followed by its changed settings. They contain no secret. Raise OSError."""
    if change.versions is not None:
        paths = [path for path in sorted(change.paths) if path.startswith("/etc/") or "/systemd/" in path]
        files = [found for path in paths if (found := _file_change(path, difference)) and found.lines]
        return [described.Change(change.name, *change.versions), *files]
    if change.name == STORAGE:
        return [described.FileChange(STORAGE, "changed", ("container images",))]
    found = _file_change(change.name, difference) or described.FileChange(redact(change.name), "changed")
    if others := len(change.paths - {change.name}):
        found = replace(found, details=(*found.details, f"with {others} more files"))
    return [found]


def change_lines(change: Change, difference: Difference) -> list[str]:
    """Return a line for a change, then its changed lines. Raise OSError."""
    lines, indent = [], "    " if change.is_package else ""
    for one in described_change(change, difference):
        if isinstance(one, described.Change):
            lines.append(str(replace(one, name=f"package {one.name}")))
        else:
            lines += [f"{indent}{one}", *(f"{indent}    {line}" for line in one.lines)]
    if change.role:
        lines[0] += f" in the AMI {change.role}"
    return [described.printable(line) for line in lines]


def small_text(tree: Tree, path: str) -> str | None:
    """Read a file if its lines can be compared."""
    entry = tree.entries.get(path)
    content = tree.content(path) if entry and entry.size <= LARGEST else None
    return None if content is None or b"\0" in content else content.decode(errors="replace")


def _file_change(path: str, difference: Difference) -> described.FileChange | None:
    trees = (difference.old, difference.new)
    old, new = (_file(tree, path) for tree in trees)
    if not (old or new):
        return None
    is_secret = any(file and file.digest in difference.secret_digests for file in (old, new))
    old_text, new_text = (None if is_secret else small_text(tree, path) for tree in trees)
    is_agents = _OF_AGENT.fullmatch(path) is not None
    found = file_change(path, old, new, old_text, new_text, is_agents=is_agents, published=difference.published)
    details = []
    if new and not old and not new.link:
        details.append(f"mode {new.mode}, owner {new.owner}")
    for parent in parents(path):
        # The file has brought it along, and an unusual one may be the real cause.
        directory = None if parent in difference.old.entries else _file(difference.new, parent)
        if directory and (directory.mode, directory.owner) != ("755", difference.new.owner("/")):
            details.append(f"in the new directory {redact(parent)} with mode {directory.mode}, owner {directory.owner}")
    before, after = (set(tree.entries[path].xattrs if path in tree.entries else ()) for tree in trees)
    if names := sorted({name for name, _ in before ^ after}):
        details.append(redact(f"extended attributes {', '.join(names)}"))
    if not (found or details):
        return None
    found = found or described.FileChange(redact(path), "changed")
    return replace(found, details=(*found.details, *details))


def _file(tree: Tree, path: str) -> File | None:
    if (entry := tree.entries.get(path)) is None:
        return None
    digest = ""
    if entry.is_file:
        with tree.place(path).open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
    kinds = {stat.S_IFREG: "file", stat.S_IFDIR: "directory", stat.S_IFLNK: "link"}
    # A host has /dev/null, to which the link of a masked unit leads.
    target = tree.resolved(path)
    return File(
        f"{stat.S_IMODE(entry.mode):o}",
        tree.owner(path),
        entry.size,
        entry.link,
        digest,
        enclosed=any(not tree.entries[parent].mode & stat.S_IXOTH for parent in parents(path) if parent != "/"),
        kind=kinds.get(stat.S_IFMT(entry.mode), "special file"),
        dangling=target not in tree.entries and target != "/dev/null",
    )
