"""Decide what a night ends with, for all of its examples."""

import os
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from nomad_testkit.baseline.record import JOB_SPECS
from nomad_testkit.bundled_suites import JOBS_TEST
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.output import news, remarks
from nomad_testkit.nightly.output.objections import noun_of, objections
from nomad_testkit.nightly.output.review_lines import (
    change_lines,
    example_lines,
    inherited_failures,
    not_compared,
    without_effect,
)
from nomad_testkit.nightly.output.summary import ExampleSummary, Summary
from nomad_testkit.nightly.verdict import left_suites
from nomad_testkit.redaction import redact
from nomad_testkit.report.causes import shortened
from nomad_testkit.report.closing import TO_CONFIRM, Closing, Objection, Remark, listed, of_example
from nomad_testkit.report.words import short
from nomad_testkit.results.result import JOB
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.words import counted

_WIDTH_OF_TOPICS = 50
_LINES_OF_PACKER, _LONGEST_OF_PACKER = 8, 210
"""Its log has all."""
_PREAMBLE_OF_PACKER = re.compile(r'Error: Failed to prepare build: "[^"]*" \d+ error\(s\) occurred: \* ')


def closing_of(summary: Summary) -> Closing:
    """Return the closing of a night, however far it got."""
    night, failures = summary.night, _failures(summary)
    outcome, reason, shipping = _verdict(summary, failures)
    changed = _of_all(summary, remarks.changed)
    if changed and not night.failed_steps:
        reason += f"; {counted(len(changed), 'change')} to read"
    further = list(dict.fromkeys(_further_lines(summary, failures)))
    added = set(night.review.change.added_acceptances) if night.review else set()
    return Closing(
        outcome=outcome,
        reason=reason,
        shipping=shipping,
        versions=_versions(summary),
        error=_error_lines(summary, [reason, *further]),
        failures=failures,
        further=further,
        accepted=_of_all(summary, partial(remarks.accepted, added=added)),
        changed=[*changed, *_also_edited(night)],
        warnings=_of_all(summary, remarks.warnings),
        audit=_audit_line(night),
        untested=[*_of_all(summary, remarks.untested), *(not_compared(night.review) if night.review else ())],
        files=_files(night) if night.may_write else {},
        search=[line for one in night.examples if one.investigation for line in one.investigation.lines()],
        differences=news.all_change_lines(night.first.verdict) if night.first.verdict else [],
    )


def _also_edited(night: Night) -> list[Remark]:
    files = redact(", ".join(night.review.also_edited)) if night.review else ""
    return [Remark("also edited", files, "", is_edit=True, is_last=True)] if files else []


def _verdict(summary: Summary, failures: Sequence[Objection]) -> tuple[str, str, str]:
    """Return the parts of the first line: the outcome, its reason, and whether it may ship."""
    night = summary.night
    if night.failed_steps:
        step = summary.first.steps[-1]
        if night.is_interrupted:
            return f"interrupted in the step {step.name}", "nothing may ship", ""
        reason = step.headline
        if step.artifacts:  # Packer's own lines follow
            reason = _PREAMBLE_OF_PACKER.sub("", reason).replace(f"{Path.cwd()}/", "")
            reason = shortened(reason, _LONGEST_OF_PACKER)
        return f"failed in the step {step.name}", reason, ""
    is_about_jobs = night.first.plan is not None and night.first.plan.boots_default_ami
    if not night.passed:
        of_night = "do not deploy the jobs yet" if is_about_jobs else "it must not ship"
        return "failed", _why_failed(failures), "do not merge it yet" if night.review else of_night
    if is_about_jobs:
        return "passed", _why_jobs_passed(summary), _of_good_jobs(night)
    reason = _why_passed(summary.examples) + _without_jobs(summary)
    if night.review is None:
        return "passed", reason, _shipping(night)
    if not night.touched:
        reason = f"no input has changed since {night.review.base}, so all is left to the night"
    elif any(one.start.origin == "base" and one.start.gaps for one in night.touched):
        reason += "; the base could not be tested"
    return "passed", reason, "only a night can ship it"


def _why_jobs_passed(summary: Summary) -> str:
    """Count the jobs of a night that has neither an AMI nor Terraform to speak of."""
    night, rows = summary.night, [row for one in summary.examples for row in news.job_rows(one.report)]
    if night.review and not rows and night.first.planned[1].has_only_jobs:
        return f"no job is new or edited since {night.review.base}, or needs one that is gone"
    if not any(row.is_judged for row in rows):
        return _why_passed(summary.examples) + _without_jobs(summary)
    reason = f"{sum(row.after == 'works' for row in rows)} of {counted(len(rows), 'job')} worked"
    if any(inherited_failures(one.run) for one in summary.examples):
        return f"{reason}, with no new failure"
    if any(one.run.verdict and one.run.verdict.accepted for one in summary.examples):
        return f"{reason}, with only accepted failures"
    return reason


