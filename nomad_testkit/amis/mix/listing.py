"""List what differs between two stored AMIs, without what differs between any two builds."""

from __future__ import annotations

import re
from dataclasses import replace

from nomad_testkit.amis.mix.changes import Change, Difference
from nomad_testkit.amis.mix.shown import small_text
from nomad_testkit.amis.mix.tree import Tree

_STATE = re.compile(
    r"""(?x) /(tmp|run|var/(log|cache|tmp|backups))/.*
    | /var/lib/(apt|dhcp|dnf|dpkg|rpm|systemd|ucf|yum|dbus|chrony|cloud/(instances?|data|sem))(/.*)?
    | .*/(__pycache__|\.cache|\.ansible)(/.*)? | .*\.(pyc|log|pid) | .*/(\.updated|\.\w+_history)
    """
)
"""Files that come and go."""
_IDENTITY = re.compile(
    r"/etc/(machine-id|adjtime|ld\.so\.cache|(passwd|group|g?shadow|sub[ug]id)-|ssh/ssh_host_.*)|/usr/lib/sysimage/.*"
)
"""Files whose content always differs; it still matters whether they have any."""
_OF_THE_BUILDER = re.compile(
    r"(?m)([0-9a-f]{2}:){5}[0-9a-f]{2}|^.* packer_\S+$|(?<=[!*]:)\d{5}(?=:)|^# .*\d\d:\d\d:\d\d.*"
)
"""A MAC address, Packer's temporary key, the day in /etc/shadow, and a comment with a time."""


def lasting_changes(difference: Difference) -> list[Change]:
    """List the changes that a second build of the old template would not have. Raise OSError."""
    return [one for one in difference.changes if one.is_package or not _is_of_any_build(one, difference)]


def _is_of_any_build(change: Change, difference: Difference) -> bool:
    path, trees = change.name, (difference.old, difference.new)
    old, new = (tree.entries.get(path) for tree in trees)
    if _STATE.fullmatch(path) and not (old and new and old.is_directory):
        return True
    if not (old and new and old.size and new.size) or replace(old, size=new.size) != new or len(change.paths) > 1:
        return False
    if _IDENTITY.fullmatch(path):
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
