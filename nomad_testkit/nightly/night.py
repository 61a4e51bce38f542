"""The results of a night's steps, as far as it got."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from nomad_testkit.errors import headline
from nomad_testkit.nightly.culprit import Investigation
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import Places, Request
from nomad_testkit.nightly.review.change import Review
from nomad_testkit.nightly.review.fingerprint import Fingerprint
from nomad_testkit.nightly.revisions.build import Built
from nomad_testkit.nightly.session.launcher import Tested
from nomad_testkit.redaction import redact
from nomad_testkit.report.model import RunReport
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
    """A result is None if its step has failed or has not run. Those of the first example are its own."""

    request: Request
    places: Places
    steps: list[Step] = field(default_factory=list)
    project: Project | None = None
    plan: Plan | None = None
    built: Built | None = None
    tested: Tested | None = None
    verdict: Verdict | None = None
    investigation: Investigation | None = None
    is_final: bool = False
    """Whether nothing can change its verdict any more."""
    no_rollout: str = ""
    """Why no rollout was rehearsed."""
    is_waiting: bool = False
    """Whether another night of its name still runs, whose outputs it has to leave alone."""
    is_history_lost: bool = False
    warnings: list[str] = field(default_factory=list)
    rows: dict[str, Night] = field(default_factory=dict)
    """The further examples, by name. They share the build, and are kept with this night or not at all."""
    fingerprint: Fingerprint | None = None
    """That of its working tree when it began."""
    review: Review | None = None
    is_untouched: bool = False
    """Whether a review has found no change of this example's inputs, and so does not test it."""

    @property
    def examples(self) -> list[Night]:
        """It and its rows."""
        return [self, *self.rows.values()]

    @property
    def touched(self) -> list[Night]:
        """The examples that are tested."""
        return [one for one in self.examples if not one.is_untouched]

    @property
    def planned(self) -> tuple[Project, Plan]:
        """What it will test, once the preflight is done."""
        assert self.project is not None
        assert self.plan is not None
        return self.project, self.plan

    @property
    def subject(self) -> tuple[Project, Plan, Built]:
        """What it tests, once the build is done."""
        assert self.built is not None
        return (*self.planned, self.built)

    @property
    def judged(self) -> tuple[RunReport, Verdict]:
        """What its suites have shown, once there is a verdict."""
        assert self.tested is not None
        assert self.verdict is not None
        return self.tested.require_verdict(), self.verdict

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
        return [step for one in self.examples for step in one.steps if step.error is not None]

    @property
    def is_interrupted(self) -> bool:
        """Whether Ctrl-C or a signal has ended it."""
        return any(isinstance(step.error, KeyboardInterrupt) for step in self.failed_steps)

    @property
    def has_fatal_failure(self) -> bool:
        """Whether its verdict has a failure that hides others, such as that of a deployment."""
        return self.verdict is not None and any(one.is_fatal for one in self.verdict.failures)

    @property
    def passed(self) -> bool:
        """Whether all steps and tests have passed."""
        return all(one.verdict and one.verdict.passed for one in self.touched) and not self.failed_steps

    @property
    def is_releasable(self) -> bool:
        """Whether it is a night that has passed with all of its tests."""
        if not self.request.may_release:
            return False
        return self.passed and all(one.verdict and one.verdict.is_releasable for one in self.examples)
