"""Choose the failed tests that a search runs again."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from nomad_testkit.bundled_suites import AMI, ROLLOUT
from nomad_testkit.report.model import RunReport, TestRecord
from nomad_testkit.report.results import results_of
from nomad_testkit.results.acceptances import Accepted, utc_today
from nomad_testkit.results.result import ERROR, FINDING, JOB, STEP, Result
from nomad_testkit.results.verdict import judge

Key = tuple[str, str]
"""The id of a failure, and one of its values if the id alone does not say how it has failed."""
_BY_VALUE = (JOB, FINDING, ERROR)
"""The values of other kinds change with the smaller cluster and the shorter waits of a trial."""
_CLUSTER_SECONDS = 15.0
"""About what a small cluster takes longer than one instance."""


@dataclass(frozen=True)
class Gate:
    """What the night's verdict has judged by, so that a trial is judged alike."""

    earlier: Sequence[Result] = ()
    acceptances: Sequence[Accepted] = ()

    def failures(self, *tests: TestRecord) -> Sequence[Result]:
        """Return the failures and losses of some tests."""
        verdict = judge((), results_of(tests), self.earlier, self.acceptances, utc_today())
        return [one for one in verdict.failures if one.tests]  # all other tests and jobs only seem to be gone

    def unaccepted(self, results: Sequence[Result]) -> Sequence[Result]:
        """Return the failures among results that no test has."""
        return judge((), results, (), self.acceptances, utc_today()).failures


@dataclass(frozen=True)
class Symptom:
    """One test that has failed, or has met a loss."""

    test: TestRecord
    failures: Sequence[Result]
    in_setup: bool
    """Whether it failed before it began, as with a failed deployment."""

    @property
    def keys(self) -> frozenset[Key]:
        """What another failure has to share with it."""
        return keys_of(self.failures)

    @property
    def is_rollout(self) -> bool:
        """Whether it needs the old AMI too, and a quorum that can lose a server."""
        return self.test.bundled_module == ROLLOUT.name

    @property
    def has_any_size(self) -> bool:
        """Whether it uses a cluster that may be smaller."""
        return not self.is_rollout and self.test.bundled_module != AMI.name

    @property
    def text(self) -> str:
        """What it says about its causes."""
        return "\n".join([self.test.headline, *(f"{one.subject}\n{one.cause}" for one in self.failures)])

    @property
    def evidence(self) -> str:
        """All else that it has reported."""
        return "\n".join([self.test.message, self.test.evidence, *self.test.notes])


def keys_of(failures: Iterable[Result]) -> frozenset[Key]:
    """Return what the same failures have on another deployment."""
    keys: set[Key] = set()
    for one in failures:
        values = one.masked_values if one.kind in _BY_VALUE else ("",)
        keys.update((one.id, value) for value in values)
    return frozenset(keys)


def failed_in_setup(test: TestRecord) -> bool:
    """Return whether a fixture has failed, so that the test did not run."""
    return test.outcome == "error" and not test.call_seconds


def symptoms(report: RunReport, gate: Gate) -> list[Symptom]:
    """List a test for each different failure, the best first.

    A failed deployment is best, since it hides all else; then the fastest test. A rollout takes minutes.
    """

    def cost(symptom: Symptom) -> tuple[bool, bool, float]:
        seconds = symptom.test.call_seconds + (_CLUSTER_SECONDS if symptom.has_any_size else 0.0)
        return symptom.is_rollout, not symptom.in_setup, seconds

    chosen: list[Symptom] = []
    of_the_night = {one.id for one in gate.failures(*report.tests)}
    failed = []
    for test in report.tests:
        failures = [one for one in gate.failures(test) if one.id in of_the_night and one.kind != STEP]
        if failures and test.reporter in ("", test.nodeid):
            failed.append(Symptom(test, failures, failed_in_setup(test)))
    for symptom in sorted(failed, key=cost):
        if all(symptom.keys.isdisjoint(other.keys) for other in chosen):
            chosen.append(symptom)
    return chosen
