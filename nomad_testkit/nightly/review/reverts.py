"""Recognize a branch that only undoes what has made the nights red.

Nothing of that has shipped, so such a branch is compared with the last good night, as the next night will be.
"""

import json
import re
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.formats import UNREADABLE, numbered, read_facts
from nomad_testkit.files.git import git, repository_of
from nomad_testkit.files.git.command import answer
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.review.merge_base import MergeBase
from nomad_testkit.nightly.revisions.revision import Failures
from nomad_testkit.nightly.revisions.store import Store
from nomad_testkit.results.result import STEP

_VALID_SECONDS = 7 * 24 * 3600
"""Nights on another machine may have shipped the change since."""
_HEADERS = ("diff ", "index ", "--- a/", "+++ b/", "@@ ")


@dataclass(frozen=True)
class RedNight:
    """The latest night, if it has failed."""

    commit: str
    ended: float
    failures: Mapping[str, Failures]
    """By example."""


def note_night(night: Night, store: Store) -> None:
    """Store a red night, or forget it after a releasable one. Raise OSError."""
    if night.is_releasable:
        store.red_night.unlink(missing_ok=True)
    elif not (night.passed or night.is_interrupted) and (top := repository_of(Path.cwd())):
        failures = {
            example.name: {one.id: one.values for one in example.verdict.failures if one.kind != STEP}
            for example in night.examples
            if example.verdict
        }
        red = RedNight(answer(top, "rev-parse", "--verify", "--quiet", "HEAD"), time.time(), failures)
        private_folder(store.red_night.parent)
        replace_private(store.red_night, json.dumps(numbered(asdict(red))))


def red_night_before(base: MergeBase, store: Store) -> RedNight | None:
    """Return the stored night if it is recent, and the base has its commit."""
    with suppress(TestkitError, *UNREADABLE):
        facts = read_facts(store.red_night)
        red = RedNight(facts["commit"], facts["ended"], dict(facts["failures"]))
        if time.time() - red.ended < _VALID_SECONDS and _is_ancestor(base.top, red.commit, base.commit):
            return red
    return None


def only_undoes(base: MergeBase, files: Sequence[str], settings: Sequence[str], good: str, red: str) -> bool:
    """Return whether each edited line of the changed files, and of those with settings, leads from `red` to `good`."""
    if not _is_ancestor(base.top, good, red):
        return False
    has_undone = False
    for file in (*files, *settings):
        edits = _edits(base.top, file, "diff-index", base.commit)
        is_untracked = file in files and not edits
        if is_untracked or not edits <= _edits(base.top, file, "diff-tree", red, good):
            return False
        has_undone = has_undone or bool(edits)
    return has_undone


def _edits(top: Path, file: str, command: str, *commits: str) -> Counter[str]:
    patch = git(top, command, "--patch", "--binary", "--unified=0", *commits, "--", f":(literal){file}")
    return Counter(line for line in patch.splitlines() if not line.startswith(_HEADERS))


def _is_ancestor(top: Path, earlier: str, later: str) -> bool:
    is_commit = bool(re.fullmatch("[0-9a-f]{7,64}", earlier))
    return is_commit and answer(top, "merge-base", earlier, later).startswith(earlier)
