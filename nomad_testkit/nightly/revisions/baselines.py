"""The step `baseline`: find the record of the last good night, or make it; and keep tonight's."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from nomad_testkit.baseline.record import Record, read_file, read_record, recorded_name, write_record
from nomad_testkit.baseline.wording import checksum
from nomad_testkit.bundled_suites import SUITES
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import Request
from nomad_testkit.nightly.revisions.build import Built, Start
from nomad_testkit.nightly.revisions.configurations import stored_name
from nomad_testkit.nightly.revisions.suite_record import from_text, suite_record, suites_in, with_suites
from nomad_testkit.nightly.session.suites import record_start
from nomad_testkit.report.causes import causes
from nomad_testkit.report.results import results_of
from nomad_testkit.results.acceptances import utc_today
from nomad_testkit.results.result import JOB
from nomad_testkit.results.verdict import judge
from nomad_testkit.runs.run import state_path


@dataclass(frozen=True)
class Stored:
    """The records that the state directory has for a night's name. Methods raise TestkitError.

    Each has a file of its own, so writing tonight's changes nothing until tonight is the last good night.
    """

    name: str
    within: Path | None = None
    """The directory of a further example; None for the state directory."""

    @classmethod
    def of(cls, project: Project) -> Stored:
        """Return those of a project's night on its target."""
        within = project.storage_of_rows / project.row if project.row else None
        return cls(stored_name(project.name, project.settings.target), within)

    def find(self, subject: str) -> Path | None:
        """Return the file with the record of a subject."""
        of_release_0_6 = self._folder / f"{self.name}.json"
        for file in (self._file(subject), of_release_0_6):
            if file.exists() and read_file(file).get("subject") == subject:
                return file
        return None

    def write(self, record: Record, subject: str, commit: str) -> None:
        """Store the record of a subject."""
        write_record(record, self._file(subject), subject=subject, commit=commit)

    def prune(self, subject: str, spared: Collection[Path]) -> None:
        """Delete the records of other subjects. Raise OSError."""
        for file in self._folder.glob(f"{self.name}*"):
            if file != self._file(subject) and file.resolve() not in spared:
                file.unlink()

    @property
    def _folder(self) -> Path:
        return (self.within or state_path()) / "baselines"

    def _file(self, subject: str) -> Path:
        return self._folder / f"{self.name}-{checksum(subject, 16)}.json"


def subject_of(amis: Mapping[str, str], configuration: Path | None) -> str:
    """Return what a record was made of: AMIs, or a stored configuration."""
    return " ".join([*sorted(amis.values()), *([str(configuration)] if configuration else [])])


def own_file(project: Project) -> Path | None:
    """Return the repository's file for the baseline, unless it is that of another target. Raise UsageError."""
    file = project.settings.baseline
    if file and file.exists() and read_record(file).target != project.settings.target:
        return None
    return file


def find_baseline(request: Request, project: Project, plan: Plan, built: Built, screen: Screen) -> Built:
    """Return `built` with the record that tonight is compared with, or with the reason why there is none."""
    start = built.start
    # Without a start, given AMIs may be those of the last good night themselves.
    subject = start_subject(start) if start else subject_of(built.amis, None)
    stored = built.baseline or Stored.of(project).find(subject)  # a review brings its own
    if stored:
        built = replace(built, commit=built.commit or str(read_file(stored).get("commit", "")))
    in_state = suites_in(read_record(stored)) if stored else None
    built = replace(built, remembered=in_state or _in_tags(built))

    file = own_file(project)
    if file and file.exists():
        remembered = _as_reviewed(read_record(file), built.remembered)
        notes = [] if remembered else [f"tests and jobs are not compared: {file} is not from a whole green night"]
        return replace(built, baseline=file, remembered=remembered, notes=[*built.notes, *notes])
    if file and start:
        built = replace(built, notes=[*built.notes, f"there is no {file} yet, so the baseline is that of {subject}"])
    if stored and _is_of_tonights_example(stored, project, plan) and (built.remembered or not start):
        return replace(built, baseline=stored)
    if not start:
        return replace(built, no_baseline=built.no_baseline or "there is no last good night")
    if "compare" not in plan.suites:
        return built
    screen.step("baseline", f"recording {subject} first: there is no baseline of it")
    return _recorded(request, project, plan, built, screen)


def start_subject(start: Start) -> str:
    """Return the subject of the record that a night is compared with."""
    return start.subject or subject_of(start.amis, start.stored or start.example)


def _in_tags(built: Built) -> Record | None:
    """Return what the old AMIs carry of their night, for a runner that has kept nothing else."""
    old = (built.start.amis or built.amis).values()
    return next((from_text(ami.results) for ami in built.earlier if ami.ami_id in old and ami.results), None)


def _as_reviewed(reviewed: Record, remembered: Record | None) -> Record | None:
    """The repository's file decides, as far as it goes: one of release 0.6 has only the jobs."""
    in_file = suites_in(reviewed)
    if in_file and remembered and not reviewed.results:
        others = [one for one in remembered.results if one.kind != JOB]
        return replace(in_file, results=[*in_file.results, *others])
    return in_file or remembered


def _recorded(request: Request, project: Project, plan: Plan, built: Built, screen: Screen) -> Built:
    """Deploy the old version and record it. Its suites run too, unless their results are known."""
    subject, made = start_subject(built.start), project.places.old_baseline
    whole = (
        ["compare"]
        if built.remembered
        else [one.name for one in SUITES if one.runs_on_start and one.name in plan.whole]
    )
    chosen = [suite for suite in whole if suite in plan.suites] or ["compare"]
    tested = record_start(request, project, replace(plan, suites=chosen, whole=whole), built, made, screen)
    if tested.interrupted:
        raise KeyboardInterrupt
    if not (made.exists() and tested.report):
        found = causes(tested.report) if tested.report else ()
        why = found[0].sentence if found else f"pytest exited with status {tested.status}"
        return replace(built, no_baseline=f"{subject} could not be recorded: {why}")
    verdict = judge(tested.report.planned, results_of(tested.report.tests), (), (), utc_today())
    suites = built.remembered or suite_record(tested.report, verdict.remembered)
    record = with_suites(read_record(made), suites)
    write_record(record, made)
    # The next night needs it too if this one is red.
    if request.may_release and not (built.start.is_given or verdict.missing):
        Stored.of(project).write(record, subject, built.commit)
    return replace(built, baseline=made, remembered=suites)


def _is_of_tonights_example(file: Path, project: Project, plan: Plan) -> bool:
    # Only the session knows the example that a conftest.py chooses; its comparison fails if that is another one.
    return project.overrides_example or read_record(file).example == recorded_name(plan.example)
