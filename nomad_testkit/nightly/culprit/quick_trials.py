"""Trials for the failures that need no test: reading a mix shows them, or its plan, or its apply without a cluster."""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cached_property, partial
from pathlib import Path

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.amis.sets import labels_of
from nomad_testkit.baseline.comparison import compare_views
from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import CLOUD, CONFIGURATION, Record
from nomad_testkit.baseline.record_files import read_record
from nomad_testkit.deployment.lifecycle import deployed
from nomad_testkit.deployment.teardown import new_run
from nomad_testkit.errors import DeployError, TerraformError, TestkitError, UsageError, headline
from nomad_testkit.examples.example import Example
from nomad_testkit.nightly.culprit.investigation import Investigation
from nomad_testkit.nightly.culprit.of_hunks import HunkSearch, Try
from nomad_testkit.nightly.culprit.search import OutOfTimeError
from nomad_testkit.nightly.culprit.symptom import keys_of
from nomad_testkit.nightly.culprit.trials import Tried
from nomad_testkit.nightly.differences import interface_differences
from nomad_testkit.nightly.revisions.revision import Revision
from nomad_testkit.provision.base import Request
from nomad_testkit.provision.terraform.changes.plan_verdict import OF_THE_PLAN
from nomad_testkit.provision.terraform.changes.second_plan import OF_A_SECOND_PLAN, as_failure, plan
from nomad_testkit.provision.terraform.config.interface import INTERFACE
from nomad_testkit.provision.terraform.deploy import running_again
from nomad_testkit.provision.terraform.provisioner import Terraform
from nomad_testkit.provision.terraform.stored import as_stored
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.redaction import redact
from nomad_testkit.results.result import FAILED, Result
from nomad_testkit.scenarios.rollout.change import Change, starting_settings
from nomad_testkit.scenarios.views import views_without_hosts
from nomad_testkit.settings import Settings
from nomad_testkit.targets import open_target
from nomad_testkit.targets.base import Target

Observe = Callable[[Path], Iterable[Result]]
"""Returns the results of the mix in a directory."""


def _quiet(line: str) -> None:
    """Drop the progress of a trial."""


