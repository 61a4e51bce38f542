"""A review starts from its merge base, and keeps only what the next review can reuse."""

import shutil
from collections.abc import Collection, Mapping
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import cached_property
from pathlib import Path

from nomad_testkit.amis.keep import last_good
from nomad_testkit.baseline.host_news import LEFT
from nomad_testkit.baseline.record import Record
from nomad_testkit.baseline.record_files import read_record, write_record
from nomad_testkit.errors import TestkitError, UsageError, errors_as
from nomad_testkit.examples.example import Example
from nomad_testkit.nightly.mode import Mode
from nomad_testkit.nightly.night import ExampleRun, Night, Review
from nomad_testkit.nightly.output.files import begin_outputs
from nomad_testkit.nightly.output.other_edits import other_edits
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.preflight import validated
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import Repetition
from nomad_testkit.nightly.review.base_night import OF_ROLLOUT, repeat_rollout, run_base_night
from nomad_testkit.nightly.review.base_rollouts import BaseRollout, BaseRollouts, rollout_failures, route_of
from nomad_testkit.nightly.review.inputs import Change
from nomad_testkit.nightly.review.job_inputs import (
    base_request,
    has_jobs,
    has_same_specifications,
    needs_no_base_night,
    removed_if_none_runs,
)
from nomad_testkit.nightly.review.merge_base import MergeBase, merge_base
from nomad_testkit.nightly.review.mistyped import is_mistyped, refuse_unusable
from nomad_testkit.nightly.review.reach import TEMPLATE
from nomad_testkit.nightly.review.red_reviews import RedReview, RedReviews
from nomad_testkit.nightly.review.remembering import is_of_its_files, version_of
from nomad_testkit.nightly.review.reverts import RedNight, only_undoes, red_night_before
from nomad_testkit.nightly.review.same_inputs import spare_suites
from nomad_testkit.nightly.review.tree import Repository
from nomad_testkit.nightly.revisions.last_good import last_good_night
from nomad_testkit.nightly.revisions.revision import Baseline, Revision
from nomad_testkit.nightly.revisions.suite_record import suites_in
from nomad_testkit.nightly.revisions.versions import Version, amis_for, tested_version
from nomad_testkit.nightly.session.launcher import Tested
from nomad_testkit.nightly.verdict import left_jobs, left_suites
from nomad_testkit.nightly.watch import Watch
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.stored import Inputs
from nomad_testkit.results.of_events import failures_on_base
from nomad_testkit.results.result import FAILED, STEP, Result
from nomad_testkit.targets.embedded.damage import damage_of
from nomad_testkit.targets.embedded.imported import ROOT, images_path


