"""The step `suites`: run the bundled suites in one session of pytest."""

from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from pathlib import Path

from nomad_testkit.bundled_suites import SUITES
from nomad_testkit.nightly.night import Clusters, ExampleRun
from nomad_testkit.nightly.output.screen import LiveTests, Screen
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import Request, ami_options, infrastructure_options
from nomad_testkit.nightly.review.same_inputs import with_reused
from nomad_testkit.nightly.revisions.revision import Revision
from nomad_testkit.nightly.session.launcher import Tested, Watch, run_session
from nomad_testkit.nightly.session.workers import has_rollout, later_suites, why_in_turn, why_no_second_cluster
from nomad_testkit.plugin.night_request import SessionRequest
from nomad_testkit.results.acceptances import receipts_in
from nomad_testkit.runs.substituted import store_substitutions
from nomad_testkit.scenarios.boot import NO_KVM, NOT_BOOTED, TURNED_OFF
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded.target import EmbeddedTarget


def run_suites(example: ExampleRun, screen: Screen) -> Tested:
    """Run the plan's suites on the candidate."""
    (project, plan), request, places, start = example.planned, example.request, example.places, example.start
    screen.step("suites", "launching the hosts")
    asked = replace(session_request(example), substitutions=str(places.folder), spared=example.spared)
    asked = replace(asked, is_review=not request.may_release, route=request.repeats.route if request.repeats else {})
    options = [*plan_options(plan), *start_options(start, project.settings), "-ra"]
    options += [f"--nomad-report={places.report}", f"--junitxml={places.junit}"]
    if "boot" in plan.suites and not request.suites and not project.settings.boot:
        options.append("--nomad-may-skip=boot")  # nobody asked for it, and the AMI may have no kernel
    if "boot" not in plan.suites and project.settings.target == EmbeddedTarget.name and not plan.boots_default_ami:
        store_substitutions(places.folder, [_why_not_booted(request, plan, project.settings)])
    if not plan.given:
        options += ami_options("ami", example.candidate.amis)
    if not (start.origin == "given" or request.suites):  # nobody asked for it, and a single server cannot be rolled
        options.append("--nomad-may-skip=rollout")
    asked = _with_workers(asked, example, screen)
    if asked.workers > 1:
        options.append(f"--numprocesses={asked.workers}")
    if "compare" in plan.suites:
        options.append(f"--nomad-new-baseline={places.baseline}")
    options += request.session_options()
    if places.shared:  # these come last, in place of the user's
        options += places.options()
    if start.baseline.file:  # last, since the setting may name a file that does not exist yet
        options.append(f"--nomad-baseline={start.baseline.file}")
    awaits_plan = asked.plans_first and bool(start.configuration) and "rollout" in plan.suites
    watch = replace(watch_of(project, screen), test=LiveTests(screen, example.acceptances, example.name, awaits_plan))
    with _terminal_for(project, screen):
        tested = run_session(options, asked, quiet=request.quiet, watch=watch)
    if tested.report is None:
        return tested
    report = with_reused(tested.report, example.reused)
    return replace(tested, report=replace(report, planned=report.planned or ("the bundled tests",)))


def _with_workers(asked: SessionRequest, example: ExampleRun, screen: Screen) -> SessionRequest:
    """Ask for a worker for the rollout, and then for one for the restarts, as far as this machine has room."""
    if has_rollout(example):
        if reason := why_in_turn(example, asked.workers + 1):
            screen.say(f"the rollout runs before the other suites: {reason}")
        else:
            asked = replace(asked, apart="rollout")
    later = later_suites(example)
    if later and example.planned[0].settings.target == EmbeddedTarget.name:  # an account never has a second cluster
        example.clusters = Clusters(later, why_no_second_cluster(example, asked.workers + 1))
        asked = replace(asked, has_second_cluster=not example.clusters.why_one)
    return asked


def session_request(example: ExampleRun) -> SessionRequest:
    """Return what the suites and the trials of an example are asked alike."""
    plans_first = example.start.origin == "base"  # the author of a change waits for its plan
    spent = receipts_in(example.start.baseline.results)
    return SessionRequest(
        inherited=example.inherited,
        may_leave=example.may_leave,
        plans_first=plans_first,
        spent=spent,
        has_only_jobs=example.planned[1].has_only_jobs,
        base=example.base_jobs,
        may_leave_jobs=example.may_leave_jobs,
    )


def watch_of(project: Project, screen: Screen) -> Watch:
    """Return what logs a session's output."""
    return Watch(None if project.needs_terminal else screen.output, wait=screen.waiting)


def _terminal_for(project: Project, screen: Screen) -> AbstractContextManager[None]:
    return screen.lent() if project.needs_terminal else nullcontext()


def plan_options(plan: Plan) -> list[str]:
    """Return the options that every session of a night has."""
    options = ["-m", " or ".join(plan.suites), *(f"--nomad-planned={suite}" for suite in plan.whole)]
    if plan.boots_vendor_images:
        options.append("--nomad-source-required")
    return options


def start_options(start: Revision, settings: Settings) -> list[str]:
    """Return what a rollout starts from, unless the settings say it."""
    options = [] if start.origin == "given" else ami_options("from-ami", start.amis)
    if start.configuration and not settings.from_example:
        options.append(f"--nomad-from-infrastructure={start.configuration}")
    return options


def trial_options(request: Request, plan: Plan, *without: str) -> list[str]:
    """Return the options of a further session, without the night's AMIs, its files, and some other settings."""
    settings = {name: value for name, value in request.settings.items() if name not in ("ami", "amis", *without)}
    may_skip = [f"--nomad-may-skip={suite}" for suite in plan.suites]  # a skipped test must not fail its suite
    return [*plan_options(plan), *may_skip, *replace(request, settings=settings).session_options()]


def _why_not_booted(request: Request, plan: Plan, settings: Settings) -> str:
    if request.suites or plan.example is None:
        return f"{NOT_BOOTED}: the suite boot has not run"
    return f"{NOT_BOOTED}: {TURNED_OFF if settings.forbids_boot else NO_KVM}"


def record_start(example: ExampleRun, start: Revision, file: Path, screen: Screen) -> Tested:
    """Deploy what the rollout would start from, and record it. Its suites run too, unless their results are known."""
    project, plan = example.planned
    whole = [suite.name for suite in SUITES if suite.runs_on_start and suite.name in plan.whole]
    if start.baseline.suites:
        whole = ["compare"]
    plan = replace(plan, suites=[suite for suite in whole if suite in plan.suites] or ["compare"], whole=whole)
    options = trial_options(example.request, plan, "from_ami", "from_amis", "from_example")
    options += ami_options("ami", start.amis or example.candidate.amis)
    if start.configuration:
        options += infrastructure_options(start.configuration)
    # These come last, in place of the user's.
    options += ["-m", " or ".join(plan.suites), "-k", "", "--maxfail=0"]
    options += [f"--nomad-new-baseline={file}", *project.places.options(), "--junitxml="]
    with _terminal_for(project, screen):
        return run_session(options, quiet=example.request.quiet, watch=watch_of(project, screen))
