"""Run one failed test again on the old AMIs, the new ones or a mix, and tell whether it fails in the same way."""

import math
import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path

from nomad_testkit.amis.mix.changes import Change, Difference
from nomad_testkit.amis.mix.layer import write_layer
from nomad_testkit.amis.mix.shown import shown_name
from nomad_testkit.errors import ImageError
from nomad_testkit.files.git.edited_lines import published_lines
from nomad_testkit.files.git.secret_files import decrypted_digests
from nomad_testkit.nightly.culprit.search import OutOfTimeError
from nomad_testkit.nightly.culprit.session import Ended, Workspace
from nomad_testkit.nightly.culprit.symptom import Gate, Key, Symptom, failed_in_setup, keys_of
from nomad_testkit.nightly.request import ami_options, infrastructure_options
from nomad_testkit.plugin.night_request import TrialRequest
from nomad_testkit.report.words import format_duration
from nomad_testkit.targets.embedded import imported
from nomad_testkit.wait import Deadline

_PATIENCE = 3.0
"""How many times as long as with the old AMIs a step may take."""
_LONGER = 1.5
"""How many times as long as in the night a failure may take."""
_LEAST_TIMEOUT = 30.0
_EVIDENCE_SECONDS = 30.0
_WIDTH = 300


@dataclass(frozen=True)
class Versions:
    """What is compared: AMIs by their names in a set, or else two copies of a configuration."""

    old: Mapping[str, str]
    new: Mapping[str, str]
    old_name: str
    new_name: str
    """As a sentence names them."""
    old_example: Path | None = None
    old_commit: str = ""

    @cached_property
    def differences(self) -> dict[str, Difference]:
        """Those of each AMI. Raise OSError, and ImageError unless all are stored on this machine."""
        found = {role: Difference.between(_root(self.old[role]), _root(new), role) for role, new in self.new.items()}
        secret, published = decrypted_digests(Path.cwd()), published_lines(Path.cwd(), self.old_commit)
        return {role: replace(one, secret_digests=secret, published=published) for role, one in found.items()}


@dataclass(frozen=True)
class Tried:
    """The result of a trial."""

    what: str
    keys: frozenset[Key] | None
    """Those of its failure, if any; None if the test did not get as far as in the night."""
    is_same: bool
    why: str = ""
    """The failure, or why it cannot tell."""
    seconds: float = 0.0
    ready_seconds: float | None = None
    call_seconds: float = 0.0
    """Those of the test itself, without its fixtures."""

    @property
    def result(self) -> str:
        """The result in words."""
        if self.keys is None:
            return "unresolved"
        return "fails" if self.is_same else "fails otherwise" if self.keys else "passes"


@dataclass
class Trials:
    """The trials of one search. Methods raise OutOfTimeError, OSError and TestkitError."""

    workspace: Workspace
    versions: Versions
    options: Sequence[str]
    """Those of the night, without its AMIs."""
    timeout: float
    """The project's time for a deployment."""
    deadline: Deadline
    gate: Gate
    log: list[Tried] = field(default_factory=list)

    def note(self, tried: Tried) -> Tried:
        """Log a trial, and return it."""
        self.log.append(tried)
        why = f": {tried.why}" if tried.why and not tried.is_same else ""
        self.workspace.progress(
            f"trial {len(self.log)}, {format_duration(tried.seconds)}: {tried.what}: {tried.result}{why}"
        )
        return tried


