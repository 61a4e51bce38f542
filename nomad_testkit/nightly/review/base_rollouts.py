"""How a review's base has fared in a rollout. The files are a cache: without one, the rollout is repeated."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from nomad_testkit.baseline.wording import checksum
from nomad_testkit.bundled_suites import ROLLOUT, UPGRADE
from nomad_testkit.errors import TestkitError
from nomad_testkit.files.formats import UNREADABLE, numbered, read_facts
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.files.typed_json import from_json
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.provision.terraform.changes.routes import Route, steps_left_out
from nomad_testkit.report.model import RunReport
from nomad_testkit.report.results import results_of
from nomad_testkit.results.acceptances import utc_today
from nomad_testkit.results.result import STEP, Result
from nomad_testkit.results.verdict import judge
from nomad_testkit.scenarios.rollout.next_hosts import NEXT_HOST
from nomad_testkit.scenarios.rollout.upgrade import ROUTE
from nomad_testkit.words import in_a_row

_MOST = 24


@dataclass(frozen=True)
class BaseRollout:
    """One rollout of the base over itself."""

    failures: Mapping[str, Sequence[str]]
    """The values of each that the base has not accepted, by its id."""
    gap: str = ""
    """Why it does not show what the base does on the branch's route."""
    is_final: bool = True
    """Whether another one would show no more."""

    @classmethod
    def of(cls, example: ExampleRun, route: Route) -> BaseRollout:
        """Judge the base's session, which was to take a route."""
        report = example.report
        if not any(name == ROUTE for test in report.tests for name, _ in test.properties):
            why = next((test.headline for test in report.tests if test.headline), "it has no such test")
            return cls({}, f"its rollout did not begin: {why.splitlines()[0]}", is_final=False)
        failures = rollout_failures(example)
        values = {one.id: one.values for one in failures}
        left_out = in_a_row(list(steps_left_out(route, route_of(report))))
        if not left_out:
            return cls(values)
        if failures:
            return cls(values, f"its rollout did not {left_out}, and failed: {failures[0].cause}", is_final=False)
        return cls(values, f"a new version of its launch templates does not make its own apply {left_out}")

    @classmethod
    def read(cls, file: Path) -> BaseRollout | None:
        """Return the one in a file; None if that is missing or damaged."""
        try:
            return from_json(cls, read_facts(file))
        except (TestkitError, *UNREADABLE):
            return None

    def write(self, file: Path) -> None:
        """Raise OSError."""
        private_folder(file.parent)
        replace_private(file, json.dumps(numbered(asdict(self))))


@dataclass(frozen=True)
class BaseRollouts:
    """Those of one base with its AMIs."""

    folder: Path
    base: object
    """What identifies it, in JSON types."""

    def find(self, example: str, route: Route) -> BaseRollout | None:
        """Return the rollout of an example by a route."""
        return BaseRollout.read(self._file(example, route))

    def add(self, example: str, route: Route, rollout: BaseRollout) -> None:
        """Store one, and forget the oldest of any base. Raise OSError."""
        rollout.write(self._file(example, route))
        for old in sorted(self.folder.glob("*.json"), key=lambda one: one.stat().st_mtime_ns)[:-_MOST]:
            old.unlink()

    def _file(self, example: str, route: Route) -> Path:
        return self.folder / f"{checksum(json.dumps([self.base, example, route], sort_keys=True), 32)}.json"


def route_of(report: RunReport) -> Route:
    """Return the route that a session's rollout has taken; empty if Terraform has replaced no host."""
    texts = [text for test in report.tests for name, text in test.properties if name == ROUTE]
    return dict(json.loads(texts[0])) if texts else {}


def rollout_failures(example: ExampleRun) -> list[Result]:
    """List the failures of an example's rollout that nothing accepts, and that a rollout without a change may have."""
    tests = [test for test in example.report.tests if test.bundled_module == ROLLOUT.name and test.bad]
    if any(test.subject == UPGRADE for test in tests):  # the rollout then only stops at the same plan
        return []
    failures = judge((), results_of(tests), (), example.acceptances, utc_today()).failures
    # Over itself, the base has no change that its groups could miss.
    return [one for one in failures if one.kind != STEP and one.subject != NEXT_HOST]
