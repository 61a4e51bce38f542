"""Clear the files of the last verdict, and call the writer of each format."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

from nomad_testkit.errors import PackerError, TestkitError, UsageError, os_errors_as
from nomad_testkit.events import Progress
from nomad_testkit.nightly.night import ExampleRun, Night
from nomad_testkit.nightly.output.facts import write_facts
from nomad_testkit.nightly.output.github import tell_github, write_job_outputs
from nomad_testkit.nightly.output.html_report import write_report
from nomad_testkit.nightly.output.junit import write_junit
from nomad_testkit.nightly.output.release import write_release
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.output.summary import Summary, summarize
from nomad_testkit.nightly.request import LOG, Places, write_artifact
from nomad_testkit.redaction import redact
from nomad_testkit.runs.substituted import forget_substitutions

Writer = Callable[[Summary], None]


def begin_outputs(night: Night, screen: Screen) -> None:
    """Take over the files of the last verdict, and begin the log. Raise TestkitError."""
    night.may_write = True
    if shared := night.first.places.shared:
        _set_night_aside(shared)
    clear_verdict(night.first)
    screen.begin_log(*(places.log for places in night.first.places.with_shared))


def _set_night_aside(places: Places) -> None:
    """Make room for the copy of a review's verdict, and keep that of a night."""
    own = places.for_review()
    for of_review, file, *with_it in (
        (own.facts, places.facts, places.report, places.junit),
        (own.log, places.log),
        (own.packer_log, places.packer_log),
    ):
        files = [one for one in (file, *with_it) if one.resolve() not in places.inputs]
        with suppress(OSError):  # there is none
            if not _is_copy(file, of_review):
                for one in filter(Path.is_file, files):
                    one.replace(_aside(one))
        _delete(files)


def _is_copy(file: Path, original: Path) -> bool:
    return file.read_bytes() == (original.read_bytes() if original.exists() else None)


def _aside(file: Path) -> Path:
    return file.with_stem(f"{file.stem}-before-review")


def clear_verdict(example: ExampleRun) -> None:
    """Delete an earlier night's verdict, which a killed night would leave in place. Raise TestkitError."""
    places = example.places
    files = (places.report, places.junit, places.facts, places.var_file, places.dotenv, places.packer_log)
    inputs = [file for file in files if file.resolve() in places.inputs]
    _delete(file for file in files if file not in inputs)
    _delete(file for name in ("report.html", "junit.xml") for file in places.of_rows.glob(f"*/{name}"))
    _delete(places.of_base / name for name in ("report.html", "junit.xml", "night.json", LOG))
    _delete(map(_aside, (places.facts, places.report, places.junit, places.log, places.packer_log)))
    forget_substitutions(places.folder)
    if inputs:
        raise UsageError(f"{inputs[0]} is an input of the night, and also one of its outputs; use a copy of it")
    if example.project:  # only the settings show that these are no inputs
        _delete([places.baseline, places.old_baseline])


def _delete(files: Iterable[Path]) -> None:
    for file in files:
        with os_errors_as(TestkitError, f"{file} of an earlier night cannot be deleted"):
            file.unlink(missing_ok=True)


def write_so_far(night: Night) -> None:
    """Write the report and the JSON as they are so far; `write_outputs` reports what cannot be written."""
    with suppress(OSError, TestkitError):
        summary = summarize(night)
        write_report(summary)
        write_facts(summary)


def write_outputs(night: Night, progress: Progress) -> None:
    """Write all outputs. One that cannot be written is a warning in those that follow it."""
    to_github: list[Writer] = [partial(tell_github, progress=progress), write_job_outputs]
    writers: list[Writer] = [_write_packer_log, write_release, write_report, write_junit, *to_github, write_facts]
    for write in writers if night.may_write else to_github:
        with night.only_warning("a part of the verdict cannot be written"):
            write(summarize(night))


def _write_packer_log(summary: Summary) -> None:
    for step in summary.night.failed_steps:
        if isinstance(step.error, PackerError) and step.error.log:
            for places in summary.first.run.places.with_shared:
                write_artifact(places.packer_log, redact(step.error.log) + "\n")
