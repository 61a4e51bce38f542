"""A night that has only a verdict, and what it prints."""

from pathlib import Path
from typing import Any

from nomad_testkit.nightly.night import ExampleRun, Night, Step
from nomad_testkit.nightly.output.closing import closing_of
from nomad_testkit.nightly.output.facts import facts_of
from nomad_testkit.nightly.output.summary import summarize
from nomad_testkit.nightly.request import Places, Request
from nomad_testkit.nightly.revisions.revision import Revision
from nomad_testkit.nightly.session.launcher import Tested
from nomad_testkit.report.screen import screen_lines
from nomad_testkit.results.verdict import Verdict


def judged_night(tested: Tested, verdict: Verdict) -> Night:
    example = ExampleRun(
        Request(),
        Places.within(Path("out")),
        steps=[Step("suites", 0)],
        candidate=Revision({"": "ami-2"}),
        start=Revision({"": "ami-1"}, origin="last good", commit="a" * 40),
        tested=tested,
        verdict=verdict,
    )
    return Night(example)


def closing_lines(night: Night) -> list[str]:
    return screen_lines(closing_of(summarize(night)))


def facts(night: Night) -> dict[str, Any]:
    return facts_of(summarize(night))
