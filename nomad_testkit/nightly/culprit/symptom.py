"""Choose the failed tests that a search runs again."""

from __future__ import annotations

from dataclasses import dataclass

from nomad_testkit.report.model import RunReport, TestRecord

Key = tuple[str, str]
"""That of a `Cause`."""
_CLUSTER_SECONDS = 15.0
"""About what a small cluster takes longer than one instance."""


@dataclass(frozen=True)
class Symptom:
    """One failed test."""

    test: TestRecord
    in_setup: bool
    """Whether it failed before it began, as with a failed deployment."""

    @property
    def keys(self) -> frozenset[Key]:
        """What another failure has to share with it."""
        return keys_of(self.test)

    @property
    def is_rollout(self) -> bool:
        """Whether it needs the old AMI too, and a quorum that can lose a server."""
        return self._module == "test_rollout.py"

    @property
    def has_any_size(self) -> bool:
        """Whether it uses a cluster that may be smaller."""
        return not self.is_rollout and self._module != "test_ami.py"

    @property
    def text(self) -> str:
        """What it says about its causes."""
        return "\n".join([self.test.headline, *(cause.subject for cause in self.test.causes)])

    @property
    def evidence(self) -> str:
        """All else that it has reported."""
        return "\n".join([self.test.message, self.test.evidence, *self.test.notes])

    @property
    def _module(self) -> str:
        return self.test.nodeid.partition("::")[0].rpartition("/")[2]


def keys_of(test: TestRecord) -> frozenset[Key]:
    """Return the keys of a test's causes."""
    return frozenset(cause.key for cause in test.causes)


def failed_in_setup(test: TestRecord) -> bool:
    """Return whether a fixture has failed, so that the test did not run."""
    return test.outcome == "error" and not test.call_seconds


def symptoms(report: RunReport) -> list[Symptom]:
    """List a test for each different failure, the best first.

    A failed deployment is best, since it hides all else; then the fastest test. A rollout takes minutes.
    """

    def cost(symptom: Symptom) -> tuple[bool, bool, float]:
        seconds = symptom.test.call_seconds + (_CLUSTER_SECONDS if symptom.has_any_size else 0.0)
        return symptom.is_rollout, not symptom.in_setup, seconds

    chosen: list[Symptom] = []
    failed = [Symptom(test, failed_in_setup(test)) for test in report.tests if test.bad and test.causes]
    for symptom in sorted(failed, key=cost):
        if all(symptom.keys.isdisjoint(other.keys) for other in chosen):
            chosen.append(symptom)
    return chosen
