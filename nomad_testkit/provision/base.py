"""The contract of a provisioner."""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import dataclass

from nomad_testkit.events import Progress
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.base import Target
from nomad_testkit.targets.network import Instance


@dataclass(frozen=True)
class Provisioner(ABC):
    """The machines of one run."""

    run: Run
    target: Target

    def machines(self) -> list[Instance]:
        """List them, with those that are stopped or terminated. Raise the errors of the target's API."""
        return self.target.instances(self.run.run_id)

    @abstractmethod
    def destroy(self, progress: Progress) -> list[str]:
        """Destroy what the run has created, prove it, and list it. Raise TestkitError if something is left."""