def _of_good_jobs(night: Night) -> str:
    if night.review or night.first.project is None:
        return ""
    if not night.is_releasable:
        return "not all tests ran"
    return f"it is the last good night of {night.first.project.name!r}"


def _shipping(night: Night) -> str:
    project, candidate = night.first.project, night.first.candidate
    if not (night.is_releasable and project):
        return "it must not ship, since not all tests ran"
    noun = {0: "configuration", 1: "AMI"}.get(len(candidate.built), "set of AMIs")
    kept = f"is the last good {noun} of {project.name!r}"
    if candidate.amis and project.settings.target == EmbeddedTarget.name:  # such an AMI is a directory
        passed = f"it {kept} on this machine" if candidate.is_new else "its files have passed on this machine"
        return f"{passed}; a night on AWS builds the AMI that ships"
    return f"it may ship, and {kept}" if candidate.is_new else "it may ship"


def _versions(summary: Summary) -> str:
    """Return the second line: what was tested against what."""
    candidate, start = summary.first.run.candidate, summary.first.run.start
    if (plan := summary.first.run.plan) and plan.boots_default_ami and summary.first.run.tested:
        return _versions_of_jobs(summary)
    if not candidate.exists:
        return ""
    new = _version(candidate.amis, summary.first.report.origin.commit)
    if not candidate.amis:
        new = f"the {new}"
    if (review := summary.night.review) and not review.is_revert:
        old = review.version.amis if review.version else {}
        own_amis = f", with {_version(old, '')}" if old and old != candidate.amis else ""
        return f"{new} against {review.base}{own_amis}"
    if start.exists:
        return f"{new} against the {start.origin} {_version(start.amis, start.commit)}"
    if start.baseline.file:
        return f"{new} against the baseline {start.baseline.file.name}"
    return f"{new}, with no earlier version to compare it with"


def _versions_of_jobs(summary: Summary) -> str:
    start, review = summary.first.run.start, summary.night.review
    new = _version({}, summary.first.report.origin.commit, "the jobs")
    if review and not review.is_revert:
        return f"{new} against {review.base}"
    if start.baseline.file:
        return f"{new} against {_version({}, start.commit, 'the last good ones')}"
    return f"{new}, with no earlier version to compare them with"


def _further_lines(summary: Summary, failures: Sequence[Objection]) -> Iterator[str]:
    """Yield the lines that follow the failures, and are never left out."""
    night = summary.night
    if len(failures) > 1 and _are_only_untested(failures):
        yield "to accept all of these: nomad-testkit accept --all --reason TEXT"
    shown = {culprit.name for one in failures for culprit in one.culprits}
    for example in summary.examples:
        found = example.run.investigation
        if found and not (found.culprits and shown.issuperset(found.culprits)):
            yield of_example(example.name, found.sentence)
        if found and found.suspects:
            yield f"suspects, the likely ones first: {listed(found.suspects, 2 * _WIDTH_OF_TOPICS)}"
        yield from (*example.stand_ins, *example.warnings)
        if night.review:
            yield from (of_example(example.name, line) for line in example_lines(example.run, example.report))
        yield from (of_example(example.name, line) for line in _clusters_line(example))
        if example.run.verdict and (tests := example.run.verdict.cut_short):
            which = listed(map(short, tests), 2 * _WIDTH_OF_TOPICS)
            yield of_example(example.name, f"not judged: what follows the known failure in {which}")
    if night.review:
        yield from change_lines(night.review, summary.examples)
        yield from without_effect(night)
    if summary.table:
        every = zip(summary.table, night.examples, strict=True)
        outcomes = [f"{row.name} {'unchanged' if run.is_untouched else row.outcome}" for row, run in every]
        yield f"configurations: {', '.join(outcomes)}"


def _clusters_line(example: ExampleSummary) -> list[str]:
    """Say whether there was a second cluster, unless there was no choice, or no suite for it has run."""
    run = example.run
    if not run.clusters:
        return []
    return [] if set(run.clusters.later_suites) <= set(left_suites(example.report)) else [str(run.clusters)]


def _failures(summary: Summary) -> list[Objection]:
    """List those of all examples, first those of Terraform's plans, then those that name an edit or a culprit."""
    ended_by = (summary.first.steps[-1].nodeid,) if summary.night.failed_steps else None
    found = [
        replace(one, example=example.name, is_the_reason=any(result.tests == ended_by for result in one.cause.results))
        for example in summary.examples
        for one in objections(example.run, example.report)
    ]
    return sorted(found, key=_rank)


def _rank(failure: Objection) -> tuple[bool, ...]:
    is_of_plan = any(result.is_of_plan for result in failure.cause.results)
    is_of_job_file = any(one.group == JOB_SPECS for one in news.differences_of(failure.cause.results))
    return not is_of_plan, not (failure.symptoms or is_of_job_file), not failure.culprits