class ReviewMode(Mode):
    """Tests what has changed since the base."""

    _base: MergeBase
    _repository: Repository
    _review: Review
    _red: RedNight | None = None
    _before_acceptances: RedReview | None = None

    def __init__(self, night: Night, screen: Screen) -> None:
        super().__init__(night, screen)
        self._damage: dict[str, str] = {}
        self._has_tested_base = False
        self._has_only_job_files = False

    def begin(self) -> Project:
        """Take over the files of the last verdict, unless the command is mistyped."""
        night = self.night
        night.may_write = False
        self._base = merge_base(Path.cwd(), self.request.base or "")
        try:
            project = night.first.read_project()
            refuse_unusable(project)
        except TestkitError:
            # A pipeline's fresh checkout gets a report in either case.
            if not night.first.places.artifacts.exists() or not is_mistyped(self.request, self._base):
                begin_outputs(night, self.screen)
            raise
        project = self._take_turn(project)
        begin_outputs(night, self.screen)
        shutil.rmtree(project.places.of_base / OF_ROLLOUT, ignore_errors=True)
        return project

    def read_inputs(self) -> None:
        """Test only the examples that have changed."""
        night = self.night
        with night.first.step("change"):
            self._watch = Watch(night, self._began_ns)
            self._base = merge_base(Path.cwd(), self.request.base or "")  # another night may have kept this one waiting
            assert self._watch.repository is not None  # there is a merge base
            self._repository = self._watch.repository
            with self._reading():
                change = Change.since(self._base.commit, self._repository, self.request)
            review = self._review = night.review = Review(self._base, change)
            for example in night.examples:
                example.is_untouched = not change.touches(example.name)
            self._has_only_job_files = all(needs_no_base_night(one, change, self._repository) for one in night.touched)
            with self._reading():
                for example in night.touched:
                    self._find_base_jobs(example)
            if night.touched:
                review.version = self._base_version()
                self._before_acceptances = self._review_before_acceptances()
                review.is_judged_again = self._before_acceptances is not None

    @cached_property
    def _checkout(self) -> Path:
        """A checkout of the base in which nothing runs."""
        return self._check_out()

    def _find_base_jobs(self, example: ExampleRun) -> None:
        """Note where an example's earlier jobs are. If it has only jobs and none has to run, it needs no hosts."""
        review, (project, plan) = self._review, example.planned
        if not has_jobs(example):
            return
        base = example.base_jobs = base_request(example, review.change, self._repository, self._checkout)
        has_same_setup = review.change.has_same_job_setup and has_same_specifications(project.settings, base)
        # Without some of its files, the base's failures would excuse the branch's.
        example.may_leave_jobs = plan.has_only_jobs and has_same_setup and not self._missing_inputs()
        if self._has_only_job_files and example.may_leave_jobs:
            removed = removed_if_none_runs(project.settings, base, self.screen.detail)
            example.is_untouched = removed is not None
            review.removed_jobs = sorted({*review.removed_jobs, *(removed or ())})

    def _base_version(self) -> Version | None:
        if self._has_only_job_files:  # each session brings the findings of its base
            return Version(self._review.change.of_base, {}, is_built=False)
        return tested_version(self._review.change.of_base, self._versions())

    @property
    def _red_reviews(self) -> RedReviews:
        return RedReviews(self.nights.versions.folder / "red-reviews")

    def _review_before_acceptances(self) -> RedReview | None:
        review, plan = self._review, self.night.first.planned[1]
        if review.version is None or self._reverted_night():
            return None
        found = self._red_reviews.before_acceptances(review.change, review.version, self.night)
        amis = self.reusable_amis() if plan.recipes else plan.given
        return found if found and found.amis == amis else None

    def validates(self, example: ExampleRun) -> bool:
        """Not if the deployment comes next, and does that."""
        review = self._review
        is_only_terraform_or_jobs = review.change.has_same_suites and TEMPLATE not in review.change.parts
        return not (review.is_judged_again or (review.version and is_only_terraform_or_jobs))

    def reusable_amis(self) -> Mapping[str, str]:
        """Build only if the template's inputs are new."""
        versions, of_base = self._versions(), self._review.version
        return amis_for(self._review.change.of_branch, [of_base, *versions] if of_base else versions)

    def proven_amis(self) -> Collection[str]:
        """Return those of the base, or else of the last good night."""
        of_nights = [ami.ami_id for ami in last_good(self.nights.amis.every())]
        return self._review.version.amis.values() if self._review.version else of_nights

    def _versions(self) -> list[Version]:
        amis = [ami.ami_id for store in (self.nights, self.store) for ami in store.amis.every()]
        return self.nights.versions.usable(list(filter(self._is_whole, amis)))

    def _is_whole(self, ami: str) -> bool:
        if ami not in self._damage:
            self._damage[ami] = damage_of(images_path() / ami / ROOT)
            if self._damage[ami]:
                self.night.warnings.append(f"{self._damage[ami]}, so this review does not use it")
        return not self._damage[ami]

    def provide_start(self) -> None:
        """Test the base, unless a night or a review has."""
        with self.night.first.step("base"), self._reading():
            self._red = self._reverted_night()
            if self._red:
                self._review.is_revert = True
                self.screen.step("base", "starting from the last good night, since the branch reverts to it")
            elif self._has_only_job_files:
                return
            elif self._review.version:
                self.screen.step("base", f"reusing the results of {self._base}")
            else:
                self._test_base()

    def _reverted_night(self) -> RedNight | None:
        (project, plan), top = self.night.first.planned, self._base.top
        if (red := red_night_before(self._base, self.nights)) is None:
            return None
        self.nights.read_earlier(plan)
        good = last_good_night(self.night, self.night.first, self.nights)
        settings = [str(file.relative_to(top)) for file in project.ini_files if file.is_relative_to(top)]
        return red if only_undoes(self._base, self._review.change.files, settings, good.commit, red.commit) else None

    def _test_base(self) -> None:
        review, first = self._review, self.night.first
        self.screen.step("base", f"testing {self._base} first, since no night or review here has")
        shared = first.candidate.amis if first.planned[1].recipes and TEMPLATE not in review.change.parts else {}
        self._try_base(shared or amis_for(review.change.of_base, self._versions()))
        if review.version is None and not self._missing_inputs():  # a download or an election may fail once
            self.screen.step("base", f"trying it again, since it has failed: {review.no_version}")
            self._try_base(shared)

    def _try_base(self, amis: Mapping[str, str]) -> None:
        review, self._has_tested_base = self._review, True
        checkout = self._check_out()
        if missing := self._missing_inputs():  # its failures would excuse the branch's, and its record hide regressions
            review.no_version = missing
            return
        review.no_version = run_base_night(review, self.night.first, checkout, amis, self.screen)
        review.version = tested_version(review.change.of_base, self._versions())

    def _check_out(self, commit: str = "") -> Path:
        """Write the base, or another commit, into a new directory."""
        commit, has_settings = commit or self._base.commit, self._review.change.base_has_settings
        return self._repository.check_out(commit, self.night.scratch(), has_own_settings=has_settings)

    def _missing_inputs(self) -> str:
        """Describe the inputs that a checkout of the base is missing; empty if it is whole."""
        unavailable = self._repository.unavailable
        return "; ".join(f"the content of {name} is missing: {why}" for name, why in unavailable.items())

    def _untestable(self, what: str, why: str) -> Result:
        cause = f"{what}, since {self._base} cannot be tested: {why}"
        remedy = "Accept this if the branch is meant to repair it."
        return Result(STEP, "the base", FAILED, cause, remedy, (f"{self._base.commit[:12]} cannot be tested",))

    def start(self, example: ExampleRun) -> Revision:
        """Return the base, whose failures the example inherits."""
        version, candidate = self._review.version, example.candidate
        if self._red:
            example.may_leave_jobs = False
            if self._red.commit == self._base.commit:  # or else a later commit may have fixed them
                example.inherited = self._red.failures.get(example.name, {})
            return last_good_night(self.night, example, self.nights)
        if self._has_only_job_files and example.base_jobs:
            example.base_jobs = replace(example.base_jobs, record=str(example.places.old_baseline.absolute()))
            return Revision(origin="base", commit=self._base.commit, subject=self._base.commit[:7])
        if version is None or example.name not in version.examples:
            example.may_leave_jobs = False
        if version is None:
            return self._untested_base(example)
        if example.name not in version.examples:
            return Revision(origin="base", baseline=Baseline(why_missing="the base does not have this configuration"))
        findings, amis = version.examples[example.name], candidate.counterparts(version.amis)
        has_same_amis = amis == candidate.amis
        example.inherited = findings.failures
        example.may_leave = self._review.change.is_only_terraform and has_same_amis and not self.request.suites
        if has_same_amis:
            spare_suites(example, self._review.change, findings)
        with self._reading():
            file, folder = self.night.scratch() / "record.json", None
            write_record(findings.record, file)
            if findings.inputs and candidate.configuration:
                folder = _root_module(self._checkout, findings.inputs)
                findings.inputs.write(folder)
                example.base_jobs = example.base_jobs and replace(example.base_jobs, configuration=str(folder))
            elif has_same_amis:
                amis = {}  # there is nothing to roll out
        baseline = Baseline(file, suites_in(findings.record))
        missing = self._missing_inputs() if folder else ""
        gaps = [self._untestable("the upgrade does not start from the base as it is", missing)] if missing else []
        return Revision(amis, folder, "base", self._base.commit, self._base.commit[:7], baseline=baseline, gaps=gaps)

    def _untested_base(self, example: ExampleRun) -> Revision:
        """Return the base's configuration alone: with the branch's AMIs, it can still be planned and compared."""
        (project, plan), base, why = example.planned, self._base, self._review.no_version
        gap = self._untestable("nothing was compared with the base's own cluster", why)
        folder = None
        if example.candidate.configuration and plan.example:
            with self._reading():
                folder = _configuration_in(self._check_out(), Inputs.of(plan.example.folder, project.settings))
        # A third deployment fails like the first two, unless the fault was in the AMIs or in another example.
        may_record = folder and (TEMPLATE in self._review.change.parts or self.night.rows)
        added = set(self._review.change.added_acceptances)
        spent = [one.receipt for one in project.acceptances if one.is_of_destruction and one not in added]
        baseline = Baseline(None, Record({}, results=spent), "" if may_record else f"the base has no results: {why}")
        return Revision({}, folder, "base", base.commit, base.commit[:7], baseline=baseline, gaps=[gap])

    def earlier_session(self, example: ExampleRun) -> Tested | None:
        """Return that of the red review, if only acceptances were added since."""
        if self._before_acceptances is None:
            return None
        self.screen.step("suites", "no hosts: only acceptances were added since the last review of these files")
        with errors_as(TestkitError, "the results of the last review cannot be restored", OSError):
            return self._before_acceptances.session_of(example)

    def attribute(self, example: ExampleRun) -> None:
        """If the rollout has failed, repeat it on the base, to see whether the branch is the cause."""
        _take_results_of_base(example)
        if example.report.outcome == "passed":
            return
        with example.step("attribution"):
            if any(test.reporter for test in example.report.tests):  # without a cluster, the review is red anyway
                if not example.planned[1].versions:  # an invalid configuration is bad input, as in a night
                    validated(*example.planned, self.screen.detail)
            elif failures := rollout_failures(example):
                example.repeated_for = failures[0].subject
                of_base = self._base_rollout(example)
                known = example.inherited = dict(example.inherited)
                for id, values in of_base.failures.items():
                    known[id] = [*known.get(id, ()), *values]
                if rollout_failures(example):
                    example.why_not_repeated = of_base.gap

    def _base_rollout(self, example: ExampleRun) -> BaseRollout:
        """Return how the start fares on the branch's route; that is tried only once."""
        review, first, start = self._review, self.night.first, example.start
        if review.is_revert:
            identity: object = start.commit
            amis = first.start.amis or first.candidate.amis
        elif review.version:
            identity, amis = review.version.fingerprint, review.version.amis
        else:  # it would get the branch's AMIs, and so excuse their faults
            return BaseRollout({}, "it cannot be tested")
        if not start.configuration:
            return BaseRollout({}, "only a Terraform configuration can be rolled out without a change")

        stored, route = (
            BaseRollouts(self.nights.versions.folder / "rollouts", [identity, amis]),
            route_of(example.report),
        )
        why = f"to see whether the branch is the cause of the failure of {example.repeated_for}"
        if rollout := stored.find(example.name, route):
            self.screen.step("base", f"reusing the result of its rollout, {why}")
            return rollout
        self.screen.step("base", f"repeating the rollout on it, {why}")
        with self._reading():
            repetition = Repetition(example.name, route, self.night.scratch() / "rollout.json")
            rollout = repeat_rollout(review, first, self._check_out(start.commit), amis, repetition, self.screen)
        self.require_unchanged()
        if rollout.is_final:
            try:
                stored.add(example.name, route, rollout)
            except OSError as error:
                self.night.warnings.append(f"no review can reuse the base's rollout: {error}")
        return rollout

    def end(self) -> None:
        """List the edited files that no difference accounts for."""
        if review := self.night.review:
            with self.night.only_warning("the edited files cannot be listed"):
                review.also_edited = other_edits(self.night)

    def discard(self) -> None:
        """After a change, also delete the base's results: it has read the same inputs outside git."""
        super().discard()
        if self._has_tested_base and self._watch and self._watch.has_changed:
            self.nights.versions.remove(self._review.change.of_base)
            self._delete_all_but({ami.ami_id for ami in self.store.earlier})

    def keep(self) -> None:
        """Keep the AMIs of this review's two sides, and no configuration."""
        night, review = self.night, self._review
        with night.only_warning("no review can reuse these results"):
            if is_of_its_files(night) and not self._has_only_job_files:
                is_whole = all(map(_has_run_all_suites, night.examples))
                self.nights.versions.add(version_of(night, review.change.of_branch, with_findings=is_whole))
            if is_of_its_files(night) and review.version and not review.is_revert:
                self._red_reviews.update(review.change, review.version, night)
        needed = {*night.first.candidate.amis.values(), *night.first.planned[0].settings.var.values()}
        if review.version:
            needed.update(review.version.amis.values())
        with night.only_warning("earlier nights are not all deleted"):
            self._delete_all_but(needed)

    def _delete_all_but(self, amis: Collection[str]) -> None:
        for folder in (self.store.configurations().folder, self.store.rows):
            shutil.rmtree(folder, ignore_errors=True)
        for ami in self.store.amis.every():
            if ami.ami_id not in amis:
                self.store.amis.delete(ami)

    def _reading(self) -> AbstractContextManager[None]:
        return errors_as(TestkitError, f"the working tree cannot be compared with {self._base}", OSError)


