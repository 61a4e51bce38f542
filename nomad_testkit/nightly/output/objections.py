"""The failures of one example as a reader needs them: each once, with its topic, its remedy and its culprit."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from nomad_testkit.baseline.difference import Difference, by_line
from nomad_testkit.baseline.losses import is_removal
from nomad_testkit.baseline.record import ERRORS, JOB_SPECS, OBSERVATION, kind_of
from nomad_testkit.baseline.sentences import subject_of
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.output import news
from nomad_testkit.nightly.output.cause_first import cause_first
from nomad_testkit.nightly.output.folding import once_for_all_groups, with_symptoms
from nomad_testkit.nightly.output.skipped_jobs import of_equal_jobs, of_other_causes, of_registries
from nomad_testkit.report.causes import Failure, causes, failed_results
from nomad_testkit.report.closing import Objection
from nomad_testkit.report.model import RunReport
from nomad_testkit.report.words import short
from nomad_testkit.results.coverage import Item
from nomad_testkit.results.result import DEFECT, ERROR, FACT, FINDING, INPUT, JOB, LOSS_REMEDY, STEP, TEST, Result
from nomad_testkit.words import counted, cut_end

_LONGEST_TOPIC = 60
_REMEDY = "remedy: "
_NOUNS = {JOB: "job", TEST: "test", ERROR: "test", FINDING: "audit finding", STEP: "step", INPUT: "missing input"}
_NOUNS_OF_DEFECTS = {
    "agent-failed": "agent",
    "changed-at-boot": "unit",
    "job-crashed": "job",
    "job-over-limit": "job",
    "load-balancer": "load balancer",
    "unit-failed": "unit",
}
_NOUNS_OF_FACTS = {
    "job": ("job", "jobs", "reach"),
    "service": ("services",),
    "permission": ("role",),
    "network rule": ("ingress", "egress", "firewall", "routes"),
    "load balancer": ("balancers",),
    "file": ("programs", "files"),
    "file mode": ("writers",),
    "unit": ("units", "timers"),
    "port": ("ports",),
    "metric": ("metrics",),
    "new error": ("errors",),
    "leaked secret": ("leaks",),
    "host group": ("hosts",),
    "observation": ("observation",),
    "module interface": ("interface", "outputs"),
}
"""The kinds of sections that each stands for. All other facts are settings."""


def objections(example: ExampleRun, report: RunReport) -> list[Objection]:
    """List the failures in an example's report, each with the symptoms that it has caused."""
    verdict = example.verdict
    proven = example.investigation.proven if example.investigation else ()
    every = list(grouped(report, verdict.objections if verdict else ()))
    works = bool(verdict and not verdict.missing) and all(map(_is_removal, every))
    found = []
    for cause in every:
        ids = {one.id for one in cause.results}
        is_shared = any(one.id in ids for other in every if other is not cause for one in other.results)
        culprits = [one for one in proven if ids.intersection(one.failures)]
        objection = Objection(_with_cause_first(_with_test(cause)), topic_of(cause), _remedy(cause), culprits)
        found.append(replace(objection, shares_an_id=is_shared, is_to_confirm=works, notes=_other_notes(cause, every)))
    return with_symptoms(found, report)


def grouped(report: RunReport, unmerged: Sequence[Result] = ()) -> Iterator[Failure]:
    """Yield a report's failures by cause. Many lost facts share one. `unmerged` are the results behind them."""
    results = failed_results(report)
    facts = {one.id: one for one in results if one.kind == FACT and one.differences}
    others = [one for one in results if one.id not in facts]
    rows = news.job_rows(report)
    for cause, replaced in [*of_registries(others, rows), *of_other_causes(others, rows), *of_equal_jobs(others, rows)]:
        others = [one for one in others if one not in replaced]
        yield cause
    for cause in causes(replace(report, failures=tuple(others))):
        yield _with_other_items(cause, unmerged)
    for line, differences in by_line(news.differences_of(facts.values())).items():
        lost = tuple(dict.fromkeys(one.result().id for one in differences))
        own = tuple(facts[id] for id in lost)
        tests = tuple(test for test in report.tests if test.bad and any(test.nodeid in one.tests for one in own))
        details = "\n".join(one.details for one in own if one.differences[0]["group"] == JOB_SPECS)
        yield Failure(line, details, tests=tests, results=own)


