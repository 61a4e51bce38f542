"""End a night or a review if the checkout changes while it runs: its verdict would be about no one version."""

import os
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from nomad_testkit.amis.inspection.difference import printable
from nomad_testkit.errors import TestkitError, UsageError
from nomad_testkit.files.git.command import answer, repository_of
from nomad_testkit.interrupts import expire, termination_raises
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.review.rule import Rule
from nomad_testkit.nightly.review.tree import Repository
from nomad_testkit.nightly.watched_files import watched_files
from nomad_testkit.words import short_list

_INTERVAL = 1.0
_PAUSE_FACTOR = 20
"""The watch of a large checkout pauses this many times as long as a scan has taken."""
_REMEDY = (
    "Run it again. To edit meanwhile, run it in a `git worktree`. "
    "If the run itself writes a file, list that in nomad_review_ignore."
)


class _Signature(NamedTuple):
    inode: int
    size: int
    mtime_ns: int
    ctime_ns: int
    """No program can set it back, so it also shows an edit that was undone."""


class CheckoutChanged(TestkitError):
    """An input has changed during a run."""


class Watch:
    """The inputs of a run, as they were when it read its settings. Raise TestkitError if they cannot be listed."""

    def __init__(self, night: Night, since_ns: int) -> None:
        self._night, self._here = night, Path.cwd()
        self._top = repository_of(self._here)
        self._commit, self._reflog = self._head(), self._moves()
        self.repository: Repository | None = None
        """None outside of git."""
        top, examples = self._top or self._here, [example.planned for example in night.examples]
        try:
            self.repository = Repository(top, examples) if self._top else None
            rule = self.repository.rule if self.repository else Rule(top, examples, {})
            tracked = self.repository.tracked if self.repository else set()
            self._signatures = {file: _signature(file) for file in watched_files(top, examples, rule, tracked)}
        except UsageError:
            raise
        except (TestkitError, OSError, RecursionError) as error:
            raise TestkitError(f"the inputs in {top} cannot be listed: {error}") from error
        # These were read before the list could be made. Any other file may be new, which is no change.
        older = {*(os.path.normpath(f"{top}/{name}") for name in tracked), *map(str, examples[0][0].ini_files)}
        now_ns = time.time_ns()
        self._changed = [
            self._name(file)
            for file, signature in self._signatures.items()
            if signature and since_ns < signature.ctime_ns <= now_ns and file in older
        ]

    @property
    def has_changed(self) -> bool:
        """Whether a change has been noticed."""
        return bool(self._changed)

    def require_unchanged(self) -> None:
        """Raise CheckoutChanged if an input has changed, even if it is now as it was."""
        if changed := self._all_changes():
            names = short_list(sorted(changed), 3)
            raise CheckoutChanged(f"{names} changed during the run, so nothing is proven or stored\n{_REMEDY}")

    @contextmanager
    def stopping(self) -> Iterator[None]:
        """Interrupt a block at the first change, and raise CheckoutChanged in place of all that follows from it."""
        try:
            with termination_raises(), self._scanned_meanwhile():
                self.require_unchanged()
                yield
        except TestkitError, OSError, KeyboardInterrupt:
            self._fail_if_changed()
            raise
        self._fail_if_changed()

    @contextmanager
    def _scanned_meanwhile(self) -> Iterator[None]:
        is_over = threading.Event()

        def scan_until_over() -> None:
            pause = _INTERVAL
            while not is_over.wait(pause):
                began = time.monotonic()
                if self._scan():
                    expire("an input has changed")
                    return
                pause = max(_INTERVAL, (time.monotonic() - began) * _PAUSE_FACTOR)

        if threading.current_thread() is not threading.main_thread():  # only that one can be interrupted
            yield
            return
        thread = threading.Thread(target=scan_until_over, name="nomad-testkit-watch", daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()

    def _fail_if_changed(self) -> None:
        if not self._all_changes():
            return
        for example in self._night.examples:
            for step in example.steps:
                step.error = None
            if example.verdict is None:  # its tests may have failed because of the change
                example.tested = None
        with self._night.first.step("inputs"):
            self.require_unchanged()

    def _scan(self) -> list[str]:
        """Name what has changed; the first answer that names anything is final."""
        if self._changed:
            return self._changed
        changed = [self._name(file) for file, old in self._signatures.items() if _signature(file) != old]
        if self._head() not in (self._commit, ""):  # Ctrl-C ends git too
            changed.append("HEAD")
        if changed:
            self._changed = changed
        return changed

    def _all_changes(self) -> list[str]:
        """Name what has changed, including a HEAD that has moved back, or that git can no longer read."""
        if not self._scan():
            commits = {self._head(), *(entry.split()[0] for entry in self._moves() - self._reflog)}
            if commits != {self._commit}:
                self._changed = ["HEAD"]
        return self._changed

    def _head(self) -> str:
        return answer(self._top, "rev-parse", "--verify", "--quiet", "HEAD") if self._top else ""

    def _moves(self) -> Counter[str]:
        """Return HEAD's reflog, which also shows a move that was undone."""
        options = ["--walk-reflogs", "--no-show-signature", "--date=unix", "--format=%H %gd"]
        return Counter(answer(self._top, "log", *options, "HEAD", "--").splitlines() if self._top else ())

    def _name(self, file: str) -> str:
        return printable(os.path.relpath(file, self._here))


def _signature(file: str) -> _Signature | None:
    try:
        status = os.lstat(file)
    except OSError:
        return None
    return _Signature(status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