def _take_results_of_base(example: ExampleRun) -> None:
    """Complete the start by what the session has seen of the base's jobs. Raise UsageError."""
    if example.may_leave_jobs:  # or else they have not run as on the base
        example.inherited = {**failures_on_base(example.report.jobs), **example.inherited}
    if example.base_jobs and example.base_jobs.record and (file := Path(example.base_jobs.record)).exists():
        example.start = replace(example.start, baseline=Baseline(file, suites_in(read_record(file))))


def _has_run_all_suites(example: ExampleRun) -> bool:
    if example.verdict is None or example.verdict.missing:
        return False
    # A night of the same files has no other environment, and no job that fails only as an update.
    if (example.base_jobs and example.base_jobs.environments) or any(row.failed for row in example.report.jobs):
        return False
    has_left_a_part = any(name == LEFT for test in example.report.tests for name, _ in test.properties)
    return not (has_left_a_part or left_suites(example.report) or left_jobs(example.report))


def _root_module(top: Path, inputs: Inputs) -> Path:
    """With a module outside the repository, the paths of a configuration begin above the checkout's top."""
    folders = [start / inputs.directory for start in (top, *top.parents)]
    return next((one for one in folders if one.is_relative_to(top) and one.is_dir()), folders[0])


def _configuration_in(top: Path, inputs: Inputs) -> Path | None:
    """Return the root module in a checkout; None if it is missing or cannot be read."""
    folder = _root_module(top, inputs)
    try:
        if not folder.resolve().is_relative_to(top) or not isinstance(Example.load(folder), TerraformExample):
            return None
    except UsageError:
        return None
    inputs.write(folder)
    return folder