@dataclass(frozen=True)
class QuickTrials:
    """The quick trials of one night, on the embedded target and with tonight's AMIs."""

    of_hunks: HunkSearch
    start: Revision
    candidate: Revision
    tonight: Record | None
    recipes: Mapping[str, Recipe]

    def investigate(self, failures: Sequence[Result]) -> Investigation | None:
        """Search with the cheapest trial that shows any failure; None if that leaves them to the tests."""
        began, trials = time.monotonic(), self.of_hunks.trials
        for is_shown, observing in (
            (lambda one: one.subject.startswith(INTERFACE), self._reading),
            (lambda one: one.subject.startswith(OF_THE_PLAN), self._planning),
            (self._shows_without_hosts, self._applying),
        ):
            if not (some := list(filter(is_shown, failures))):
                continue
            try:
                with observing(some) as trial:
                    found = self._search(trial, some)
            except OutOfTimeError:
                return None
            except TestkitError as error:
                trials.workspace.progress(redact(f"the search goes on without quick trials: {headline(error)}"))
                return None
            if found and found.result != "inconclusive":
                rest = len(failures) - len(some)
                others = [f"Failures of other kinds, which were not searched: {rest}."] if rest else []
                found = replace(found, details=(*found.details, *others), test="".join(some[0].tests[:1]))
                return replace(found, trials=tuple(trials.log), seconds=time.monotonic() - began)
        return None

    def _search(self, trial: Try, failures: Sequence[Result]) -> Investigation | None:
        old = self.of_hunks.old(trial)
        if old.keys is None or not (keys := keys_of(failures) - old.keys):
            return None
        # Without the groups that have a loss, whose names would point to any hunk about them.
        texts = [f"{fields['section']} {Difference(**fields)}" for one in failures for fields in one.differences]
        texts += [f"{one.cause}\n{one.details}" for one in failures if not one.differences]
        return self.of_hunks.run(trial, keys, "\n".join(texts))

    def _shows_without_hosts(self, failure: Result) -> bool:
        views = self.tonight.views if self.tonight else {}
        sections = {section for group in views.get(CLOUD, {}).values() for section in group.sections}
        is_in_a_view = any(one["group"] == CONFIGURATION or one["section"] in sections for one in failure.differences)
        return is_in_a_view or failure.subject.startswith(OF_A_SECOND_PLAN)

    def _trial(self, observe: Observe, failures: Sequence[Result]) -> Try:
        def trial(what: str, directory: Path) -> Tried:
            began = time.monotonic()
            try:
                keys = keys_of(one for one in observe(directory) if one.outcome == FAILED) & keys_of(failures)
                tried = Tried(what, keys, is_same=bool(keys))
            except (UsageError, TerraformError, DeployError) as error:
                tried = Tried(what, None, is_same=False, why=redact(headline(error)))
            return self.of_hunks.trials.note(replace(tried, seconds=time.monotonic() - began))

        return trial

    @cached_property
    def _settings(self) -> Settings:
        """The night's, as its session had them."""
        new, old = self.candidate.amis, self.start.amis
        return replace(
            self.of_hunks.settings,
            ami=new.get(""),
            amis={} if "" in new else new,
            ami_labels=labels_of(self.recipes),
            from_ami=old.get(""),
            from_amis={} if "" in old else old,
            from_example=self.start.configuration,
            source_required=self.of_hunks.settings.source_required or not new,
            artifacts=self.of_hunks.trials.workspace.folder / "artifacts",
        )

    @contextmanager
    def _reading(self, failures: Sequence[Result]) -> Iterator[Try]:
        def observe(directory: Path) -> list[Result]:
            assert self.start.configuration is not None
            return [one.result() for one in interface_differences(self.start.configuration, directory)]

        yield self.of_hunks.validated(self._trial(observe, failures))

    @contextmanager
    def _planning(self, failures: Sequence[Result]) -> Iterator[Try]:
        """Deploy the old configuration once, and plan each mix against its state."""
        after, before = self._settings, starting_settings(self._settings)
        with open_target(before, progress=_quiet) as target:
            change = Change.of(before, after, Example.load(str(after.example)), target)
            earlier = change.earlier.with_settings(change.before)
            with deployed(change.before, earlier, target=target, progress=_quiet) as cluster:

                def observe(directory: Path) -> list[Result]:
                    mix = replace(change, after=as_stored(after, directory), example=Example.load(directory))
                    upgrade = mix.upgrade(cluster)
                    upgrade.plan()
                    return upgrade.failures

                yield self._trial(observe, failures)

    @contextmanager
    def _applying(self, failures: Sequence[Result]) -> Iterator[Try]:
        """Apply each mix afresh, without waiting for its hosts."""
        plans_again = any(one.subject.startswith(OF_A_SECOND_PLAN) for one in failures)
        with open_target(self._settings, progress=_quiet) as target:
            yield self._trial(partial(self._applied, target, plans_again), failures)

    def _applied(self, target: Target, plans_again: bool, directory: Path) -> list[Result]:
        settings, deadline = as_stored(self._settings, directory), self.of_hunks.trials.deadline
        example, results = Example.load(directory).with_settings(settings), []
        with new_run(settings, [], target=target, progress=_quiet) as run:
            Terraform(run, target).create(Request(settings, deadline, _quiet, _quiet, example))
            if self.start.baseline.file and self.tonight:
                old = read_record(self.start.baseline.file)
                roles = {name: group.roles for name, group in {**old.groups, **self.tonight.groups}.items()}
                new = Record({}, views=views_without_hosts(run, target, roles), identities=self.tonight.identities)
                results += [one.result() for one in compare_views(old, new).losses]
            if plans_again and (workspace := Workspace.load(run.folder)):
                with running_again(workspace, run.run_id, target, {}) as runner:
                    results += map(as_failure, plan(workspace, runner, deadline))
        return results
