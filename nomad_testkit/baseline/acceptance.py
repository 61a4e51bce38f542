"""The losses that a team intends."""

from __future__ import annotations

from dataclasses import dataclass

from nomad_testkit.audit import Finding
from nomad_testkit.baseline.comparison import Difference, has_finding
from nomad_testkit.baseline.record import OBSERVATION, Record, read_record
from nomad_testkit.settings import Settings


@dataclass(frozen=True)
class Acceptance:
    """Which losses of a rollout are intended: all, or those that a reviewed baseline has too. By default none."""

    everything: bool = False
    baseline: Record | None = None

    @classmethod
    def of(cls, settings: Settings) -> Acceptance:
        """Return what the settings accept. Raise UsageError if their baseline cannot be read."""
        file = settings.baseline
        return cls(settings.accept_losses, read_record(file) if file and file.exists() else None)

    def covers(self, loss: Difference) -> bool:
        """Return whether a loss is intended."""
        if self.everything:
            return True
        group = self.baseline.groups.get(loss.group) if self.baseline else None
        if group is None or group.why_unseen(loss.section):
            return False
        if loss.section == OBSERVATION:
            return bool(group.why_unseen(loss.key))
        return group.sections.get(loss.section, {}).get(loss.key) == loss.new

    def covers_finding(self, finding: Finding) -> bool:
        """Return whether a new finding is intended."""
        return self.everything or (
            self.baseline is not None and has_finding(self.baseline, finding.rule, finding.found)
        )
