"""The order of an investigation: the old version, the new one again, and only then the changes between them."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from nomad_testkit.errors import TestkitError, headline
from nomad_testkit.nightly.culprit.bisection import bisect
from nomad_testkit.nightly.culprit.investigation import Investigation
from nomad_testkit.nightly.culprit.of_hunks import HunkSearch
from nomad_testkit.nightly.culprit.search import OutOfTimeError
from nomad_testkit.nightly.culprit.symptom import Key, Symptom, symptoms
from nomad_testkit.nightly.culprit.trials import Bench, Trials
from nomad_testkit.redaction import redact
from nomad_testkit.report.model import RunReport
from nomad_testkit.report.words import short


@dataclass(frozen=True)
class Inquiry:
    """The investigation of one failed session."""

    trials: Trials
    report: RunReport
    smallest: Sequence[str]
    """The options for the smallest cluster; empty if the session had that."""
    why_no_mixes: str = ""
    repository: Callable[[], Sequence[str]] = tuple
    """Returns what has changed besides the AMIs."""
    of_hunks: HunkSearch | None = None
    """None unless the configuration has changed, and can be mixed."""

    def run(self) -> Investigation:
        """Investigate the failures until one has an explanation. Trouble with that is a result, too."""
        began, results = time.monotonic(), []
        failures = symptoms(self.report, self.trials.gate)
        for symptom in failures:
            results.append(replace(self._of(symptom), test=symptom.test.nodeid))
            if results[-1].result not in ("not-reproducible", "inconclusive") or self.trials.deadline.passed:
                break
        # A later failure is worth the first line only if more is known about it.
        best = results[0] if results[-1].result in ("not-reproducible", "inconclusive") else results[-1]
        others = [f"{short(one.test)}: {one.sentence}" for one in results if one is not best]
        if rest := [short(symptom.test.nodeid) for symptom in failures[len(results) :]]:
            others.append(f"Failures with other causes, which were not searched: {', '.join(rest)}.")
        trials = tuple(self.trials.log)
        return replace(best, details=(*best.details, *others), trials=trials, seconds=time.monotonic() - began)

    def _of(self, symptom: Symptom) -> Investigation:
        ready = max((one.ready_seconds for one in self.report.clusters if one.ready_seconds is not None), default=None)
        try:
            if self.smallest and symptom.has_any_size:
                # Fewer hosts may hide a failure or cause one, so only a difference between the versions counts.
                result = self._on(Bench(self.trials, symptom, self.smallest, ready))
                if result.result in ("culprit", "suspects", "reproducible") or result.changes is not None:
                    return result
            return self._on(Bench(self.trials, symptom, (), ready))
        except OutOfTimeError:
            return Investigation("inconclusive", "No culprit is proven: the time limit ended during the reruns.")
        except (TestkitError, OSError) as error:
            return Investigation("inconclusive", redact(f"No culprit is proven: the search failed: {headline(error)}"))

    def _on(self, bench: Bench) -> Investigation:
        symptom, versions = bench.symptom, self.trials.versions
        old_name, new_name = versions.old_name, versions.new_name
        if bench.old_needs_mix and self.why_no_mixes:
            sentence = f"No culprit is proven: a rollout to {old_name} cannot be tried; {self.why_no_mixes}."
            return Investigation("inconclusive", sentence, tuple(self.repository()))
        old = bench.old()
        known = old.keys or frozenset()
        # A deployment ends at its first failure, whereas a test may report several.
        if old.is_same and (symptom.in_setup or symptom.keys <= known):
            return self._outside(bench, known)
        if old.keys is None or (known and symptom.in_setup):
            sentence = f"No culprit is proven: the test does not run with {old_name} either: {old.why}"
            return Investigation("inconclusive", sentence, tuple(self.repository()))

        new = bench.new()
        if new.keys is None:
            return Investigation("inconclusive", f"No culprit is proven: {new_name} cannot be tried again: {new.why}")
        keys = (new.keys & symptom.keys) - known
        if not keys and old.is_same:
            return self._outside(bench, known)
        if not keys:
            second = f"fails otherwise on a second try: {new.why}" if new.keys - known else "passes on a second try."
            return Investigation("not-reproducible", f"The failure is not reproducible: {new_name} {second}")
        if self.of_hunks and not versions.new:
            return self.of_hunks.run(self.of_hunks.validated(bench.configured), keys, symptom.text)
        if self.why_no_mixes:
            sentence = f"The cause is in {new_name}: it fails again, and {old_name} does not; {self.why_no_mixes}."
            return Investigation("reproducible", sentence, tuple(self.repository()))

        result = bisect(bench, keys, known)
        if old.is_same:
            more = (f"A part of the failure is not in the AMI, since {old_name} has it too.", *self.repository())
            result = replace(result, details=(*result.details, *more))
        return result

    def _outside(self, bench: Bench, known: frozenset[Key]) -> Investigation:
        """Go on with the configuration, since the old version has the `known` failures too."""
        versions = self.trials.versions
        if self.of_hunks and versions.new:
            old = self.of_hunks.old(bench.configured)
            if old.keys is not None and (keys := (known & bench.symptom.keys) - old.keys):
                return self.of_hunks.run(self.of_hunks.validated(bench.configured), keys, bench.symptom.text)
            if old.is_same:
                both = f"{versions.old_name} with its own configuration"
                sentence = f"The cause is in the settings or outside: {both} fails in the same way now."
                return Investigation("outside", sentence, tuple(self.repository()))
        place = "in Terraform, user data, jobs or outside" if versions.new else "in vendors' images, jobs or outside"
        sentence = f"The cause is {place}: {versions.old_name} fails in the same way now."
        return Investigation("outside", sentence, tuple(self.repository()))