def _why_failed(failures: Sequence[Objection]) -> str:
    """Count the failures and regressions, and then what they are about."""
    if not failures:
        return "it has no verdict"
    if _are_only_untested(failures):
        of_jobs = [one for one in failures if one.cause.results[0].kind == JOB]
        jobs = {(one.example, result.subject) for one in of_jobs for result in one.cause.results if result.kind == JOB}
        what = counted(len(jobs), "job") if len(jobs) > 1 else (of_jobs or failures)[0].topic
        return f"nothing broke, but {what} cannot be judged"
    kinds = Counter(one.kind for one in failures)
    total = " and ".join(
        f"{counted(count, 'removal')} {kind}" if kind == TO_CONFIRM else counted(count, kind)
        for kind, count in sorted(kinds.items())
    )
    if len(failures) == 1:
        return f"{total}: {failures[0].topic}"
    nouns = Counter(noun_of(one.cause) for one in failures)
    return f"{total}: {listed((counted(count, noun) for noun, count in nouns.most_common()), 2 * _WIDTH_OF_TOPICS)}"


def _are_only_untested(failures: Sequence[Objection]) -> bool:
    causes = [one.cause for failure in failures for one in (failure, *failure.symptoms)]
    return bool(causes) and all(cause.results and all(one.is_untested for one in cause.results) for cause in causes)


def _without_jobs(summary: Summary) -> str:
    """Return what a green first line adds if none of the team's jobs was judged, although the cluster has Nomad."""
    rows = [row for one in summary.examples for row in news.job_rows(one.report)]
    if any(row.is_judged for row in rows):
        return ""
    if rows:
        return f", but {'your job was not' if len(rows) == 1 else f'none of your {len(rows)} jobs was'} judged"
    has_nomad = any(test.subject == JOBS_TEST and test.outcome == "passed" for test in summary.first.report.tests)
    return ", but none of your jobs was judged (see nomad_jobs)" if has_nomad else ""


def _why_passed(examples: Sequence[ExampleSummary]) -> str:
    tests = sum(one.report.count("passed", "xpassed", "xfailed") for one in examples)
    if not tests:
        return "no test ran"
    if any(inherited_failures(one.run) for one in examples):
        return f"{counted(tests, 'test')} found no new failure"
    if any(one.run.verdict and one.run.verdict.accepted for one in examples):
        return f"{counted(tests, 'test')} found only what is accepted"
    if any(one.run.verdict and news.changes(one.run.verdict) for one in examples):
        return f"nothing broke in {counted(tests, 'test')}"
    return f"{counted(tests, 'test')} found no failure"


def _version(amis: Mapping[str, str], commit: str, without_amis: str = "configuration") -> str:
    names = " and ".join(f"{ami} ({role})" if role else ami for role, ami in amis.items()) or without_amis
    found = re.fullmatch(r"([0-9a-f]{7})[0-9a-f]*(-dirty)?", commit)
    if not found:
        return names
    return f"{names} at commit {found[1]}{' with uncommitted changes' if found[2] else ''}"


def _error_lines(summary: Summary, said: Sequence[str]) -> list[str]:
    """Return the lines of a failed step's error that are not `said` elsewhere."""
    if not summary.night.failed_steps or summary.night.is_interrupted:
        return []
    step = summary.first.steps[-1]
    lines = step.message.splitlines()
    said = [*said, step.headline]
    lines = [line for line in lines if not any(" ".join(line.split()).lstrip("│|- ") in text for text in said)]
    if not step.artifacts:
        return lines
    # Packer prints an error for the step, for the build, and in its summary.
    once = {line.partition(": ")[2] or line: line for line in lines}
    return list(once.values())[-_LINES_OF_PACKER:]


def _of_all(summary: Summary, of_one: Callable[[ExampleSummary], Iterable[Remark]]) -> list[Remark]:
    """Gather remarks; one that all examples have is made once."""
    each = {example.name: dict.fromkeys(of_one(example)) for example in summary.examples}
    return [
        replace(remark, example=name)
        for name, own in each.items()
        for remark in own
        if not (name and all(remark in others for others in each.values()))
    ]


def _audit_line(night: Night) -> str:
    entries = [entry for one in night.examples for entry in remarks.audit_warnings(one)]
    new = [entry["rule"] for entry in entries if not entry.get("known")]
    parts = []
    if new:
        parts.append(f"{counted(len(new), 'new warning')}: {', '.join(dict.fromkeys(new))}")
    if known := len(entries) - len(new):
        parts.append(counted(known, "known warning"))
    return "; ".join(parts)


def _files(night: Night) -> dict[str, Path]:
    places, files = night.first.places, {}
    if os.path.exists(places.packer_log):  # noqa: PTH110 - never raises
        files["Packer's log"] = places.packer_log
    if night.is_releasable and night.first.candidate.amis:
        files["var file"] = places.var_file
    return {**files, "report": places.report}
