"""Decide what a night ends with, for all of its examples."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from nomad_testkit.errors import PackerError
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.output import news, remarks, summary
from nomad_testkit.nightly.output.objections import objections
from nomad_testkit.nightly.review import wording
from nomad_testkit.nightly.review.change import Review
from nomad_testkit.provision.terraform.changes.plan_verdict import OF_THE_PLAN
from nomad_testkit.report.closing import Closing, Objection, Remark, listed, of_example
from nomad_testkit.report.model import RunReport
from nomad_testkit.report.words import counted

Examples = Mapping[str, tuple[Night, RunReport]]
"""By name; the first has none."""

_WIDTH_OF_TOPICS = 50
_LINES_OF_PACKER = 8
"""Its log has all."""


def closing_of(night: Night) -> Closing:
    """Return the closing of a night, however far it got."""
    judged = {"": night, **summary.judged_rows(night)}
    examples = {name: (one, summary.report_of(one)) for name, one in judged.items()}
    failures = _failures(night, examples)
    outcome, reason, shipping = _verdict(night, examples, failures)
    further = list(dict.fromkeys(_further_lines(night, examples, failures)))
    return Closing(
        outcome=outcome,
        reason=reason,
        shipping=shipping,
        versions=_versions(night, examples[""][1]),
        error=_error_lines(night, [reason, *further]),
        failures=failures,
        further=further,
        accepted=_of_all(examples, remarks.accepted),
        changed=_of_all(examples, remarks.changed),
        warnings=_of_all(examples, remarks.warnings),
        audit=_audit_line(night),
        untested=_of_all(examples, remarks.untested),
        files=_files(night),
        search=[line for one in night.examples if one.investigation for line in one.investigation.lines()],
        differences=news.all_change_lines(night.verdict) if night.verdict else [],
    )


def _verdict(night: Night, examples: Examples, failures: Sequence[Objection]) -> tuple[str, str, str]:
    """Return the parts of the first line: the outcome, its reason, and whether it may ship."""
    if night.failed_steps:
        step = night.failed_steps[-1]
        if night.is_interrupted:
            return f"interrupted in the step {step.name}", "nothing may ship", ""
        return f"failed in the step {step.name}", summary.as_test(step, night).headline, ""
    if night.review:
        return _verdict_of_review(night, night.review, examples, failures)
    if not night.passed:
        return "failed", _why_failed(failures), "it must not ship"
    reason = _why_passed(examples)
    if not (night.is_releasable and night.built and night.project):
        return "passed", reason, "it must not ship, since not all tests ran"
    if not (night.built.new or night.built.configuration):
        return "passed", reason, "it may ship"
    noun = {0: "configuration", 1: "AMI"}.get(len(night.built.new), "set of AMIs")
    return "passed", reason, f"it may ship, and is the last good {noun} of {night.project.name!r}"


def _verdict_of_review(
    night: Night, review: Review, examples: Examples, failures: Sequence[Objection]
) -> tuple[str, str, str]:
    if not night.passed:
        return "failed", _why_failed(failures), "do not merge it yet"
    reason = _why_passed(examples)
    if not night.touched:
        reason = f"no input has changed since {review.base}, so all is left to the night"
    elif review.is_base_broken:
        reason += ", but nothing was compared"
    return "passed", reason, "only a night can ship it"


def _versions(night: Night, report: RunReport) -> str:
    """Return the second line: what was tested against what."""
    if (built := night.built) is None:
        return ""
    new = _version(built.amis, report.origin.commit)
    if not built.amis:
        new = f"the {new}"
    if review := night.review:
        old = review.version.amis if review.version else {}
        own_amis = f", with {_version(old, '')}" if old and old != built.amis else ""
        return f"{new} against {review.base}{own_amis}"
    if not built.start and built.baseline:
        return f"{new} against the baseline {built.baseline.name}"
    if not built.start:
        return f"{new}, with no earlier version to compare it with"
    which = "given" if built.start.is_given else "last good"
    return f"{new} against the {which} {_version(built.start.amis, built.commit)}"


def _further_lines(night: Night, examples: Examples, failures: Sequence[Objection]) -> Iterator[str]:
    """Yield the lines that follow the failures, and are never left out."""
    shown = {culprit.name for one in failures for culprit in one.culprits}
    for name, (example, report) in examples.items():
        found = example.investigation
        if found and not (found.culprits and shown.issuperset(found.culprits)):
            yield of_example(name, found.sentence)
        if found and found.suspects:
            yield f"suspects, the likely ones first: {listed(found.suspects, 2 * _WIDTH_OF_TOPICS)}"
        yield from summary.stand_ins(example, report)
        yield from (of_example(name, line) for line in summary.warning_lines(example))
        yield from (of_example(name, line) for line in wording.closing_lines(example, report))
    if night.review:
        yield from wording.acceptance_lines(night.review)
    if night.rows and night.project:
        first = Path(str(night.project.settings.example)).resolve().name
        every = [(first, night), *night.rows.items()]
        yield f"examples: {', '.join(f'{name} {_outcome_of(one)}' for name, one in every)}"


def _outcome_of(example: Night) -> str:
    if example.is_untouched:
        return "unchanged"
    if example.verdict:
        return "passed" if example.verdict.passed else "failed"
    return "failed" if any(step.error for step in example.steps) else "not judged"


def _failures(night: Night, examples: Examples) -> list[Objection]:
    """List those of all examples, first those of the upgrade's plan, and then the ones with a culprit."""
    ended_by = [summary.as_test(step, night) for step in night.failed_steps[-1:]]
    found = [
        replace(one, example=name, is_the_reason=any(test in one.cause.tests for test in ended_by))
        for name, example in examples.items()
        for one in objections(*example)
    ]
    return sorted(found, key=lambda one: (one.topic != OF_THE_PLAN, not one.culprits))


