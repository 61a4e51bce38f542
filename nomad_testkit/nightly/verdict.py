"""The step `verdict`: decide whether a night has passed, and what it has not shown."""

from __future__ import annotations

from dataclasses import dataclass, field

from nomad_testkit.baseline.comparison import require_no_loss
from nomad_testkit.errors import CheckFailed
from nomad_testkit.nightly.build import Built
from nomad_testkit.nightly.news import News, news_of
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import Request
from nomad_testkit.report.model import RunReport
from nomad_testkit.substitutions import unused_image

_ROLLOUT = "test_rollout.py"


@dataclass(frozen=True)
class Verdict:
    """The result of a night whose suites have run."""

    passed: bool
    is_whole: bool
    """Whether all of a night's tests ran."""
    objection: CheckFailed | None = None
    """Why it fails although its tests have passed."""
    no_rollout: str = ""
    """Why no rollout was rehearsed."""
    is_history_lost: bool = False
    news: News = field(default_factory=News)

    @property
    def is_good(self) -> bool:
        """Whether this night becomes the last good one, and its AMIs may be released."""
        return self.passed and self.is_whole


def judge(request: Request, project: Project, plan: Plan, built: Built, report: RunReport) -> Verdict:
    """Judge a night by the report of its suites."""
    news = news_of(project, built, report)
    passed, objection = report.outcome == "passed", None
    if passed:
        try:
            _require_amis_in_use(built, report)
            _require_a_baseline(project, built, news)
            require_no_loss(news.losses_of_suites, "the baseline")
        except CheckFailed as error:
            passed, objection = False, error
    wants_rollout = "rollout" in plan.suites
    is_history_lost = wants_rollout and request.expect_last_good and not built.start
    no_rollout = _why_no_rollout(project, built, report, is_history_lost) if wants_rollout else ""
    return Verdict(passed, not project.is_partial, objection, no_rollout, is_history_lost, news)


def _require_amis_in_use(built: Built, report: RunReport) -> None:
    if unused := [ami for ami in built.amis.values() if unused_image(ami) in report.substitutions]:
        raise CheckFailed(f"no host of the cluster has {' or '.join(unused)}; give the hosts their AMI from a variable")


def _require_a_baseline(project: Project, built: Built, news: News) -> None:
    """A night that replaces the last good one without a comparison would make its losses the new baseline."""
    is_uncompared = built.start and built.baseline is None and news.record is not None
    if is_uncompared and not project.settings.accept_losses:
        raise CheckFailed(
            f"tonight's cluster has no baseline to be compared with: {built.no_baseline}\n"
            "remedy: If the old version can no longer be deployed, run the night once with --accept-losses."
        )


def _why_no_rollout(project: Project, built: Built, report: RunReport, is_history_lost: bool) -> str:
    if is_history_lost:
        return f"earlier nights of {project.name!r} have passed, but what they kept is lost, as with an evicted cache"
    if not built.start:
        return (
            f"no earlier night of {project.name!r} has passed here, or the cache that kept it is lost; "
            "--from-ami names an AMI to start from"
        )
    skipped = [test for test in report.tests if _ROLLOUT in test.nodeid and test.outcome == "skipped"]
    return "; ".join(dict.fromkeys(test.headline for test in skipped))
