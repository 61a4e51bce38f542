"""The results of a night's steps, as far as it got."""

import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from nomad_testkit.errors import headline
from nomad_testkit.files.orphans import removed_if_orphaned
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.nightly.culprit.investigation import Investigation
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project, read_project
from nomad_testkit.nightly.request import Places, Request
from nomad_testkit.nightly.review.inputs import Change
from nomad_testkit.nightly.review.merge_base import MergeBase
from nomad_testkit.nightly.revisions.revision import Failures, Revision
from nomad_testkit.nightly.revisions.versions import Version
from nomad_testkit.nightly.session.launcher import Tested
from nomad_testkit.plugin.night_request import BaseRequest
from nomad_testkit.redaction import redact
from nomad_testkit.report.model import RunReport, TestRecord
from nomad_testkit.results.acceptances import Accepted, inherited
from nomad_testkit.results.result import Result
from nomad_testkit.results.verdict import Verdict


@dataclass
class Step:
    """One step that has begun; times are in seconds, `began` since the epoch."""

    name: str
    began: float
    seconds: float = 0.0
    error: BaseException | None = None


@dataclass(frozen=True)
class Clusters:
    """Whether the suites that restart agents and hosts have had a second cluster."""

    later_suites: Sequence[str]
    why_one: str
    """Empty if they have."""

    def __str__(self) -> str:
        if self.why_one:
            return f"one cluster, since {self.why_one}"
        return "two clusters, the second for the suites that restart agents and hosts"


@dataclass
class ExampleRun:
    """One example of a night. A field keeps its default if its step has failed or has not run."""

    request: Request
    places: Places
    name: str = ""
    """Its line of nomad_more_examples; empty for the first example."""
    steps: list[Step] = field(default_factory=list)
    project: Project | None = None
    plan: Plan | None = None
    candidate: Revision = field(default_factory=Revision)
    start: Revision = field(default_factory=Revision)
    is_untouched: bool = False
    """Whether none of its inputs has changed, so that it is not tested."""
    may_leave: bool = False
    """Whether the suites that its change cannot affect are left to the night."""
    may_leave_jobs: bool = False
    """Whether the jobs that its change does not concern are left to the night."""
    base_jobs: BaseRequest | None = None
    """In a review, where the base's versions of its jobs are."""
    spared: dict[str, str] = field(default_factory=dict)
    """Why a module of the bundled suite need not run, by its name."""
    reused: Sequence[TestRecord] = ()
    """The base's tests of such modules."""
    inherited: Failures = field(default_factory=dict)
    """The failures that are not the candidate's fault."""
    repeated_for: str = ""
    """The failure for which a review has looked at its base's rollout."""
    why_not_repeated: str = ""
    """Why a review does not know whether its base has the failures of the rollout too."""
    clusters: Clusters | None = None
    """None if the target or the suites leave no choice."""
    tested: Tested | None = None
    results: list[Result] = field(default_factory=list)
    """What was judged outside of the suites."""
    not_compared: list[str] = field(default_factory=list)
    verdict: Verdict | None = None
    no_rollout: str = ""
    """Why no rollout was rehearsed."""
    investigation: Investigation | None = None

    def read_project(self) -> Project:
        """Read its settings, which decide its places. Raise UsageError."""
        self.project = read_project(self.request)
        self.places = self.project.places
        return self.project

    @property
    def planned(self) -> tuple[Project, Plan]:
        """What it will test, once the preflight is done."""
        assert self.project is not None
        assert self.plan is not None
        return self.project, self.plan

    @property
    def acceptances(self) -> list[Accepted]:
        """The project's acceptances, and one for each inherited failure."""
        return [*self.planned[0].acceptances, *inherited(self.inherited)]

    @property
    def report(self) -> RunReport:
        """The report of its suites, once they have ended."""
        assert self.tested is not None
        return self.tested.require_verdict()

    @property
    def judged(self) -> tuple[RunReport, Verdict]:
        """What its suites have shown, once there is a verdict."""
        assert self.verdict is not None
        return self.report, self.verdict

    @contextmanager
    def step(self, name: str) -> Iterator[Step]:
        """Record the time of a block, and the error that ends it. A step may have several blocks."""
        began = time.time()
        step = next((one for one in self.steps if one.name == name), None)
        if step is None:
            self.steps.append(step := Step(name, began))
        try:
            yield step
        except BaseException as error:
            step.error = error
            raise
        finally:
            step.seconds += time.time() - began


@dataclass
class Review:
    """What the verdict of a review says beyond that of a night."""

    base: MergeBase
    change: Change
    version: Version | None = None
    """The base with its findings, once a night or a review has tested it."""
    no_version: str = ""
    """Why it has none."""
    is_revert: bool = False
    """Whether the branch only undoes what has made the nights red, and so starts from the last good night."""
    is_judged_again: bool = False
    """Whether it has the results of a red review, since which only acceptances were added."""
    also_edited: Sequence[str] = ()
    """The changed files that no difference accounts for."""
    removed_jobs: Sequence[str] = ()
    """The deleted jobs, if no job has had to run."""


@dataclass
class Night:
    """A whole night or review."""

    first: ExampleRun
    """The first example, which also has the steps and the files that all share."""
    rows: list[ExampleRun] = field(default_factory=list)
    """The further examples. They share the build, and are kept with this night or not at all."""
    review: Review | None = None
    warnings: list[str] = field(default_factory=list)
    may_write: bool = True
    """Whether the files of the verdict are this night's to replace."""
    trusts_stand_in: bool = False
    """Whether an earlier version has passed with an AMI that was built on a stand-in."""
    is_final: bool = False
    """Whether nothing can change its verdict any more."""
    resources: ExitStack = field(default_factory=ExitStack)
    """Its lock and its temporary directories."""

    def scratch(self) -> Path:
        """Return a new directory for untracked and decrypted files, which CI must not cache with the state."""
        folder = self.resources.enter_context(scratch_folder())
        self.resources.enter_context(removed_if_orphaned(folder))
        return folder

    @property
    def examples(self) -> list[ExampleRun]:
        """All examples."""
        return [self.first, *self.rows]

    @property
    def touched(self) -> list[ExampleRun]:
        """The examples that are tested."""
        return [one for one in self.examples if not one.is_untouched]

    @property
    def is_judged_again(self) -> bool:
        """Whether it is a review that needs no hosts."""
        return bool(self.review and self.review.is_judged_again)

    @contextmanager
    def only_warning(self, what: str) -> Iterator[None]:
        """Make a warning of whatever ends a block: the exit code has to agree with what was committed."""
        try:
            yield
        except (Exception, KeyboardInterrupt) as error:
            self.warnings.append(redact(f"{what}: {headline(error)}"))

    @property
    def failed_steps(self) -> list[Step]:
        """The steps with an error. A failed test is a result of its step, and no error."""
        return [step for one in self.examples for step in one.steps if step.error is not None]

    @property
    def is_interrupted(self) -> bool:
        """Whether Ctrl-C or a signal has ended it."""
        return any(isinstance(step.error, KeyboardInterrupt) for step in self.failed_steps)

    @property
    def passed(self) -> bool:
        """Whether all steps and tests have passed."""
        return all(one.verdict and one.verdict.passed for one in self.touched) and not self.failed_steps

    @property
    def is_releasable(self) -> bool:
        """Whether it is a night that has passed with all of its tests."""
        if not self.first.request.may_release:
            return False
        return self.passed and all(one.verdict and one.verdict.is_releasable for one in self.examples)
