"""Choose the record that tonight is compared with: the repository's, the store's, or one that is made now."""

from dataclasses import replace
from pathlib import Path

from nomad_testkit.baseline.record import Record, recorded_name
from nomad_testkit.baseline.record_files import read_record, write_record
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.revisions.revision import Baseline, Revision
from nomad_testkit.nightly.revisions.store import Store, committed_baseline
from nomad_testkit.nightly.revisions.suite_record import suite_record, suites_in, with_suites
from nomad_testkit.nightly.session.suites import record_start
from nomad_testkit.report.causes import causes
from nomad_testkit.report.results import results_of
from nomad_testkit.results.acceptances import utc_today
from nomad_testkit.results.result import JOB, ONCE
from nomad_testkit.results.verdict import judge


def find_baseline(example: ExampleRun, start: Revision, store: Store, screen: Screen) -> Baseline:
    """Complete what the store knows of a start. Raise TestkitError."""
    project, plan = example.planned
    known, committed = start.baseline, committed_baseline(project.settings)
    if committed and committed.exists():
        return _from_repository(committed, known.suites)
    if committed and start.exists:
        known = replace(known, notes=[f"there is no {committed} yet, so the baseline is that of {start.subject}"])
    if known.file and _is_of_tonights_example(known.file, project, plan) and (known.suites or not start.exists):
        return known
    if not start.exists:
        return replace(known, file=None, why_missing=known.why_missing or "there is no last good night")
    if known.why_missing or "compare" not in plan.suites:
        return replace(known, file=None)
    screen.step("baseline", f"recording {start.subject} first: there is no baseline of it")
    return replace(_recorded(example, start, store, screen), notes=known.notes)


def _from_repository(file: Path, stored: Record | None) -> Baseline:
    """Prefer the committed baseline; if it has only the results of jobs, add the others from the store."""
    suites = suites_in(read_record(file))
    if suites and stored and stored.results:
        # The plan starts from the stored night however old or new the file is, so only that night spends a destruction.
        own = [one for one in suites.results if one.kind != ONCE]
        has_only_jobs = all(one.kind == JOB for one in suites.results)
        added = [one for one in stored.results if one.kind == ONCE or (has_only_jobs and one.kind != JOB)]
        suites = replace(suites, results=[*own, *added])
    if not (suites or stored):
        return Baseline(file, notes=[f"tests and jobs are not compared: {file} is not from a whole green night"])
    return Baseline(file, suites or stored)


def _recorded(example: ExampleRun, start: Revision, store: Store, screen: Screen) -> Baseline:
    """Deploy the start and record it. Its suites run too, unless their results are known."""
    file, suites = example.places.old_baseline, start.baseline.suites
    tested = record_start(example, start, file, screen)
    if tested.interrupted:
        raise KeyboardInterrupt
    if not (file.exists() and tested.report):
        found = causes(tested.report) if tested.report else ()
        why = found[0].sentence if found else f"pytest exited with status {tested.status}"
        return Baseline(None, suites, f"{start.subject} could not be recorded: {why}")
    verdict = judge(tested.report.planned, results_of(tested.report.tests), (), (), utc_today())
    suites = suites or suite_record(tested.report, verdict.remembered)
    record = with_suites(read_record(file), suites)
    write_record(record, file)
    if start.origin == "last good" and not verdict.missing:  # the next night needs it too if this one is red
        store.records(example.name).write(record, start.subject, start.commit)
    return Baseline(file, suites)


def _is_of_tonights_example(file: Path, project: Project, plan: Plan) -> bool:
    # Only the session knows the example that a conftest.py chooses; its comparison fails if that is another one.
    return project.overrides_example or read_record(file).example == recorded_name(plan.example)
