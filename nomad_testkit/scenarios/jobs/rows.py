"""One job's way through a test, and its row in the report."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from nomad_testkit.cluster.groups import names_alone, with_names
from nomad_testkit.errors import Cause, CheckFailed
from nomad_testkit.events import JobEvent
from nomad_testkit.jobs.lookups import looked_up_services
from nomad_testkit.redaction import redact
from nomad_testkit.results.of_errors import from_cause, with_results
from nomad_testkit.results.of_events import of_job
from nomad_testkit.results.result import FAILED, STEP, Result
from nomad_testkit.results.values import value_of
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, WORKS, Outcome
from nomad_testkit.words import cut_middle
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.jobs.job import Job
lazy from nomad_testkit.scenarios.jobs.submission import Submission

NONE_JUDGED = "none is judged"
_LONGEST = 900
"""Characters of a cause."""


@dataclass
class Row:
    """One job and what it has shown."""

    submission: Submission
    before: Outcome | None = None
    after: Outcome | None = None
    watched: Job | None = None
    """The job of its last proof: itself, or a new run."""
    runs_only_once: bool = False
    has_run: bool = False
    """Whether any of its tasks has started."""
    notes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    """What the change has brought."""
    unprovided: list[str] = field(default_factory=list)
    """What it reads, and nothing but a placeholder provides."""

    @property
    def id(self) -> str:
        """The job's id; empty for a file that cannot be parsed."""
        return self.submission.key[1] if self.submission.key else ""

    @property
    def waits_for_services(self) -> bool:
        """Whether it is a batch job that looks up services. Its one run has to wait until they are up."""
        own = self.submission
        spec = own.job.spec if own.job else own.source and own.source.spec
        return bool(spec and spec["Type"] in ("batch", "sysbatch") and looked_up_services(spec))

    @property
    def has_worked(self) -> bool:
        """Whether it is expected to work after the change."""
        works = self.before is not None and (self.before.state == WORKS or self.before.runs_long)
        return works and not self.runs_only_once

    @property
    def has_survived(self) -> bool:
        """Whether it has been proved after the change, and nothing has failed it so far."""
        return self.after is not None and (self.after.state == WORKS or self.after.runs_long)

    def fail(self, why: str) -> None:
        """Fail it after the change; an earlier cause stays first."""
        earlier = [self.after.seen] if self.after and self.after.state == FAILS else []
        failures = (*(self.after.failures if self.after else ()), value_of(why.partition(": ")[0]))
        self.after = Outcome(FAILS, "; ".join([*earlier, why]), failures=failures)

    def event(self, cluster: Cluster, change: str) -> JobEvent:
        """Return its row; `change` is empty if the job was only run."""

        def line(text: str) -> str:
            text = " ".join(names_alone(with_names(redact(text), cluster.names)).split())
            text = "".join(filter(str.isprintable, text))  # a task's output may have what a terminal obeys
            return cut_middle(text, _LONGEST)

        own = self.submission
        first = last = self.before or Outcome(NOT_JUDGED, "its proof was interrupted")
        if change:
            last = self.after or replace(first, state=NOT_JUDGED)
        cause = whole = line("; ".join([last.seen, *self.notes, *own.notes]))
        if not self.has_run:
            cause = line("; ".join([last.seen, *self.notes, *(note for note in own.notes if note not in own.moves)]))
        failures = last.failures
        if last.state == FAILS and not failures and cause != whole:
            failures = (value_of(whole),)  # acceptances hold it with all notes
        if last.state == NOT_JUDGED and not failures:
            failures = (value_of(line(last.seen)),)
        return JobEvent(
            run_id=cluster.run_id,
            job=own.name,
            file=own.source.path if own.source else "",
            change=change,
            before=first.state if change else "",
            after=last.state,
            cause=cause,
            failed=last.state == FAILS,
            warnings=tuple(map(line, self.warnings if change else own.warnings or ())),
            runs_only_once=self.runs_only_once,
            failures=failures,
            extent=last.extent,
            reason=line(last.reason),
            has_crashed=last.has_crashed,
            remedy=redact(last.remedy),
            obstacle=line(last.seen) if last.is_of_registry and last.state == NOT_JUDGED else "",
            is_excused=last.is_excused,
            unprovided=tuple(self.unprovided),
            reached={}
            if change
            else {
                f"access of other hosts to {port} in the job {own.name}": port in last.responding for port in last.ports
            },
            statuses={name: max(answers.statuses) for name, answers in last.pages.items() if answers.statuses},
        )


def in_waves(rows: Sequence[Row]) -> tuple[list[Row], list[Row]]:
    """Return the jobs that start at once, and those that start when these have been proved."""
    return [row for row in rows if not row.waits_for_services], [row for row in rows if row.waits_for_services]


def require_none_failed(events: Sequence[JobEvent], when: str, others: Sequence[Result] = ()) -> None:
    """Raise CheckFailed with each job that has failed, and with some other failures."""
    __tracebackhide__ = True
    failed = [event for event in events if event.failed]
    if not (failed or others):
        return
    lines = [f"the job {event.job} fails {when}: {event.cause}" for event in failed]
    if len(failed) > 1:
        lines = [f"{len(failed)} jobs fail {when}: {', '.join(event.job for event in failed)}"]
        lines += [f"- {event.job}: {event.cause}" for event in failed]
    lines += [line for one in others for line in (one.cause, one.details) if line]
    lines += [f"remedy for {event.job}: {event.remedy}" for event in failed if event.remedy]
    results = [result for event in failed for result in of_job(event)]
    raise with_results(CheckFailed("\n".join(lines)), [*results, *others])


def none_judged(events: Sequence[JobEvent]) -> list[Result]:
    """Return the failure of a run that has judged no job."""
    if any(event.is_judged for event in events):
        return []
    details = "\n".join(f"{event.job}: {event.cause}" for event in events)
    cause = f"0 of {len(events)} jobs judged"
    remedy = next((event.remedy for event in events if event.obstacle), "Provide what one of them needs.")
    # Unlike the failure of a job, that of a step is not excused by a review's base.
    return [Result(STEP, "the jobs", FAILED, cause, remedy, (NONE_JUDGED,), details, is_untested=True)]


def require_share_judged(events: Sequence[JobEvent], percent: float) -> None:
    """Raise CheckFailed, with each job that is not judged, if less than a share of them is."""
    __tracebackhide__ = True
    others = [event for event in events if not event.is_judged]
    judged = len(events) - len(others)
    if 100 * judged < percent * len(events):
        first = f"{judged} of {len(events)} jobs judged, expected {percent:g}% or more by nomad_job_min_judged"
        lines = [first, *(f"- {event.job}: {event.cause}" for event in others)]
        cause = Cause("too-few-jobs-judged")
        result = replace(from_cause(cause, first), values=tuple(f"{event.job} is not judged" for event in others))
        raise with_results(CheckFailed("\n".join(lines)).with_causes([cause]), [result])
