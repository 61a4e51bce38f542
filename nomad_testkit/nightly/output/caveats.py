"""What a night has not tested, and which of that its start had not tested either."""

from collections.abc import Iterator
from dataclasses import replace

from nomad_testkit.baseline.wording import checksum
from nomad_testkit.downloads.agents.versions import never_run
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.output import news
from nomad_testkit.nightly.output.skipped_jobs import by_cause, of_registries
from nomad_testkit.report.closing import Remark
from nomad_testkit.report.model import RunReport
from nomad_testkit.results.result import JOB
from nomad_testkit.results.values import value_of
from nomad_testkit.substitutions import stand_in_warnings
from nomad_testkit.words import counted, cut_end

NOT_TESTED, NOT_COMPARED, THE_REAL_IMAGE = "not tested", "not compared", "the real image"
_NO_ROLLOUT, _NOT_RELEASABLE = "no rollout", "not releasable"
_LONGEST_TOPIC, _LONGEST_CAUSE = 30, 70


def caveats_of(run: ExampleRun, report: RunReport) -> list[Remark]:
    """List what a reader would otherwise take for tested."""
    known = run.start.baseline.suites.caveats if run.start.baseline.suites else ()
    return [replace(one, is_known=key_of(one) in known) for one in _caveats(run, report)]


def key_of(caveat: Remark) -> str:
    """Return what a record keeps of a caveat. A start has no start of its own, and so another reason for no rollout."""
    return checksum(_NO_ROLLOUT if caveat.label == _NO_ROLLOUT else caveat.topic + value_of(caveat.text), 6)


def _caveats(run: ExampleRun, report: RunReport) -> Iterator[Remark]:
    verdict, start, jobs = run.verdict, run.start, news.job_rows(report)
    if verdict and verdict.missing:
        suites = dict.fromkeys(subject.partition("::")[0] for subject in verdict.missing)
        tests = counted(len(verdict.missing), "test")
        which = verdict.missing[0] if len(verdict.missing) == 1 else f"{tests} of {', '.join(suites)}"
        yield Remark(_NOT_RELEASABLE, f"no result for {which}", tests)
    failed = {one.subject for one in verdict.failures if one.kind == JOB} if verdict else set()
    unjudged = [row for row in jobs if not (row.is_judged or row.job in failed)]
    told = of_registries(verdict.failures if verdict else (), jobs)
    entries = [failure.sentence for failure, _ in told]
    for group in by_cause(unjudged):
        count = f"{len(group.rows)} of {counted(len(jobs), 'job')}"
        if not group.why:
            yield Remark(NOT_TESTED, f"{count}: {group.names}", count)
        elif not any(entry.startswith(group.why) for entry in entries):
            remedy = f". {group.rows[0].remedy}" if group.rows[0].obstacle else ""
            text = f"{count}: {group.names} ({group.response}{remedy})"
            yield Remark(NOT_TESTED, text, f"{count} ({cut_end(group.why, _LONGEST_CAUSE)})")
    if run.no_rollout:
        yield Remark(_NO_ROLLOUT, run.no_rollout, "the rollout")
    if verdict:
        if start.exists or start.baseline.file:  # or else the line of the versions says that nothing is compared
            for line in news.not_compared(run, report):
                yield Remark(NOT_COMPARED, line, "a part of the comparison")
        yield from (Remark(NOT_TESTED, line, "tests that cannot run here") for line in news.excused_lines(verdict))
        yield from (Remark("note", line, "a part of the upgrade") for line in (*start.notes, *start.baseline.notes))
    for line in never_run(cluster.versions for cluster in report.clusters):
        yield Remark("note", line, "nomad_testkit with these agents")
    for line in report.substitutions:
        title = THE_REAL_IMAGE if stand_in_warnings([line]) else line.partition(": ")[0]
        yield Remark(NOT_TESTED, line, title if len(title) <= _LONGEST_TOPIC else "what was substituted")
