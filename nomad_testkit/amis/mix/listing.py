"""List what differs between two stored AMIs, without what differs between any two builds."""

import re
from dataclasses import replace

from nomad_testkit.amis import noise
from nomad_testkit.amis.mix.changes import Change, Difference
from nomad_testkit.amis.mix.shown import small_text
from nomad_testkit.amis.mix.tree import Tree, parents

_OF_THE_BUILDER = re.compile(
    r"(?m)([0-9a-f]{2}:){5}[0-9a-f]{2}|^.* packer_\S+$|(?<=[!*]:)\d{5}(?=:)|^# .*\d\d:\d\d:\d\d.*"
)
"""A MAC address, Packer's temporary key, the day in /etc/shadow, and a comment with a time."""


def lasting_changes(difference: Difference) -> list[Change]:
    """List the changes that a second build of the old template would not have. Raise OSError."""
    lasting = [one for one in difference.changes if one.is_package or not _is_of_any_build(one, difference)]
    return [*lasting, *_directories_of_noise(difference, lasting)]


def _directories_of_noise(difference: Difference, lasting: list[Change]) -> list[Change]:
    """List the directories that only one tree has and that hold only noise; otherwise their files stand for them."""
    shown = {place for one in lasting for path in one.paths for place in (path, *parents(path))}
    found = {}
    for change in set(difference.changes).difference(lasting):
        for path in reversed(list(parents(change.name))):
            is_in_both = path in difference.old.entries and path in difference.new.entries
            if not (is_in_both or path in shown or noise.is_in_rewritten(path)):
                found[path] = Change(path, frozenset([path]), role=change.role)
                break
    return [found[path] for path in sorted(found)]


def _is_of_any_build(change: Change, difference: Difference) -> bool:
    path, trees = change.name, (difference.old, difference.new)
    old, new = (tree.entries.get(path) for tree in trees)
    if noise.is_in_rewritten(path):
        return not (old and new and old.is_directory)
    if noise.is_passing(path) and not any(entry and entry.is_directory for entry in (old, new)):
        return True
    if not (old and new and old.size and new.size) or replace(old, size=new.size) != new or len(change.paths) > 1:
        return False
    if noise.is_identity(path):
        return True
    before, now = (small_text(tree, path) for tree in trees)
    return (
        before is not None and now is not None and _without_builder(before, trees[0]) == _without_builder(now, trees[1])
    )


def _without_builder(text: str, tree: Tree) -> str:
    """Remove the name and address of the instance that has built an AMI, but no address that a team has written."""
    name = tree.text("/etc/hostname").strip().partition(".")[0]
    if name.startswith("ip-"):
        text = text.replace(name, "").replace(name.removeprefix("ip-").replace("-", "."), "")
    return _OF_THE_BUILDER.sub("", text)
