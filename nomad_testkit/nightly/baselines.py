"""The step `baseline`: find the record of the last good night, or make it; and keep tonight's."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from nomad_testkit.baseline.record import Record, read_file, read_record, recorded_name, write_record
from nomad_testkit.events import Progress
from nomad_testkit.nightly.build import Built
from nomad_testkit.nightly.configurations import stored_name
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import Request
from nomad_testkit.nightly.suites import record_start
from nomad_testkit.report.causes import causes
from nomad_testkit.runs.run import state_path


@dataclass(frozen=True)
class Stored:
    """The record that the state directory has for a night's name. Methods raise TestkitError."""

    file: Path

    @classmethod
    def of(cls, project: Project) -> Stored:
        """Return that of a project's night on its target."""
        return cls(state_path() / "baselines" / f"{stored_name(project.name, project.settings.target)}.json")

    def commit_of(self, subject: str) -> str | None:
        """Return the commit of the recorded night, which may be empty; None unless the record is of this subject."""
        facts = read_file(self.file) if self.file.exists() else {}
        return str(facts.get("commit", "")) if facts.get("subject") == subject else None

    def write(self, record: Record, subject: str, commit: str) -> None:
        """Replace the record."""
        write_record(record, self.file, subject=subject, commit=commit)


def subject_of(amis: Mapping[str, str], configuration: Path | None) -> str:
    """Return what a record was made of: AMIs, or a stored configuration."""
    return " ".join([*sorted(amis.values()), *([str(configuration)] if configuration else [])])


def own_file(project: Project) -> Path | None:
    """Return the repository's file for the baseline, unless it is that of another target. Raise UsageError."""
    file = project.settings.baseline
    if file and file.exists() and read_record(file).target != project.settings.target:
        return None
    return file


def find_baseline(request: Request, project: Project, plan: Plan, built: Built, progress: Progress) -> Built:
    """Return `built` with the record that tonight is compared with, or with the reason why there is none."""
    start, stored = built.start, Stored.of(project)
    # Without a start, given AMIs may be those of the last good night themselves.
    subject = subject_of(start.amis, start.example) if start else subject_of(built.amis, None)
    commit = stored.commit_of(subject)
    file = own_file(project)
    if file and file.exists():
        return replace(built, baseline=file, commit=commit or "")
    if commit is not None and _is_of_tonights_example(stored.file, project, plan):
        return replace(built, baseline=stored.file, commit=commit)
    if not start:
        return replace(built, no_baseline="there is no last good night")

    progress(f"recording {subject} first: there is no baseline of it")
    made = project.places.old_baseline
    tested = record_start(request, project, plan, built, made)
    if tested.interrupted:
        raise KeyboardInterrupt
    if not made.exists():
        found = causes(tested.report) if tested.report else ()
        why = found[0].sentence if found else f"pytest exited with status {tested.status}"
        return replace(built, no_baseline=f"{subject} could not be recorded: {why}")
    if not start.is_given:  # the next night needs it too if this one is red
        stored.write(read_record(made), subject, commit or "")
    return replace(built, baseline=made, commit=commit or "")


def _is_of_tonights_example(file: Path, project: Project, plan: Plan) -> bool:
    # Only the session knows the example that a conftest.py chooses; its comparison fails if that is another one.
    return project.overrides_example or read_record(file).example == recorded_name(plan.example)