def _with_other_items(cause: Failure, unmerged: Sequence[Result]) -> Failure:
    """Add the sentences that merging has dropped, if they are about further items, as another index of a resource."""
    parts = list(cause.parts or [cause.sentence])
    for result in (one for one in cause.results if not one.is_fatal):
        own = [one for one in unmerged if one.id == result.id and set(one.values) <= set(result.values)]
        told = {Item(value).text for one in own if one.cause == result.cause for value in one.masked_values}
        if result.about and told:
            first, *own = once_for_all_groups(sorted(own, key=lambda one: (one.cause != result.cause, one.is_loss)))
            parts = [first.cause if part == result.cause else part for part in parts]
        for one in own:
            items = {Item(value).text for value in one.masked_values}
            if not items <= told and not any(one.cause in part for part in parts):
                parts.append(one.cause)
            told |= items
    return replace(cause, sentence="; ".join(parts), parts=tuple(parts) if parts[1:] else ())


def _is_removal(cause: Failure) -> bool:
    """Return whether a failure only says that something is no longer set, granted or there."""
    if not (cause.results and all(one.kind == FACT and one.differences for one in cause.results)):
        return False
    return all(map(is_removal, news.differences_of(cause.results)))


def topic_of(cause: Failure) -> str:
    """Return a failure's subject in a few words."""
    if cause.cluster or not cause.results:
        return "the deployment"
    first = cause.results[0]
    if first.kind == JOB:
        jobs = {one.subject for one in cause.results if one.kind == JOB}
        return counted(len(jobs), "job") if len(jobs) > 1 else f"the job {first.subject}"
    if first.kind in (TEST, ERROR) or "::" in first.subject:
        return short(first.subject)
    if first.kind == FACT and first.differences:
        fact = Difference(**first.differences[0])
        if kind_of(fact.section) in (ERRORS, "hosts", OBSERVATION):  # their keys say nothing alone
            return str(fact).partition(": ")[0]
        return cut_end(subject_of(fact).rpartition(": ")[2], _LONGEST_TOPIC)
    return first.subject.partition(": ")[0]


def noun_of(cause: Failure) -> str:
    """Return the kind of thing that has failed, as the first line counts it."""
    if cause.cluster or not cause.results:
        return "deployment"
    first = cause.results[0]
    if first.kind == DEFECT and (noun := _NOUNS_OF_DEFECTS.get(first.subject.partition(": ")[0])):
        return noun
    if first.is_of_plan:
        return "Terraform change"
    if first.kind == FACT and first.differences:
        kind = kind_of(first.differences[0]["section"])
        return next((noun for noun, kinds in _NOUNS_OF_FACTS.items() if kind in kinds), "setting")
    return _NOUNS.get(first.kind, "check")


def _with_test(cause: Failure) -> Failure:
    """A bare assertion says nothing without the name of its test."""
    if cause.parts or not any(one.kind == ERROR for one in cause.results):
        return cause
    return replace(cause, sentence=f"{topic_of(cause)}: {cause.sentence}")


def _with_cause_first(cause: Failure) -> Failure:
    """The report has the error's own words among the evidence."""
    first, *others = cause.parts or [cause.sentence]
    told = cause_first(first, cause.results)
    if told == first:
        return cause
    details = "\n".join(filter(None, [first, cause.details]))
    return replace(cause, sentence="; ".join([told, *others]), parts=(told, *others) if others else (), details=details)


def _remedy(cause: Failure) -> str:
    written = [note.removeprefix(_REMEDY) for note in _notes(cause) if note.startswith(_REMEDY)]
    remedies = dict.fromkeys([*(text.removeprefix(_REMEDY) for text in cause.remedies), *written])
    return " ".join(text for text in remedies if text != LOSS_REMEDY and text not in cause.sentence)


def _other_notes(cause: Failure, every: Sequence[Failure]) -> list[str]:
    """List those that are no remedy, and not a failure with an entry of its own."""
    told = [text for one in every for text in (one.sentence, *(result.cause for result in one.results))]
    return [note for note in _notes(cause) if not (note.startswith(_REMEDY) or any(note in text for text in told))]


def _notes(cause: Failure) -> list[str]:
    # A note of several lines is an excerpt of a log, which the report shows.
    return [note for test in cause.tests[:1] for note in test.notes if "\n" not in note]
