"""Search the hunks between two configurations with trials, and show the culprits with their commits."""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path

from nomad_testkit.amis.inspection.difference import printable
from nomad_testkit.errors import UsageError
from nomad_testkit.examples.example import Example
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.nightly.culprit.conclusion import Wording, conclusion
from nomad_testkit.nightly.culprit.hunk_order import Needs, ranked_hunks
from nomad_testkit.nightly.culprit.hunks import Hunk, Hunks
from nomad_testkit.nightly.culprit.investigation import Investigation
from nomad_testkit.nightly.culprit.repository import commit_of_edit
from nomad_testkit.nightly.culprit.search import Found, OutOfTimeError, search
from nomad_testkit.nightly.culprit.symptom import Key
from nomad_testkit.nightly.culprit.trials import Trials, Tried
from nomad_testkit.provision.terraform.stored import as_stored, project_top
from nomad_testkit.provision.terraform.validation import validate_example
from nomad_testkit.settings import Settings
from nomad_testkit.words import limited

Try = Callable[[str, Path], Tried]
"""Tries the mix in a directory, and logs that under a description."""

_MOST_LINES = 12
_OLD, _NEW = "the earlier configuration", "the new configuration"


@dataclass(frozen=True)
class HunkSearch:
    """The searches over one pair of configurations. Methods raise as a trial."""

    hunks: Hunks
    trials: Trials
    settings: Settings
    since: str
    """The commit of the old configuration, if it is known."""

    @cached_property
    def _needs(self) -> Needs:
        return Needs(self.hunks)

    def old(self, trial: Try) -> Tried:
        """Try the old configuration."""
        return self._mixed(trial, _OLD, ())

    def run(self, trial: Try, keys: frozenset[Key], failure: str) -> Investigation:
        """Find the hunks that cause the failures of `keys`, which the old configuration does not have."""
        weights, needs = ranked_hunks(self.hunks.every, self._needs, failure), self._needs
        self.trials.workspace.progress(f"searching {len(self.hunks.every)} hunks")

        @cache
        def added(some: frozenset[Hunk]) -> frozenset[Key] | None:
            return self._mixed(trial, f"{_OLD} with {self._named(some)}", needs.with_needed(some)).keys

        def removed(some: frozenset[Hunk]) -> frozenset[Key] | None:
            return self._mixed(trial, f"{_NEW} without {self._named(some)}", needs.without(some)).keys

        def whole(some: Iterable[Hunk]) -> tuple[Hunk, ...]:
            return tuple(other for one in some for other in needs.inseparable(one))

        found = search(weights, keys, added, removed)
        caused = [keys.intersection(added(frozenset(some)) or ()) for some in found.proven]
        found = Found(
            found.end, tuple(map(whole, found.proven)), tuple(map(whole, found.sufficient)), whole(found.suspects)
        )
        wording = Wording(_OLD, _NEW, self._place, self._place, self._lines, "on the AMI", self._location)
        return conclusion(found, wording, self.trials.log[-1], None, len(self.hunks.every), caused)

    def validated(self, trial: Try) -> Try:
        """Return a trial that decides nothing about a mix that Terraform refuses."""

        def checked(what: str, directory: Path) -> Tried:
            try:
                settings = as_stored(self.settings, directory)
                validate_example(Example.load(directory).with_settings(settings), settings, lambda line: None)
            except UsageError:
                return self.trials.note(Tried(what, None, is_same=False, why="it does not validate"))
            return trial(what, directory)

        return checked

    def _mixed(self, trial: Try, what: str, chosen: Collection[Hunk]) -> Tried:
        if self.trials.deadline.passed:
            raise OutOfTimeError
        with scratch_folder() as folder:  # a mix has the untracked files, so it must not be in CI's cache
            return trial(what, self.hunks.write(chosen, folder / self.hunks.new.top.name))

    def _named(self, hunks: Collection[Hunk]) -> str:
        return self._place(next(iter(hunks))) if len(hunks) == 1 else f"{len(hunks)} hunks"

    def _place(self, hunk: Hunk) -> str:
        path, line = self._location(hunk)
        return f"{path}:{line}" if path else hunk.version

    def _location(self, hunk: Hunk) -> tuple[str, int]:
        if not hunk.edits:
            return "", 0
        edit, side = hunk.edits[0], self.hunks.new
        path = (side.top / edit.path).relative_to(project_top(side.top / side.inputs.directory))
        line = min(edit.new_start + 1, len(side.files.get(edit.path, ())) or 1)
        return printable(str(path)), line

    def _lines(self, hunk: Hunk) -> list[str]:
        title = f"~ {self._place(hunk)}"
        if name := hunk.version:
            title += f", version {self.hunks.old.versions[name]} -> {self.hunks.new.versions[name]}"
        if hunk.edits and (commit := commit_of_edit(hunk.edits[0], self.hunks.new.top, self.since)):
            title += f" ({commit})"
        lines = [line for edit in hunk.edits for line in self.hunks.shown_lines(edit)]
        return [printable(title), *(printable(f"    {line}") for line in limited(lines, _MOST_LINES, " lines"))]
