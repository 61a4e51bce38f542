"""The steps of a night, in their order. A review has the same ones, with another `Mode`."""

from contextlib import nullcontext
from dataclasses import replace

from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.interrupts import deferred
from nomad_testkit.nightly.culprit.of_night import investigate
from nomad_testkit.nightly.differences import find_differences
from nomad_testkit.nightly.machine import require_room, require_whole_amis, room_watched
from nomad_testkit.nightly.mode import Mode, NightMode
from nomad_testkit.nightly.night import ExampleRun, Night
from nomad_testkit.nightly.output.files import clear_verdict, write_outputs, write_so_far
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.preflight import preflight
from nomad_testkit.nightly.request import Places, Request
from nomad_testkit.nightly.review.base_night import BaseMode, RepetitionMode
from nomad_testkit.nightly.review.mode import ReviewMode
from nomad_testkit.nightly.revisions.baselines import find_baseline
from nomad_testkit.nightly.revisions.build import build_candidate, has_stand_in, note_versions, row_candidate
from nomad_testkit.nightly.revisions.keep import commit_night
from nomad_testkit.nightly.revisions.secret_amis import withhold_secret_amis
from nomad_testkit.nightly.rows import new_row, require_first_example, row_plan
from nomad_testkit.nightly.session.suites import run_suites
from nomad_testkit.nightly.validation import providers_installed_meanwhile, validated_meanwhile
from nomad_testkit.nightly.verdict import judge_example, why_no_rollout
from nomad_testkit.nightly.watch import CheckoutChanged
from nomad_testkit.provision.terraform.shared_providers import providers_shared
from nomad_testkit.results.acceptances import EVERY_LOSS_WARNING
from nomad_testkit.results.result import PASSED, TEST, Result
from nomad_testkit.substitutions import stand_ins_excused


def run_night(request: Request, progress: Progress, screen: Screen | None = None) -> Night:
    """Run a night and write its outputs, however it ends. An error or Ctrl-C ends it, and is recorded in its step."""
    night = Night(ExampleRun(request, Places.without_settings(request)))
    screen = screen or Screen(progress, verbose=request.verbose)
    mode = _mode_of(request)(night, screen)
    with screen.kept_alive(), night.resources:
        try:
            _run_steps(night, mode, screen)
        except TestkitError, KeyboardInterrupt:
            if not (night.failed_steps or night.is_final):  # it came between two steps
                raise
        finally:
            with night.only_warning("an AMI with a secret may be left, until `sweep` deletes it"), deferred(progress):
                withhold_secret_amis(night)
            with night.only_warning("while the verdict was written"), deferred(progress):
                mode.end()
                write_outputs(night, progress)
    return night


def _mode_of(request: Request) -> type[Mode]:
    if request.base is not None:
        return ReviewMode
    if request.repeats:
        return RepetitionMode
    return BaseMode if request.as_base else NightMode


def _run_steps(night: Night, mode: Mode, screen: Screen) -> None:
    _preflight(night, mode, screen)
    mode.read_inputs()
    if not night.touched:
        night.is_final = True
        return
    night.resources.enter_context(providers_shared(night.scratch() / "providers.json"))
    try:
        with mode.watching():
            _build_and_test(night, mode, screen)
            mode.require_unchanged()
            for example in night.touched:
                _judge(example, mode, screen)
            _search(night, screen)
    except BaseException as error:
        # The AMIs of a red night stay for debugging, also if its search for the culprit is interrupted.
        if isinstance(error, CheckoutChanged) or not all(example.verdict for example in night.touched):
            mode.discard()
        raise
    with deferred(screen.say, "the verdict is being stored"), night.first.step("keep"):
        if night.is_releasable:
            commit_night(night, mode.store, screen.say)
        night.is_final = True
        mode.keep()


def _preflight(night: Night, mode: Mode, screen: Screen) -> None:
    first, suites = night.first, night.first.request.suites
    with first.step("preflight"):
        project = mode.begin()
        require_first_example(project)
        if first.request.as_base is None:  # a branch may add the first settings that name anything
            project.require_subject()
        if project.settings.accept_losses:
            night.warnings.append(EVERY_LOSS_WARNING)
        screen.step("preflight", "checking the settings and the configuration")
        first.plan = preflight(project, suites, screen.say)
        require_room(first)
        mode.take_over_earlier_nights()
    if set(suites) != {"ami"}:  # which needs no example, and releases nothing
        night.rows = [new_row(first.request, project, line) for line in project.settings.more_examples]
    for row in night.rows:
        first.results.append(Result(TEST, f"the example {row.name}", PASSED))  # a later night without it has a loss
        with row.step("preflight"):
            project = row.read_project()
            clear_verdict(row)
            row.plan = row_plan(project, first.plan, suites, screen.say)


def _build_and_test(night: Night, mode: Mode, screen: Screen) -> None:
    with validated_meanwhile(night, list(filter(mode.validates, night.touched)), screen):
        _build(night, mode, screen)
    with providers_installed_meanwhile(night):
        mode.provide_start()
        for example in night.touched:
            _test(night, example, mode, screen)


def _build(night: Night, mode: Mode, screen: Screen) -> None:
    first = night.first
    with first.step("build"), room_watched(first):
        mode.store.read_earlier(first.planned[1])
        night.trusts_stand_in = bool(first.planned[1].recipes) and has_stand_in(mode.proven_amis())
        with stand_ins_excused() if night.trusts_stand_in else nullcontext():
            first.candidate = build_candidate(first, mode.reusable_amis(), mode.store, screen)


def _test(night: Night, example: ExampleRun, mode: Mode, screen: Screen) -> None:
    if example is not night.first:
        screen.step("example", f"testing the configuration {example.name}")
        with example.step("build"):
            example.candidate = row_candidate(example, night.first.candidate, mode.store)
    with example.step("baseline"):
        start = mode.start(example)
        require_whole_amis(replace(example, start=start))
        example.start = replace(start, baseline=find_baseline(example, start, mode.nights, screen))
    with example.step("suites"), room_watched(example):
        example.tested = mode.earlier_session(example) or run_suites(example, screen)
        example.tested.require_verdict()
    mode.attribute(example)


def _judge(example: ExampleRun, mode: Mode, screen: Screen) -> None:
    with example.step("verdict"):
        note_versions(example, mode.store)
        differences, example.not_compared = find_differences(example, screen.detail)
        example.results += [*example.start.gaps, *differences]
        example.verdict = judge_example(example)
        example.no_rollout = why_no_rollout(example)


def _search(night: Night, screen: Screen) -> None:
    """Search for the culprit in the first red example that allows it; the time limit is the whole night's."""
    if night.is_judged_again:  # it has no hosts
        return
    for example in night.touched:
        if example.judged[1].passed or not example.start.exists:
            continue
        # The search takes minutes, and a CI job that is killed meanwhile should have its verdict.
        write_so_far(night)
        with example.step("culprit"):
            example.investigation = investigate(example, screen)
        if example.investigation:
            return
