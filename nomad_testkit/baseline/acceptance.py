"""The losses that a team intends."""

from collections.abc import Callable
from dataclasses import dataclass

from nomad_testkit.audit import Finding
from nomad_testkit.baseline.comparison import has_finding
from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import EFFECT, OBSERVATION, UNIT, UNITS, Record, kind_of
from nomad_testkit.results.acceptances import EVERY_LOSS, accepting, utc_today
from nomad_testkit.results.result import Result


@dataclass(frozen=True)
class Acceptance:
    """What does not fail a rollout: a loss that a reviewed baseline has too, and what is accepted."""

    everything: bool = False
    """Whether all losses are accepted."""
    baseline: Record | None = None
    tolerates: Callable[[Result], bool] = lambda result: False
    """Returns whether the project has accepted a failure."""

    def accepts(self, result: Result) -> bool:
        """Return whether a failure is accepted."""
        return self.tolerates(result) or bool(self.everything and accepting(result, [EVERY_LOSS], utc_today()))

    def covers(self, loss: Difference) -> bool:
        """Return whether a loss is intended."""
        return self._is_reviewed(loss) or self.accepts(loss.result())

    def _is_reviewed(self, loss: Difference) -> bool:
        group = self.baseline.groups.get(loss.group) if self.baseline else None
        if group is None or group.why_unseen(loss.section):
            return False
        if loss.section == OBSERVATION:
            return bool(group.why_unseen(loss.key))
        written = group.written.get(loss.section, {})
        if kind_of(loss.section) == UNIT:
            effect = group.written.get(loss.section.replace(UNIT, EFFECT, 1), {})
            return UNITS in group.written and {**written, **effect}.get(str(loss.old)) in (None, loss.new)
        if written.get(loss.key):
            return False  # a secret that the agent does not report
        if loss.hosts and loss.key in group.uneven.get(loss.section, ()):
            return True
        return group.sections.get(loss.section, {}).get(loss.key) == loss.new

    def covers_finding(self, finding: Finding) -> bool:
        """Return whether the reviewed baseline has a finding."""
        return self.baseline is not None and has_finding(self.baseline, finding)
