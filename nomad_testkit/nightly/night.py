"""The results of a night's steps, as far as it got."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from nomad_testkit.errors import headline
from nomad_testkit.nightly.build import Built
from nomad_testkit.nightly.culprit import Investigation
from nomad_testkit.nightly.keep import Kept
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import Places
from nomad_testkit.nightly.session import Tested
from nomad_testkit.redaction import redact
from nomad_testkit.results.verdict import Verdict


@dataclass
class Step:
    """One step that has begun; times are in seconds, `began` since the epoch."""

    name: str
    began: float
    seconds: float = 0.0
    error: BaseException | None = None


@dataclass
class Night:
    """A result is None if its step has failed or has not run."""

    places: Places
    steps: list[Step] = field(default_factory=list)
    project: Project | None = None
    plan: Plan | None = None
    built: Built | None = None
    tested: Tested | None = None
    verdict: Verdict | None = None
    investigation: Investigation | None = None
    kept: Kept | None = None
    """Once this is set, the verdict is final."""
    no_rollout: str = ""
    """Why no rollout was rehearsed."""
    is_waiting: bool = False
    """Whether another night of its name still runs, whose outputs it has to leave alone."""
    is_history_lost: bool = False
    warnings: list[str] = field(default_factory=list)

    @contextmanager
    def only_warning(self, what: str) -> Iterator[None]:
        """Make a warning of whatever ends a block: the exit code has to agree with what was committed."""
        try:
            yield
        except (Exception, KeyboardInterrupt) as error:
            self.warnings.append(redact(f"{what}: {headline(error)}"))

    @contextmanager
    def step(self, name: str) -> Iterator[Step]:
        """Record the time of a block, and the error that ends it."""
        step = Step(name, time.time())
        self.steps.append(step)
        try:
            yield step
        except BaseException as error:
            step.error = error
            raise
        finally:
            step.seconds = time.time() - step.began

    @property
    def failed_steps(self) -> list[Step]:
        """The steps with an error. A failed test is a result of its step, and no error."""
        return [step for step in self.steps if step.error is not None]

    @property
    def is_interrupted(self) -> bool:
        """Whether Ctrl-C or a signal has ended it."""
        return any(isinstance(step.error, KeyboardInterrupt) for step in self.steps)

    @property
    def passed(self) -> bool:
        """Whether all steps and tests have passed."""
        return self.verdict is not None and self.verdict.passed and not self.failed_steps

    @property
    def is_releasable(self) -> bool:
        """Whether it has passed with all of its tests."""
        return self.passed and self.verdict is not None and self.verdict.is_releasable