@dataclass
class Bench:
    """The trials of one test on one size of cluster. That of the old version comes first, and sets the time limits."""

    trials: Trials
    symptom: Symptom
    size: Sequence[str]
    """The options for a smaller cluster than the night's."""
    ready_seconds: float | None
    """How long a cluster takes; at first, the night's."""
    _sound_seconds: float | None = None
    _least_timeout: float = _LEAST_TIMEOUT
    _longest_wait: float | None = None

    @property
    def old_needs_mix(self) -> bool:
        """Whether the old AMIs are tried as a mix without changes: a rollout needs another id to go to."""
        return bool(self.symptom.is_rollout and self.trials.versions.old and self.trials.workspace.is_embedded)

    def old(self) -> Tried:
        """Try the old version."""
        versions = self.trials.versions
        if self.old_needs_mix:
            tried = self._mixed(versions.old_name, (), is_added=True)
        elif versions.old_example:
            tried = self._run(versions.old_name, infrastructure_options(versions.old_example))
        else:
            tried = self._run(versions.old_name, ami_options("ami", versions.old))
        self._set_limits(tried)
        return tried

    def _set_limits(self, tried: Tried) -> None:
        if tried.keys is not None:
            self._sound_seconds, self.ready_seconds = tried.seconds, tried.ready_seconds or tried.seconds
        if tried.result == "passes" and not self.symptom.in_setup:
            self._longest_wait = max(_LEAST_TIMEOUT, _PATIENCE * tried.call_seconds)

    def new(self) -> Tried:
        """Try the new version again."""
        versions = self.trials.versions
        tried = self._run(versions.new_name, ami_options("ami", versions.new))
        # A cause may take its time to show, as with a unit that systemd gives 90 s to start.
        needed = _LONGER * self.symptom.test.setup_seconds
        if self.symptom.in_setup and tried.keys and not tried.is_same and needed > self._limits()[0]:
            self._least_timeout = needed
            tried = self._run(versions.new_name, ami_options("ami", versions.new))
        elif tried.keys and not tried.is_same and (self._longest_wait or math.inf) < self.symptom.test.call_seconds:
            self._longest_wait = None
            tried = self._run(versions.new_name, ami_options("ami", versions.new))
        return tried

    def added(self, changes: Collection[Change]) -> Tried:
        """Try the old AMIs with some changes."""
        return self._mixed(f"{self.trials.versions.old_name} with {_named(changes)}", changes, is_added=True)

    def removed(self, changes: Collection[Change]) -> Tried:
        """Try the new AMIs without some changes."""
        return self._mixed(f"{self.trials.versions.new_name} without {_named(changes)}", changes, is_added=False)

    def configured(self, what: str, directory: Path) -> Tried:
        """Try another configuration with the old AMIs."""
        options = infrastructure_options(directory)
        if self.old_needs_mix:
            tried = self._mixed(what, (), *options, is_added=True)
        else:
            tried = self._run(what, [*ami_options("ami", self.trials.versions.old), *options])
        if tried.result == "passes" and self._longest_wait is None:
            self._set_limits(tried)
        return tried

    def _mixed(self, what: str, changes: Collection[Change], *options: str, is_added: bool) -> Tried:
        versions, amis, mixes = self.trials.versions, {}, []
        with self.trials.workspace.trial_folder() as folder:
            for number, (role, difference) in enumerate(versions.differences.items()):
                below, source = (difference.old, difference.new) if is_added else (difference.new, difference.old)
                layer = folder / f"layer{number}"
                write_layer(layer, below, source, [change for change in changes if change.role == role])
                amis[role] = imported.new_ami_id()
                mixes.append((amis[role], str(layer), (versions.old if is_added else versions.new)[role]))
            return self._run(what, [*ami_options("ami", amis), *options], mixes)

    def _run(self, what: str, subject: Sequence[str], mixes: Sequence[tuple[str, str, str]] = ()) -> Tried:
        trials, symptom, began = self.trials, self.symptom, time.monotonic()
        if trials.deadline.passed:
            raise OutOfTimeError
        timeout, seconds = self._limits()
        options = [*trials.options, *self.size, *subject]
        if timeout < trials.timeout:
            options.append(f"--nomad-timeout={timeout:.0f}")
        trial = TrialRequest(symptom.test.nodeid, symptom.in_setup, self._longest_wait, mixes)
        ended = trials.workspace.run(options, seconds, trial)
        if ended.report is None and trials.deadline.passed:
            raise OutOfTimeError
        what += " on the smallest cluster" if self.size else ""
        return trials.note(replace(_judged(what, ended, symptom, trials.gate), seconds=time.monotonic() - began))

    def _limits(self) -> tuple[float, float]:
        """Return the time for a deployment and for a whole trial: one that hangs must leave time for the others."""
        remaining = self.trials.deadline.remaining()
        if self.ready_seconds is not None:
            timeout = max(self._least_timeout, _PATIENCE * self.ready_seconds)
        else:
            timeout = max(self._least_timeout, remaining / (4 if self.size else 2))
        if self.symptom.is_rollout:  # its hosts boot under load
            timeout = self.trials.timeout
        if self._sound_seconds is None:
            return timeout, remaining / 2 if self.size else remaining
        failing = max(min(timeout, self.trials.timeout), _LONGER * self.symptom.test.call_seconds)
        return timeout, min(remaining, 2 * self._sound_seconds + failing + _EVIDENCE_SECONDS)


def _judged(what: str, ended: Ended, symptom: Symptom, gate: Gate) -> Tried:
    if ended.report is None or not ended.report.tests:
        return Tried(what, None, is_same=False, why=ended.why or "the test was not selected")
    test = ended.report.tests[0]
    keys = keys_of(gate.failures(test))
    is_same = not keys.isdisjoint(symptom.keys)
    why = "" if test.outcome == "passed" else test.headline.strip().partition("\n")[0][:_WIDTH]
    has_run = test.outcome in ("passed", "xfailed") or (bool(keys) and (symptom.in_setup or not failed_in_setup(test)))
    ready = max((one.ready_seconds for one in ended.report.clusters if one.ready_seconds is not None), default=None)
    return Tried(
        what, keys if has_run or is_same else None, is_same, why, ready_seconds=ready, call_seconds=test.call_seconds
    )


def _named(changes: Collection[Change]) -> str:
    return shown_name(next(iter(changes))) if len(changes) == 1 else f"{len(changes)} changes"


def _root(ami_id: str) -> Path:
    image = imported.imported_image(ami_id)
    if image is None:
        raise ImageError(f"{ami_id} is not stored on this machine")
    return image.folder.resolve() / imported.ROOT