def _why_failed(failures: Sequence[Objection]) -> str:
    parts = []
    for noun, is_loss in (("failure", False), ("loss", True)):
        if topics := [one.topic for one in failures if one.is_loss == is_loss]:
            parts.append(f"{counted(len(topics), noun)} ({listed(topics, _WIDTH_OF_TOPICS)})")
    return " and ".join(parts) or "it has no verdict"


def _why_passed(examples: Examples) -> str:
    tests = sum(report.count("passed", "xpassed", "xfailed") for _, report in examples.values())
    if not tests:
        return "no test ran"
    if any(wording.inherited_failures(one) for one, _ in examples.values()):
        return f"{counted(tests, 'test')} found no new failure"
    if any(one.verdict and one.verdict.accepted for one, _ in examples.values()):
        return f"{counted(tests, 'test')} found only what is accepted"
    return f"{counted(tests, 'test')} found no failure"


def _version(amis: Mapping[str, str], commit: str) -> str:
    names = " and ".join(f"{ami} ({role})" if role else ami for role, ami in amis.items()) or "configuration"
    found = re.fullmatch(r"([0-9a-f]{7})[0-9a-f]*(-dirty)?", commit)
    if not found:
        return names
    return f"{names} at commit {found[1]}{' with uncommitted changes' if found[2] else ''}"


def _error_lines(night: Night, said: Sequence[str]) -> list[str]:
    """Return the lines of a failed step's error that are not `said` elsewhere."""
    if not night.failed_steps or night.is_interrupted:
        return []
    step = night.failed_steps[-1]
    lines = summary.as_test(step, night).message.splitlines()
    lines = [line for line in lines if not any(" ".join(line.split()).lstrip("│|- ") in text for text in said)]
    return lines[-_LINES_OF_PACKER:] if isinstance(step.error, PackerError) and step.error.log else lines


def _of_all(examples: Examples, of_one: Callable[[Night, RunReport], Iterable[Remark]]) -> list[Remark]:
    """Gather remarks; one that all examples have is made once."""
    each = {name: dict.fromkeys(of_one(*example)) for name, example in examples.items()}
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
    files = {}
    if night.places.packer_log.exists():
        files["Packer's log"] = night.places.packer_log
    if night.is_releasable and summary.named_amis(night):
        files["var file"] = night.places.var_file
    return {**files, "report": night.places.report}
